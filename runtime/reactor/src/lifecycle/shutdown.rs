//! Shutdown of a core. The core first waits until the other ends of its connections have acknowledged all output. After
//! its last turn, the core keeps writing any remaining output and log records for a limited time. It then waits until
//! the kernel no longer uses the core's buffers.

use super::commands::CoreReport;
use super::fatal::{ExitError, STATUS_UNFINISHED};
use super::{Exit, Phase};
use crate::context::CoreContext;
use crate::timers::{RuntimeTimer, clock};
use crate::turn::Core;
use machine::{Instant, Service};
use std::time::Duration;

/// During a shutdown, the core checks repeatedly whether all output has been delivered. The checks are at least this
/// far apart, because each check queries the kernel about many connections.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// The interval between delivery checks grows during a shutdown: it is the time since the shutdown began, divided by
/// this number. Waiting for the next check thus prolongs a shutdown by at most an eighth, or by `CHECK_EVERY` if that
/// is more.
const CHECK_DIVISOR: u32 = 8;
/// How long a stopped core keeps sending, unless the shutdown deadline comes first. A client that does not read cannot
/// delay the exit any further.
const SEND_MAX: Duration = Duration::from_millis(500);
/// How long a stopped core waits for log records to become durable.
const SYNC_MAX: Duration = Duration::from_secs(5);
/// How long to wait for cancelled network requests to complete. Disk requests are awaited without a limit.
const CANCEL_MAX: Duration = Duration::from_millis(500);

impl<M> CoreContext<M> {
    /// Whether all output has been delivered. Always true outside a shutdown.
    pub(super) fn is_everything_delivered(&mut self) -> bool {
        let Phase::ShuttingDown(shutdown) = &mut self.lifecycle.phase else { return true };
        if self.now.at < shutdown.check_at {
            return false;
        }
        // If the service has delayed the shutdown, the connections that it had closed by then have already used a part of their time.
        let timeout = shutdown.by.since(shutdown.began_at);
        let has_time = |closed_at: Instant| {
            self.lifecycle.terminated_at.is_none_or(|at| self.now.at < at.max(closed_at) + timeout)
        };
        // Such a service also has a long timeout, and visitors are refused until the exit.
        if !self.connections.has_undelivered(self.lifecycle.terminated_at.is_some(), has_time) {
            return true;
        }
        let pause = self.now.at.since(shutdown.began_at) / CHECK_DIVISOR;
        shutdown.check_at = self.now.at + pause.max(CHECK_EVERY);
        self.runtime_timers.set(RuntimeTimer::Delivery, shutdown.check_at);
        false
    }
}

impl<S: Service> Core<S> {
    /// Flushes output and log records within their time limits, then ends every connection and cancels its requests.
    pub(crate) fn flush_on_exit(&mut self) {
        let (mut send_until, sync_until) = (clock::instant() + SEND_MAX, clock::instant() + SYNC_MAX);
        if let Phase::ShuttingDown(shutdown) = &self.cx.lifecycle.phase {
            send_until = send_until.min(shutdown.by);
        }
        self.cx.stall_heartbeats.stop();
        let is_graceful = self.cx.lifecycle.exit != Exit::Abandoning;
        if is_graceful {
            self.cx.storage.begin_exit();
            self.leave_output_to_kernel();
            self.run_while(|core| {
                let is_sending = core.cx.connections.has_unsent() && clock::instant() < send_until;
                let is_syncing = !core.cx.storage.is_done() && clock::instant() < sync_until;
                is_sending || is_syncing
            });
            self.report_discarded_output();
        }
        self.cx.stop_listening();
        self.cx.lifecycle.exit = Exit::Ending;
        self.cx.connections.ids().for_each(|id| self.cx.kill(id));
        self.cx.close_all_udp();
        let cancel_until = clock::instant() + CANCEL_MAX;
        self.run_while(|core| {
            let has_sockets = !core.cx.connections.is_empty() || !core.cx.udp.is_empty();
            core.cx.storage.is_in_flight()
                || core.cx.files.is_in_flight()
                || (has_sockets && clock::instant() < cancel_until)
        });
        if is_graceful
            && let Some(sentence) =
                self.cx.storage.report_loss(self.cx.shard.core, self.service.acknowledges_early())
        {
            let _ =
                self.reports.send(CoreReport::LostWrites(ExitError { status: STATUS_UNFINISHED, sentence }));
        }
    }

    fn run_while(&mut self, mut should_continue: impl FnMut(&Self) -> bool) {
        loop {
            self.cx.now = clock::now();
            self.flush();
            self.cx.flush_all_connections();
            if !should_continue(self) {
                return;
            }
            self.cx.ring.enter(Some(Duration::from_millis(1)));
            self.take_completions();
            self.cx.now = clock::now();
            self.handle_completions();
        }
    }
}
