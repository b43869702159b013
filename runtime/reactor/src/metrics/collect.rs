//! Collects the metrics of all cores for one core's service, without blocking. Each core replies with a
//! `CoreCommand::CollectedMetrics`. When the last reply has arrived, the service receives the result.

use super::collector::COLLECT_MAX;
use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::{CoreCommand, MetricsRecipient};
use crate::timers::RuntimeTimer;
use machine::{CoreId, Metrics, Ticket};

impl<M> CoreContext<M> {
    /// Requests metrics from the first `cores` cores, which may include this one.
    pub(crate) fn start_collection(&mut self, ticket: Ticket, cores: u16) {
        let shard = self.shard;
        let number = self.collections.begin(ticket, usize::from(cores), self.now.at + COLLECT_MAX);
        for core in (0..cores).map(CoreId) {
            let to = MetricsRecipient::Core(shard.core, number);
            self.channels.handles().command(core, CoreCommand::CollectMetrics(to));
        }
        self.set_collection_timeout();
    }

    /// Collects at least the runtime's metrics of core 0. That core reads them at once, so it delivers them within the current turn.
    pub(crate) fn start_first_core_collection(&mut self, ticket: Ticket) {
        if self.shard.core != CoreId(0) {
            return self.start_collection(ticket, 1);
        }
        let mut metrics = Metrics::new();
        self.write_quick_metrics(&mut metrics);
        self.pending.push_back(PendingEvent::Metrics(ticket, vec![metrics]));
    }

    pub(crate) fn send_metrics(&self, to: MetricsRecipient, metrics: Metrics) {
        let core = self.shard.core;
        match to {
            // The send fails only if the requesting thread has timed out.
            MetricsRecipient::Thread(to) => drop(to.send((core, metrics))),
            MetricsRecipient::Core(to, number) => {
                let command = CoreCommand::CollectedMetrics(number, core, metrics);
                self.channels.handles().command(to, command);
            }
        }
    }

    pub(crate) fn add_collected(&mut self, number: u64, core: CoreId, metrics: Metrics) {
        self.collections.add(number, core, metrics);
        self.finish_collections();
    }

    /// For each `collect_metrics` request that is complete or has timed out, queues an event that delivers the result to the service.
    pub(crate) fn finish_collections(&mut self) {
        while let Some((ticket, cores)) = self.collections.take_finished(self.now.at) {
            self.pending.push_back(PendingEvent::Metrics(ticket, cores));
        }
        self.set_collection_timeout();
    }

    fn set_collection_timeout(&mut self) {
        let next = self.collections.waiting.front().map(|first| first.by);
        self.runtime_timers.set(RuntimeTimer::Metrics, next);
    }
}
