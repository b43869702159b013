//! The work that surrounds every event, and the phases that end a turn.

use super::DhtCore;
use crate::message::DhtContext;

impl DhtCore {
    /// Handles one event. Every event that has a context enters here, so no handler has to advance the time that commands see, or to
    /// deliver the shipments that it addresses to its own core.
    #[inline]
    pub(super) fn on_event<C: DhtContext>(&mut self, cx: &mut C, handle: impl FnOnce(&mut Self, &mut C)) {
        self.engine.follow_clock(cx.clocks());
        handle(self, cx);
        self.deliver_own_shipments(cx);
        if self.checks_invariants {
            self.engine.check_invariants();
        }
    }

    /// Ends a turn. Each phase depends on those before it, for the reasons that their comments give.
    #[inline]
    pub(super) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        self.engine.follow_clock(cx.clocks());
        self.start_background_work(cx);
        self.clean_up_after_clients(cx);
        self.send_output(cx);
        self.adopt_changes(cx);
        self.report_progress(cx);
    }

    /// Runs the work that no client's request has started. It can execute commands, so it precedes the phase that sends their effects and
    /// replies. The events about other shards come before the migration, which consumes them.
    #[inline]
    fn start_background_work(&mut self, cx: &mut impl DhtContext) {
        self.handle_shard_events(cx);
        self.continue_following(cx);
        self.engine.limit_tracked_keys();
        self.deliver_own_shipments(cx);
        self.push_postponed_invalidations(cx);
        self.engine.continue_migration(cx);
        self.continue_spreading(cx);
        self.deliver_own_shipments(cx);
    }

    /// Removes the state that ended waits and closed connections have left in the stores. This follows the background work, which
    /// can close clients and end waits.
    #[inline]
    fn clean_up_after_clients(&mut self, cx: &mut impl DhtContext) {
        self.end_abandoned_tracking();
        self.end_abandoned_watches(cx);
        self.remove_ended_waiters(cx);
        while !self.engine.has_lent_stores()
            && let Some(copy) = self.clients.take_unused_copy()
        {
            self.engine.discard(copy);
        }
    }

    /// Sends everything that the turn has produced: first to other shards, and then to the log and to the other cores. No command may
    /// execute after this phase, because its effects would wait for a turn that might never come.
    #[inline]
    fn send_output(&mut self, cx: &mut impl DhtContext) {
        self.flush_broadcasts(cx);
        self.announce_topics();
        self.engine.end_turn(cx);
    }

    /// Applies the users, the settings and the role to the clients. On a replicated node, the previous phase has applied log entries, which
    /// can change all three.
    #[inline]
    fn adopt_changes(&mut self, cx: &mut impl DhtContext) {
        self.refresh_users(cx);
        self.refresh_settings(cx);
        self.end_access_turn(cx);
    }

    /// Reports the number of clients and the progress of a shutdown. This comes last, because every other phase can close clients, and
    /// because a core may report that it has drained only after it has sent its effects.
    #[inline]
    fn report_progress(&mut self, cx: &mut impl DhtContext) {
        self.publish_client_load(cx);
        self.continue_shutdown(cx);
    }
}
