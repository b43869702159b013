//! A wrapper service that accepts additional settings. It exists because the configuration type of [`Dht`] is part of a released API and
//! cannot get new fields.

use super::Dht;
use crate::config::settings::FullConfig;
use crate::config::tls::TlsSetup;
use crate::execution::inspection::MoveStage;
use crate::membership::view::View;
use crate::message::Message;
use core::ops::RangeInclusive;
use machine::{
    Archived, ConnId, Context, CoreId, DisconnectReason, EventTiming, Input, Instant, ListenerId, Listening,
    Metrics, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket, TimerId,
};

/// A [`Dht`] whose configuration also has [`Settings`](crate::Settings). A plain `Dht` starts with the default settings.
#[derive(Debug)]
pub struct DhtWithSettings(Dht);

impl DhtWithSettings {
    /// On core 0 of a replicated node, returns the state of the cluster. Simulations use this to choose the targets of their faults.
    #[doc(hidden)]
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.0.engine.replica.as_ref().map(|replica| replica.view())
    }

    /// For simulations, returns the slots for which this core would admit a write at `now`.
    #[doc(hidden)]
    #[must_use]
    pub fn admitted_slots(&self, now: Instant) -> Vec<RangeInclusive<u16>> {
        self.0.engine.admitted_slots(now).ranges().collect()
    }

    /// For simulations, returns the stage of the batch of slots that this leader is moving.
    #[doc(hidden)]
    #[must_use]
    pub fn move_stage(&self) -> Option<MoveStage> {
        self.0.engine.move_stage()
    }

    /// For simulations, returns the ID of the last rebalance or drain that this node knows to have ended.
    #[doc(hidden)]
    #[must_use]
    pub fn last_operation(&self) -> Option<u64> {
        Some(self.0.engine.topology()?.map.last_operation.as_ref()?.id)
    }

    /// For simulations, returns whether this node is receiving the slot of a key.
    #[doc(hidden)]
    #[must_use]
    pub fn is_importing(&self, key: &[u8]) -> bool {
        self.0.engine.is_importing(key)
    }
}

impl Dht {
    fn set_tls(&mut self, tls: &TlsSetup) {
        self.nodes.set_tls(&self.config, tls);
        if let Some(replication) = &mut self.replication {
            replication.tls_address = tls.announced.clone();
        }
        self.tls = tls.clone();
    }
}

/// Passes events on to the inner service. Every event that `Dht` handles must be listed.
macro_rules! forward {
    ($($event:ident($($name:ident: $type:ty),*);)*) => {$(
        #[inline]
        fn $event(&mut self, $($name: $type,)* cx: &mut impl Context<Message = Message>) {
            self.0.$event($($name,)* cx);
        }
    )*};
}

impl Service for DhtWithSettings {
    type Config = FullConfig;
    type Message = Message;

    const CAUSAL_DELIVERY: bool = Dht::CAUSAL_DELIVERY;
    const COALESCE_WAKEUPS: bool = Dht::COALESCE_WAKEUPS;

    fn start(config: &FullConfig, cx: &mut impl Context<Message = Message>) -> Self {
        let mut dht = Dht { replication: config.replication.clone(), ..Dht::start(&config.base, cx) };
        dht.node_settings.configured.settings = config.settings.clone();
        dht.restore_node_settings();
        if let Some(acl) = &config.acl {
            dht.engine.configure_users(acl.users.clone(), acl.file.is_some());
            dht.acl = acl.clone();
        }
        config.replication.iter().for_each(|replication| dht.engine.enable_replication(replication));
        dht.engine.configure_primary(config.settings.replica_of.primary.as_ref());
        dht.set_tls(&config.tls);
        dht.metrics_server.set_tokens(config.page_tokens.clone());
        Self(dht)
    }

    fn on_reload(&mut self, config: &FullConfig, cx: &mut impl Context<Message = Message>) {
        self.0.node_settings.configured.settings = config.settings.clone();
        self.0.on_reload(&config.base, cx);
    }

    fn appends_records(&self) -> bool {
        self.0.appends_records()
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.0.on_recover(stored);
    }

    #[inline]
    fn prefetch(&self, coming: &[&[u8]]) {
        self.0.prefetch(coming);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.0.metrics(into);
    }

    forward! {
        on_ready();
        on_listen(listener: ListenerId, event: Listening);
        on_open(conn: ConnId, opened: Opened);
        on_bytes(conn: ConnId, input: &mut Input<'_>);
        on_writable(conn: ConnId);
        on_read_closed(conn: ConnId);
        on_close(conn: ConnId, reason: DisconnectReason);
        on_message(from: Peer, message: &Archived<Message>);
        on_parcel(from: CoreId, parcel: Parcel);
        on_work_done(ticket: Ticket, result: Parcel);
        on_turn_end();
        on_metrics(ticket: Ticket, cores: &[Metrics]);
        on_event_timed(timing: EventTiming);
        on_timer(timer: TimerId);
        on_storage(event: StorageEvent);
        on_shutdown(by: Instant);
    }
}
