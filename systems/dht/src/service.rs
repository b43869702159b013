//! The service of a core: it receives events and gives each to the part of the crate that decides.
//!
//! Each part has its own state, and knows no other's. What needs several of them is in the files of this folder:
//! reading requests, commands on one key, on several keys, on this core and on all.

mod batch;
mod core_queries;
mod key_commands;
mod local_commands;
mod multi_key;
mod participant;
mod requests;
mod snapshots;

use crate::clients::client_limits::IDLE_TIMER;
use crate::clients::slow_readers::TURN_TIMER;
use crate::clients::{Clients, Port};
use crate::cluster::Cluster;
use crate::cluster::node_connections::{LostConnection, NODE_TIMER, NodeConnections};
use crate::config::{Config, Durability};
use crate::keyspace::Keyspace;
use crate::keyspace::key_command::KeyOperation;
use crate::message::{
    ArchivedMessage, DhtContext, FinalWork, Message, MessageSender, PartialResult, Work, to_slot, unarchive,
};
use crate::multi_core::locks::Locks;
use crate::multi_core::transaction::MultiCoreCommand;
use crate::persistence::LOG_TIMER;
use crate::persistence::core_snapshot::SNAPSHOT_TIMER;
use crate::persistence::snapshot::{COORDINATOR, SnapshotMessage};
use crate::protocol::reply::Reply;
use crate::stats::Stats;
use crate::stats::metrics;
use crate::stats::metrics_server::{self, MetricsServer};
use crate::stats::runtime_stats::RuntimeStats;
use core::time::Duration;
use core_queries::PendingQuery;
use machine::id::Key;
use machine::{
    Address, Archived, Blob, ConnId, Context, DisconnectReason, EventTiming, Input, Instant, ListenerId,
    Listening, Metrics, Opened, Peer, Recovered, Rng, Service, ShardInfo, Slab, StorageEvent, Ticket,
    TimerId,
};
use participant::READY_TIMER;
use snapshots::LAST_SNAPSHOT_LOST;
use state::Value;

/// The timer that removes expired keys and frees the memory of a flush.
const CLEAN_UP_TIMER: TimerId = TimerId(0);
/// Fires on core 0 when the time for a shutdown is nearly over.
const LAST_SNAPSHOT_TIMER: TimerId = TimerId(7);
/// The shortest time between clean-ups, and the longest while any key has an expiry: an expired key keeps its memory
/// for so long.
const CLEAN_UP_MIN: Duration = Duration::from_millis(10);
const CLEAN_UP_MAX: Duration = Duration::from_millis(500);

/// One core's share of the hash table and of its clients.
#[derive(Debug)]
pub struct Dht {
    shard: ShardInfo,
    config: Config,
    started_at: Instant,
    listeners: Listeners,
    /// The path of the Unix socket that the runtime has added to the RESP listener; empty for none.
    unix_socket: Box<str>,
    clients: Clients,
    keyspace: Keyspace,
    cluster: Cluster,
    nodes: NodeConnections,
    /// On keys of this core, for commands of several cores.
    locks: Locks,
    /// Commands of several cores that this one coordinates, and queries to all: mostly those of its clients.
    commands: Slab<MultiCoreCommand>,
    queries: Slab<PendingQuery>,
    /// For RANDOMKEY.
    random: Rng,
    stats: Stats,
    metrics_server: MetricsServer,
    messages: MessageSender,
    has_clean_up_timer: bool,
    is_shutting_down: bool,
    /// A client has ended the process and wants no snapshot.
    is_nosave: bool,
    /// Core 0 knows that nothing changes here any more.
    has_drained: bool,
    has_shut_down: bool,
}

/// Listeners whose connections are not plain RESP.
#[derive(Debug, Default)]
struct Listeners {
    framed_text: Option<ListenerId>,
    core: Option<ListenerId>,
    metrics: Option<ListenerId>,
}

impl Service for Dht {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Context<Message = Message>) -> Self {
        let (shard, seed) = (cx.shard(), cx.seed());
        let mut config = config.clone();
        if !config.nodes.is_empty() {
            config.limits.databases = 1;
        }
        let cluster = Cluster::new(&config, shard);
        Self {
            shard,
            started_at: Instant::ZERO,
            listeners: Listeners::default(),
            unix_socket: Box::default(),
            clients: Clients::new(shard, &config),
            keyspace: Keyspace::new(shard, &config, cluster.own_slots.clone(), seed),
            cluster,
            nodes: NodeConnections::new(&config),
            locks: Locks::default(),
            commands: Slab::new(),
            queries: Slab::new(),
            random: seed.stream("samples"),
            stats: Stats::new(shard),
            metrics_server: metrics_server::new(&config.host_names),
            messages: MessageSender::default(),
            has_clean_up_timer: false,
            is_shutting_down: false,
            is_nosave: false,
            has_drained: false,
            has_shut_down: false,
            config,
        }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.keyspace.store.recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        self.started_at = cx.now();
        let (store, messages) = (&mut self.keyspace.store, &mut self.messages);
        store.start(cx.wall_time());
        store.end_event(messages, cx);
        store.snapshot_if_due(messages, cx);
        self.apply_limits(cx);
        let mut listen = |at| cx.listen(Address::Ip(at));
        if let Some(at) = self.config.resp {
            listen(at);
        }
        self.listeners = Listeners {
            framed_text: self.config.frame.map(&mut listen),
            core: self.config.core_ports.get(self.shard.core.index()).copied().map(&mut listen),
            metrics: self.config.metrics.map(&mut listen),
        };
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = Message>) {
        match event {
            Listening::Bound(Address::Unix(path)) => self.unix_socket = path,
            Listening::Bound(Address::Ip(_) | Address::Name(..)) => {}
            Listening::Failed(why) => cx.fail(&why),
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Message>) {
        let (listener, from) = match opened {
            Opened::Accepted { listener, from, .. } => (Some(listener), from),
            // Requests to another node were written when it was dialled.
            Opened::Dialled => return,
            Opened::Pipe(..) => unreachable!("this service starts no processes"),
        };
        if listener == self.listeners.metrics {
            return self.metrics_server.on_open(conn, cx);
        }
        let (port, at) = if listener == self.listeners.framed_text {
            (Port::FramedText, self.config.frame)
        } else if listener == self.listeners.core {
            (Port::Core, self.config.core_ports.get(self.shard.core.index()).copied())
        } else {
            (Port::Resp, self.config.resp)
        };
        // A listener may take several addresses.
        let at = cx.local_address(conn).or(at);
        if self.clients.on_open(conn, from, port, at, cx) {
            self.stats.counters.accepted += 1;
        } else {
            self.stats.counters.rejected += 1;
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let before = input.bytes().len();
        let Some(mut session) = self.clients.begin_reading(conn, before, cx) else {
            return self.on_other_bytes(conn, input, cx);
        };
        self.messages = MessageSender::default();
        let is_framed = session.is_framed();
        self.stats.slow_request.begin(conn, input.bytes(), is_framed);
        if is_framed {
            self.read_framed_text(&mut session, input, cx);
        } else {
            self.read_resp(&mut session, input, cx);
        }
        let unread = input.bytes().len();
        self.stats.counters.bytes_in += (before - unread) as u64;
        self.clients.end_reading(session, before, unread, cx);
        self.end_event(cx);
        self.clean_up_later(cx);
        if self.messages.can_send(usize::from(self.shard.cores)) {
            self.clients.publish_count(cx);
        }
    }

    fn prefetch(&self, coming: &[&[u8]]) {
        self.prefetch_plain(coming);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        let is_node = !self.clients.on_writable(conn, cx)
            && !self.metrics_server.on_writable(conn, cx)
            && self.nodes.on_writable(conn);
        if is_node {
            self.clients.is_forwarding_blocked = self.nodes.is_full();
            self.clients.resume_all(cx);
        }
        self.finish_shutdown(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_read_closed(conn, cx);
        } else if !self.clients.on_read_closed(conn, cx) {
            self.on_node_closed(conn, cx);
        }
        self.finish_shutdown(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_close(conn, reason, cx);
        } else if !self.clients.on_close(conn, cx) {
            self.on_node_closed(conn, cx);
        } else if reason == DisconnectReason::BufferLimit {
            self.stats.counters.overfull_closed += 1;
        }
        self.finish_shutdown(cx);
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.on_any_message(from, message, None, cx);
    }

    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        blob: Blob,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.on_any_message(from, message, Some(blob), cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = Message>) {
        if !self.metrics_server.on_metrics(ticket, cores, cx) {
            let runtime = PartialResult::Runtime(Box::new(RuntimeStats::read(cores)));
            self.query_done(ticket.0, runtime, cx);
        }
        self.finish_shutdown(cx);
    }

    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Message>) {
        let (memory, clients) = (self.keyspace.store.databases.bytes(), &self.clients);
        let sent = cx.sent_bytes();
        self.stats.event_timed(timing, cx.clocks(), sent, memory, |conn| clients.address_and_name(conn));
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        match timer {
            CLEAN_UP_TIMER => {
                self.keyspace.clean_up(cx.wall_time());
                self.has_clean_up_timer = false;
                return self.clean_up_later(cx);
            }
            IDLE_TIMER => {
                self.stats.counters.idle_closed += self.clients.close_idle(cx) as u64;
                self.stats.counters.overfull_closed += self.clients.close_stuck(cx) as u64;
                return self.finish_shutdown(cx);
            }
            LAST_SNAPSHOT_TIMER => {
                if !self.keyspace.store.snapshots.has_ended {
                    cx.fail(LAST_SNAPSHOT_LOST);
                }
                return;
            }
            TURN_TIMER => {
                self.clients.begin_turn(cx);
                return self.finish_shutdown(cx);
            }
            NODE_TIMER => {
                let lost = self.nodes.on_timer(cx);
                lost.into_iter().for_each(|lost| self.on_node_lost(lost, cx));
                return self.finish_shutdown(cx);
            }
            _ if self.metrics_server.on_timer(timer, cx) => return self.finish_shutdown(cx),
            _ => {}
        }
        self.messages = MessageSender::default();
        match timer {
            LOG_TIMER => {
                self.keyspace.store.on_timer(&mut self.messages, cx);
                self.send_held_replies(cx);
            }
            SNAPSHOT_TIMER => self.keyspace.store.on_snapshot_timer(cx),
            READY_TIMER => {}
            _ => unreachable!("no other timer is set"),
        }
        self.end_event(cx);
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        self.messages = MessageSender::default();
        self.keyspace.store.on_storage(event, &mut self.messages, cx);
        self.send_held_replies(cx);
        self.end_event(cx);
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context<Message = Message>) {
        self.config.limits.reload(&config.limits);
        self.apply_limits(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Message>) {
        self.is_shutting_down = true;
        if self.saves_at_stop() && self.shard.core == COORDINATOR {
            cx.set_timer(LAST_SNAPSHOT_TIMER, by.since(cx.now()) * 9 / 10);
        }
        self.metrics_server.drain(cx);
        self.keyspace.store.snapshots.is_shutting_down = true;
        self.clients.shut_down(cx);
        self.finish_shutdown(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        metrics::write(&self.stats.since_start(self.core_stats()), into);
        self.metrics_server.metrics(into);
    }
}

impl Dht {
    fn on_any_message(
        &mut self,
        from: Peer,
        message: &ArchivedMessage,
        blob: Option<Blob>,
        cx: &mut impl DhtContext,
    ) {
        let Peer::Core(from) = from else { unreachable!("static nodes use framed text") };
        self.messages = MessageSender::default();
        match message {
            ArchivedMessage::Execute { reply_to, database, slot, command, key, payload } => {
                let (slot, command) = (to_slot(slot.to_native(), key), unarchive(command));
                let payload = blob.map_or(Value::Bytes(payload), Value::Blob);
                let operation = KeyOperation { database: *database, slot, key, payload, command };
                self.execute_for_core(from, unarchive(reply_to), operation, cx);
            }
            ArchivedMessage::Reply { reply_to, reply } => {
                self.reply_late(unarchive(reply_to), reply.to_reply(blob), cx);
            }
            ArchivedMessage::Lock(request) => {
                if let Some(result) = self.lock(from, unarchive(request), cx.wall_time()) {
                    self.send_or_hold_result(from, request.id.to_native(), result, cx);
                }
            }
            ArchivedMessage::Finish(last) => {
                let last: FinalWork = unarchive(last);
                self.stats.part_for_core(last.command, from, &last.items);
                let (id, has_work) = (last.id, last.work != Work::Nothing);
                let result = self.finish_work(from, last, blob, cx.wall_time());
                if has_work {
                    self.send_or_hold_result(from, id, result, cx);
                }
            }
            ArchivedMessage::WorkDone { id, result } => {
                self.work_done(id.to_native(), unarchive::<PartialResult>(result).into(), cx);
            }
            ArchivedMessage::ResultValue { id, index } => {
                if let Some(blob) = blob
                    && let Some(command) = self.commands.get_mut(Key::from_bits(id.to_native()))
                {
                    command.add_blob(index.to_native(), blob);
                }
            }
            ArchivedMessage::Query { id, query } => {
                self.answer_core(from, id.to_native(), unarchive(query), cx);
            }
            ArchivedMessage::Snapshot(message) => self.on_snapshot_message(from, unarchive(message), cx),
            ArchivedMessage::ClientLoad(load) => self.clients.counts.update(from, unarchive(load)),
            ArchivedMessage::QueryDone { id, result } => {
                self.query_done(id.to_native(), unarchive(result), cx);
            }
        }
        self.end_event(cx);
        self.clean_up_later(cx);
    }

    /// Goes on with what waited for locks, logs what the event changed, and ends a shutdown that is complete.
    #[inline]
    fn end_event(&mut self, cx: &mut impl DhtContext) {
        self.continue_waiting(cx);
        self.keyspace.store.end_event(&mut self.messages, cx);
        if self.has_shut_down {
            // The program may end before the timer is due.
            self.keyspace.store.log_now(cx);
        }
        self.finish_shutdown(cx);
    }

    #[inline]
    fn finish_shutdown(&mut self, cx: &mut impl DhtContext) {
        if !self.is_shutting_down || self.has_shut_down {
            return;
        }
        let saves = self.saves_at_stop();
        if saves && !self.has_drained && self.commands.is_empty() && !self.clients.have_requests() {
            // Replies that clients have yet to read need not be waited for.
            self.has_drained = true;
            let message = SnapshotMessage::Drained { saves: !self.is_nosave };
            self.send_snapshot(COORDINATOR, message, cx);
        }
        if self.clients.is_empty()
            && self.commands.is_empty()
            && self.metrics_server.is_empty()
            && (!saves || self.keyspace.store.snapshots.has_ended)
        {
            self.has_shut_down = true;
            self.keyspace.store.log_now(cx);
            cx.shutdown_complete();
        }
    }

    /// Whether only snapshots keep what is written: then a clean stop makes one.
    fn saves_at_stop(&self) -> bool {
        self.config.has_data && self.config.durability == Durability::Memory
    }

    /// Sets the timer for the next clean-up, if there will be something to do.
    fn clean_up_later(&mut self, cx: &mut impl DhtContext) {
        if self.has_clean_up_timer {
            return;
        }
        if let Some(wait) = self.keyspace.next_clean_up(cx.wall_time()) {
            self.has_clean_up_timer = true;
            cx.set_timer(CLEAN_UP_TIMER, wait.clamp(CLEAN_UP_MIN, CLEAN_UP_MAX));
        }
    }

    /// Gives the limits, which may have changed, to the parts that hold to them.
    fn apply_limits(&mut self, cx: &mut impl DhtContext) {
        let limits = &self.config.limits;
        let share = match limits.memory_max {
            0 => usize::MAX,
            most => usize::try_from(most / u64::from(self.shard.cores)).unwrap_or(usize::MAX),
        };
        self.keyspace.set_memory_limit(share, limits.policy);
        self.keyspace.store.snapshots.after = limits.snapshot_after;
        self.stats.configure(limits);
        self.clients.limits = *limits;
        self.clients.watch_idle(cx);
        self.clean_up_later(cx);
    }

    /// Bytes of a connection that is no client's.
    fn on_other_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        if self.metrics_server.owns(conn) && self.metrics_server.on_bytes(conn, input, cx).is_some() {
            unreachable!("the server has no routes of its own");
        }
        while let Some(next) = self.nodes.next_reply(conn, input, cx) {
            match next {
                Ok((reply_to, reply)) => drop(self.clients.reply_late(reply_to, reply, cx)),
                Err(lost) => self.on_node_lost(lost, cx),
            }
        }
        self.finish_shutdown(cx);
    }

    fn on_node_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(lost) = self.nodes.on_close(conn, cx) {
            self.on_node_lost(lost, cx);
        }
    }

    fn on_node_lost(&mut self, lost: LostConnection, cx: &mut impl DhtContext) {
        self.clients.is_forwarding_blocked = self.nodes.is_full();
        for reply_to in lost.pending {
            self.clients.reply_late(reply_to, Reply::Bulk(lost.reply.as_bytes()), cx);
        }
        self.clients.resume_all(cx);
    }
}
