//! Shutdown. Requests that were read are answered, every change is written to the log or to a final snapshot, and then the connections are
//! closed.

use super::DhtCore;
use crate::log::SEQUENCER;
use crate::log::snapshots::LAST_SNAPSHOT_LOST;
use crate::message::{DhtContext, Message, ToSequencer};
use crate::timer::Timer;
use dht_data::config::Durability;
use machine::Instant;

/// The stages of a core's shutdown, in the order in which they occur. `saves` is false after SHUTDOWN NOSAVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    Running {
        saves: bool,
    },
    /// Requests that arrived before the shutdown are still being answered.
    Draining {
        saves: bool,
    },
    /// This core's clients make no more changes, and the sequencer has been notified.
    Drained,
    /// All cores have drained, and the data are safe. Clients may still have to read replies.
    Stopped,
    Complete,
}

impl Shutdown {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Self::Running { .. })
    }
}

impl DhtCore {
    pub(super) fn begin_shutdown(&mut self, by: Instant, cx: &mut impl DhtContext) {
        let Shutdown::Running { saves } = self.shutdown else { return };
        self.shutdown = Shutdown::Draining { saves };
        if self.shard.core == SEQUENCER
            && self.config.has_data
            && self.config.durability == Durability::Memory
        {
            cx.set_timer(Timer::LastSnapshot.id(), by.since(cx.now()) * 9 / 10);
            if saves {
                self.spread_for_last_snapshot();
            }
        }
        self.metrics_server.drain(cx);
        self.abort_exports(cx);
        self.engine.end_long_scripts();
        self.clients.shut_down(cx);
    }

    /// Advances the shutdown if its current stage is complete. It must be called at the end of a turn, after the turn's effects have been
    /// sent.
    #[inline]
    pub(super) fn continue_shutdown(&mut self, cx: &mut impl DhtContext) {
        match self.shutdown {
            Shutdown::Draining { saves }
                if !self.clients.have_requests() && !self.engine.is_applying_primary_batch() =>
            {
                self.shutdown = Shutdown::Drained;
                cx.send_to_core(SEQUENCER, Message::ToSequencer(ToSequencer::Drained { saves }));
            }
            Shutdown::Stopped if self.clients.is_empty() && self.metrics_server.is_empty() => {
                self.shutdown = Shutdown::Complete;
                cx.shutdown_complete();
            }
            _ => {}
        }
    }

    pub(super) fn on_shutdown_deadline(&mut self, cx: &mut impl DhtContext) {
        if !matches!(self.shutdown, Shutdown::Stopped | Shutdown::Complete) {
            cx.fail(LAST_SNAPSHOT_LOST);
        }
    }
}
