//! The core's side of the lifecycle: the core executes the main thread's commands and sends reports back.

use super::commands::{CoreCommand, CoreReport};
use super::fatal::ExitError;
use super::{Exit, Phase, Shutdown, Work};
use crate::context::{PendingEvent, deliver};
use crate::timers::RuntimeTimer;
use crate::turn::Core;
use machine::{Event, Metrics, Service};

impl<S: Service> Core<S> {
    /// Sends any pending reports to the main thread.
    pub(crate) fn report(&mut self) {
        self.report_start();
        let lifecycle = &mut self.cx.lifecycle;
        if let Some(state) = lifecycle.exported_state.take() {
            let _ = self.reports.send(CoreReport::ExportedState(self.cx.shard.core, state));
        }
        if std::mem::take(&mut lifecycle.wants_reload) {
            lifecycle.reloads_in_progress += 1;
            let _ = self.reports.send(CoreReport::ReloadRequested(self.cx.shard.core));
        }
        if std::mem::take(&mut lifecycle.wants_shutdown) {
            let _ = self.reports.send(CoreReport::ShutdownRequested);
        }
        if let Some(why) = lifecycle.failure.take() {
            let _ = self.reports.send(CoreReport::Failed(ExitError::machine(why)));
        }
        if let Some(why) = lifecycle.restart_reason.take() {
            lifecycle.exit = Exit::Abandoning;
            let _ = self.reports.send(CoreReport::RestartRequested(why));
        }
        if self.cx.children.are_lost() && !lifecycle.is_supervisor_loss_reported {
            lifecycle.is_supervisor_loss_reported = true;
            let sentence = "the process supervisor was killed, which also ended all child processes";
            let _ = self.reports.send(CoreReport::Failed(ExitError::machine(sentence)));
        }
        if let Phase::StoppingAccept(wait_until) = lifecycle.phase
            && self.cx.listeners.accepting == 0
            && (wait_until <= self.cx.now.at || !self.cx.connections.has_new_tls_client())
        {
            lifecycle.phase = Phase::NotAccepting;
            let _ = self.reports.send(CoreReport::NotAccepting);
        }
        if lifecycle.work == Work::Complete && self.cx.is_everything_delivered() {
            self.cx.lifecycle.work = Work::Reported;
            let _ = self.reports.send(CoreReport::ShutdownComplete);
        }
    }

    /// Reports `Started` once, as soon as the supervisor has answered all adoptions. The report lets the previous process of a
    /// hot upgrade exit, and the supervisor then kills every child that has no other owner.
    pub(crate) fn report_start(&mut self) {
        if !self.cx.lifecycle.is_start_reported && !self.cx.children.is_adopting() {
            self.cx.lifecycle.is_start_reported = true;
            let _ = self
                .reports
                .send(CoreReport::Started { acknowledges_early: self.service.acknowledges_early() });
        }
    }

    /// Executes all queued commands. Returns whether there were any.
    pub(crate) fn handle_commands(&mut self) -> bool {
        let mut busy = false;
        while self.cx.channels.own_state().may_have_commands()
            && let Ok(command) = self.commands.try_recv()
        {
            self.cx.channels.own_state().count_received_command();
            busy = true;
            self.handle(command);
        }
        busy
    }

    #[inline(never)]
    fn handle(&mut self, command: CoreCommand) {
        let (service, cx) = (&mut self.service, &mut self.cx);
        match command {
            CoreCommand::CollectMetrics(to) => {
                let mut metrics = Metrics::new();
                service.metrics(&mut metrics);
                metrics.in_seconds_only(|metrics| cx.write_metrics(metrics));
                cx.send_metrics(to, metrics);
            }
            CoreCommand::CollectedMetrics(number, core, metrics) => {
                cx.add_collected(number, core, metrics);
            }
            CoreCommand::TerminationSignal => {
                cx.lifecycle.terminated_at = Some(cx.now.at);
                deliver(service, cx, Event::Order, |service, cx| service.on_termination_signal(cx));
                self.end_wait_for_tls_clients();
            }
            CoreCommand::StopAccepting(wait) => {
                cx.stop_listening();
                cx.runtime_timers.set(RuntimeTimer::Delivery, cx.now.at + wait);
                cx.lifecycle.phase = Phase::StoppingAccept(cx.now.at + wait);
            }
            CoreCommand::ShutDown(by) => {
                let now = cx.now.at;
                cx.stop_listening();
                cx.lifecycle.phase = Phase::ShuttingDown(Shutdown { by, began_at: now, check_at: now });
                deliver(service, cx, Event::Order, |service, cx| service.on_shutdown(by, cx));
            }
            CoreCommand::ShortenShutdown(by) => {
                if let Phase::ShuttingDown(shutdown) = &mut cx.lifecycle.phase {
                    shutdown.by = by;
                }
                self.end_wait_for_tls_clients();
            }
            CoreCommand::Reload { requester, outcome } => {
                if requester == Some(cx.shard.core) {
                    cx.lifecycle.reloads_in_progress -= 1;
                }
                let config =
                    outcome.map(|()| self.configs.try_recv().expect("the configuration is sent first"));
                deliver(service, cx, Event::Order, |service, cx| match &config {
                    Ok(config) => service.on_reload(config, cx),
                    Err(why) => service.on_reload_failed(why, cx),
                });
            }
            CoreCommand::Upgrade => {
                deliver(service, cx, Event::Order, |service, cx| service.on_upgrade(cx));
            }
            CoreCommand::UpgradeAborted => {
                deliver(service, cx, Event::Order, |service, cx| service.on_upgrade_aborted(cx));
            }
            CoreCommand::Stop => self.stop(),
            CoreCommand::Abandon => cx.lifecycle.exit = Exit::Abandoning,
            CoreCommand::BlobStore(event) => cx.pending.push_back(PendingEvent::BlobStore(event)),
            CoreCommand::Resolved(requester, found) => cx.resolved(requester, found),
            CoreCommand::FireTimer(timer) => {
                cx.service_timers.set(timer, None);
                deliver(service, cx, Event::Timer, |service, cx| service.on_timer(timer, cx));
            }
            CoreCommand::WorkDone(ticket, result) => cx.work_done(ticket, result),
            CoreCommand::File(ticket, outcome) => cx.file_call_returned(ticket, outcome),
            CoreCommand::ReclaimDescriptors => cx.reclaim_descriptors(),
            CoreCommand::Accepted(at, fd) => cx.accepted_elsewhere(&at, fd),
        }
    }

    fn end_wait_for_tls_clients(&mut self) {
        if let Phase::StoppingAccept(wait_until) = &mut self.cx.lifecycle.phase {
            *wait_until = self.cx.now.at;
        }
    }

    fn stop(&mut self) {
        let lifecycle = &mut self.cx.lifecycle;
        lifecycle.exit = Exit::Stopping;
        // The shutdown timeout may expire before `on_shutdown`, if a core or the main thread is slow. The service is then unfinished too.
        let was_shutting_down = matches!(
            lifecycle.phase,
            Phase::StoppingAccept(_) | Phase::NotAccepting | Phase::ShuttingDown(_)
        );
        if was_shutting_down && lifecycle.work == Work::Unfinished {
            let _ = self.reports.send(CoreReport::Unfinished(self.cx.shard.core));
        }
    }
}
