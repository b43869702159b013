//! The trait that users of the runtime implement.

use crate::blob::Blob;
use crate::blob_store::BlobEvent;
use crate::child::ChildEvent;
use crate::context::Context;
use crate::event::{DisconnectReason, LinkEvent, Listening, Opened, Recovered, StorageEvent};
use crate::file_io::FileReply;
use crate::id::{ChildId, ConnId, CoreId, ListenerId, NodeId, Peer, TimerId};
use crate::input::Input;
use crate::log_reader::LogReader;
use crate::lookup::LookupError;
use crate::message::{Archived, Message};
use crate::metrics::Metrics;
use crate::parcel::Parcel;
use crate::reply_queue::Ticket;
use crate::runtime::RuntimeRequests;
use crate::task_sockets::SocketEvent;
use crate::time::Instant;
use crate::timing::EventTiming;
use crate::udp::{UdpEvent, UdpId};
use core::any::type_name;
use std::net::IpAddr;

/// The state machine that runs a service on one core.
///
/// Every core has one instance, called a shard. The runtime calls the shard with one event at a time. The shard updates
/// its state, requests I/O through the [`Context`], and returns. It never blocks, and communicates with other cores
/// only by messages. The same code therefore runs on real cores and in a seeded simulation.
///
/// Only [`start`](Self::start) and [`on_bytes`](Self::on_bytes) are required. Most other methods do nothing by default.
/// The exceptions are handlers for events that the service itself requests, such as `on_timer`. By default, most of those handlers panic
/// with a message that names the missing method.
#[allow(unused_variables, reason = "the parameter names document the methods for implementers")]
pub trait Service: Sized + 'static {
    /// The service's configuration, which is the same on every core.
    type Config;
    /// The type of the messages between cores, or `()` if there are none. Mark its declaration with
    /// `#[ringwise::message]`.
    type Message: Message;

    /// Whether the cores of a node need causal delivery, which adds two guarantees:
    ///
    /// - All messages that a core sends in one turn (one iteration of its event loop) become visible to their receivers at the same moment.
    ///   This is called publishing. A core publishes its messages before it sends the turn's output to any connection.
    /// - Once a message has been published, its receiver handles it before any message or client input that arrives
    ///   later, and before any timer that becomes due later.
    ///
    /// As a result, no message or client request can overtake a message that it may depend on. The cost is that a core
    /// may wait briefly for another core to finish publishing.
    const CAUSAL_DELIVERY: bool = false;

    /// Whether a core with many busy clients may ignore wake-ups for up to 150 µs, so that it can then handle the input
    /// of many clients in one batch.
    ///
    /// This saves CPU time when requests are cheap, but adds up to 150 µs at each core that a request visits. The
    /// setting has no effect if idle cores are configured to spin before they sleep.
    const COALESCE_WAKEUPS: bool = false;

    /// Creates this core's instance. Requests made here, such as for a listener, take effect immediately. However,
    /// records cannot be appended before [`on_ready`](Self::on_ready).
    fn start(config: &Self::Config, cx: &mut impl Context<Message = Self::Message>) -> Self;

    /// Whether this core appends records to its log. The runtime calls this method once, after `start`.
    ///
    /// If a service writes all of its records on one core, return false on the other cores. The runtime then
    /// preallocates their logs one disk block at a time, instead of one segment at a time. Those cores can still write
    /// snapshots.
    fn appends_records(&self) -> bool {
        true
    }

    /// Whether this core acknowledges writes before they are durable. If so, an exit that may have lost records has status 6, and the
    /// log prefers fewer written bytes to quicker syncs.
    #[doc(hidden)]
    fn acknowledges_early(&self) -> bool {
        false
    }

    /// Called for each stored snapshot part and log record, after `start` and before any other event.
    fn on_recover(&mut self, stored: Recovered<'_>) {
        missing::<Self>("on_recover", "there is stored data to recover");
    }

    /// Returns a reader that takes the place of `on_recover` on all cores. It is called once, on a node with several cores that recovers
    /// all logs.
    #[doc(hidden)]
    fn log_reader(config: &Self::Config, cores: u16) -> Option<Box<dyn LogReader>> {
        None
    }

    /// Runs a task of the [`log_reader`](Self::log_reader), and returns its result if it has one.
    #[doc(hidden)]
    fn on_recovery_task(&mut self, task: Parcel) -> Option<Parcel> {
        None
    }

    /// Called once when recovery is complete. Only `on_recover` and `on_import_state` are called earlier.
    fn on_ready(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when a connection is accepted, a dial succeeds or a child's pipe is opened.
    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called on the core to which `Context::transfer_connection` has sent a connection. `conn` is the connection's new id, or `None` if
    /// the connection has ended on the way. The input that the other core has not consumed is delivered afterwards.
    #[doc(hidden)]
    fn on_transfer(
        &mut self,
        conn: Option<ConnId>,
        state: Parcel,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_transfer", "it transfers connections");
    }

    /// Called when bytes arrive. Bytes that are not [consumed](Input::consume) are delivered again with the next input.
    fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context<Message = Self::Message>,
    );

    /// Previews the input of several connections before it is delivered, so that the service can prefetch the memory
    /// that the requests will access. This is only a hint: the input may never be delivered.
    #[inline]
    fn prefetch(&self, coming: &[&[u8]]) {}

    /// Called when a connection can accept more output again, after its [`writable_bytes`](Context::writable_bytes) had
    /// fallen to 0.
    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when the peer has shut down its write side. The peer can still receive.
    ///
    /// By default, the connection is closed after all buffered output is sent. That default loses any reply that is
    /// produced later by another core, a timer or a disk write. A service with such replies should override this method
    /// and close the connection after the last reply, as [`Replies`](crate::Replies) does.
    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Self::Message>) {
        cx.close(conn);
    }

    /// Called when the peer has reset a connection that was passed to `Context::keep_input_after_reset`, even while the connection is
    /// paused. The call is repeated after a transfer. The service must still close the connection.
    #[doc(hidden)]
    fn on_reset(&mut self, conn: ConnId, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called with the result of a request to `Context::task_sockets`. By default the event becomes a parcel, so that it passes through a
    /// service that wraps another and forwards only the documented methods.
    #[doc(hidden)]
    fn on_socket_event(&mut self, event: SocketEvent, cx: &mut impl Context<Message = Self::Message>) {
        self.on_parcel(cx.core(), event.into(), cx);
    }

    /// Returns the connection to which the next input of `conn` would be written unchanged, and for how many bytes that holds. The runtime
    /// may then move such bytes within the kernel, and call `on_relayed` instead of `on_bytes`.
    #[doc(hidden)]
    fn relay_target(
        &self,
        conn: ConnId,
        cx: &impl Context<Message = Self::Message>,
    ) -> Option<(ConnId, u64)> {
        None
    }

    /// Called when `count` bytes have been written to the `relay_target`. It may be 0 if the target is not writable any more.
    #[doc(hidden)]
    fn on_relayed(&mut self, conn: ConnId, count: usize, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when a connection has ended or a dial has failed. The id is not reused. This is not called for
    /// connections that the service itself has closed.
    fn on_close(
        &mut self,
        conn: ConnId,
        reason: DisconnectReason,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
    }

    /// Called for a message from any core, including this one. Messages from the same sender arrive in order. The
    /// message is in its archived form, which is read in place from the receive buffer.
    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Self::Message>,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_message", "it sends messages");
    }

    /// Like [`on_message`](Self::on_message), for a message that was sent [with a blob](Context::send_with_blob).
    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<Self::Message>,
        blob: Blob,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_message_with_blob", "it sends messages with a blob");
    }

    /// Called for a [parcel](Context::send_parcel) from any core of this node, including this core.
    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_parcel", "it sends parcels");
    }

    /// Called at the end of a turn (one iteration of the event loop), before its messages and writes are flushed. A
    /// service that collects work for other cores during the turn should send that work from this method.
    #[inline]
    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when a link to another node comes up or goes down.
    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when a timer expires.
    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_timer", "it sets timers");
    }

    /// Called when records or a snapshot have become durable, or could not be written.
    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_storage", "it appends records");
    }

    /// Called with the result of a [blob store](Context::blob_store) request.
    fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Context<Message = Self::Message>) {
        missing::<Self>("on_blob_store", "it uses the blob store");
    }

    /// Called with the result of the work that was passed to [`Context::run_blocking`] with this ticket.
    fn on_work_done(
        &mut self,
        ticket: Ticket,
        result: Parcel,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_work_done", "it runs blocking work");
    }

    /// Called with the result of `RuntimeRequests::file_request`.
    #[doc(hidden)]
    fn on_file_reply(
        &mut self,
        ticket: Ticket,
        reply: std::io::Result<FileReply>,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_file_reply", "it uses files");
    }

    /// Called with the result of `RuntimeRequests::udp_request`.
    #[doc(hidden)]
    fn on_udp_event(
        &mut self,
        socket: UdpId,
        event: UdpEvent,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_udp_event", "it uses UDP");
    }

    /// Called when a child process has started, failed to start or exited. Its output arrives on its pipes, which are
    /// connections.
    fn on_child(
        &mut self,
        child: ChildId,
        event: ChildEvent,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_child", "it starts child processes");
    }

    /// Called with the result of [`Context::listen`]. By default, a failure terminates the program with the error
    /// message.
    fn on_listen(
        &mut self,
        listener: ListenerId,
        event: Listening,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        if let Listening::Failed(why) = event {
            cx.fail(&why);
        }
    }

    /// Called with the result of [`Context::collect_metrics`]: the metrics of this node, indexed by core.
    fn on_metrics(
        &mut self,
        ticket: Ticket,
        cores: &[Metrics],
        cx: &mut impl Context<Message = Self::Message>,
    ) {
        missing::<Self>("on_metrics", "it collects metrics");
    }

    /// Called with the result of [`Context::resolve`]: either the host's distinct addresses, IPv4 first, or the
    /// reason for the failure.
    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        cx: &mut impl Context<Message = Self::Message>,
    ) {
    }

    /// Called when the configuration has been reloaded.
    fn on_reload(&mut self, config: &Self::Config, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called when reloading the configuration has failed. The previous configuration stays in effect.
    fn on_reload_failed(&mut self, why: &str, cx: &mut impl Context<Message = Self::Message>) {}

    /// Whether SIGTERM and SIGINT leave the listeners open, and only call [`on_termination_signal`](Self::on_termination_signal).
    #[doc(hidden)]
    fn delays_shutdown(config: &Self::Config) -> bool {
        false
    }

    /// Called on every core of a service that delays its shutdown. The service must call `begin_shutdown` within a bounded time, and the
    /// shutdown timeout starts only then. If a hot upgrade has already begun the shutdown, the service must shorten it by itself.
    #[doc(hidden)]
    fn on_termination_signal(&mut self, cx: &mut impl Context<Message = Self::Message>) {
        cx.runtime_requests().begin_shutdown();
    }

    /// Called when a shutdown begins. Listeners have already stopped accepting. `by` is the deadline for finishing
    /// pending work. The program exits right after that deadline, even if work remains.
    ///
    /// By default, every connection is closed after its buffered output is sent, and the core reports completion. A
    /// service with pending work, such as requests that other cores will answer, should instead call
    /// [`shutdown_complete`](Context::shutdown_complete) when that work is done. [`Replies`](crate::Replies) does this
    /// for you.
    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Self::Message>) {
        cx.close_all();
        cx.shutdown_complete();
    }

    /// Called when a hot upgrade begins. [Export](Context::export_state) the state that the new process needs, either
    /// now or as soon as it is available. This process keeps serving until its shutdown, and the new process does not
    /// see changes made after the export.
    fn on_upgrade(&mut self, cx: &mut impl Context<Message = Self::Message>) {
        cx.export_state(&[]);
    }

    /// Called when the new process of a hot upgrade has failed to start. This process continues to serve, and is
    /// responsible for the exported state again.
    fn on_upgrade_aborted(&mut self, cx: &mut impl Context<Message = Self::Message>) {}

    /// Called with the state that a core of the previous process exported. Before `on_ready`, every core of the new
    /// process receives the state of every core of the previous process.
    fn on_import_state(&mut self, from: CoreId, state: &[u8]) {}

    /// Reports the duration of the previous event. This is called after every event, so it must be cheap.
    #[inline]
    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Self::Message>) {}

    /// Adds this core's metrics to `into`. The runtime adds its own metrics and sums over all cores.
    fn metrics(&self, into: &mut Metrics) {}
}

/// Panics because the service has caused an event for which it has no handler.
#[cold]
fn missing<S>(method: &str, because: &str) -> ! {
    panic!("{} has no `{method}`, and needs one because {because}", type_name::<S>())
}
