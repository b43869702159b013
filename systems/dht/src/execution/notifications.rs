//! Records which cores have subscribers, monitors and clients with CLIENT TRACKING, and sends them the messages that do not come from the
//! [events of commands](super::publishing). The state is in the journal, where commands consult it.

use crate::execution::dataset::Dataset;
use crate::execution::monitoring::Line;
use crate::execution::outbox::{Outbox, Shipment, TrackingMessage};
use dht_data::commands::names::CommandNames;
use dht_data::commands::request::Request;
use dht_data::config::Limits;
use dht_data::keyspace::directory::{TopicChange, TopicKind};
use dht_data::keyspace::events::Event;
use dht_data::keyspace::store::Store;
use machine::CoreId;
use std::sync::Arc;

pub(crate) struct Notifications<'a> {
    pub(super) data: &'a mut Dataset,
    pub(super) outbox: &'a mut Outbox,
    pub(super) names: &'a CommandNames,
}

impl Notifications<'_> {
    /// Sends a message that was published on another shard to this node's subscribers. The message need not wait for this shard's log.
    pub(crate) fn publish_from_shard(&mut self, kind: TopicKind, channel: &[u8], message: &[u8]) {
        let (receivers, cores) = self.data.journal.events.receivers(kind, channel);
        if receivers > 0 {
            let event = Arc::new(Event::Message { kind, channel: channel.into(), message: message.into() });
            cores.into_iter().for_each(|core| self.outbox.ship(core, Shipment::Event(event.clone())));
        }
    }

    /// Records a change of this core's subscribers in the directories of all cores.
    pub(crate) fn announce_topic(&mut self, change: TopicChange) {
        self.outbox.ship_to_others(|| Shipment::Topic(change.clone()));
        self.on_topic_change(self.outbox.own_core(), change);
    }

    pub(super) fn on_topic_change(&mut self, core: CoreId, change: TopicChange) {
        Arc::make_mut(&mut self.data.journal.events.directory).apply(core, change);
    }

    /// Makes PUBSUB report only the subscribers of one core, or with `None` those of all cores.
    pub(crate) fn report_subscribers_of(&mut self, core: Option<CoreId>) {
        self.data.journal.events.reported_core = core;
    }

    /// Sends a request to the clients that have run MONITOR. `source` is the address of the client that made the request.
    /// The line does not wait for the log, because the lines of the client's next script could then overtake it on another core.
    pub(crate) fn monitor(&mut self, request: &Request<'_>, source: &str, limits: &Limits) {
        let Some(Line { database, words }) = Line::of(request, self.names, limits) else { return };
        let (event, cores) =
            self.data.journal.events.for_monitors(self.data.clock.now(), database, source, &words);
        let event = Arc::new(event);
        cores
            .into_iter()
            .for_each(|core| self.outbox.ship_after_replies(core, Shipment::Event(event.clone())));
    }

    /// Ships the pending invalidations, and returns whether there were any.
    #[inline]
    pub(crate) fn send_invalidations(&mut self) -> bool {
        let has_pending = !self.data.journal.invalidations.pending.is_empty();
        while let Some((core, invalidations)) = self.data.journal.invalidations.pending.pop_first() {
            self.outbox.send_tracking(core, TrackingMessage::Invalidate(invalidations));
        }
        has_pending
    }

    /// Records whether a core has clients with a broadcast prefix.
    pub(crate) fn set_broadcast_prefix(&mut self, prefix: &[u8], core: CoreId, is_registered: bool) {
        Arc::make_mut(&mut self.data.journal.invalidations.prefixes).set(prefix, core, is_registered);
    }

    /// Invalidates keys until this core is within its share of `node_max`. A store may use the room that the core's other stores leave.
    #[inline]
    pub(crate) fn limit_tracked_keys(&mut self, node_max: usize) {
        let Dataset { stores, journal, .. } = &mut *self.data;
        if node_max == 0 || stores.touched().all(|store| store.tracked.len() == 0) {
            return;
        }
        let node_stores = usize::from(journal.invalidations.cores);
        let (each, rest) = (node_max / node_stores, node_max % node_stores);
        let share = |store: &Store| each + usize::from(usize::from(store.id.0) < rest);
        let tracked: usize = stores.iter().map(|store| store.tracked.len()).sum();
        let mut excess = tracked.saturating_sub(stores.iter().map(share).sum());
        while excess > 0
            && let Some(store) = stores.find_mut(|store| store.tracked.len() > share(store))
        {
            let removed = excess.min(store.tracked.len() - share(store));
            store.tracked.shrink_to(store.tracked.len() - removed, &mut journal.invalidations);
            excess -= removed;
        }
    }
}
