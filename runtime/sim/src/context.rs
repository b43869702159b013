//! What a shard's asking lands on: one core's connections, lanes, timers and log as that core knows them. The
//! shard is borrowed for one event and writes here; the world reads it after the call and at each step of the
//! turn. Answers (`room`, `lane_room`, ids, marks) come from here alone, so the shard never reaches the world.

use crate::disk::Log;
use crate::setup::Limits;
use machine::address_race::AddressRace;
use machine::forward::ForwardedCall;
use machine::id::Key;
use machine::message::{Batch, Message};
use machine::{
    Address, Blob, BlobEvent, BlobRequest, ChildEvent, ChildId, Command, ConnId, Context, CoreId, Dial,
    DisconnectReason, Instant, LinkEvent, ListenerId, Listening, LogPosition, Metrics, NodeId, Now, Opened,
    Parcel, Peer, PipeKind, Progress, Seed, ShardInfo, Signal, Slab, StorageEvent, Ticket, TimerId, Timers,
};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

/// One message on its way, as bytes, and the blob that travels with it.
#[derive(Debug, Default)]
pub(crate) struct MessageBytes {
    pub(crate) batch: Batch,
    pub(crate) blob: Option<Blob>,
    /// A forwarded call, which takes the place of the message.
    pub(crate) call: Option<ForwardedCall>,
    /// A parcel, which takes the place of the message.
    pub(crate) parcel: Option<Parcel>,
}

impl MessageBytes {
    fn new(said: &impl Message, blob: Option<Blob>) -> Self {
        let mut batch = Batch::new();
        said.write(&mut batch, blob.is_some());
        Self { batch, blob, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        let call_bytes = self.call.as_ref().map_or(0, |call| call.bytes);
        self.batch.len()
            + self.blob.as_ref().map_or(0, |blob| blob.len())
            + call_bytes
            + self.parcel.as_ref().map_or(0, Parcel::bytes)
    }
}

/// What comes by a link, in order.
#[derive(Debug)]
pub(crate) enum FromLink {
    Link(LinkEvent),
    Said(CoreId, MessageBytes),
}

/// What is to be told in the order in which it happened.
#[derive(Debug)]
pub(crate) enum CoreReport {
    /// With the pipes of one that was started: it may be dead by the time this is told, and they are there all the same.
    Child(ChildId, ChildEvent, Vec<(PipeKind, Key)>),
    Stored(StorageEvent),
    BlobStore(BlobEvent),
    Listening(ListenerId, Listening),
    Drain(Instant),
    Reload,
    Gathered(Ticket, Vec<Metrics>),
    Resolved(Ticket, Result<Vec<IpAddr>, Box<str>>),
}

/// What the world does right after the call.
#[derive(Debug)]
pub(crate) enum Want {
    Dial(ConnId, Dial),
    Listen(ListenerId, Address),
    Spawn(ChildId, Command),
    Signal(ChildId, Signal),
    Gather(Ticket),
    BlobStore(BlobRequest),
    Resolve(Ticket, Box<str>),
    /// A connection is no longer the service's: its wire, and what was not yet handed over.
    Close(Option<Ends>, Vec<u8>),
    Abort(Option<Ends>),
    Fail(String),
}

/// A wire and which end of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) wire: Key,
    pub(crate) side: usize,
}

/// A connection as its shard's core knows it.
#[derive(Debug, Default)]
pub(crate) struct Conn {
    /// None while it is dialled.
    pub(crate) ends: Option<Ends>,
    /// The addresses of the name that is being dialled.
    pub(crate) race: Option<AddressRace>,
    /// To be told once.
    pub(crate) how: Option<Opened>,
    /// Whether `on_open` was told.
    pub(crate) open: bool,
    /// Written in this turn.
    pub(crate) pending: Vec<u8>,
    /// All that was written and the other side's kernel does not have.
    pub(crate) waiting: usize,
    /// Bytes that it has.
    pub(crate) taken: u64,
    pub(crate) was_high: bool,
    pub(crate) room_due: bool,
    pub(crate) finish: bool,
    /// Input that was told and not used.
    pub(crate) kept: Vec<u8>,
    pub(crate) need: usize,
    pub(crate) paused: bool,
    /// Bytes that may still come although it is paused.
    pub(crate) slack: usize,
    /// What was kept is to be brought again.
    pub(crate) again: bool,
    pub(crate) half_told: bool,
    /// To be told, then it is no more.
    pub(crate) gone: Option<DisconnectReason>,
    pub(crate) received_at: Instant,
    pub(crate) sent_at: Option<Instant>,
    /// It is among the desk's active ones.
    pub(crate) active: bool,
    pub(crate) just_paused: bool,
}

/// One core's outbox and what it answers from.
#[derive(Debug)]
pub(crate) struct SimContext<M> {
    pub(crate) seat: ShardInfo,
    pub(crate) seed: Seed,
    /// Of the event at hand.
    pub(crate) now: Now,
    pub(crate) limits: Limits,
    pub(crate) conns: Slab<Conn>,
    /// Connections about which there may be something to tell or to send.
    pub(crate) active: Vec<ConnId>,
    pub(crate) dirty: Vec<ConnId>,
    pub(crate) told: VecDeque<CoreReport>,
    pub(crate) wants: Vec<Want>,
    pub(crate) deadlines: Timers,
    /// This turn's messages, by core.
    pub(crate) lanes: Vec<Vec<MessageBytes>>,
    /// Bytes told to each core that it has not heard.
    pub(crate) lane_waiting: Vec<usize>,
    pub(crate) backlog: bool,
    /// Arrived, by the core that said it.
    pub(crate) heard: Vec<VecDeque<MessageBytes>>,
    /// With causal delivery, the senders of those messages in the order of their publication.
    pub(crate) published: VecDeque<CoreId>,
    pub(crate) sends: Vec<(NodeId, CoreId, MessageBytes)>,
    pub(crate) from_links: BTreeMap<NodeId, VecDeque<FromLink>>,
    pub(crate) log: Log,
    /// What all cores were asked to count, by ticket, with what they have said.
    pub(crate) gatherings: Vec<(Ticket, Vec<Option<Metrics>>)>,
    pub(crate) listeners: u32,
    pub(crate) children: u64,
    pub(crate) drained: bool,
    pub(crate) draining: bool,
    /// Messages that the current event has sent.
    pub(crate) fanout: usize,
    /// The call from another core that the current event delivers.
    pub(crate) forwarded_call: Option<ForwardedCall>,
    said: core::marker::PhantomData<fn() -> M>,
}

impl<M> SimContext<M> {
    pub(crate) fn new(seat: ShardInfo, seed: Seed, limits: Limits, children: u64) -> Self {
        let cores = usize::from(seat.cores);
        Self {
            seat,
            seed,
            now: Now::default(),
            limits,
            conns: Slab::of_core(seat),
            active: Vec::new(),
            dirty: Vec::new(),
            told: VecDeque::new(),
            wants: Vec::new(),
            deadlines: Timers::new(),
            lanes: (0..cores).map(|_| Vec::new()).collect(),
            lane_waiting: vec![0; cores],
            backlog: false,
            published: VecDeque::new(),
            heard: (0..cores).map(|_| VecDeque::new()).collect(),
            sends: Vec::new(),
            from_links: BTreeMap::new(),
            log: Log::default(),
            gatherings: Vec::new(),
            listeners: 0,
            children,
            drained: false,
            draining: false,
            fanout: 0,
            forwarded_call: None,
            said: core::marker::PhantomData,
        }
    }

    /// Before each event: it has said nothing yet.
    pub(crate) fn begin(&mut self, now: Now) {
        self.now = now;
        self.fanout = 0;
    }

    pub(crate) fn conn(&mut self, conn: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(conn.0)
    }

    /// There may be something to tell of this connection.
    pub(crate) fn activate(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0)
            && !found.active
        {
            found.active = true;
            self.active.push(conn);
        }
    }

    /// Whether a lane has so much waiting that sockets must wait too; falls with the last under the low mark.
    pub(crate) fn is_backlogged(&mut self) -> bool {
        let mark = if self.backlog { self.limits.lane_low } else { self.limits.lane_high };
        self.backlog = self.lane_waiting.iter().any(|waiting| *waiting >= mark);
        self.backlog
    }

    /// So many bytes were handed over to the other side's kernel.
    pub(crate) fn handed_over(&mut self, conn: ConnId, bytes: usize, at: Instant) {
        let low = self.limits.output_low;
        let Some(found) = self.conns.get_mut(conn.0) else { return };
        found.waiting -= bytes;
        found.taken += bytes as u64;
        found.sent_at = Some(at);
        if found.was_high && found.waiting < low {
            found.was_high = false;
            found.room_due = true;
            self.activate(conn);
        }
    }

    /// It is over; told in the next completions.
    pub(crate) fn ends(&mut self, conn: ConnId, why: DisconnectReason) {
        if let Some(found) = self.conns.get_mut(conn.0) {
            found.gone.get_or_insert(why);
            found.pending = Vec::new();
            self.activate(conn);
        }
    }

    fn enter_lane(&mut self, core: CoreId, parcel: MessageBytes) {
        assert!(core.0 < self.seat.cores, "told {core:?} of {} cores", self.seat.cores);
        self.lane_waiting[core.index()] += parcel.len();
        self.lanes[core.index()].push(parcel);
    }
}

impl<M: Message> Context for SimContext<M> {
    type Message = M;

    fn clocks(&self) -> Now {
        self.now
    }

    fn shard(&self) -> ShardInfo {
        self.seat
    }

    fn seed(&self) -> Seed {
        self.seed
    }

    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        let (high, max) = (self.limits.output_high, self.limits.output_max);
        let Some(found) = self.conns.get_mut(conn.0) else { return };
        if found.finish || found.gone.is_some() || bytes.is_empty() {
            return;
        }
        if found.waiting + bytes.len() > max {
            self.ends(conn, DisconnectReason::BufferLimit);
            return;
        }
        found.pending.extend_from_slice(bytes);
        found.waiting += bytes.len();
        found.was_high |= found.waiting >= high;
        self.dirty.push(conn);
    }

    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.write(conn, &blob);
    }

    fn writable_bytes(&self, conn: ConnId) -> usize {
        self.conns
            .get(conn.0)
            .filter(|found| found.gone.is_none())
            .map_or(0, |found| self.limits.output_high.saturating_sub(found.waiting))
    }

    fn progress(&self, conn: ConnId) -> Progress {
        let found = self.conns.get(conn.0).filter(|found| found.gone.is_none());
        found.map_or(Progress::NONE, |found| Progress {
            is_delivered: found.waiting == 0,
            taken: found.taken,
            unread: found.kept.len(),
        })
    }

    fn pause(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0)
            && !found.paused
        {
            found.paused = true;
            found.just_paused = true;
            self.activate(conn);
        }
    }

    fn resume(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0)
            && found.paused
        {
            found.paused = false;
            found.slack = 0;
            found.again = true;
            self.activate(conn);
        }
    }

    fn close_write(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0) {
            found.finish = true;
            self.dirty.push(conn);
        }
    }

    fn close(&mut self, conn: ConnId) {
        let Some(found) = self.conns.remove(conn.0) else { return };
        self.wants.push(Want::Close(found.ends, found.pending));
    }

    fn abort(&mut self, conn: ConnId) {
        let Some(found) = self.conns.remove(conn.0) else { return };
        self.wants.push(Want::Abort(found.ends));
    }

    fn connections(&self) -> Vec<ConnId> {
        self.conns.keys().into_iter().map(ConnId).collect()
    }

    fn dial(&mut self, dial: Dial) -> ConnId {
        let conn = ConnId(self.conns.insert(Conn::default()));
        self.wants.push(Want::Dial(conn, dial));
        conn
    }

    fn resolve(&mut self, ticket: Ticket, host: &str) {
        self.wants.push(Want::Resolve(ticket, host.into()));
    }

    fn listen(&mut self, at: impl Into<Address>) -> ListenerId {
        let listener = ListenerId(self.listeners);
        self.listeners += 1;
        self.wants.push(Want::Listen(listener, at.into()));
        listener
    }

    fn send_parts(&mut self, to: Peer, message: &M, blob: Option<Blob>) {
        self.fanout += 1;
        let parcel = MessageBytes::new(message, blob);
        match to {
            Peer::Core(core) => self.enter_lane(core, parcel),
            Peer::Node(node, core) => {
                assert!(node != self.seat.node, "a node has no link to itself");
                self.sends.push((node, core, parcel));
            }
        }
    }

    fn send_parcel(&mut self, core: CoreId, parcel: Parcel) {
        self.fanout += 1;
        self.enter_lane(core, MessageBytes { parcel: Some(parcel), ..MessageBytes::default() });
    }

    fn forwarding_shard(&self) -> Option<ShardInfo> {
        Some(self.seat)
    }

    fn forward_call(&mut self, call: ForwardedCall) {
        let owner = call.conn.core(self.seat.cores);
        self.enter_lane(owner, MessageBytes { call: Some(call), ..MessageBytes::default() });
    }

    fn take_forwarded_call(&mut self, is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall> {
        self.forwarded_call.take_if(|call| is_own(call.conn))
    }

    fn core_queue_free(&self, core: CoreId) -> usize {
        self.limits.lane_high.saturating_sub(self.lane_waiting[core.index()])
    }

    fn set_timer_at(&mut self, timer: TimerId, at: impl Into<Option<Instant>>) {
        self.deadlines.set(timer, at.into());
    }

    fn append_record(&mut self, record: &[u8]) -> LogPosition {
        self.log.append(record)
    }

    fn write_snapshot(&mut self, part: &[u8]) {
        self.log.save(part);
    }

    fn snapshot_bytes_free(&self) -> usize {
        self.log.save_room()
    }

    fn commit_snapshot(&mut self, upto: LogPosition) {
        self.log.saved(upto);
    }

    fn abort_snapshot(&mut self) {
        self.log.unsave();
    }

    fn blob_store(&mut self, request: BlobRequest) {
        self.wants.push(Want::BlobStore(request));
    }

    fn spawn(&mut self, command: Command) -> ChildId {
        let child = ChildId(self.children * u64::from(self.seat.cores) + u64::from(self.seat.core.0));
        self.children += 1;
        self.wants.push(Want::Spawn(child, command));
        child
    }

    fn signal(&mut self, child: ChildId, signal: Signal) {
        self.wants.push(Want::Signal(child, signal));
    }

    /// No simulated program takes over from another.
    fn adopt(&mut self, _: ChildId) {}

    fn export_state(&mut self, _: &[u8]) {}

    fn reload_config(&mut self) {}

    fn collect_metrics(&mut self, ticket: Ticket) {
        self.wants.push(Want::Gather(ticket));
    }

    fn shutdown_complete(&mut self) {
        self.drained = true;
    }

    fn fail(&mut self, why: &str) {
        self.wants.push(Want::Fail(why.to_owned()));
    }
}
