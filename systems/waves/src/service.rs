//! The service on each core. It routes each event to the component that handles it.

mod coordinator;
mod peer_messages;
mod task_transfers;
mod timers;
mod units;
mod waves;

use crate::api::Api;
use crate::api::live_events::{self, LiveEvents};
use crate::config::Config;
use crate::message::{ArchivedMessage, COORDINATOR, Cx, Message, ReplyTo, send_to_unit};
use crate::topology::partition::Placement;
use crate::topology::{NetworkChange, NetworkState, UnitId};
use crate::wave::algorithm::WaveEvent;
use crate::wave::{Algorithm, Purpose, WaveId};
use coordinator::Coordinator;
use machine::{
    Blob, ConnId, CoreId, DisconnectReason, Input, Instant, Metrics, Opened, Peer, Service, Ticket, TimerId,
};
use std::collections::BTreeMap;
use task_transfers::TaskTransfers;
use timers::Timers;
use units::LocalUnits;
use waves::{LocalWaves, proceed};

/// One core of a network of units.
#[derive(Debug)]
pub struct Waves {
    config: Config,
    pub(crate) network: NetworkState,
    units: LocalUnits,
    waves: LocalWaves,
    transfers: TaskTransfers,
    coordinator: Coordinator,
    pub(crate) api: Api,
    events: LiveEvents,
    timers: Timers,
}

impl Service for Waves {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Cx) -> Self {
        let (shard, seed) = (cx.shard(), cx.seed());
        let placement =
            if config.is_multiprocess { Placement::ProcessPerUnit } else { Placement::hash_ring(shard) };
        let network = NetworkState::new(config.network.clone(), shard, placement);
        Self {
            units: LocalUnits::new(&network),
            waves: LocalWaves::new(config.limits, shard.cores),
            transfers: TaskTransfers::new(seed.stream("balance")),
            coordinator: Coordinator::default(),
            api: Api::new(config, &seed),
            events: LiveEvents::default(),
            timers: Timers::default(),
            network,
            config: config.clone(),
        }
    }

    fn on_ready(&mut self, cx: &mut impl Cx) {
        self.api.listen(&self.config, &self.network, cx);
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Cx) {
        match opened {
            Opened::Accepted { listener, from, .. } => self.api.on_open(conn, listener, &from, cx),
            Opened::Dialled => {}
            Opened::Pipe(..) => unreachable!("no child is started"),
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        self.api.on_bytes(conn, input, &self.network, cx);
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Cx) {
        self.api.server.on_writable(conn, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Cx) {
        self.api.on_read_closed(conn, cx);
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Cx) {
        self.api.on_close(conn, reason, cx);
        self.after_event(cx);
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Cx) {
        self.on_peer_message(from, message, &[], cx);
        self.after_event(cx);
    }

    fn on_message_with_blob(&mut self, from: Peer, message: &ArchivedMessage, blob: Blob, cx: &mut impl Cx) {
        self.on_peer_message(from, message, &blob, cx);
        self.after_event(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Cx) {
        self.timers.fired(timer);
        match timer {
            timers::HEARTBEAT => {
                self.waves.running.tick(self.units.core_state(cx.now(), &self.network, &self.events));
            }
            timers::TASKS => self.units.finish_tasks(cx.now(), &mut self.events),
            timers::STARTED_WAVES => {
                while let Some((wave, next)) = self.waves.started.check(cx.now()) {
                    proceed(wave, next, &mut self.events, cx);
                }
            }
            timers::LIVE_EVENTS => self.send_live_events(cx),
            timers::REBALANCE => self.rebalance(cx),
            timers::DELIVERIES => self.api.deliveries.abort_expired(cx),
            timers::CONFIRMATIONS => self.answer_unconfirmed(cx),
            other => assert!(self.api.server.on_timer(other, cx), "timer {} was never set", other.0),
        }
        self.after_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Cx) {
        self.api.server.on_metrics(ticket, cores, cx);
    }

    /// Reloads only the settings and the balancer. The network changes only through requests.
    fn on_reload(&mut self, config: &Config, cx: &mut impl Cx) {
        (self.config.settings, self.config.balancer) = (config.settings, config.balancer);
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, _by: Instant, cx: &mut impl Cx) {
        self.api.drain(cx);
        self.after_event(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.waves.metrics(into);
        self.coordinator.metrics(into);
        self.units.metrics(into);
        self.api.server.metrics(into);
    }
}

impl Waves {
    /// Runs after an event has been handled. Sends the messages that the event has produced, and updates the timers.
    fn after_event(&mut self, cx: &mut impl Cx) {
        self.on_wave_events(cx);
        self.waves.answer_undecided(cx);
        self.waves.running.take_messages(|core, batch| cx.send_to_core(core, Message::Wave(batch)));
        self.api.forget_closed();
        if let Some(has_tasks) = self.units.has_tasks_changed() {
            cx.send_to_core(COORDINATOR, Message::HasTasks(has_tasks));
        }
        self.set_timers(cx);
        if self.api.is_drained() {
            cx.shutdown_complete();
        }
    }

    fn set_timers(&mut self, cx: &mut impl Cx) {
        if !self.waves.running.is_empty() {
            self.timers.start(timers::HEARTBEAT, self.config.limits.heartbeat_interval(), cx);
        }
        self.timers.set(timers::TASKS, self.units.tasks.next_due(), cx);
        self.timers.set(timers::STARTED_WAVES, self.waves.started.next_check(), cx);
        self.timers.set(timers::DELIVERIES, self.api.deliveries.next_due(), cx);
        self.timers.set(timers::CONFIRMATIONS, self.coordinator.next_due(), cx);
        if self.events.is_pending() {
            self.timers.start(timers::LIVE_EVENTS, live_events::INTERVAL, cx);
        }
        let interval = self.config.settings.rebalance_interval;
        if self.config.balancer.is_some() && !interval.is_zero() && self.coordinator.has_tasks() {
            self.timers.start(timers::REBALANCE, interval, cx);
        }
    }

    fn on_wave_events(&mut self, cx: &mut impl Cx) {
        let mut decided: BTreeMap<WaveId, Vec<u32>> = BTreeMap::new();
        for event in self.waves.running.take_events() {
            match event {
                WaveEvent::Sent(wave, from, to, kind) => self.events.message_sent(wave, from, to, kind),
                WaveEvent::GaveUp(wave, missing) => self.events.gave_up(wave, missing),
                WaveEvent::Decided(wave, unit, decision) => {
                    let info = self.waves.running.info(wave);
                    let current = info.filter(|info| self.waves.started.is_current(*info));
                    let purpose = current.map(|info| info.purpose);
                    if purpose == Some(Purpose::Tasks) {
                        let time = self.config.settings.task_time;
                        self.units.add_tasks(unit, 1, time, cx.now(), &mut self.events);
                    }
                    if info.is_none_or(|info| info.algorithm != Algorithm::Echo) {
                        decided.entry(wave).or_default().push(unit.0);
                        continue;
                    }
                    if purpose == Some(Purpose::Rebalance)
                        && let Some(balancer) = self.config.balancer
                    {
                        self.transfers.rebalance(balancer, &decision.readings, &self.network, cx);
                    }
                    self.waves.echo_decided(wave, &decision, &mut self.events, cx);
                }
            }
        }
        for (wave, units) in decided {
            if let Some(core) = self.network.core_of(wave.initiator) {
                cx.send_to_core(core, Message::UnitsDecided { wave: wave.to_bits(), units });
            }
        }
    }

    /// Starts an echo that collects all loads.
    fn rebalance(&mut self, cx: &mut impl Cx) {
        if let Some(unit) = self.network.alive().next() {
            let (algorithm, purpose, reply_to) = (Algorithm::Echo, Purpose::Rebalance, ReplyTo::NOBODY);
            let message = Message::StartWave { algorithm, purpose, unit: unit.0, reply_to };
            send_to_unit(unit, message, &self.network, cx);
        }
    }

    fn send_live_events(&mut self, cx: &mut impl Cx) {
        if self.events.is_pending() {
            let blob = Blob::from(self.events.take(cx.now()).into_bytes());
            for core in self.events.subscribers() {
                cx.send_with_blob(Peer::Core(core), Message::LiveEvents, blob.clone());
            }
        }
    }

    /// Applies a network change on this core.
    pub(crate) fn apply(&mut self, change: &NetworkChange, at: Instant) {
        self.network.apply(change);
        self.units.apply(change, at, &self.network, &mut self.events);
        if let NetworkChange::Kill(unit) = change
            && let Some(local) = self.network.partition.local(UnitId(*unit))
        {
            self.waves.running.kill(local);
            self.waves.started.kill(UnitId(*unit));
        }
        if let NetworkChange::Replace { label, .. } = change {
            self.config.label.clone_from(label);
            self.waves.running.forget_recordings();
            self.waves.started.replace_network(at);
            self.coordinator.forget_reports();
        }
    }

    /// Gives the next wave that starts on this core the number `number + 1`.
    pub(crate) fn number_waves_after(&mut self, number: u32) {
        self.waves.started.last_number = number;
    }

    /// Whether any client has a stream of live events open on `core`.
    pub(crate) fn has_listeners(&self, core: CoreId) -> bool {
        self.events.subscribers().any(|subscriber| subscriber == core)
    }

    /// Forgets a core whose process has died.
    pub(crate) fn forget_core(&mut self, core: CoreId) {
        self.coordinator.set_has_tasks(core, false);
        self.events.subscribe(core, false);
    }
}
