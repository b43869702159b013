//! The end of a core: one that shuts down ends only when the other sides have everything that was written to them. And after its
//! last turn nothing that was written is lost for want of a moment, and nothing is freed that the kernel still uses.

use super::{Exit, Phase};
use crate::context::CoreContext;
use crate::timers::{RuntimeTimer, clock};
use crate::turn::Core;
use machine::Service;
use std::time::Duration;

/// Between two checks, at least: each asks the kernel about many connections.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// A shutdown that has lasted for long is checked less often: by such a part of its time it may end later than it could.
const CHECK_PART: u32 = 8;
/// How long a core that was told to stop goes on sending, but not beyond the end of a shutdown: a client that reads nothing
/// holds up nobody.
const SEND_MAX: Duration = Duration::from_millis(500);
/// The same for records.
const SYNC_MAX: Duration = Duration::from_secs(5);
/// How long the kernel may take to complete what was cancelled.
const CANCEL_MAX: Duration = Duration::from_millis(500);

impl<M> CoreContext<M> {
    /// Whether nothing waits to be delivered. Only a shutdown waits for that.
    pub(super) fn is_everything_delivered(&mut self) -> bool {
        let Phase::ShuttingDown(shutdown) = &mut self.lifecycle.phase else { return true };
        if self.now.at < shutdown.check_at {
            return false;
        }
        if !self.connections.has_undelivered() {
            return true;
        }
        let pause = self.now.at.since(shutdown.began_at) / CHECK_PART;
        shutdown.check_at = self.now.at + pause.max(CHECK_EVERY);
        self.runtime_timers.set(RuntimeTimer::Delivery, shutdown.check_at);
        false
    }
}

impl<S: Service> Core<S> {
    /// Sends what was written and stores what was appended, within bounds. Then every connection ends, and so does every
    /// request for it.
    pub(crate) fn flush_on_exit(&mut self) {
        let (mut send_until, sync_until) = (clock::instant() + SEND_MAX, clock::instant() + SYNC_MAX);
        if let Phase::ShuttingDown(shutdown) = &self.cx.lifecycle.phase {
            send_until = send_until.min(shutdown.by);
        }
        self.run_while(|core| {
            let is_sending = core.cx.connections.has_unsent() && clock::instant() < send_until;
            let is_syncing = !core.cx.storage.is_done() && clock::instant() < sync_until;
            is_sending || is_syncing
        });
        self.cx.storage.warn_of_loss(self.cx.shard.core);
        self.cx.stop_listening();
        self.cx.lifecycle.exit = Exit::Ending;
        self.cx.connections.ids().for_each(|id| self.cx.kill(id));
        let cancel_until = clock::instant() + CANCEL_MAX;
        self.run_while(|core| {
            core.cx.storage.is_in_flight()
                || (!core.cx.connections.is_empty() && clock::instant() < cancel_until)
        });
    }

    fn run_while(&mut self, mut goes_on: impl FnMut(&Self) -> bool) {
        loop {
            self.cx.now = clock::now();
            self.flush();
            if !goes_on(self) {
                return;
            }
            self.cx.ring.enter(Some(Duration::from_millis(1)));
            self.take_completions();
            self.handle_completions();
        }
    }
}
