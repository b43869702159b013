//! The operations that a service can request from the runtime.

use crate::blob::Blob;
use crate::blob_store::BlobRequest;
use crate::child::{Command, Signal};
use crate::closing::Progress;
use crate::event::{Address, Dial, User};
use crate::id::{ChildId, ConnId, CoreId, ListenerId, LogPosition, NodeId, Peer, ShardInfo, TimerId};
use crate::input::Input;
use crate::parcel::Parcel;
use crate::reply_queue::{Piece, Ticket};
use crate::rng::Seed;
use crate::runtime::{RuntimeRequests, RuntimeStatus};
use crate::task_sockets::TaskSockets;
use crate::time::{Instant, Now, WallTime};
use crate::tls::{TlsRole, TlsSession};
use crate::work::Work;
use core::borrow::Borrow;
use core::ops::{DerefMut, Range};
use core::time::Duration;
use std::fs::File;
use std::net::SocketAddr;
use std::sync::Arc;

/// Seals [`Context`]. The library does not export this trait, so a context can gain methods without breaking its users.
///
/// A provided method of `Context` only calls other methods, and is right for every context. The compiler therefore reports each method that
/// a wrapper has to forward or change. A request that no wrapper changes belongs in [`RuntimeRequests`] or [`RuntimeStatus`].
pub trait Sealed {}

/// The handle through which a [`Service`](crate::Service) requests I/O, timers, storage and processes, and sends messages.
///
/// Most methods only record a request, whose result or failure arrives as a later event. A request is ignored if its connection has
/// ended, has been closed or belongs to another core.
///
/// No method waits for a peer, but some make system calls at once. The internal requests that write the log or send a file can make the
/// core wait for the disk, and those that move a connection to another core can be refused, which their result shows.
///
/// This trait is sealed: only the runtime and the simulator implement it.
pub trait Context: Sealed {
    /// The type of the messages that the service's cores send to each other.
    type Message;

    /// Returns the monotonic time and the wall-clock time of the current event.
    ///
    /// In `on_bytes`, the runtime guarantees that it read the clocks after all the delivered bytes had arrived, even if
    /// the process was stopped (for example by SIGSTOP) at some point. A service can rely on this to check a lease: if
    /// the lease is valid at the returned time, it had not expired when the client sent its request. Other events have
    /// no such guarantee. For example, a message from another core may have been sent after the clocks were read. The
    /// monotonic clock advances while the process is stopped, but not while the machine is suspended.
    fn clocks(&self) -> Now;

    /// Returns the monotonic time of the current event.
    fn now(&self) -> Instant {
        self.clocks().at
    }

    /// Returns the wall-clock time of the current event.
    fn wall_time(&self) -> WallTime {
        self.clocks().wall
    }

    /// Returns this core's id, its node's id and the node's number of cores.
    fn shard(&self) -> ShardInfo;

    /// Returns this core's id. Ids start at 0.
    fn core(&self) -> CoreId {
        self.shard().core
    }

    /// Returns the core of this node that owns `key`. See [`ShardInfo::core_for`].
    fn core_for(&self, key: impl AsRef<[u8]>) -> CoreId {
        self.shard().core_for(key)
    }

    /// Returns this core's seed. Derive all random numbers from it, so that simulations are reproducible.
    fn seed(&self) -> Seed;

    /// Copies `bytes` to the connection's output buffer. If the buffered bytes exceed the runtime's setting `output_max`, the connection
    /// ends with [`BufferLimit`].
    ///
    /// [`BufferLimit`]: crate::DisconnectReason::BufferLimit
    fn write(&mut self, conn: ConnId, bytes: &[u8]);

    /// Sends a blob without copying it.
    fn write_blob(&mut self, conn: ConnId, blob: Blob);

    /// Like [`write`](Self::write), but may send large `bytes` at once instead of copying them. They can then leave before the messages and
    /// log records of this turn.
    #[doc(hidden)]
    fn write_through(&mut self, conn: ConnId, bytes: &[u8]);

    /// Returns whether [`write_file`](Self::write_file) works on this connection. It works on sockets without TLS.
    #[doc(hidden)]
    fn can_write_files(&self, conn: ConnId) -> bool;

    /// Sends a range of a file without copying it. The core waits for the disk if the range is not in the page cache. The connection is
    /// reset if the file has become too short.
    #[doc(hidden)]
    fn write_file(&mut self, conn: ConnId, file: Arc<File>, range: Range<u64>);

    /// Sends a piece of a reply that a [`ReplyQueue`](crate::ReplyQueue) has released.
    fn write_piece(&mut self, conn: ConnId, piece: Piece<'_>) {
        match piece {
            Piece::Bytes(bytes) => self.write(conn, bytes),
            Piece::Blob(blob) => self.write_blob(conn, blob),
        }
    }

    /// Returns how many more bytes can be written before back-pressure applies, or 0 if the connection has ended. A
    /// service with a lot of output should stop at 0 and continue in `on_writable`.
    fn writable_bytes(&self, conn: ConnId) -> usize;

    /// Makes the connection's buffers count towards the budget that all cores share, and reports that the memory that the
    /// service itself holds for the connection has changed from `before` to `after` bytes. The charge ends with the
    /// connection. If the budget is exceeded, accepted connections end with `BufferLimit`.
    #[doc(hidden)]
    fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize);

    /// Registers a short heartbeat message for `conn`. While this core is stuck in a long event, another thread writes
    /// the heartbeat to `conn`, so that the peer can see that the process is alive. `None` removes the registration.
    /// Simulated events take no time, so they cause no heartbeats.
    ///
    /// A turn is one iteration of the event loop. Once a turn has lasted 50 ms, the heartbeat is written every 50 ms
    /// until the turn has lasted 30 s. No heartbeat is written while the process is stopped, for example by SIGSTOP.
    /// The registration takes effect after the first turn in which the connection is open and all its output has been
    /// sent. The registration lasts until the connection ends. Write nothing else to the connection after registering.
    fn send_when_stalled(&mut self, conn: ConnId, heartbeat: Option<&[u8]>);

    /// Returns the connection's transfer progress. Use it when a timeout expires, to distinguish a slow peer from a
    /// stalled one. This method may make a system call, so do not call it for every request.
    fn progress(&self, conn: ConnId) -> Progress;

    /// Whether a connection that the service had closed by this time still has undelivered output. This visits every connection.
    #[doc(hidden)]
    fn is_delivering(&self, closed_by: Instant) -> bool;

    /// Returns which user runs the peer process. Use it to restrict operations to the user who runs this program. It
    /// may make several system calls, so call it only for a connection's first request.
    fn user(&self, conn: ConnId) -> User;

    /// Returns the local address of an accepted connection, or `None` if it is unknown. For a listener on a wildcard
    /// address, this is the address that the client connected to. This method makes a system call.
    fn local_address(&self, conn: ConnId) -> Option<SocketAddr>;

    /// Returns the real connection that carries `conn`. The two differ only behind a layer that multiplexes connections.
    #[doc(hidden)]
    fn carrier(&self, conn: ConnId) -> ConnId;

    /// Returns whether the connection uses TLS.
    fn is_tls(&self, conn: ConnId) -> bool;

    /// Returns the result of the connection's TLS handshake, or `None` for a plain connection. It copies the peer's
    /// certificate, so do not call it for every request.
    fn tls_session(&self, conn: ConnId) -> Option<TlsSession>;

    /// Switches a plain connection between two nodes to the mutual TLS of their cluster. Both ends must call this from
    /// `on_bytes`, right after they have consumed the last unencrypted byte. The rest of `input` is treated as TLS
    /// data, and later writes are encrypted. `on_close` reports a failed handshake.
    #[doc(hidden)]
    fn start_link_tls(&mut self, conn: ConnId, role: TlsRole, input: &mut Input<'_>);

    /// Moves a plain connection to another core. That core sees a newly accepted connection, with the listener
    /// `ListenerId::MOVED` and the peer address `from`. Returns false if the connection stays on this core.
    #[doc(hidden)]
    fn move_connection(&mut self, conn: ConnId, from: &Address, to: CoreId) -> bool;

    /// Transfers an open connection to another core, with its TLS state, its unconsumed input and its unsent output. This core gets no
    /// further event for the connection. The other core gets `state` in `Service::on_transfer`, after all messages that this core has sent
    /// to it before the call.
    ///
    /// # Errors
    /// Returns `state` if the connection stays on this core, because it is opening or closing, is receiving a blob, or is not a socket.
    #[doc(hidden)]
    fn transfer_connection(&mut self, conn: ConnId, to: CoreId, state: Parcel) -> Result<(), Parcel>;

    /// Returns the total number of bytes that this core has sent on all connections.
    #[inline]
    fn sent_bytes(&self) -> u64 {
        self.runtime_status().sent_bytes()
    }

    /// Stops reading from the connection. At most [`READ_SLACK`](crate::READ_SLACK) more bytes are delivered.
    ///
    /// `on_read_closed` is called only after all input has been delivered, so it may be delayed until `resume`.
    /// `on_close` is called even while the connection is paused, and undelivered input is then lost.
    fn pause(&mut self, conn: ConnId);

    /// Resumes reading from the connection, starting with the input that was not consumed.
    fn resume(&mut self, conn: ConnId);

    /// Keeps the connection open if its peer resets it, so that no input that has arrived is lost. After a reset, the service gets
    /// `on_reset`, the remaining input, and `on_read_closed`, and its output is discarded.
    #[doc(hidden)]
    fn keep_input_after_reset(&mut self, conn: ConnId);

    /// Shuts down the write side (FIN) after all buffered output is sent. The connection can still receive.
    fn close_write(&mut self, conn: ConnId);

    /// Closes the connection after all buffered output is sent. A slow reader receives everything, but a peer that
    /// stops reading for a long time is reset. `on_close` is not called, so release the connection's state now.
    fn close(&mut self, conn: ConnId);

    /// Resets the connection immediately and discards its buffered output. `on_close` is not called.
    fn abort(&mut self, conn: ConnId);

    /// Returns the connections of this core that the service has not closed.
    fn connections(&self) -> Vec<ConnId>;

    /// [Closes](Self::close) every connection of this core.
    fn close_all(&mut self) {
        for conn in self.connections() {
            self.close(conn);
        }
    }

    /// Opens an outgoing connection, which accepts writes immediately. `on_open` or `on_close` reports the result.
    ///
    /// If a host name has several addresses, they are tried in turn. The next attempt starts as soon as an attempt
    /// fails, or after at most 250 ms. The first connection that is established is used.
    #[inline]
    fn dial(&mut self, dial: Dial) -> ConnId {
        self.runtime_requests().dial(dial)
    }

    /// Like [`dial`](Self::dial), but if the connection uses TLS, the handshake offers `protocol` as the application
    /// protocol (ALPN), for example `h2`. [`tls_session`](Self::tls_session) shows whether the server has selected it.
    /// By default, simulated servers select no protocol.
    fn dial_with_protocol(&mut self, dial: Dial, protocol: &str) -> ConnId;

    /// Resolves a host name. The service chooses `ticket` to identify the request. `on_resolved` receives that ticket,
    /// together with either all addresses or an error. Each call makes a new lookup.
    ///
    /// The reactor, unlike the simulator, remembers the addresses. A later dial to `host` on any core uses them if its own lookup fails or
    /// takes more than 200 ms.
    #[inline]
    fn resolve(&mut self, ticket: Ticket, host: &str) {
        self.runtime_requests().resolve(ticket, host);
    }

    /// Starts listening at an address. `on_listen` reports the result. Several cores of a node may listen at the same
    /// address. New connections are then balanced between those cores.
    #[inline]
    fn listen(&mut self, at: impl Into<Address>) -> ListenerId {
        self.runtime_requests().listen(at)
    }

    /// Chooses the cores that get the new connections of [`listen_through_first_core`](RuntimeRequests::listen_through_first_core). Every
    /// core must set the same range, which must not be empty. Initially, core 0 keeps all connections.
    #[doc(hidden)]
    fn set_accepting_cores(&mut self, cores: Range<u16>);

    /// Like [`listen`](Self::listen), but clients must use TLS. `on_open` is called when a client's handshake is
    /// complete, and the service never sees a client whose handshake fails. The runtime must have a certificate.
    #[inline]
    fn listen_tls(&mut self, at: impl Into<Address>) -> ListenerId {
        self.runtime_requests().listen_tls(at)
    }

    /// Returns the internal requests that no wrapper changes.
    #[doc(hidden)]
    fn runtime_requests(&mut self) -> impl RuntimeRequests;

    /// Returns the internal queries that no wrapper changes.
    #[doc(hidden)]
    fn runtime_status(&self) -> impl RuntimeStatus;

    /// Returns the operations for the streams and listeners of tasks. `on_socket_event` reports their results.
    #[doc(hidden)]
    fn task_sockets(&mut self) -> impl DerefMut<Target = dyn TaskSockets + '_>;

    /// Sends a message to a core of this node or of another node.
    ///
    /// Within a node, messages arrive in order and are never lost. This includes messages that a core sends to itself. Messages to another
    /// node arrive in order while the link is up. They may be lost when the link fails, and are dropped while it is down.
    fn send(&mut self, to: Peer, message: impl Borrow<Self::Message>) {
        self.send_parts(to, message.borrow(), None);
    }

    /// [Sends](Self::send) a message with an attached blob, which is not copied within a node. The receiver gets
    /// `on_message_with_blob`, or `on_message` if `blob` is `None`.
    fn send_with_blob(
        &mut self,
        to: Peer,
        message: impl Borrow<Self::Message>,
        blob: impl Into<Option<Blob>>,
    ) {
        self.send_parts(to, message.borrow(), blob.into());
    }

    /// [Sends](Self::send) a message to a core of this node.
    fn send_to_core(&mut self, core: CoreId, message: impl Borrow<Self::Message>) {
        self.send_parts(Peer::Core(core), message.borrow(), None);
    }

    /// [Sends](Self::send) a message to every core of this node, including this core.
    fn send_to_all_cores(&mut self, message: impl Borrow<Self::Message>) {
        for core in self.shard().all_cores() {
            self.send_parts(Peer::Core(core), message.borrow(), None);
        }
    }

    /// [Sends](Self::send) a message to a core of another node.
    fn send_to_node(&mut self, node: NodeId, core: CoreId, message: impl Borrow<Self::Message>) {
        self.send_parts(Peer::Node(node, core), message.borrow(), None);
    }

    /// Sets the address that this core dials to open its link (its connection) to `node`. The node need not be listed
    /// in the cluster configuration. A host name is resolved at each dial. If the link is already up, it stays up, and
    /// the new address is used for the next dial. `None` closes the link and stops dialling. The call has no effect
    /// outside a cluster. By default, the simulator links all nodes regardless of their addresses.
    #[inline]
    fn set_node_address(&mut self, node: NodeId, address: Option<Address>) {
        self.runtime_requests().set_node_address(node, address);
    }

    /// Moves a value to a core of this node, where `on_parcel` receives it. The parcels and messages that this core
    /// sends to another core arrive in the order in which they were sent.
    fn send_parcel(&mut self, core: CoreId, parcel: Parcel);

    /// Like [`send_parcel`](Self::send_parcel), for a parcel that need not be handled promptly. If the service sets
    /// `Service::CAUSAL_DELIVERY`, a sleeping receiver is not woken until `LAZY_BYTES_MAX` bytes are queued for it. The receiver still
    /// handles the parcel before any later input, message or timer. The parcel's size must not be 0, or the queue could grow without ever
    /// reaching `LAZY_BYTES_MAX`.
    #[doc(hidden)]
    fn send_parcel_lazily(&mut self, core: CoreId, parcel: Parcel);

    /// The low-level method on which all the methods that send messages are built.
    #[doc(hidden)]
    fn send_parts(&mut self, to: Peer, message: &Self::Message, blob: Option<Blob>);

    /// Returns [`shard`](Self::shard) if this context can [forward calls](RuntimeRequests::forward_call), and `None` otherwise.
    #[doc(hidden)]
    fn forwarding_shard(&self) -> Option<ShardInfo>;

    /// Returns how many more bytes can be sent to `core` before back-pressure applies. Back-pressure only stops the reading of sockets, so
    /// it does not slow down messages that are sent for other reasons, for example from a timer. A service that sends many such messages
    /// should check this value first. When the value reaches 0, the service should set a timer and send the remaining messages later.
    fn core_queue_free(&self, core: CoreId) -> usize;

    /// Schedules `on_timer` after at least the given delay. Replaces any pending timer with the same id.
    fn set_timer(&mut self, timer: TimerId, after: Duration) {
        self.set_timer_at(timer, self.now() + after);
    }

    /// Schedules `on_timer` at the given time or soon afterwards. Replaces any pending timer with the same id. `None` cancels the timer.
    #[inline]
    fn set_timer_at(&mut self, timer: TimerId, at: impl Into<Option<Instant>>) {
        self.runtime_requests().set_timer_at(timer, at);
    }

    /// Cancels a timer.
    fn cancel_timer(&mut self, timer: TimerId) {
        self.set_timer_at(timer, None);
    }

    /// Appends a record to this core's log and returns the position after it. `on_storage` reports when the log is
    /// durable up to that position.
    #[inline]
    fn append_record(&mut self, record: &[u8]) -> LogPosition {
        self.runtime_requests().append_record(record)
    }

    /// Returns whether the disk is running out of space, so that the service should begin a snapshot now, even if its own schedule does
    /// not call for one yet. If the service waits, the log may take the space that a snapshot needs. The call is cheap.
    #[inline]
    fn is_snapshot_needed(&self) -> bool {
        self.runtime_status().is_snapshot_needed()
    }

    /// Adds a part to the current snapshot, starting a new snapshot if none is in progress.
    #[inline]
    fn write_snapshot(&mut self, part: &[u8]) {
        self.runtime_requests().write_snapshot(part);
    }

    /// Returns how many more snapshot bytes can be buffered for the disk. A service with a large snapshot should check this value before
    /// each part. When the value reaches 0, the service should set a timer and write the remaining parts later.
    #[inline]
    fn snapshot_bytes_free(&self) -> usize {
        self.runtime_status().snapshot_bytes_free()
    }

    /// Commits the current snapshot, which replaces all records before `upto`. Once the snapshot is durable,
    /// `on_storage` is called and those records are removed from the log.
    #[inline]
    fn commit_snapshot(&mut self, upto: LogPosition) {
        self.runtime_requests().commit_snapshot(upto);
    }

    /// Discards the snapshot in progress. The last committed snapshot remains valid.
    #[inline]
    fn abort_snapshot(&mut self) {
        self.runtime_requests().abort_snapshot();
    }

    /// Stores, loads, removes or lists large values in the data directory. `on_blob_store` reports the result.
    ///
    /// The requests of a core run one at a time, in order. Queued requests keep their bytes in memory, so to limit
    /// memory use, store the next blob only when the previous blob is durable.
    #[inline]
    fn blob_store(&mut self, request: BlobRequest) {
        self.runtime_requests().blob_store(request);
    }

    /// Runs `work` on the process's thread pool, where the closure may block or compute for a long time. `on_work_done` receives the result
    /// on this core, together with `ticket`, which the service chooses. Most services use [`BlockingWork`](crate::BlockingWork) instead,
    /// which has typed results and reports overload and panics as errors.
    ///
    /// At most [`WORK_THREADS_MAX`](crate::WORK_THREADS_MAX) closures run at once. Further work waits, and starts in the
    /// order of the requests. Results may arrive in any order. A core stops reading from its connections while
    /// [`WORK_PENDING_MAX`](crate::WORK_PENDING_MAX) of its requests have no result.
    ///
    /// The runtime cannot cancel work, so a closure that may need to stop early should check an atomic flag. A panic in
    /// the closure terminates the program. The program exits without waiting for unfinished work.
    #[inline]
    fn run_blocking(&mut self, ticket: Ticket, work: Work) {
        self.runtime_requests().run_blocking(ticket, work);
    }

    /// Starts a child process in its own process group. `on_child` reports the result.
    #[inline]
    fn spawn(&mut self, command: Command) -> ChildId {
        self.runtime_requests().spawn(command)
    }

    /// Sends a signal to a child's process group. Does nothing if the child has exited.
    #[inline]
    fn signal(&mut self, child: ChildId, signal: Signal) {
        self.runtime_requests().signal(child, signal);
    }

    /// Adopts a child of the previous process after a hot upgrade. `child` is the id that the previous process used for it. `on_child`
    /// reports whether the child is still running, and is called again when it exits. Its pipes stay with the previous process.
    #[inline]
    fn adopt(&mut self, child: ChildId) {
        self.runtime_requests().adopt(child);
    }

    /// Exports this core's state to the new process in a hot upgrade. Call it once for each [`on_upgrade`](crate::Service::on_upgrade).
    #[inline]
    fn export_state(&mut self, state: &[u8]) {
        self.runtime_requests().export_state(state);
    }

    /// Reloads the configuration, as SIGHUP does. Every core then receives `on_reload` or `on_reload_failed`.
    #[inline]
    fn reload_config(&mut self) {
        self.runtime_requests().reload_config();
    }

    /// Collects the metrics of all cores of this node, including this core. `on_metrics` receives the metrics together
    /// with `ticket`, which the service chooses.
    ///
    /// A core that does not respond within a second contributes no metrics. Every core copies its metrics, so use this only for monitoring.
    #[inline]
    fn collect_metrics(&mut self, ticket: Ticket) {
        self.runtime_requests().collect_metrics(ticket);
    }

    /// Reports that this core has finished, either after `on_shutdown` or because its work is done.
    ///
    /// The program exits when every core has called this and all output is sent. Until then, this core still receives
    /// events, so it can serve requests from other cores.
    fn shutdown_complete(&mut self);

    /// Terminates the program with an error message. Use it when the service cannot continue.
    #[inline]
    fn fail(&mut self, why: &str) {
        self.runtime_requests().fail(why);
    }

    /// Discards this node's memory and starts it again from its stored data, as after `kill -9` and a restart. `why` is logged as a
    /// warning. The process keeps its id, arguments and environment. If the process is shutting down, it exits instead of restarting.
    ///
    /// All connections are lost. Unsent output and records that are not yet durable may be lost too. The call returns, and the
    /// cores may receive a few more events before the restart takes effect.
    #[inline]
    fn restart(&mut self, why: &str) {
        self.runtime_requests().restart(why);
    }
}
