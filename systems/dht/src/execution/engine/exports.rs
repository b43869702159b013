//! Begins [exports](crate::execution::exports), and connects the [feed](crate::execution::feed) to them and to the log.

use super::Engine;
use crate::execution::exports::Exports;
use crate::execution::feed::Reader;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Transaction;
use crate::log::sequencer::LogInput;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::export::ExportId;
use dht_data::keyspace::stores::Stores;
use machine::CoreId;

impl Engine {
    /// On core 0, begins an export of all stores. The feed then gives `reader` the export's point and all later records.
    pub(crate) fn export_with_feed(&mut self, reader: Reader, id: ExportId) {
        if !self.feed.has_readers() {
            // Delivery is causal, so every core records its effects before it can execute a command after the point.
            self.announce_feed(true);
        }
        self.feed.join(reader, id);
        match self.role.replica_mut() {
            Some(replica) => replica.directives.begin_export(id),
            None => self.submit(Transaction::for_export(id, None, &self.cluster)),
        }
    }

    pub(crate) fn leave_feed(&mut self, reader: Reader) {
        self.feed.leave(reader);
        if !self.feed.has_readers() {
            self.announce_feed(false);
        }
    }

    /// Whether the feed has readers, and so the node may have replicas. Every core knows this.
    pub(crate) fn is_followed(&self) -> bool {
        self.data.journal.is_followed
    }

    /// On core 0, whether there may be writes that the readers of the feed have not been given yet.
    pub(crate) fn has_uncommitted_writes(&self) -> bool {
        self.feed.has_uncommitted_records() || self.data.journal.bytes() > 0 || self.long_script.is_running()
    }

    fn announce_feed(&mut self, has_readers: bool) {
        self.data.journal.is_followed = has_readers;
        self.outbox.ship_to_others(|| Shipment::Followed(has_readers));
    }

    /// Executes the transaction that begins an export.
    pub(super) fn begin_export(&mut self, id: ExportId, transaction: &Transaction, stores: &mut Stores) {
        let part = Exports::begin(id, transaction, stores, self.settings.limits());
        // On core 0, the arrival of this part marks the export's place in the log.
        self.log.send_effects(&mut self.data.journal, &mut self.outbox);
        self.outbox.ship(id.home, Shipment::Export(id, part));
    }

    #[inline]
    pub(super) fn on_log_input(&mut self, from: CoreId, input: LogInput, cx: &mut impl DhtContext) {
        if let LogInput::Batch { effects, .. } = &input {
            self.feed.on_batch(effects.buffers());
            if !self.data.journal.is_logged() {
                return;
            }
        }
        self.role.on_log_input(from, input, cx);
    }

    /// Sends the effects of this turn. If the feed has new events, core 0 sends a batch even without effects.
    #[inline]
    pub(super) fn send_last_effects(&mut self) {
        let journal = &mut self.data.journal;
        if self.feed.needs_batch() && journal.holds_replies() {
            journal.wait_for_other_cores();
            journal.take_must_wait();
        }
        self.log.send_effects(journal, &mut self.outbox);
    }

    /// Must be called at the end of a turn in which the feed has readers. The directives of a replicated node run after the last batch
    /// has been sent, so they may leave work for another turn.
    pub(super) fn wake_for_feed(&self, cx: &mut impl DhtContext) {
        if self.feed.needs_batch() || !self.outbox.has_none_for_own_core() {
            cx.set_timer(Timer::Feed.id(), Duration::ZERO);
        }
    }
}
