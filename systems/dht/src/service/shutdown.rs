//! Shutdown. Requests that were read are answered, every change is written to the log or to a final snapshot, and then the connections are
//! closed.

use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::log::snapshots::LAST_SNAPSHOT_LOST;
use crate::message::{DhtContext, Message, ToSequencer};
use crate::stats::metrics_server::MetricsServer;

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
    /// All cores have drained, and the data are safe. Clients may still have to read replies. Core 0 writes the last dump, and waits until
    /// the replicas have the last write.
    Stopped,
    Complete,
}

impl Shutdown {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// Advances the shutdown if its current stage is complete. It must be called at the end of a turn, after the turn's effects have been
    /// sent.
    #[inline]
    pub(super) fn advance(
        &mut self,
        metrics_server: &MetricsServer,
        clients: &Clients,
        engine: &Engine,
        is_copying: bool,
        cx: &mut impl DhtContext,
    ) {
        match *self {
            Self::Draining { saves }
                if !clients.have_requests() && !engine.following.is_applying_primary_batch() =>
            {
                *self = Self::Drained;
                cx.send_to_core(SEQUENCER, Message::ToSequencer(ToSequencer::Drained { saves }));
            }
            Self::Stopped if !is_copying && clients.have_left() && metrics_server.is_empty() => {
                *self = Self::Complete;
                cx.shutdown_complete();
            }
            _ => {}
        }
    }

    pub(super) fn on_deadline(&self, cx: &mut impl DhtContext) {
        if !matches!(*self, Self::Stopped | Self::Complete) {
            cx.fail(LAST_SNAPSHOT_LOST);
        }
    }

    /// Records a SHUTDOWN without SAVE. The client gets no reply, because its connection ends with the process.
    pub(super) fn on_requested(&mut self, session: &mut Session, saves: bool, clients: &mut Clients) {
        if let Self::Running { saves: saves_at_stop } = self {
            *saves_at_stop = saves;
        }
        let by = session.reserve_reply();
        clients.shutdown_requested(session, by);
    }
}
