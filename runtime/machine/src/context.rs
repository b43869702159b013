//! What a service can request.

use crate::blob::Blob;
use crate::blob_store::BlobRequest;
use crate::closing::Progress;
use crate::event::{Address, Command, Dial, Signal, User};
use crate::forward::ForwardedCall;
use crate::id::{ChildId, ConnId, CoreId, ListenerId, LogPosition, NodeId, Peer, ShardInfo, TimerId};
use crate::parcel::Parcel;
use crate::reply_queue::{Piece, Ticket};
use crate::rng::Seed;
use crate::time::{Instant, Now, WallTime};
use core::borrow::Borrow;
use core::time::Duration;
use std::net::SocketAddr;

/// The handle by which a [`Service`](crate::Service) requests I/O, timers, storage and processes, and sends messages.
///
/// Nothing here fails or waits: what comes of a request is told by a later event. What is requested of a connection that is
/// gone, was closed, or belongs to another core is dropped.
pub trait Context {
    /// What the cores of the service send to each other.
    type Message;

    /// The time of the event at hand, by both clocks.
    fn clocks(&self) -> Now;

    /// The time of the event at hand, by a clock that never goes back.
    fn now(&self) -> Instant {
        self.clocks().at
    }

    /// The date of the event at hand.
    fn wall_time(&self) -> WallTime {
        self.clocks().wall
    }

    /// Which core this is, of which node, and how many there are.
    fn shard(&self) -> ShardInfo;

    /// Which core this is, counted from 0.
    fn core(&self) -> CoreId {
        self.shard().core
    }

    /// Where all random numbers of this core come from, so that a simulation repeats from its seed.
    fn seed(&self) -> Seed;

    /// Sends these bytes, copied once. When more waits than `output_max` the connection ends, [`BufferLimit`].
    ///
    /// [`BufferLimit`]: crate::DisconnectReason::BufferLimit
    fn write(&mut self, conn: ConnId, bytes: &[u8]);

    /// Sends these bytes, not copied.
    fn write_blob(&mut self, conn: ConnId, blob: Blob);

    /// Sends a piece of a reply that a [`ReplyQueue`](crate::ReplyQueue) let go.
    fn write_piece(&mut self, conn: ConnId, piece: Piece<'_>) {
        match piece {
            Piece::Bytes(bytes) => self.write(conn, bytes),
            Piece::Blob(blob) => self.write_blob(conn, blob),
        }
    }

    /// How many bytes can be written before too many wait: a service with much to write stops at 0, until `on_writable`. 0
    /// for a connection that is gone.
    fn writable_bytes(&self, conn: ConnId) -> usize;

    /// How far the connection's bytes have got: for a deadline that is due, to tell who is slow from who does nothing. It may
    /// take a system call, so it is not for the path of a request.
    fn progress(&self, conn: ConnId) -> Progress {
        let _ = conn;
        Progress::NONE
    }

    /// Who runs the other side: for what only whoever runs this program may ask. It may take several system calls, so it is
    /// for a connection's first request.
    fn user(&self, conn: ConnId) -> User {
        let _ = conn;
        User::Own
    }

    /// The address of this side of an accepted connection: where the listener takes several, the one that the client has
    /// dialled. None where it is not known. It takes a system call.
    fn local_address(&self, conn: ConnId) -> Option<SocketAddr> {
        let _ = conn;
        None
    }

    /// Bytes that this core has sent on all its connections since the start; 0 where they are not counted.
    fn sent_bytes(&self) -> u64 {
        0
    }

    /// Brings nothing more of this connection for now; at most [`READ_SLACK`](crate::READ_SLACK) bytes still come.
    /// `on_read_closed` comes after the last byte, so perhaps only after `resume`; `on_close` comes all the same, and what had
    /// not been brought is lost then.
    fn pause(&mut self, conn: ConnId);

    /// Brings again what arrives, beginning with what was not consumed.
    fn resume(&mut self, conn: ConnId);

    /// Sends what waits, then says that nothing more will come (FIN). What the other side sends is still brought.
    fn close_write(&mut self, conn: ConnId);

    /// Closes the connection once all that was written has been sent, however slowly the other side reads. Who reads nothing
    /// for long is cut off. `on_close` does not follow: forget the connection now.
    fn close(&mut self, conn: ConnId);

    /// Ends the connection at once: what waits is dropped, and the other side sees a reset. `on_close` does
    /// not follow.
    fn abort(&mut self, conn: ConnId);

    /// The connections of this core that the service has not closed.
    fn connections(&self) -> Vec<ConnId>;

    /// [Closes](Self::close) every connection of this core.
    fn close_all(&mut self) {
        for conn in self.connections() {
            self.close(conn);
        }
    }

    /// Makes a connection; `on_open` or `on_close` follows. It can be written to at once.
    ///
    /// Every address of a name is tried. The next attempt starts when one fails or after at most 250 ms, and the first
    /// connection that is established is used.
    fn dial(&mut self, dial: Dial) -> ConnId;

    /// Looks a host's name up; `on_resolved` follows with the ticket, which the service picks, and with every address or the
    /// reason why there is none. Nothing is remembered: each call asks anew.
    fn resolve(&mut self, ticket: Ticket, host: &str) {
        let _ = (ticket, host);
    }

    /// Listens; `on_listen` follows. Cores of a node that listen at the same address share it: each connection goes to the
    /// core that has fewest.
    fn listen(&mut self, at: impl Into<Address>) -> ListenerId;

    /// Sends a message to whoever sent one, or to any other core.
    ///
    /// Within a node, also to itself, messages arrive in order and are never lost. To another node they arrive in order while the
    /// link is up, are lost with it, and are dropped without one.
    fn send(&mut self, to: Peer, message: impl Borrow<Self::Message>) {
        self.send_parts(to, message.borrow(), None);
    }

    /// The same with bytes beside the message, which are not copied within a node. `on_message_with_blob` receives it, or
    /// `on_message` where there is no blob.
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

    /// [Sends](Self::send) a message to every core of this node, this one too.
    fn send_to_all_cores(&mut self, message: impl Borrow<Self::Message>) {
        for core in self.shard().all_cores() {
            self.send_parts(Peer::Core(core), message.borrow(), None);
        }
    }

    /// [Sends](Self::send) a message to a core of another node.
    fn send_to_node(&mut self, node: NodeId, core: CoreId, message: impl Borrow<Self::Message>) {
        self.send_parts(Peer::Node(node, core), message.borrow(), None);
    }

    /// Moves a value to a core of this node, in order with the messages to that core. `on_parcel` receives it.
    ///
    /// # Panics
    /// In a context that is neither the reactor's nor the simulator's and does not implement this method.
    fn send_parcel(&mut self, core: CoreId, parcel: Parcel) {
        panic!("this context cannot send a {parcel:?} to {core:?}");
    }

    /// What every way of sending comes to.
    #[doc(hidden)]
    fn send_parts(&mut self, to: Peer, message: &Self::Message, blob: Option<Blob>);

    /// The same as [`shard`](Self::shard) if this context can [forward calls](Self::forward_call), or else `None`.
    #[doc(hidden)]
    fn forwarding_shard(&self) -> Option<ShardInfo> {
        None
    }

    /// Passes a component's call to the core that owns its connection.
    #[doc(hidden)]
    fn forward_call(&mut self, call: ForwardedCall) {
        let _ = call;
    }

    /// In `on_timer`, takes the forwarded call that caused the event, if `is_own` accepts its connection.
    #[doc(hidden)]
    fn take_forwarded_call(&mut self, is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall> {
        let _ = is_own;
        None
    }

    /// How many bytes can be sent to that core before too many wait. A service that sends without being asked looks here
    /// first, and leaves the rest to a timer.
    fn core_queue_free(&self, core: CoreId) -> usize;

    /// `on_timer` after this time, never before. It takes the place of an earlier one of the same id.
    fn set_timer(&mut self, timer: TimerId, after: Duration) {
        self.set_timer_at(timer, self.now() + after);
    }

    /// `on_timer` at this moment or soon after, never before. It takes the place of an earlier one of the same id; `None` only
    /// cancels that.
    fn set_timer_at(&mut self, timer: TimerId, at: impl Into<Option<Instant>>);

    /// Forgets a timer.
    fn cancel_timer(&mut self, timer: TimerId) {
        self.set_timer_at(timer, None);
    }

    /// Appends a record to this core's log; `on_storage` tells when everything before the position is durable.
    fn append_record(&mut self, record: &[u8]) -> LogPosition;

    /// Adds a part to the snapshot that is being written, beginning one where there is none.
    fn write_snapshot(&mut self, part: &[u8]);

    /// How many bytes of a snapshot can be written before too many wait for the disk. Who writes much looks here first, and
    /// leaves the rest to a timer.
    fn snapshot_bytes_free(&self) -> usize;

    /// The parts written stand for everything appended before `upto`. When they are durable `on_storage` tells, and that part
    /// of the log is removed.
    fn commit_snapshot(&mut self, upto: LogPosition);

    /// Gives up the snapshot that is being written; the last one committed stands.
    fn abort_snapshot(&mut self);

    /// Stores, loads, removes or lists large values in the data directory; `on_blob_store` follows. The requests of one core are
    /// carried out one at a time, in their order. Those that wait hold their bytes: store the next blob when the last is durable.
    fn blob_store(&mut self, request: BlobRequest) {
        let _ = request;
    }

    /// Starts a process in a group of its own; `on_child` follows.
    fn spawn(&mut self, command: Command) -> ChildId;

    /// Signals a child's whole group. Nothing happens for a child that has ended.
    fn signal(&mut self, child: ChildId, signal: Signal);

    /// Takes over a child of the process before this one, with the id that it had there. `on_child` tells that it was
    /// started, or that it is no more, and later its end. Its pipes stay with the other process.
    fn adopt(&mut self, child: ChildId);

    /// What the process that takes over needs of this core: once for each [`on_upgrade`](crate::Service::on_upgrade).
    fn export_state(&mut self, state: &[u8]);

    /// Has the configuration read again, as SIGHUP does: `on_reload` or `on_reload_failed` follows on every core.
    fn reload_config(&mut self);

    /// Asks every core of this node, this one too, for its metrics; `on_metrics` follows with the ticket, which the service
    /// picks. A core that does not answer within a second has none. Every core copies its metrics for it, so it is for who
    /// looks, not for the path of a request.
    fn collect_metrics(&mut self, ticket: Ticket);

    /// This core is done, because it was asked to shut down or because its work is finished. When every core has said so, and
    /// everything that was written is sent, the program ends; until then events go on, so other cores can still ask this one.
    fn shutdown_complete(&mut self);

    /// Ends the program with this reason: the service cannot go on.
    fn fail(&mut self, why: &str);
}
