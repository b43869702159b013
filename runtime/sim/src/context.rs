//! The simulator's [`Context`](machine::Context): one core's connections, lanes (queues to other cores), timers and log.
//!
//! A service records its requests here while it handles an event. The simulation reads those requests after the call and at each step of
//! the core's turn (one round of its event loop). Return values, such as free space, IDs and log positions, come from this state alone, so
//! the service never needs access to the rest of the simulation.

mod buffers;
mod methods;
mod task_sockets;

use crate::borrowed_output::BorrowedOutput;
use crate::direct_socket::{Calls, DirectSocket};
use crate::disk::Log;
use crate::setup::{Checks, Limits};
use crate::timer_waker::WokenTimer;
use core::ops::Range;
use core::sync::atomic::AtomicU32;
use core::time::Duration;
use machine::address_race::AddressRace;
use machine::buffer_budget::{Budget, Charge, SharedTotal};
use machine::direct_io::ReadMode;
use machine::file_io::{FileReply, FileRequest};
use machine::forward::ForwardedCall;
use machine::id::Key;
use machine::message::{Batch, Message};
use machine::task_sockets::SocketEvent;
use machine::udp::{UdpEvent, UdpId, UdpRequest};
use machine::{
    Address, Blob, BlobEvent, BlobRequest, ChildEvent, ChildId, Command, ConnId, CoreId, Dial,
    DisconnectReason, Instant, LinkEvent, ListenerId, Listening, LookupError, Metrics, NodeId, Now, Opened,
    Parcel, PipeKind, Seed, ShardInfo, Signal, Slab, StorageEvent, Ticket, Timers, Tls, TlsSession, User,
    WORK_PENDING_MAX, Work,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// A serialized message in transit, with its attached blob.
#[derive(Debug, Default)]
pub(crate) struct MessageBytes {
    pub(crate) batch: Batch,
    pub(crate) blob: Option<Blob>,
    /// An operation on a connection, forwarded to the core that owns the connection. If this is set, `batch` is empty.
    pub(crate) call: Option<ForwardedCall>,
    /// A parcel that is sent instead of a serialized message.
    pub(crate) parcel: Option<Parcel>,
    /// The connection that the parcel belongs to, if the parcel was passed to `transfer_connection`.
    pub(crate) transferred: Option<ConnId>,
    /// Whether the parcel was sent with `send_parcel_lazily`, so that it need not wake the receiving core.
    pub(crate) is_lazy: bool,
}

impl MessageBytes {
    fn new(message: &impl Message, blob: Option<Blob>) -> Self {
        let mut batch = Batch::new();
        message.write(&mut batch, blob.is_some());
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

/// An item received over the link to another node. Items are delivered in order.
#[derive(Debug)]
pub(crate) enum FromLink {
    Link(LinkEvent),
    Message(CoreId, MessageBytes),
}

/// An event waiting to be delivered to the service. These events are delivered in the order in which they occurred.
#[derive(Debug)]
pub(crate) enum CoreReport {
    /// An event from a child. A `Started` event includes the child's pipes. The pipes must be opened even if the child
    /// has died before the event is delivered.
    Child(ChildId, ChildEvent, Vec<(PipeKind, Key)>),
    Stored(StorageEvent),
    BlobStore(BlobEvent),
    Listening(ListenerId, Listening),
    Socket(SocketEvent),
    /// A task has taken this connection from its listener's backlog.
    Accepted(ConnId),
    TerminationSignal,
    Drain(Instant),
    /// `is_requested` is true if the reload answers a call of `reload_config` on this core.
    Reload {
        is_requested: bool,
    },
    Gathered(Ticket, Vec<Metrics>),
    Resolved(Ticket, Result<Vec<IpAddr>, LookupError>),
    WorkDone(Ticket, Parcel),
    File(Ticket, std::io::Result<FileReply>),
    Udp(UdpId, UdpEvent),
}

/// A request that the simulation carries out as soon as the service's callback returns.
#[derive(Debug)]
pub(crate) enum Request {
    Dial(ConnId, Dial),
    CloseListener(ListenerId),
    ShutDown,
    /// Adds the name of a part of the event, such as a task, to the trace.
    TracePart(String),
    Listen {
        listener: ListenerId,
        at: Address,
        is_tls: bool,
    },
    Spawn(ChildId, Command),
    Signal(ChildId, Signal),
    /// Collects the metrics of this many cores, from core 0 on.
    Gather(Ticket, u16),
    BlobStore(BlobRequest),
    Resolve(Ticket, Box<str>),
    Work(Ticket, Work),
    RefuseWork(Ticket, Parcel),
    File(Ticket, FileRequest),
    Udp(UdpId, UdpRequest),
    /// The service closed a connection. The fields are its id, the service's end of the wire and the output that is not yet flushed.
    Close(ConnId, Option<Ends>, Vec<u8>),
    /// The output of a connection is sent before the end of the turn.
    Flush(ConnId),
    /// A task has reported these calls on its socket, and who reads next.
    DirectIo(Ends, ReadMode, Calls),
    /// The service has removed or restored the address of this node.
    NodeAddress(NodeId),
    Abort(Option<Ends>),
    /// Removes a connection from its core, and resets it.
    Reset(ConnId),
    Fail(String),
    Restart,
}

/// One end of a wire, which is a simulated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) wire: Key,
    pub(crate) side: usize,
}

/// How a connection was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    Accepted,
    #[default]
    Dialled,
    Pipe,
}

/// The effect of a reset by the peer. See `Context::keep_input_after_reset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ResetState {
    #[default]
    Fatal,
    Tolerated,
    /// A tolerated reset has arrived, and `on_reset` is due.
    Received,
    Reported,
}

/// A core's state for one connection.
#[derive(Debug, Default)]
pub(crate) struct Conn {
    /// `None` while an outgoing connection (a dial) is still being established.
    pub(crate) ends: Option<Ends>,
    /// The connection attempts to the addresses of a host name, while a dial to that name is in progress.
    pub(crate) race: Option<AddressRace>,
    /// The argument for `on_open`, until that event is delivered.
    pub(crate) how: Option<Opened>,
    /// The address that the peer dialled, if the peer is a service.
    pub(crate) local_address: Option<SocketAddr>,
    /// The TLS settings of the dial that opened this connection.
    pub(crate) dial_tls: Option<Tls>,
    pub(crate) tls_session: Option<Box<TlsSession>>,
    /// Whether `on_open` has been called.
    pub(crate) open: bool,
    /// Output written in this turn.
    pub(crate) pending: Vec<u8>,
    /// The number of bytes that were written but not yet handed to the peer's kernel.
    pub(crate) waiting: usize,
    /// The number of bytes handed to the peer's kernel.
    pub(crate) taken: u64,
    pub(crate) was_high: bool,
    pub(crate) room_due: bool,
    pub(crate) finish: bool,
    /// Input that the service has not consumed.
    pub(crate) kept: Vec<u8>,
    pub(crate) need: usize,
    pub(crate) paused: bool,
    /// The number of bytes that may still be delivered although the runtime has [stopped reading](Self::is_reading).
    pub(crate) slack: usize,
    /// Whether `kept` must be delivered again even if no new bytes arrive, for example after `resume`.
    pub(crate) again: bool,
    pub(crate) read_closed_reported: bool,
    /// When the service closed the connection, if it has.
    pub(crate) closed_at: Instant,
    /// The reason to pass to a pending `on_close`. The connection is removed when that event is delivered.
    pub(crate) gone: Option<DisconnectReason>,
    pub(crate) received_at: Instant,
    pub(crate) sent_at: Option<Instant>,
    /// Whether the connection is listed in `SimContext::active`.
    pub(crate) active: bool,
    /// Whether the runtime has just stopped reading, so that `slack` has yet to be chosen.
    pub(crate) just_paused: bool,
    /// The connection is on its way between two cores, and has no events on either.
    pub(crate) is_in_transfer: bool,
    /// The peer address that was passed to `move_connection`, until the other core gets `on_open`.
    pub(crate) moved_from: Option<Address>,
    pub(crate) origin: Origin,
    pub(crate) reset: ResetState,
    /// The user of the peer, if the test has chosen one.
    pub(crate) user: Option<User>,
    /// The application protocol that the dial offers.
    pub(crate) dial_protocol: Option<Box<str>>,
    /// The message from `send_when_stalled`.
    pub(crate) heartbeat: Option<Vec<u8>>,
    pub(crate) borrowed: BorrowedOutput,
    /// `None` if the connection does not count towards the buffer budget.
    pub(crate) charge: Option<Charge>,
    /// Whether the connection is not writable because of pressure on the buffer budget. This implies `was_high`.
    pub(crate) is_throttled: bool,
    /// The connection has no events until a task accepts it.
    pub(crate) is_in_backlog: bool,
    pub(crate) is_task_stream: bool,
    /// The idle time before keep-alive probes, or 0. A task's stream shares it with its socket.
    pub(crate) keepalive_seconds: Option<Arc<AtomicU32>>,
    /// The local address and the peer's address of a TCP connection, as a task sees them.
    pub(crate) addresses: Option<(SocketAddr, SocketAddr)>,
    pub(crate) os_error: Option<i32>,
    /// Whether a task waits until `pending` has moved to the wire, which stands for the kernel.
    pub(crate) awaits_flush: bool,
    pub(crate) flush_due: bool,
    /// `None` unless the connection is a task's TCP stream without TLS.
    pub(crate) direct: Option<Arc<DirectSocket>>,
    pub(crate) read_mode: ReadMode,
    /// The bytes for which a waiting task lets the socket collect input.
    pub(crate) mark: usize,
    /// Whether the next `on_writable` is due only when no output is left. This implies `was_high`.
    pub(crate) awaits_drain: bool,
}

/// The connections that wait at the listener of a task.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) conns: VecDeque<ConnId>,
    /// Whether a request to accept has found the backlog empty.
    is_awaited: bool,
}

impl Conn {
    /// Returns whether the runtime reads the socket.
    pub(crate) fn is_reading(&self) -> bool {
        !self.paused && self.read_mode == ReadMode::Runtime
    }

    pub(crate) fn set_read_mode(&mut self, mode: ReadMode) {
        assert!(!self.paused || mode == ReadMode::Runtime, "a task has taken over a paused connection");
        self.just_paused |= self.is_reading() && mode != ReadMode::Runtime;
        self.read_mode = mode;
        self.direct.iter().for_each(|direct| direct.set_read_mode(mode));
    }

    pub(crate) fn is_reset(&self) -> bool {
        matches!(self.reset, ResetState::Received | ResetState::Reported)
    }
}

/// The state that all cores of one run of a node's process share.
#[derive(Clone, Debug)]
pub(crate) struct ProcessState {
    pub(crate) generation: u64,
    pub(crate) buffered_bytes: SharedTotal,
    pub(crate) woken_timers: Sender<WokenTimer>,
    pub(crate) checks: Checks,
}

/// One core's pending requests, and the state from which it answers the service's queries.
#[derive(Debug)]
pub(crate) struct SimContext<M> {
    pub(crate) shard_info: ShardInfo,
    pub(crate) seed: Seed,
    /// The time of the current event.
    pub(crate) now: Now,
    pub(crate) limits: Limits,
    process: ProcessState,
    pub(crate) conns: Slab<Conn>,
    /// The connections that the service has closed, until their output is delivered.
    flushing: BTreeMap<ConnId, Conn>,
    pub(crate) budget: Budget,
    pub(crate) buffer_check_at: Option<Instant>,
    sent_bytes: u64,
    pub(crate) busy_time: Duration,
    /// The idle time of all cores of the node, at the start of this turn.
    pub(crate) idle_cpu_time: Duration,
    /// Whether the service has called `reload_config` since the test's last reload.
    pub(crate) wants_reload: bool,
    /// The nodes whose address the service has set to `None`.
    pub(crate) removed_nodes: BTreeSet<NodeId>,
    /// The listeners from `listen_for_nodes`.
    pub(crate) node_listeners: Vec<ListenerId>,
    /// Connections that may have events to deliver or bytes to send.
    pub(crate) active: Vec<ConnId>,
    pub(crate) dirty: Vec<ConnId>,
    pub(crate) reports: VecDeque<CoreReport>,
    pub(crate) requests: Vec<Request>,
    pub(crate) deadlines: Timers,
    /// This turn's outgoing messages, by destination core.
    pub(crate) lanes: Vec<Vec<MessageBytes>>,
    /// For each destination core, the number of bytes that this core has sent and the destination has not yet
    /// processed.
    pub(crate) lane_waiting: Vec<usize>,
    pub(crate) backlog: bool,
    /// The number of requests for blocking work that have no result yet.
    pub(crate) pending_work: usize,
    /// Received messages, by sending core.
    pub(crate) inbox: Vec<VecDeque<MessageBytes>>,
    /// The sender of each message in `inbox`, in the order in which the messages were added to `inbox`. This is used only if the service
    /// sets `Service::CAUSAL_DELIVERY`.
    pub(crate) published: VecDeque<CoreId>,
    pub(crate) sends: Vec<(NodeId, CoreId, MessageBytes)>,
    pub(crate) from_links: BTreeMap<NodeId, VecDeque<FromLink>>,
    pub(crate) log: Log,
    /// Metrics collections in progress: the ticket, and each core's result so far.
    pub(crate) collections: Vec<(Ticket, Vec<Option<Metrics>>)>,
    pub(crate) listeners: u32,
    pub(crate) backlogs: BTreeMap<ListenerId, Backlog>,
    /// The connection of the latest `on_close`, and its error number.
    pub(crate) last_closed: Option<(ConnId, Option<i32>)>,
    /// The listeners from `listen_through_first_core`, and the cores that get their connections.
    pub(crate) delegated_listeners: Vec<ListenerId>,
    pub(crate) accepting_cores: Range<u16>,
    /// The connections that will leave this core, each with its target and the service's state.
    pub(crate) transfers: Vec<(ConnId, CoreId, Parcel)>,
    pub(crate) children: u64,
    /// The time that the service last passed to `lease_children`, on the node's clock. Children that run under a lease are stopped at this
    /// time.
    pub(crate) child_lease: Instant,
    pub(crate) drained: bool,
    pub(crate) draining: bool,
    /// The number of messages sent during the current event.
    pub(crate) fanout: usize,
    /// The forwarded operation (see `MessageBytes::call`) that the current event delivers, if any.
    pub(crate) forwarded_call: Option<ForwardedCall>,
    message_type: core::marker::PhantomData<fn() -> M>,
}

impl<M> SimContext<M> {
    pub(crate) fn new(
        shard_info: ShardInfo,
        seed: Seed,
        limits: Limits,
        children: u64,
        process: ProcessState,
    ) -> Self {
        let cores = usize::from(shard_info.cores);
        Self {
            shard_info,
            seed,
            now: Now::default(),
            limits,
            conns: Slab::of_core(shard_info),
            flushing: BTreeMap::new(),
            budget: Budget::new(process.buffered_bytes.clone(), shard_info.cores, limits.output_max),
            process,
            buffer_check_at: None,
            sent_bytes: 0,
            busy_time: Duration::ZERO,
            idle_cpu_time: Duration::ZERO,
            wants_reload: false,
            removed_nodes: BTreeSet::new(),
            node_listeners: Vec::new(),
            active: Vec::new(),
            dirty: Vec::new(),
            reports: VecDeque::new(),
            requests: Vec::new(),
            deadlines: Timers::new(),
            lanes: (0..cores).map(|_| Vec::new()).collect(),
            lane_waiting: vec![0; cores],
            backlog: false,
            pending_work: 0,
            published: VecDeque::new(),
            inbox: (0..cores).map(|_| VecDeque::new()).collect(),
            sends: Vec::new(),
            from_links: BTreeMap::new(),
            log: Log::default(),
            collections: Vec::new(),
            listeners: 0,
            backlogs: BTreeMap::new(),
            last_closed: None,
            delegated_listeners: Vec::new(),
            accepting_cores: 0..1,
            transfers: Vec::new(),
            children,
            child_lease: Instant::ZERO,
            drained: false,
            draining: false,
            fanout: 0,
            forwarded_call: None,
            message_type: core::marker::PhantomData,
        }
    }

    /// Sets the clock and resets the message count before an event.
    pub(crate) fn begin(&mut self, now: Now) {
        self.now = now;
        self.fanout = 0;
    }

    pub(crate) fn conn(&mut self, conn: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(conn.0)
    }

    fn is_plain_socket(&self, conn: ConnId) -> bool {
        self.conns.get(conn.0).is_some_and(|found| {
            found.origin != Origin::Pipe && found.ends.is_some() && found.tls_session.is_none()
        })
    }

    /// Marks the connection as possibly having events to deliver.
    pub(crate) fn activate(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0)
            && !found.active
        {
            found.active = true;
            self.active.push(conn);
        }
    }

    /// Returns whether the core must stop reading from sockets, because too much blocking work is pending or a lane is too full. Reading
    /// stops when any lane reaches the high watermark, and resumes when all lanes are below the low watermark.
    pub(crate) fn is_backlogged(&mut self) -> bool {
        let mark = if self.backlog { self.limits.lane_low } else { self.limits.lane_high };
        self.backlog = self.lane_waiting.iter().any(|waiting| *waiting >= mark);
        self.backlog || self.pending_work >= WORK_PENDING_MAX
    }

    pub(crate) fn enter_lane(&mut self, core: CoreId, parcel: MessageBytes) {
        assert!(
            core.0 < self.shard_info.cores,
            "sent to {core:?}, but there are only {} cores",
            self.shard_info.cores
        );
        self.lane_waiting[core.index()] += parcel.len();
        self.lanes[core.index()].push(parcel);
    }

    fn request_listener(&mut self, at: Address, is_tls: bool) -> ListenerId {
        let listener = ListenerId(self.listeners);
        self.listeners += 1;
        self.requests.push(Request::Listen { listener, at, is_tls });
        listener
    }
}
