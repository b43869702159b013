//! The methods of [`Context`] in the simulator. Each method records a request, or answers from the core's own state.

use super::{Conn, CoreReport, MessageBytes, Request, ResetState, SimContext};
use crate::borrowed_output::Source;
use crate::timer_waker::{TimerWaker, WokenTimer};
use core::fmt::Display;
use core::ops::{DerefMut, Range};
use core::time::Duration;
use machine::blob::BLOB_MIN;
use machine::buffer_budget::Buffers as _;
use machine::direct_io::ReadMode;
use machine::file_io::{FileRequest, KnownFiles};
use machine::forward::ForwardedCall;
use machine::message::Message;
use machine::shortage::ReserveRequest;
use machine::task_sockets::TaskSockets;
use machine::udp::{UdpId, UdpRequest};
use machine::{
    Address, Blob, BlobRequest, BufferPressure, ChildId, Command, ConnId, Context, CoreId, Dial, Input,
    Instant, ListenerId, LogPosition, NodeId, Now, Parcel, Peer, Progress, RuntimeRequests, RuntimeStatus,
    Seed, ShardInfo, Signal, Ticket, TimerId, TlsRole, TlsSession, User, Work,
};
use std::fs::File;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

impl<M> machine::context::Sealed for SimContext<M> {}

impl<M: Message> Context for SimContext<M> {
    type Message = M;

    fn clocks(&self) -> Now {
        self.now
    }

    fn shard(&self) -> ShardInfo {
        self.shard_info
    }

    fn seed(&self) -> Seed {
        self.seed
    }

    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        self.queue(conn, bytes.len(), |output| {
            output.extend_from_slice(bytes);
            None
        });
    }

    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.queue(conn, blob.len(), |output| {
            output.extend_from_slice(&blob);
            Some(Source::Blob(blob))
        });
    }

    fn write_through(&mut self, conn: ConnId, bytes: &[u8]) {
        self.write(conn, bytes);
        if bytes.len() >= BLOB_MIN && self.is_plain_socket(conn) {
            self.requests.push(Request::Flush(conn));
        }
    }

    fn can_write_files(&self, conn: ConnId) -> bool {
        self.is_plain_socket(conn)
    }

    fn write_file(&mut self, conn: ConnId, file: Arc<File>, range: Range<u64>) {
        assert!(!self.is_tls(conn), "a file cannot be sent over TLS without reading it");
        let length = (range.end - range.start) as usize;
        self.queue(conn, length, |output| {
            output.append(&mut vec![0; length]);
            Some(Source::File { file, offset: range.start })
        });
    }

    fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize) {
        let Some(found) = self.conn(conn) else { return };
        found.charge.get_or_insert_default().change_service_bytes(before, after);
        self.recount(conn, false);
        self.enforce_budget();
    }

    fn send_when_stalled(&mut self, conn: ConnId, heartbeat: Option<&[u8]>) {
        if let Some(found) = self.conn(conn) {
            found.heartbeat = heartbeat.map(<[u8]>::to_vec);
        }
    }

    fn is_delivering(&self, closed_by: Instant) -> bool {
        self.flushing.values().any(|found| found.closed_at <= closed_by && found.waiting > 0)
    }

    fn user(&self, conn: ConnId) -> User {
        self.conns.get(conn.0).and_then(|found| found.user).unwrap_or(User::Own)
    }

    fn writable_bytes(&self, conn: ConnId) -> usize {
        self.conns
            .get(conn.0)
            .filter(|found| found.gone.is_none() && !found.is_throttled)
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

    fn carrier(&self, conn: ConnId) -> ConnId {
        conn
    }

    fn local_address(&self, conn: ConnId) -> Option<SocketAddr> {
        self.conns.get(conn.0)?.local_address
    }

    fn pause(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn.0)
            && !found.paused
        {
            assert_eq!(found.read_mode, ReadMode::Runtime, "a socket that its task reads cannot be paused");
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

    fn keep_input_after_reset(&mut self, conn: ConnId) {
        if let Some(found) = self.conn(conn).filter(|found| found.reset == ResetState::Fatal) {
            found.reset = ResetState::Tolerated;
        }
    }

    fn close(&mut self, conn: ConnId) {
        if self.conn(conn).is_some_and(|found| found.is_reset()) {
            self.abort(conn)
        } else {
            self.begin_close(conn)
        }
    }

    fn abort(&mut self, conn: ConnId) {
        let Some(ends) = self.conn(conn).map(|found| found.ends) else { return };
        self.remove(conn);
        self.requests.push(Request::Abort(ends));
    }

    fn connections(&self) -> Vec<ConnId> {
        self.conns.iter().filter(|(_, conn)| !conn.is_in_transfer).map(|(key, _)| ConnId(key)).collect()
    }

    fn move_connection(&mut self, conn: ConnId, from: &Address, to: CoreId) -> bool {
        let is_half_closed = self.conn(conn).is_some_and(|found| found.finish || found.read_closed_reported);
        let is_moved = !is_half_closed
            && self.is_plain_socket(conn)
            && self.transfer_connection(conn, to, Parcel::new((), 0)).is_ok();
        if is_moved && let Some(found) = self.conn(conn) {
            found.moved_from = Some(from.clone());
        }
        is_moved
    }

    fn transfer_connection(&mut self, conn: ConnId, to: CoreId, state: Parcel) -> Result<(), Parcel> {
        let is_open = |found: &&mut Conn| found.open && found.gone.is_none();
        let Some(found) = self.conn(conn).filter(is_open) else { return Err(state) };
        found.is_in_transfer = true;
        found.awaits_drain = false;
        found.set_read_mode(ReadMode::Runtime);
        self.transfers.push((conn, to, state));
        Ok(())
    }

    /// The simulator does not encrypt, so the rest of the input stays readable.
    fn start_link_tls(&mut self, conn: ConnId, _: TlsRole, _: &mut Input<'_>) {
        if let Some(link) = self.conns.get_mut(conn.0) {
            link.tls_session = Some(Box::default());
        }
    }

    fn is_tls(&self, conn: ConnId) -> bool {
        self.conns.get(conn.0).is_some_and(|found| found.tls_session.is_some())
    }

    fn tls_session(&self, conn: ConnId) -> Option<TlsSession> {
        self.conns.get(conn.0)?.tls_session.as_deref().cloned()
    }

    fn dial_with_protocol(&mut self, dial: Dial, protocol: &str) -> ConnId {
        let conn = Context::dial(self, dial);
        self.conn(conn).expect("it was just added").dial_protocol = Some(protocol.into());
        conn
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
        self.accepting_cores = cores;
    }

    fn send_parts(&mut self, to: Peer, message: &M, blob: Option<Blob>) {
        self.fanout += 1;
        let parcel = MessageBytes::new(message, blob);
        match to {
            Peer::Core(core) => self.enter_lane(core, parcel),
            Peer::Node(node, core) => {
                assert!(node != self.shard_info.node, "a node has no link to itself");
                self.sends.push((node, core, parcel));
            }
        }
    }

    fn send_parcel(&mut self, core: CoreId, parcel: Parcel) {
        self.fanout += 1;
        self.enter_lane(core, MessageBytes { parcel: Some(parcel), ..MessageBytes::default() });
    }

    fn send_parcel_lazily(&mut self, core: CoreId, parcel: Parcel) {
        assert!(parcel.bytes() > 0, "a lazy parcel must have a size");
        self.fanout += 1;
        self.enter_lane(
            core,
            MessageBytes { parcel: Some(parcel), is_lazy: true, ..MessageBytes::default() },
        );
    }

    fn forwarding_shard(&self) -> Option<ShardInfo> {
        Some(self.shard_info)
    }

    fn core_queue_free(&self, core: CoreId) -> usize {
        self.limits.lane_high.saturating_sub(self.lane_waiting[core.index()])
    }

    fn shutdown_complete(&mut self) {
        self.drained = true;
    }
}

impl<M: Message> RuntimeRequests for &mut SimContext<M> {
    fn set_buffer_budget(self, bytes: usize) {
        self.set_budget(bytes);
    }

    /// A simulated node has unlimited descriptors.
    fn descriptor_reserve(self, _: ReserveRequest) {}

    fn has_pending_io(self) -> bool {
        false
    }

    /// No part of a simulated event takes time, so the name is used only for the trace.
    fn end_event_part(self, name: &dyn Display) {
        if self.process.checks.traces_tasks() {
            self.requests.push(Request::TracePart(name.to_string()));
        }
    }

    fn listen_for_nodes(self, at: impl Into<Address>) -> ListenerId {
        let listener = self.request_listener(at.into(), false);
        self.node_listeners.push(listener);
        listener
    }

    fn listen_through_first_core(self, at: SocketAddr) -> ListenerId {
        let listener = self.request_listener(at.into(), false);
        self.delegated_listeners.push(listener);
        listener
    }

    fn append_record_parts(self, parts: &[&[u8]]) -> LogPosition {
        self.log.append(&parts.concat())
    }

    fn write_log(self) -> LogPosition {
        self.log.write_to_cache()
    }

    // The simulated disk never delays the start of a commit.
    fn sync_log(self) {}

    fn file_request(self, ticket: Ticket, request: FileRequest) {
        self.requests.push(Request::File(ticket, request));
    }

    fn udp_request(self, socket: UdpId, request: UdpRequest) {
        self.requests.push(Request::Udp(socket, request));
    }

    fn collect_first_core_metrics(self, ticket: Ticket) {
        self.requests.push(Request::Gather(ticket, 1));
    }

    fn begin_shutdown(self) {
        self.requests.extend((!self.draining).then_some(Request::ShutDown));
    }

    fn dial(self, dial: Dial) -> ConnId {
        let conn = ConnId(self.conns.insert(Conn { dial_tls: dial.tls.clone(), ..Conn::default() }));
        self.requests.push(Request::Dial(conn, dial));
        conn
    }

    fn resolve(self, ticket: Ticket, host: &str) {
        self.requests.push(Request::Resolve(ticket, host.into()));
    }

    fn listen(self, at: impl Into<Address>) -> ListenerId {
        self.request_listener(at.into(), false)
    }

    fn listen_tls(self, at: impl Into<Address>) -> ListenerId {
        self.request_listener(at.into(), true)
    }

    fn set_node_address(self, node: NodeId, address: Option<Address>) {
        let is_changed = if address.is_some() {
            self.removed_nodes.remove(&node)
        } else {
            self.removed_nodes.insert(node)
        };
        self.requests.extend(is_changed.then_some(Request::NodeAddress(node)));
    }

    fn set_timer_at(self, timer: TimerId, at: impl Into<Option<Instant>>) {
        self.deadlines.set(timer, at.into());
    }

    fn append_record(self, record: &[u8]) -> LogPosition {
        self.log.append(record)
    }

    fn write_snapshot(self, part: &[u8]) {
        self.log.save(part);
    }

    fn commit_snapshot(self, upto: LogPosition) {
        self.log.saved(upto);
    }

    fn abort_snapshot(self) {
        self.log.unsave();
    }

    fn blob_store(self, request: BlobRequest) {
        self.requests.push(Request::BlobStore(request));
    }

    fn run_blocking(self, ticket: Ticket, work: Work) {
        self.pending_work += 1;
        self.requests.push(Request::Work(ticket, work));
    }

    fn spawn(self, command: Command) -> ChildId {
        let child =
            ChildId(self.children * u64::from(self.shard_info.cores) + u64::from(self.shard_info.core.0));
        self.children += 1;
        self.requests.push(Request::Spawn(child, command));
        child
    }

    fn signal(self, child: ChildId, signal: Signal) {
        self.requests.push(Request::Signal(child, signal));
    }

    /// Does nothing, because the simulator has no hot upgrades.
    fn adopt(self, _: ChildId) {}

    fn export_state(self, _: &[u8]) {}

    /// Only the test knows the new configuration, so the request waits for `Simulation::reload`.
    fn reload_config(self) {
        self.wants_reload = true;
    }

    fn collect_metrics(self, ticket: Ticket) {
        self.requests.push(Request::Gather(ticket, self.shard_info.cores));
    }

    fn fail(self, why: &str) {
        self.requests.push(Request::Fail(why.to_owned()));
    }

    fn restart(self, _: &str) {
        self.requests.push(Request::Restart);
    }

    fn forward_call(self, call: ForwardedCall) {
        let owner = call.conn.core(self.shard_info.cores);
        self.enter_lane(owner, MessageBytes { call: Some(call), ..MessageBytes::default() });
    }

    fn take_forwarded_call(self, is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall> {
        self.forwarded_call.take_if(|call| is_own(call.conn))
    }

    fn refuse_work(self, ticket: Ticket, result: Parcel) {
        self.requests.push(Request::RefuseWork(ticket, result));
    }

    fn lease_children(self, until: Instant) {
        self.child_lease = until;
    }
}

impl<M> RuntimeStatus for &SimContext<M> {
    fn buffer_pressure(self) -> BufferPressure {
        self.budget.pressure
    }

    fn busy_time(self) -> Duration {
        self.busy_time
    }

    fn idle_cpu_time(self) -> Option<Duration> {
        Some(self.idle_cpu_time)
    }

    fn known_files(self) -> Option<Rc<dyn KnownFiles>> {
        None
    }

    fn varies_order(self) -> bool {
        self.process.checks.varies_order
    }

    fn sent_bytes(self) -> u64 {
        self.sent_bytes
    }

    fn is_snapshot_needed(self) -> bool {
        self.log.needs_snapshot
    }

    fn snapshot_bytes_free(self) -> usize {
        self.log.save_room()
    }

    fn pending_work(self) -> usize {
        self.pending_work
    }

    fn timer_waker(self, timer: TimerId) -> Waker {
        let request = WokenTimer { shard: self.shard_info, generation: self.process.generation, timer };
        Arc::new(TimerWaker { request, queue: self.process.woken_timers.clone() }).into()
    }

    fn is_reload_pending(self) -> bool {
        self.wants_reload
            || self.reports.iter().any(|report| matches!(report, CoreReport::Reload { is_requested: true }))
    }
}
