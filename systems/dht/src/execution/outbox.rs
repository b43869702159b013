//! Everything that this core sends in a turn, gathered into one parcel for each destination.

use crate::arrangement::load::CoreLoad;
use crate::config::dumps::SaveIntervals;
use crate::execution::claims::message::{KeyClaim, ToBorrower};
use crate::execution::migration::shipment::MigrationShipment;
use crate::execution::run::Run;
use crate::execution::script_control::ScriptControl;
use crate::execution::transaction::{Plan, Release, Transaction};
use crate::failed_logins::LoginSource;
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::{ClientLoad, DhtContext, MemoryUse, Message};
use crate::replicaof::Order;
use crate::replicaof::batch::Batch;
use crate::replication::directive::Directive;
use crate::shard_map::topology::Topology;
use crate::stats::Stats;
use bytes::Bytes;
use dht_data::acl::denial::Denial;
use dht_data::acl::log::AclLogEntry;
use dht_data::acl::user::PasswordHash;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::keyspace::common::{Common, Source};
use dht_data::keyspace::directory::TopicChange;
use dht_data::keyspace::effect::parts::Part;
use dht_data::keyspace::events::Event;
use dht_data::keyspace::export::{Chunk, ExportId, Pressure};
use dht_data::keyspace::invalidations::Invalidation;
use dht_data::keyspace::loan::Loan;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::waiters::Waiter;
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::Error;
use dht_data::protocol::reply::ReplyTo;
use machine::id::Key;
use machine::{ConnId, CoreId, Now, Parcel, ShardInfo, WallTime};
use state::table::Object;
use std::collections::VecDeque;
use std::sync::Arc;

/// A part of a parcel. The shipments from one core to another keep their order.
#[derive(Debug)]
pub(crate) enum Shipment {
    /// Encoded [requests](dht_data::commands::request) that are independent of each other. The receiving core owns their keys.
    Requests(Buffer),
    /// The receiver owns the key of the run's next request.
    Run(Box<Run>),
    /// Encoded [replies](crate::execution::replies) for clients of the receiver.
    Replies(Buffer),
    /// The receiver is the next core on the transaction's route.
    Transaction(Box<Transaction>),
    KeyClaim(KeyClaim),
    ToBorrower(ToBorrower),
    Release(Release),
    /// The receiver begins [strict order](super::transaction::Order) for this transaction, and passes the transaction on to the next
    /// core.
    BeginStrictOrder(Box<Transaction>),
    /// A transaction that needed strict order has been executed.
    EndStrictOrder,
    /// The command of one of the receiver's clients has blocked.
    Blocked(ConnId, Arc<Waiter>),
    /// The slot of a blocked command has moved to another shard. The command has not been executed. The sender has ended the wait by taking
    /// `Waiter::token`, so no core can serve the waiter any more.
    Displaced(ConnId, Arc<Waiter>),
    /// A wait has ended, so the receiver can remove the waiter from the queues of its own keys.
    WaitEnded(Arc<Waiter>),
    ClientLoad(ClientLoad),
    /// The bytes that the sender's clients have queued after MULTI.
    QueuedBytes(u64),
    /// New common values for a core without stores.
    Common(Box<Common>, Source),
    /// A core without stores passes a large value to core 0, which frees it in steps.
    Discard(Box<dyn Object>),
    /// The receiver should free this many bytes by evicting keys.
    Evict(u64),
    /// Core 0 asks for the receiver's `Load` since the previous request.
    LoadRequest,
    Load(CoreLoad),
    Rearrangement(RearrangementMessage),
    Migration(Box<MigrationShipment>),
    LongScript(LongScriptEvent),
    /// An event for the receiver's subscribers.
    Event(Arc<Event>),
    /// The receiving core has produced events for other shards. This many more of them have been delivered.
    Delivered(u64),
    /// A topic, such as a channel, has a new number of subscribers on the sending core.
    Topic(TopicChange),
    Tracking(Box<TrackingMessage>),
    Acl(Box<AclEvent>),
    ReplicaOf(ReplicaOfEvent),
    Log(LogInput),
    /// The [feed](super::feed) has gained its first reader, or lost its last one.
    Followed(bool),
    /// A client of the sender has begun the WAIT with this number. `None` means that no client waits any longer.
    AwaitReplicas(Option<u64>),
    Directive(DirectiveMessage),
    Topology(Arc<Topology>),
    /// Marks the position in the log at which the leader began a checksum of its data. The checksum includes the effects of all batches
    /// before this shipment, and of no later batch.
    CheckPoint {
        cutoff: WallTime,
        term: u64,
    },
    /// A part of an export, sent to the core to which the export's client is connected.
    Export(ExportId, ExportPart),
    DumpRequest(Box<DumpRequest>),
    Dump(Box<DumpEvent>),
}

/// A message between cores about [directives](super::directives).
#[derive(Debug)]
pub(crate) enum DirectiveMessage {
    /// The receiver carries out the directive. If a part is given, it applies only those effects.
    Run(Directive, Option<Part>),
    /// The receiver distributes these directives in place of core 0, and replies with `Done`.
    Distribute(VecDeque<Directive>),
    /// Core 0 may send directives again, and must begin with these.
    Done(VecDeque<Directive>),
    /// A transaction has applied its entry, so core 0 may send directives again.
    Applied(Bytes),
    /// A transaction could not apply its entry.
    Invalid,
}

impl DirectiveMessage {
    /// A part counts like its whole entry, which it keeps in memory.
    fn bytes(&self) -> usize {
        match self {
            Self::Run(directive, _) => directive.bytes(),
            Self::Distribute(batch) | Self::Done(batch) => batch.iter().map(Directive::bytes).sum(),
            Self::Applied(_) | Self::Invalid => 0,
        }
    }
}

/// A message to core 0 about [dumps](crate::config::dumps).
#[derive(Debug)]
pub(crate) enum DumpRequest {
    Command(ReplyTo, SnapshotRequest),
    /// A client has sent BGREWRITEAOF.
    Rewrite,
    /// A client has sent `CONFIG SET appendonly yes`.
    AppendOnly,
    /// A client has sent SHUTDOWN, with or without NOSAVE.
    Shutdown {
        is_nosave: bool,
    },
    /// The sender has made this many changes since the last dump began.
    Unsaved(u64),
    /// The sending core has changed its data for the first time.
    FirstChange,
    SetIntervals(SaveIntervals),
}

/// A message to any core about dumps.
#[derive(Clone, Debug)]
pub(crate) enum DumpEvent {
    Began {
        writes_rdb_file: bool,
    },
    Ended {
        has_failed: bool,
        took_ms: u64,
    },
    Reply(ReplyTo, Result<&'static str, Error>),
    /// The dump of this SHUTDOWN SAVE has succeeded.
    ShutDown(ReplyTo),
    Intervals(SaveIntervals),
    /// CONFIG SET has turned the append-only files on.
    AppendOnly,
    /// The sender has begun or ceased to hold too many old values for the dump.
    Congested(bool),
}

/// A message between cores about a [change of the arrangement](super::rearrangement).
#[derive(Debug)]
pub(crate) enum RearrangementMessage {
    Park,
    Parking,
    Resume(Box<Resumption>),
}

#[derive(Debug)]
pub(crate) struct Resumption {
    pub(super) plan: Plan,
    pub(super) stores: Stores,
    /// The lock that the receiver has granted to the transaction, if the receiver has held stores so far.
    pub(super) lock: Option<Key>,
    /// The memory use of each new holder.
    pub(super) memory: Arc<[MemoryUse]>,
    pub(super) now: Now,
}

/// A message between cores about REPLICAOF.
#[derive(Debug)]
pub(crate) enum ReplicaOfEvent {
    Order(Box<Order>),
    Applied(Box<Batch>),
    /// Core 0 has handled the configuration's `replicaof` setting: it has either stored that primary with the data or decided to ignore the
    /// setting.
    Started,
}

/// A message between cores about denied access.
#[derive(Debug)]
pub(crate) enum AclEvent {
    FailedLogin(LoginSource, PasswordHash),
    /// A script has called a forbidden command. The script's client is connected to the receiving core.
    DeniedInScript(ConnId, Denial),
    /// A new entry, sent to the core that keeps the ACL LOG.
    Log(AclLogEntry),
}

/// A message between cores about CLIENT TRACKING.
#[derive(Debug)]
pub(crate) enum TrackingMessage {
    /// Invalidations for the tracking clients of the receiver.
    Invalidate(Vec<Invalidation>),
    /// On the sending core, this broadcast prefix has gained its first client or lost its last client.
    Prefix { prefix: Box<[u8]>, is_registered: bool },
    /// An invalidation for the client `source` on the sending core. That client redirects its invalidations to the client `target` on the
    /// receiving core.
    Redirected { source: ConnId, target: ConnId, keys: InvalidKeys },
    /// The target of a `Redirected` has disconnected.
    RedirectFailed { source: ConnId, target: ConnId },
}

/// The keys of an invalidation message. `None` stands for all keys.
pub(crate) type InvalidKeys = Option<Vec<Box<[u8]>>>;

/// A change in the state of a [script on a pool thread](super::long_script). The core that started the script sends the change to all other
/// cores.
#[derive(Clone, Debug)]
pub(crate) enum LongScriptEvent {
    Began(Arc<ScriptControl>),
    /// The script has run for so long that other clients get the error BUSY.
    Busy,
    Ended,
}

/// A core's answer about an [export](super::exports).
#[derive(Debug)]
pub(crate) enum ExportPart {
    /// All cores have begun their copies.
    Began {
        version: u16,
        /// The function libraries, in the RDB format.
        libraries: Vec<u8>,
        /// The cores that have the keys.
        holders: VecDeque<CoreId>,
        pressure: Pressure,
    },
    /// Too many exports are running.
    Refused,
    Keys {
        chunks: Vec<Chunk>,
        remaining: Remaining,
    },
    /// The keys that the sender has copied but not yet sent have exceeded their size limit.
    Overflowed,
}

/// Describes the data that the sender of an [`ExportPart`] has yet to send.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Remaining {
    /// A large key has been sent only in part, so the next part must be requested from the same core.
    RestOfKey,
    Keys,
    Nothing,
}

impl Remaining {
    /// Updates the queue of cores with keys, whose first core has sent the part.
    pub(crate) fn advance(self, cores: &mut VecDeque<CoreId>) {
        match self {
            Self::RestOfKey => {}
            Self::Keys => cores.rotate_left(1),
            Self::Nothing => _ = cores.pop_front(),
        }
    }
}

/// The contents of a parcel.
pub(crate) type Shipments = VecDeque<Shipment>;

impl Shipment {
    /// Whether the shipment only updates state that later events read, so that a sleeping receiver need not be woken.
    pub(crate) fn can_wait(&self) -> bool {
        matches!(self, Self::Topic(_) | Self::WaitEnded(_) | Self::ClientLoad(_))
    }

    /// Returns the keys that the receiver will lend or take back.
    pub(super) fn loans(&self) -> &[Loan] {
        match self {
            Self::KeyClaim(KeyClaim { stop, .. }) | Self::Release(Release { stop, .. }) => &stop.loans,
            _ => &[],
        }
    }

    /// The bytes that count towards the back-pressure between cores. Values that a transaction has borrowed do not count, because they are
    /// either moved or short.
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Requests(buffer) | Self::Replies(buffer) => buffer.len(),
                Self::Run(run) => run.requests.len() + run.replies.len(),
                Self::Transaction(transaction)
                | Self::BeginStrictOrder(transaction)
                | Self::ToBorrower(ToBorrower::Begin(transaction)) => transaction.requests.len(),
                Self::Log(LogInput::Batch { effects, .. }) => effects.len(),
                Self::Log(LogInput::SnapshotChunk { effects, .. }) => effects.len(),
                Self::Export(_, ExportPart::Keys { chunks, .. }) => {
                    chunks.iter().map(|chunk| chunk.bytes.len()).sum()
                }
                Self::Directive(message) => message.bytes(),
                Self::Event(event) => event.bytes(),
                Self::Acl(event) => match &**event {
                    AclEvent::Log(entry) => entry.bytes(),
                    AclEvent::DeniedInScript(_, denial) => denial.object.len(),
                    AclEvent::FailedLogin(..) => 0,
                },
                Self::Topic(change) => change.name.len(),
                Self::WaitEnded(waiter) => waiter.request.len(),
                Self::Release(_)
                | Self::KeyClaim(_)
                | Self::ToBorrower(_)
                | Self::ClientLoad(_)
                | Self::QueuedBytes(_)
                | Self::EndStrictOrder
                | Self::Followed(_)
                | Self::AwaitReplicas(_)
                | Self::Common(..)
                | Self::Discard(_)
                | Self::Evict(_)
                | Self::LoadRequest
                | Self::DumpRequest(_)
                | Self::Dump(_)
                | Self::Load(_)
                | Self::Rearrangement(_)
                | Self::Delivered(_)
                | Self::CheckPoint { .. }
                | Self::Tracking(_)
                | Self::ReplicaOf(_)
                | Self::Topology(_)
                | Self::Blocked(..)
                | Self::Displaced(..)
                | Self::Migration(_)
                | Self::LongScript(_)
                | Self::Export(..)
                | Self::Log(LogInput::SnapshotPoint(_)) => 0,
            }
    }
}

#[derive(Debug)]
pub(crate) struct Outbox {
    own: CoreId,
    destinations: Vec<Destination>,
    /// The other cores for which something may have been queued in this turn.
    touched: Vec<CoreId>,
}

#[derive(Debug, Default)]
struct Destination {
    shipments: Shipments,
    /// The requests that were queued after the last entry of `shipments`.
    requests: Buffer,
    replies: Buffer,
    is_touched: bool,
}

/// The capacity with which a buffer starts, so that it seldom has to grow.
const BUFFER_BYTES: usize = 1024;

impl Destination {
    fn close_requests(&mut self) {
        if !self.requests.is_empty() {
            self.shipments.push_back(Shipment::Requests(core::mem::take(&mut self.requests)));
        }
    }

    fn close_replies(&mut self) {
        if !self.replies.is_empty() {
            self.shipments.push_back(Shipment::Replies(core::mem::take(&mut self.replies)));
        }
    }
}

impl Outbox {
    pub(super) fn new(shard: ShardInfo) -> Self {
        Self {
            own: shard.core,
            destinations: shard.all_cores().map(|_| Destination::default()).collect(),
            touched: Vec::new(),
        }
    }

    #[inline]
    fn to(&mut self, core: CoreId) -> &mut Destination {
        let destination = &mut self.destinations[core.index()];
        if core != self.own && !core::mem::replace(&mut destination.is_touched, true) {
            self.touched.push(core);
        }
        destination
    }

    #[inline]
    pub(super) fn requests(&mut self, core: CoreId) -> &mut Buffer {
        preallocated(&mut self.to(core).requests)
    }

    #[inline]
    pub(super) fn replies(&mut self, core: CoreId) -> &mut Buffer {
        preallocated(&mut self.to(core).replies)
    }

    /// Adds encoded replies after the replies that are already queued for `core`.
    pub(super) fn add_replies(&mut self, core: CoreId, replies: Buffer) {
        let destination = self.to(core);
        destination.close_replies();
        destination.replies = replies;
    }

    pub(crate) fn ship(&mut self, core: CoreId, shipment: Shipment) {
        let destination = self.to(core);
        destination.close_requests();
        destination.shipments.push_back(shipment);
    }

    pub(super) fn own_core(&self) -> CoreId {
        self.own
    }

    pub(super) fn ship_to_all(&mut self, shipment: impl Fn() -> Shipment) {
        (0..self.destinations.len() as u16).for_each(|core| self.ship(CoreId(core), shipment()));
    }

    pub(crate) fn request_dump(&mut self, request: DumpRequest) {
        self.ship(SEQUENCER, Shipment::DumpRequest(Box::new(request)));
    }

    pub(crate) fn announce_dump(&mut self, event: &DumpEvent) {
        self.ship_to_all(|| Shipment::Dump(Box::new(event.clone())));
    }

    pub(super) fn ship_to_others(&mut self, shipment: impl Fn() -> Shipment) {
        for core in (0..self.destinations.len() as u16).map(CoreId) {
            if core != self.own {
                self.ship(core, shipment());
            }
        }
    }

    pub(crate) fn send_tracking(&mut self, core: CoreId, message: TrackingMessage) {
        self.ship(core, Shipment::Tracking(Box::new(message)));
    }

    pub(crate) fn send_acl_event(&mut self, to: CoreId, event: AclEvent) {
        self.ship(to, Shipment::Acl(Box::new(event)));
    }

    /// After scripts have ended, sends their ACL denials to the client's core. That core adds the description of the client, which the ACL
    /// LOG needs.
    #[inline]
    pub(super) fn send_script_denials(&mut self, home: CoreId, stats: &mut Stats) {
        for (conn, denial) in core::mem::take(&mut stats.script_denials) {
            self.send_acl_event(home, AclEvent::DeniedInScript(conn, denial));
        }
    }

    pub(super) fn send_migration(&mut self, core: CoreId, shipment: MigrationShipment) {
        self.ship(core, Shipment::Migration(Box::new(shipment)));
    }

    /// Like [`ship`](Self::ship), but the shipment is also guaranteed to arrive after the replies that are already queued for `core`.
    pub(super) fn ship_after_replies(&mut self, core: CoreId, shipment: Shipment) {
        self.to(core).close_replies();
        self.ship(core, shipment);
    }

    /// Sends everything that is queued for `core`, and then `message`.
    pub(super) fn send_in_order(&mut self, core: CoreId, message: &Message, cx: &mut impl DhtContext) {
        if core != self.own {
            self.flush_to(core, cx);
        }
        cx.send_to_core(core, message);
    }

    /// Returns the next shipment that this core has addressed to itself.
    #[inline]
    pub(crate) fn take_own(&mut self) -> Option<Shipment> {
        let destination = &mut self.destinations[self.own.index()];
        destination.close_replies();
        destination.shipments.pop_front()
    }

    pub(super) fn has_none_for_own_core(&self) -> bool {
        let Destination { shipments, replies, .. } = &self.destinations[self.own.index()];
        shipments.is_empty() && replies.is_empty()
    }

    pub(crate) fn flush(&mut self, cx: &mut impl DhtContext) {
        while let Some(core) = self.touched.pop() {
            self.destinations[core.index()].is_touched = false;
            self.flush_to(core, cx);
        }
    }

    fn flush_to(&mut self, core: CoreId, cx: &mut impl DhtContext) {
        let destination = &mut self.destinations[core.index()];
        destination.close_requests();
        destination.close_replies();
        if !destination.shipments.is_empty() {
            let bytes = destination.shipments.iter().map(Shipment::bytes).sum();
            let can_wait = destination.shipments.iter().all(Shipment::can_wait);
            let parcel = Parcel::new(core::mem::take(&mut destination.shipments), bytes);
            if can_wait { cx.send_parcel_lazily(core, parcel) } else { cx.send_parcel(core, parcel) }
        }
    }
}

#[inline]
fn preallocated(buffer: &mut Buffer) -> &mut Buffer {
    if buffer.bytes.capacity() == 0 {
        buffer.bytes.reserve_exact(BUFFER_BYTES);
    }
    buffer
}
