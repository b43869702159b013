//! A context that performs no I/O, for tests and fuzzers that call a component directly, for example to split its input at every offset.

use core::fmt::Display;
use core::marker::PhantomData;
use core::ops::{DerefMut, Range};
use core::task::Waker;
use core::time::Duration;
use machine::file_io::{FileRequest, KnownFiles};
use machine::forward::ForwardedCall;
use machine::id::Key;
use machine::shortage::ReserveRequest;
use machine::task_sockets::TaskSockets;
use machine::udp::{UdpId, UdpRequest};
use machine::*;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// How the service has ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It has called `close`.
    Closed,
    /// It has called `abort`.
    Aborted,
}

/// Records the requests for connections and timers. It ignores messages, and panics for requests that need storage, listeners or processes.
#[derive(Debug)]
pub struct RecordingContext<M> {
    /// The time of the current event.
    pub now: Instant,
    /// The open connections, with their output.
    pub open: BTreeMap<ConnId, Vec<u8>>,
    /// The connections that the service has paused.
    pub paused: BTreeSet<ConnId>,
    /// The addresses that the service has dialled, in order.
    pub dialled: Vec<Address>,
    /// When each timer is due.
    pub timers: BTreeMap<TimerId, Instant>,
    /// The tickets with which the service has collected metrics.
    pub collections: Vec<Ticket>,
    /// The number of bytes that a connection takes before back-pressure applies.
    room: usize,
    /// Each call of `close` or `abort`, with the output that the connection had.
    ends: Vec<(ConnId, Ended, Vec<u8>)>,
    message: PhantomData<fn(M)>,
}

impl<M> Default for RecordingContext<M> {
    fn default() -> Self {
        Self {
            now: Instant::ZERO,
            open: BTreeMap::new(),
            paused: BTreeSet::new(),
            dialled: Vec::new(),
            timers: BTreeMap::new(),
            collections: Vec::new(),
            room: usize::MAX,
            ends: Vec::new(),
            message: PhantomData,
        }
    }
}

impl<M> RecordingContext<M> {
    /// Returns a context with an open connection, which takes `room` bytes before back-pressure applies.
    #[must_use]
    pub fn with_connection(conn: ConnId, room: usize) -> Self {
        Self { open: [(conn, Vec::new())].into(), room, ..Self::default() }
    }

    /// Returns the nth open connection, wrapping around.
    #[must_use]
    pub fn nth(&self, number: usize) -> Option<ConnId> {
        self.open.keys().nth(number.checked_rem(self.open.len())?).copied()
    }

    /// Returns the output of a connection, which may have ended.
    #[must_use]
    pub fn written(&self, conn: ConnId) -> &[u8] {
        self.open
            .get(&conn)
            .or_else(|| self.end_of(conn).map(|(.., output)| output))
            .map_or(&[], Vec::as_slice)
    }

    /// Returns how the service has ended a connection.
    ///
    /// # Panics
    /// Panics if the service has ended it twice. So does [`written`](Self::written).
    #[must_use]
    pub fn ended(&self, conn: ConnId) -> Option<Ended> {
        self.end_of(conn).map(|(_, how, _)| *how)
    }

    fn end_of(&self, conn: ConnId) -> Option<&(ConnId, Ended, Vec<u8>)> {
        let mut ends = self.ends.iter().filter(|(each, ..)| *each == conn);
        ends.next().inspect(|_| assert!(ends.next().is_none(), "the connection was closed twice"))
    }

    fn end(&mut self, conn: ConnId, how: Ended) {
        self.ends.push((conn, how, self.open.remove(&conn).unwrap_or_default()));
    }
}

/// Defines methods that all have the same body.
macro_rules! stubs {
    ($body:ident(): $($name:ident($($parameters:tt)*) $(-> $result:ty)?;)*) => {
        $(fn $name($($parameters)*) $(-> $result)? { $body() })*
    };
}

/// Ignores a request, or answers a query with `false`, 0 or `None`.
fn ignore<T: Default>() -> T {
    T::default()
}

fn unsupported<T>() -> T {
    panic!("a recording context does not support this request")
}

impl<M> context::Sealed for RecordingContext<M> {}

impl<M> Context for RecordingContext<M> {
    type Message = M;

    fn clocks(&self) -> Now {
        Now { at: self.now, ..Now::default() }
    }

    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        match self.open.get_mut(&conn) {
            Some(output) => output.extend_from_slice(bytes),
            None => assert!(bytes.is_empty(), "the service wrote to a closed connection"),
        }
    }

    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.write(conn, &blob);
    }

    fn write_through(&mut self, conn: ConnId, bytes: &[u8]) {
        self.write(conn, bytes);
    }

    fn writable_bytes(&self, conn: ConnId) -> usize {
        self.open.get(&conn).map_or(0, |output| self.room.saturating_sub(output.len()))
    }

    fn progress(&self, _: ConnId) -> Progress {
        Progress::NONE
    }

    fn user(&self, _: ConnId) -> User {
        User::Own
    }

    fn carrier(&self, conn: ConnId) -> ConnId {
        conn
    }

    fn pause(&mut self, conn: ConnId) {
        self.paused.insert(conn);
    }

    fn resume(&mut self, conn: ConnId) {
        self.paused.remove(&conn);
    }

    fn close(&mut self, conn: ConnId) {
        self.end(conn, Ended::Closed);
    }

    fn abort(&mut self, conn: ConnId) {
        self.end(conn, Ended::Aborted);
    }

    fn dial_with_protocol(&mut self, dial: Dial, _: &str) -> ConnId {
        Context::dial(self, dial)
    }

    fn runtime_requests(&mut self) -> impl RuntimeRequests {
        self
    }

    fn runtime_status(&self) -> impl RuntimeStatus {
        self
    }

    fn task_sockets(&mut self) -> impl DerefMut<Target = dyn TaskSockets + '_> {
        unsupported::<&mut dyn TaskSockets>()
    }

    stubs! { ignore():
        can_write_files(&self, _: ConnId) -> bool;
        charge_buffers(&mut self, _: ConnId, _: usize, _: usize);
        send_when_stalled(&mut self, _: ConnId, _: Option<&[u8]>);
        is_delivering(&self, _: Instant) -> bool;
        local_address(&self, _: ConnId) -> Option<SocketAddr>;
        is_tls(&self, _: ConnId) -> bool;
        tls_session(&self, _: ConnId) -> Option<TlsSession>;
        move_connection(&mut self, _: ConnId, _: &Address, _: CoreId) -> bool;
        keep_input_after_reset(&mut self, _: ConnId);
        close_write(&mut self, _: ConnId);
        send_parts(&mut self, _: Peer, _: &M, _: Option<Blob>);
        forwarding_shard(&self) -> Option<ShardInfo>;
        shutdown_complete(&mut self);
    }

    stubs! { unsupported():
        shard(&self) -> ShardInfo;
        seed(&self) -> Seed;
        write_file(&mut self, _: ConnId, _: Arc<File>, _: Range<u64>);
        start_link_tls(&mut self, _: ConnId, _: TlsRole, _: &mut Input<'_>);
        transfer_connection(&mut self, _: ConnId, _: CoreId, _: Parcel) -> Result<(), Parcel>;
        connections(&self) -> Vec<ConnId>;
        set_accepting_cores(&mut self, _: Range<u16>);
        send_parcel(&mut self, _: CoreId, _: Parcel);
        send_parcel_lazily(&mut self, _: CoreId, _: Parcel);
        core_queue_free(&self, _: CoreId) -> usize;
    }
}

impl<M> RuntimeRequests for &mut RecordingContext<M> {
    fn dial(self, dial: Dial) -> ConnId {
        self.dialled.push(dial.to);
        let conn = ConnId(Key { index: self.dialled.len() as u32, generation: 1 });
        self.open.insert(conn, Vec::new());
        conn
    }

    fn set_timer_at(self, timer: TimerId, at: impl Into<Option<Instant>>) {
        self.timers.remove(&timer);
        self.timers.extend(at.into().map(|at| (timer, at)));
    }

    fn collect_metrics(self, ticket: Ticket) {
        self.collections.push(ticket);
    }

    fn collect_first_core_metrics(self, ticket: Ticket) {
        self.collections.push(ticket);
    }

    fn fail(self, why: &str) {
        panic!("{why}")
    }

    stubs! { ignore():
        set_buffer_budget(self, _: usize);
        descriptor_reserve(self, _: ReserveRequest);
        end_event_part(self, _: &dyn Display);
        has_pending_io(self) -> bool;
        take_forwarded_call(self, _: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall>;
        resolve(self, _: Ticket, _: &str);
    }

    stubs! { unsupported():
        listen_for_nodes(self, _: impl Into<Address>) -> ListenerId;
        listen_through_first_core(self, _: SocketAddr) -> ListenerId;
        append_record_parts(self, _: &[&[u8]]) -> LogPosition;
        write_log(self) -> LogPosition;
        sync_log(self);
        file_request(self, _: Ticket, _: FileRequest);
        udp_request(self, _: UdpId, _: UdpRequest);
        begin_shutdown(self);
        forward_call(self, _: ForwardedCall);
        refuse_work(self, _: Ticket, _: Parcel);
        lease_children(self, _: Instant);
        listen(self, _: impl Into<Address>) -> ListenerId;
        listen_tls(self, _: impl Into<Address>) -> ListenerId;
        set_node_address(self, _: NodeId, _: Option<Address>);
        append_record(self, _: &[u8]) -> LogPosition;
        write_snapshot(self, _: &[u8]);
        commit_snapshot(self, _: LogPosition);
        abort_snapshot(self);
        blob_store(self, _: BlobRequest);
        run_blocking(self, _: Ticket, _: Work);
        spawn(self, _: Command) -> ChildId;
        signal(self, _: ChildId, _: Signal);
        adopt(self, _: ChildId);
        export_state(self, _: &[u8]);
        reload_config(self);
        restart(self, _: &str);
    }
}

impl<M> RuntimeStatus for &RecordingContext<M> {
    fn buffer_pressure(self) -> BufferPressure {
        BufferPressure::Low
    }

    stubs! { ignore():
        busy_time(self) -> Duration;
        idle_cpu_time(self) -> Option<Duration>;
        known_files(self) -> Option<Rc<dyn KnownFiles>>;
        varies_order(self) -> bool;
        pending_work(self) -> usize;
        is_reload_pending(self) -> bool;
        sent_bytes(self) -> u64;
        is_snapshot_needed(self) -> bool;
    }

    stubs! { unsupported():
        timer_waker(self, _: TimerId) -> Waker;
        snapshot_bytes_free(self) -> usize;
    }
}
