//! The runtime's implementation of [`Context`], which holds all state of a core except its service. Most methods only
//! record the service's request. The [turn](crate::turn) executes the requests later, in the order of its steps.

use crate::blob_store::BlobStore;
use crate::cluster::Links;
use crate::connections::{Arrival, Connections, Handshakes};
use crate::cores::channels::CoreChannels;
use crate::cores::cpu_time;
use crate::driver::Ring;
use crate::file_io::Files;
use crate::lifecycle::CoreLifecycle;
use crate::limits::Limits;
use crate::listeners::Listeners;
use crate::metrics::{Collections, Counters};
use crate::stall_detector::StallDetector;
use crate::stall_heartbeats::StallHeartbeats;
use crate::supervisor::children::Children;
use crate::timers::{RuntimeTimers, clock};
use crate::udp::UdpSockets;
use crate::wal::storage::Storage;
use crate::work_options::WorkOptions;
use machine::buffer_budget::{Budget, Buffers as _};
use machine::file_io::{FileReply, FileRequest};
use machine::forward::ForwardedCall;
use machine::shortage::ReserveRequest;
use machine::task_sockets::{SocketEvent, TaskSockets};
use machine::udp::{UdpEvent, UdpId, UdpRequest};
use machine::{
    Address, Blob, BlobEvent, BlobRequest, BufferPressure, ChildEvent, ChildId, Command, ConnId, Context,
    CoreId, Dial, DisconnectReason, Event, EventTiming, Input, Instant, LinkEvent, ListenerId, Listening,
    LogPosition, LookupError, Message, Metrics, NodeId, Now, Opened, Parcel, Peer, Progress, RuntimeRequests,
    RuntimeStatus, Seed, Service, ShardInfo, Signal, StorageEvent, Ticket, TimerId, Timers, TlsRole,
    TlsSession, User, Work,
};
use socket2::SockRef;
use std::collections::VecDeque;
use std::fmt::Display;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::ops::{DerefMut, Range};
use std::time::Duration;

/// The state of a core without its service. `M` is the type of the messages between cores.
pub(crate) struct CoreContext<M> {
    pub(crate) shard: ShardInfo,
    pub(crate) seed: Seed,
    pub(crate) limits: Limits,
    /// The current time, which is read once per batch of events.
    pub(crate) now: Now,
    // Declared before the connections and the log, so that the ring is dropped before the memory that its requests use.
    pub(crate) ring: Ring,
    /// Queued events for the service, which a later step of the turn delivers. Messages, timers and input do not go
    /// through this queue.
    pub(crate) pending: VecDeque<PendingEvent>,
    pub(crate) service_timers: Timers,
    pub(crate) runtime_timers: RuntimeTimers,
    pub(crate) connections: Connections,
    pub(crate) budget: Budget,
    pub(crate) handshakes: Handshakes,
    pub(crate) channels: CoreChannels,
    pub(crate) listeners: Listeners,
    pub(crate) children: Children,
    pub(crate) blob_store: BlobStore,
    pub(crate) files: Files,
    pub(crate) udp: UdpSockets,
    /// The number of `run_blocking` calls whose result has not arrived yet.
    pub(crate) pending_work: usize,
    pub(crate) work_options: WorkOptions,
    pub(crate) remembers_addresses: bool,
    pub(crate) storage: Storage,
    pub(crate) links: Links,
    pub(crate) collections: Collections,
    pub(crate) lifecycle: CoreLifecycle,
    pub(crate) counters: Counters,
    pub(crate) stall_detector: StallDetector,
    pub(crate) stall_heartbeats: StallHeartbeats,
    /// A library component, such as the HTTP server, can forward a call to the core that owns a connection (see `machine::forward`). This
    /// field holds such a call while it is being delivered.
    pub(crate) forwarded_call: Option<ForwardedCall>,
    pub(crate) message: PhantomData<fn(M)>,
}

#[derive(Debug)]
pub(crate) enum PendingEvent {
    Opened(ConnId, Opened),
    /// A TLS handshake is complete. The second field is `None` if the owner was already using the connection before it
    /// was upgraded to TLS.
    HandshakeDone(ConnId, Option<Opened>),
    /// The service resumed a connection, so its buffered input must be delivered.
    Resumed(ConnId),
    Writable(ConnId),
    /// The peer has reset a connection whose input is still delivered.
    Reset(ConnId),
    Closed(ConnId, DisconnectReason),
    Listening(ListenerId, Listening),
    Socket(Box<SocketEvent>),
    Storage(StorageEvent),
    BlobStore(BlobEvent),
    Child(ChildId, ChildEvent),
    Link(NodeId, LinkEvent),
    Metrics(Ticket, Vec<Metrics>),
    Resolved(Ticket, Result<Vec<IpAddr>, LookupError>),
    WorkDone(Ticket, Parcel),
    File(Ticket, std::io::Result<FileReply>),
    Udp(UdpId, UdpEvent),
}

impl PendingEvent {
    /// Returns the kind under which the time for handling this event is recorded. Returns `None` for `Resumed`, whose
    /// time is recorded when the buffered input is delivered.
    pub(crate) const fn event(&self) -> Option<Event> {
        match self {
            Self::Opened(..) | Self::HandshakeDone(..) => Some(Event::Open),
            Self::Resumed(_) => None,
            Self::Writable(_) => Some(Event::Room),
            Self::Reset(_) | Self::Closed(..) => Some(Event::End),
            Self::Listening(..) | Self::Socket(_) => Some(Event::Listen),
            Self::Storage(_) | Self::BlobStore(_) | Self::File(..) => Some(Event::Stored),
            Self::Udp(..) => Some(Event::Bytes),
            Self::Child(..) => Some(Event::Child),
            Self::Link(..) => Some(Event::Link),
            Self::Metrics(..) | Self::Resolved(..) | Self::WorkDone(..) => Some(Event::Gathered),
        }
    }
}

/// Delivers one event to the service, and then reports to the service how long the event took.
#[inline]
pub(crate) fn deliver<S: Service>(
    service: &mut S,
    cx: &mut CoreContext<S::Message>,
    event: Event,
    handle: impl FnOnce(&mut S, &mut CoreContext<S::Message>),
) {
    cx.stall_heartbeats.begin_event(cx.now.at);
    handle(service, cx);
    report_timing(service, cx, event, 1);
}

/// Reports to the service how long the last `count` events took.
#[inline]
pub(crate) fn report_timing<S: Service>(
    service: &mut S,
    cx: &mut CoreContext<S::Message>,
    event: Event,
    count: u32,
) {
    let took = cx.stall_detector.event(event);
    service.on_event_timed(EventTiming { event, count, took }, cx);
}

impl<M> machine::context::Sealed for CoreContext<M> {}

impl<M: Message> Context for CoreContext<M> {
    type Message = M;

    fn clocks(&self) -> Now {
        self.now
    }

    fn shard(&self) -> ShardInfo {
        self.shard
    }

    fn seed(&self) -> Seed {
        self.seed
    }

    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        self.queue_bytes(conn, bytes);
    }

    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.queue_blob(conn, blob);
    }

    fn write_through(&mut self, conn: ConnId, bytes: &[u8]) {
        let sent = if bytes.len() >= machine::blob::BLOB_MIN { self.send_through(conn, bytes) } else { 0 };
        self.queue_bytes(conn, &bytes[sent..]);
    }

    fn can_write_files(&self, conn: ConnId) -> bool {
        self.is_plain_socket(conn)
    }

    fn write_file(&mut self, conn: ConnId, file: std::sync::Arc<std::fs::File>, range: std::ops::Range<u64>) {
        self.queue_file(conn, file, range);
    }

    fn writable_bytes(&self, conn: ConnId) -> usize {
        self.connections.writable_bytes(conn, self.limits.output_high)
    }

    fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize) {
        self.charge_for_service(conn, before, after);
    }

    fn send_when_stalled(&mut self, conn: ConnId, heartbeat: Option<&[u8]>) {
        self.stall_heartbeats.set(conn, heartbeat);
    }

    fn progress(&self, conn: ConnId) -> Progress {
        self.connections.progress(conn)
    }

    fn is_delivering(&self, closed_by: Instant) -> bool {
        self.connections.has_undelivered(true, |closed_at| closed_at <= closed_by)
    }

    fn user(&self, conn: ConnId) -> User {
        self.connections.peer_user(conn)
    }

    fn carrier(&self, conn: ConnId) -> ConnId {
        conn
    }

    fn local_address(&self, conn: ConnId) -> Option<SocketAddr> {
        SockRef::from(&self.connections.socket(conn)?).local_addr().ok()?.as_socket()
    }

    fn is_tls(&self, conn: ConnId) -> bool {
        self.connections.tls_stream(conn).is_some()
    }

    fn tls_session(&self, conn: ConnId) -> Option<TlsSession> {
        Some(self.connections.tls_stream(conn)?.session())
    }

    fn start_link_tls(&mut self, conn: ConnId, role: TlsRole, input: &mut Input<'_>) {
        self.upgrade_link(conn, role, input.bytes());
        input.consume(input.bytes().len());
    }

    fn move_connection(&mut self, conn: ConnId, from: &Address, to: CoreId) -> bool {
        let is_movable =
            self.can_transfer(conn) && !self.connections.is_half_closed(conn) && !self.is_tls(conn);
        if is_movable {
            self.begin_transfer(conn, self.existing(to), Arrival::Open(from.clone()));
        }
        is_movable
    }

    fn transfer_connection(&mut self, conn: ConnId, to: CoreId, state: Parcel) -> Result<(), Parcel> {
        if !self.can_transfer(conn) {
            return Err(state);
        }
        self.begin_transfer(conn, self.existing(to), Arrival::Transfer(state));
        Ok(())
    }

    fn pause(&mut self, conn: ConnId) {
        self.pause_delivery(conn);
    }

    fn resume(&mut self, conn: ConnId) {
        self.resume_delivery(conn);
    }

    fn keep_input_after_reset(&mut self, conn: ConnId) {
        self.connections.keep_input_after_reset(conn);
    }

    fn close_write(&mut self, conn: ConnId) {
        self.close_write_half(conn);
    }

    fn close(&mut self, conn: ConnId) {
        self.close_gracefully(conn);
    }

    fn abort(&mut self, conn: ConnId) {
        self.abort_known(conn);
    }

    fn connections(&self) -> Vec<ConnId> {
        self.connections.of_service()
    }

    fn dial_with_protocol(&mut self, dial: Dial, protocol: &str) -> ConnId {
        self.dial_for_service(dial, Some(protocol))
    }

    #[inline]
    fn runtime_requests(&mut self) -> impl RuntimeRequests {
        self
    }

    #[inline]
    fn runtime_status(&self) -> impl RuntimeStatus {
        self
    }

    fn task_sockets(&mut self) -> impl DerefMut<Target = dyn TaskSockets + '_> {
        self as &mut dyn TaskSockets
    }

    fn set_accepting_cores(&mut self, cores: Range<u16>) {
        // Any other core may still have a port of its own.
        let is_accepting = cores.contains(&self.shard.core.0);
        self.handshakes.accepting_cores = if is_accepting { cores.len() } else { self.shard.cores.into() };
        self.listeners.accepting_cores = cores;
    }

    #[inline]
    fn send_parts(&mut self, to: Peer, message: &M, blob: Option<Blob>) {
        match to {
            Peer::Core(core) => self.channels.send(self.existing(core), message, blob),
            Peer::Node(node, core) => self.send_over_link(node, core, message, blob),
        }
    }

    fn send_parcel(&mut self, core: CoreId, parcel: Parcel) {
        self.channels.send_parcel(self.existing(core), parcel, false);
    }

    fn send_parcel_lazily(&mut self, core: CoreId, parcel: Parcel) {
        self.channels.send_parcel(self.existing(core), parcel, true);
    }

    fn forwarding_shard(&self) -> Option<ShardInfo> {
        Some(self.shard)
    }

    fn core_queue_free(&self, core: CoreId) -> usize {
        self.channels.free_bytes(core)
    }

    fn shutdown_complete(&mut self) {
        self.lifecycle.complete();
    }
}

impl<M: Message> RuntimeRequests for &mut CoreContext<M> {
    fn set_buffer_budget(self, bytes: usize) {
        self.set_budget(bytes);
    }

    fn descriptor_reserve(self, request: ReserveRequest) {
        self.listeners.on_reserve_request(request, self.channels.handles(), self.now.at);
    }

    fn end_event_part(self, name: &dyn Display) {
        if self.stall_detector.end_part(name).since(self.now.at) >= clock::STALENESS_MAX {
            self.now = clock::now();
        }
    }

    #[inline]
    fn has_pending_io(self) -> bool {
        self.ring.has_pending_io()
    }

    fn listen_for_nodes(self, at: impl Into<Address>) -> ListenerId {
        self.start_listening_for_nodes(at.into())
    }

    fn listen_through_first_core(self, at: SocketAddr) -> ListenerId {
        self.start_listening_through_first_core(at)
    }

    fn append_record_parts(self, parts: &[&[u8]]) -> LogPosition {
        self.storage.append_record(parts)
    }

    fn write_log(self) -> LogPosition {
        self.storage.write_log()
    }

    fn sync_log(self) {
        self.storage.sync_log();
    }

    fn file_request(self, ticket: Ticket, request: FileRequest) {
        self.start_file_request(ticket, request);
    }

    fn udp_request(self, socket: UdpId, request: UdpRequest) {
        self.start_udp_request(socket, request);
    }

    fn collect_first_core_metrics(self, ticket: Ticket) {
        self.start_first_core_collection(ticket);
    }

    fn begin_shutdown(self) {
        self.lifecycle.wants_shutdown = true;
    }

    fn dial(self, dial: Dial) -> ConnId {
        self.dial_for_service(dial, None)
    }

    fn resolve(self, ticket: Ticket, host: &str) {
        self.resolve_for_service(ticket, host);
    }

    fn listen(self, at: impl Into<Address>) -> ListenerId {
        self.start_listening(at.into())
    }

    fn listen_tls(self, at: impl Into<Address>) -> ListenerId {
        self.start_listening_with_tls(at.into())
    }

    fn set_node_address(self, node: NodeId, address: Option<Address>) {
        self.set_link_address(node, address);
    }

    fn set_timer_at(self, timer: TimerId, at: impl Into<Option<Instant>>) {
        self.service_timers.set(timer, at.into());
    }

    fn append_record(self, record: &[u8]) -> LogPosition {
        self.storage.append_record(&[record])
    }

    fn write_snapshot(self, part: &[u8]) {
        self.storage.write_snapshot(part);
    }

    fn commit_snapshot(self, upto: LogPosition) {
        self.storage.commit_snapshot(upto);
    }

    fn abort_snapshot(self) {
        self.storage.abort_snapshot();
    }

    fn blob_store(self, request: BlobRequest) {
        self.blob_store.request(request);
    }

    fn run_blocking(self, ticket: Ticket, work: Work) {
        self.queue_work(ticket, work);
    }

    fn spawn(self, command: Command) -> ChildId {
        let (child, failed) = self.children.spawn(&command);
        self.report_spawn_failure(child, failed);
        child
    }

    fn signal(self, child: ChildId, signal: Signal) {
        self.children.signal(child, signal);
    }

    fn adopt(self, child: ChildId) {
        let failed = self.children.adopt(child);
        self.report_spawn_failure(child, failed);
    }

    fn export_state(self, state: &[u8]) {
        self.lifecycle.exported_state = Some(state.to_vec());
    }

    fn reload_config(self) {
        self.lifecycle.wants_reload = true;
    }

    fn collect_metrics(self, ticket: Ticket) {
        self.start_collection(ticket, self.shard.cores);
    }

    fn fail(self, why: &str) {
        self.lifecycle.failure.get_or_insert_with(|| self.storage.explain_failure(why));
    }

    fn restart(self, why: &str) {
        self.lifecycle.restart_reason.get_or_insert_with(|| why.to_owned());
    }

    fn forward_call(self, call: ForwardedCall) {
        self.channels.forward(call.conn.core(self.shard.cores), call);
    }

    fn take_forwarded_call(self, is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall> {
        self.forwarded_call.take_if(|call| is_own(call.conn))
    }

    fn refuse_work(self, ticket: Ticket, result: Parcel) {
        self.pending.push_back(PendingEvent::WorkDone(ticket, result));
    }

    fn lease_children(self, until: Instant) {
        self.children.lease(until);
    }
}

impl<M> RuntimeStatus for &CoreContext<M> {
    fn buffer_pressure(self) -> BufferPressure {
        self.budget.pressure
    }

    fn busy_time(self) -> Duration {
        cpu_time::of_this_thread().saturating_sub(Duration::from_nanos(self.counters.spin_nanos))
    }

    fn idle_cpu_time(self) -> Option<Duration> {
        cpu_time::idle()
    }

    fn known_files(self) -> Option<std::rc::Rc<dyn machine::file_io::KnownFiles>> {
        Some(self.files.table.clone())
    }

    fn varies_order(self) -> bool {
        false
    }

    fn sent_bytes(self) -> u64 {
        self.counters.bytes_out
    }

    fn is_snapshot_needed(self) -> bool {
        self.storage.is_snapshot_needed()
    }

    fn snapshot_bytes_free(self) -> usize {
        self.storage.snapshot_bytes_free()
    }

    fn pending_work(self) -> usize {
        self.pending_work
    }

    fn timer_waker(self, timer: TimerId) -> std::task::Waker {
        self.channels.handles().clone().timer_waker(self.shard.core, timer)
    }

    fn is_reload_pending(self) -> bool {
        self.lifecycle.wants_reload || self.lifecycle.reloads_in_progress > 0
    }
}

impl<M> CoreContext<M> {
    /// Returns `core`, or panics if the service has chosen a core that does not exist.
    #[inline]
    fn existing(&self, core: CoreId) -> CoreId {
        let cores = self.shard.cores;
        assert!(core.0 < cores, "cannot send to core {}: the last core is {}", core.0, cores - 1);
        core
    }

    fn report_spawn_failure(&mut self, child: ChildId, why: Option<Box<str>>) {
        if let Some(why) = why {
            self.pending.push_back(PendingEvent::Child(child, ChildEvent::Unstarted(why)));
        }
    }
}
