//! The requests and queries that go straight to the reactor or the simulator.
//!
//! A wrapper of a [`Context`](crate::Context) forwards only the two accessors, so a new method of these traits changes no wrapper. A
//! wrapper cannot intercept such a method either, so none may take a connection, which could be a wrapper's own.
//!
//! The traits are implemented for references, and their methods take `self`. A call therefore costs as much as a method of the context.

use crate::blob_store::BlobRequest;
use crate::buffer_pressure::BufferPressure;
use crate::child::{Command, Signal};
use crate::event::{Address, Dial};
use crate::file_io::{FileRequest, KnownFiles};
use crate::forward::ForwardedCall;
use crate::id::{ChildId, ConnId, ListenerId, LogPosition, NodeId, TimerId};
use crate::parcel::Parcel;
use crate::reply_queue::Ticket;
use crate::shortage::ReserveRequest;
use crate::time::Instant;
use crate::udp::{UdpId, UdpRequest};
use crate::work::Work;
use core::fmt::Display;
use core::task::Waker;
use core::time::Duration;
use std::net::SocketAddr;
use std::rc::Rc;

/// The result of [`Context::runtime_requests`](crate::Context::runtime_requests).
#[expect(missing_docs, reason = "`Context` documents the methods that it shares")]
pub trait RuntimeRequests {
    /// Sets the budget of [`charge_buffers`](crate::Context::charge_buffers), and lets the runtime slow connections down as the
    /// budget fills. Every core must set the same number of bytes.
    fn set_buffer_budget(self, bytes: usize);

    /// Controls the reserve of file descriptors.
    fn descriptor_reserve(self, request: ReserveRequest);

    /// Marks the end of a part of the current event, such as one poll of a task. If that part has stalled the core, the stall warning
    /// contains `name`. The reactor reads the CPU's timestamp counter, and formats `name` only for a slow part. It also advances
    /// [`now`](crate::Context::now) if that has become stale.
    fn end_event_part(self, name: &dyn Display);

    /// Returns true if I/O is known to be waiting for the next turn. It makes no system call, so with epoll it is always false.
    fn has_pending_io(self) -> bool;

    /// Like [`listen`](crate::Context::listen), for other nodes or workers. They are still accepted when clients are refused for lack of
    /// descriptors.
    fn listen_for_nodes(self, at: impl Into<Address>) -> ListenerId;

    /// Like [`listen`](crate::Context::listen), but only core 0 opens a socket, so that a new connection wakes no core that is meant to
    /// sleep. Core 0 passes each connection to one of the cores from [`set_accepting_cores`](crate::Context::set_accepting_cores). Every
    /// core must call this method for the address.
    fn listen_through_first_core(self, at: SocketAddr) -> ListenerId;

    /// Appends the concatenation of `parts` as one record.
    fn append_record_parts(self, parts: &[&[u8]]) -> LogPosition;

    /// Tries to write the appended records to the page cache now, and returns the position up to which the log survives the end of the
    /// process. The call blocks for as long as the kernel delays that write.
    ///
    /// Records that were written in this way are synced a fraction of a second later. The others become durable as usual, so call this
    /// method again in later turns.
    fn write_log(self) -> LogPosition;

    /// Syncs the records that [`write_log`](Self::write_log) has written, without the usual delay.
    fn sync_log(self);

    /// Starts a request for a file. `on_file_reply` reports the result with this ticket.
    fn file_request(self, ticket: Ticket, request: FileRequest);

    /// Starts a request for a UDP socket. `on_udp_event` reports the result.
    fn udp_request(self, socket: UdpId, request: UdpRequest);

    /// Like [`collect_metrics`](crate::Context::collect_metrics), but the result may have only the runtime's current counters of core 0.
    /// That is much cheaper, and the other cores need not wake up.
    fn collect_first_core_metrics(self, ticket: Ticket);

    /// Shuts down all cores of this node gracefully, as SIGTERM does. It has no effect during a shutdown.
    fn begin_shutdown(self);

    /// Lets a library component, such as the HTTP server, forward a call to its own instance on the core that owns `call.conn`. The call
    /// arrives there as an `on_timer` event.
    fn forward_call(self, call: ForwardedCall);

    /// Takes the forwarded call that caused the current `on_timer` event. Returns `None` if there is no such call, or
    /// if `is_own` returns false for the call's connection.
    fn take_forwarded_call(self, is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall>;

    /// Delivers `result` to `on_work_done`, to report that blocking work was refused because of overload. The request does not count as
    /// pending work.
    fn refuse_work(self, ticket: Ticket, result: Parcel);

    /// Lets this core's [leased children](crate::ChildLease) run until the given time. Unless another call renews the
    /// lease, the supervisor then stops them, even if this process is frozen.
    fn lease_children(self, until: Instant);

    // `Context` documents the remaining methods, and calls them from its own methods of the same names.
    fn dial(self, dial: Dial) -> ConnId;
    fn resolve(self, ticket: Ticket, host: &str);
    fn listen(self, at: impl Into<Address>) -> ListenerId;
    fn listen_tls(self, at: impl Into<Address>) -> ListenerId;
    fn set_node_address(self, node: NodeId, address: Option<Address>);
    fn set_timer_at(self, timer: TimerId, at: impl Into<Option<Instant>>);
    fn append_record(self, record: &[u8]) -> LogPosition;
    fn write_snapshot(self, part: &[u8]);
    fn commit_snapshot(self, upto: LogPosition);
    fn abort_snapshot(self);
    fn blob_store(self, request: BlobRequest);
    fn run_blocking(self, ticket: Ticket, work: Work);
    fn spawn(self, command: Command) -> ChildId;
    fn signal(self, child: ChildId, signal: Signal);
    fn adopt(self, child: ChildId);
    fn export_state(self, state: &[u8]);
    fn reload_config(self);
    fn collect_metrics(self, ticket: Ticket);
    fn fail(self, why: &str);
    fn restart(self, why: &str);
}

/// The result of [`Context::runtime_status`](crate::Context::runtime_status).
#[expect(missing_docs, reason = "`Context` documents the methods that it shares")]
#[expect(clippy::wrong_self_convention, reason = "the trait is implemented for references")]
pub trait RuntimeStatus {
    /// Returns how much of the budget from [`set_buffer_budget`](RuntimeRequests::set_buffer_budget) is in use.
    fn buffer_pressure(self) -> BufferPressure;

    /// Returns the CPU time that this core has used, without the time that it has spun while it was idle. This method makes a system
    /// call. In the simulator, the result is the total duration of the turns.
    fn busy_time(self) -> Duration;

    /// Returns the total time for which the CPUs that the process may use have been idle, or `None` if it is unknown. The resolution is
    /// 10 ms. This method reads a file of the kernel, which takes tens of microseconds.
    fn idle_cpu_time(self) -> Option<Duration>;

    /// Returns `None` if every file needs a request, as in a simulation.
    fn known_files(self) -> Option<Rc<dyn KnownFiles>>;

    /// Returns whether a simulation asks the service to choose randomly wherever it promises no order.
    fn varies_order(self) -> bool;

    /// Returns the number of this core's [`run_blocking`](crate::Context::run_blocking) requests that have no result yet.
    fn pending_work(self) -> usize;

    /// Returns a waker with which another thread can make `timer` expire.
    fn timer_waker(self, timer: TimerId) -> Waker;

    /// Returns whether this core has called `reload_config` and still awaits the outcome. If so, `on_reload` or `on_reload_failed`
    /// belongs to an earlier reload, such as that of a SIGHUP. In the simulator, the outcome arrives with `Simulation::reload`.
    fn is_reload_pending(self) -> bool;

    // `Context` documents the remaining methods, and calls them from its own methods of the same names.
    fn sent_bytes(self) -> u64;
    fn is_snapshot_needed(self) -> bool;
    fn snapshot_bytes_free(self) -> usize;
}
