//! The interface between a service and the runtime.
//!
//! A service is a state machine, with one instance per core, that *receives events* and *requests I/O*. It implements
//! [`Service`] and makes requests through a [`Context`]. The `reactor` crate runs it on real cores, and the `sim` crate
//! runs the same code in a seeded simulation. The `ringwise` crate re-exports what users need from `machine`, `reactor`
//! and `sim`.
//!
//! This crate is internal: only the items that `ringwise` re-exports are kept from one release to the next.
//!
//! It does not depend on io_uring, threads, files or sockets. It also provides the building blocks that
//! services, the reactor and the simulator share: [ids](id), [integer time](time), [seeded random numbers](rng),
//! [messages](message) between cores, a [slab], a [queue](reply_queue) that keeps replies in request order, [timers],
//! the timeout policy for [closing] connections, and [metrics].
//!
//! | topic | module |
//! |---|---|
//! | the events of a service, and its requests | `service`, `context` |
//! | the requests that wrappers do not see | `runtime` |
//! | requests and replies between cores | `core_call` |
//! | calls for a connection of another core | `forward` |
//! | the budget for the buffers of all connections | `buffer_budget` |
//! | the order in which a connection tries the addresses of a host name | `address_race` |
//! | blocking work | `blocking_work` |
//! | compacting a log in time on a small disk | `disk_use` |

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod address_race;
mod archived_ids;
pub mod blob;
pub mod blob_store;
mod blocking_work;
#[doc(hidden)]
pub mod buffer_budget;
mod buffer_pressure;
mod child;
pub mod closing;
pub mod context;
mod core_call;
#[doc(hidden)]
pub mod direct_io;
mod disk_use;
#[doc(hidden)]
pub mod errno;
pub mod event;
#[doc(hidden)]
pub mod file_io;
#[doc(hidden)]
pub mod forward;
pub mod id;
pub mod input;
#[doc(hidden)]
pub mod log_reader;
mod lookup;
pub mod message;
pub mod metrics;
pub mod names;
mod panics;
pub mod parcel;
pub mod replies;
pub mod reply_queue;
pub mod rng;
mod runtime;
pub mod service;
#[doc(hidden)]
pub mod shortage;
pub mod slab;
#[doc(hidden)]
pub mod task_sockets;
pub mod time;
pub mod timers;
pub mod timing;
pub mod tls;
#[doc(hidden)]
pub mod udp;
pub mod work;

pub use blob::Blob;
pub use blob_store::{BlobError, BlobEvent, BlobKey, BlobRequest};
pub use blocking_work::{BlockingWork, WorkError};
#[doc(hidden)]
pub use buffer_pressure::BufferPressure;
pub use child::{
    ChildEvent, ChildLease, Command, Limit, PrivateDirectory, RunAs, Sandbox, Signal, StopCause,
};
pub use closing::{Closing, Ending, Progress, Reader};
pub use context::Context;
pub use core_call::{ArchivedCoreCall, Caller, CoreCall, CoreCallEvent};
#[doc(hidden)]
pub use disk_use::DiskUse;
pub use event::{
    Address, Dial, DisconnectReason, Identity, LinkEvent, Listening, Opened, PipeKind, Recovered,
    StorageEvent, Tls, Trust, User,
};
pub use id::{ChildId, ConnId, CoreId, ListenerId, LogPosition, NodeId, Peer, ShardInfo, TimerId};
pub use input::Input;
pub use lookup::{LookupError, LookupFailure};
pub use message::{Archived, FromArchived, Message};
pub use metrics::Metrics;
pub use names::distinct_addresses;
#[doc(hidden)]
pub use panics::{catch_panic, is_catching_panics, record_caught_panic, take_caught_panic};
pub use parcel::Parcel;
pub use replies::Replies;
pub use reply_queue::{Piece, ReplyQueue, Ticket};
pub use rng::{Rng, Seed};
#[doc(hidden)]
pub use runtime::{RuntimeRequests, RuntimeStatus};
pub use service::Service;
pub use slab::Slab;
pub use time::{Instant, Now, WallTime};
pub use timers::Timers;
pub use timing::{Event, EventTiming};
pub use tls::{TlsRole, TlsSession};
pub use work::{WORK_PENDING_MAX, WORK_THREADS_MAX, Work};

/// The maximum number of bytes that a service can still receive on a connection after [`Context::pause`].
///
/// These are bytes that the kernel had already passed to the runtime when the pause took effect. Both the reactor and
/// the simulator respect this bound.
pub const READ_SLACK: usize = 256 * 1024;

/// The maximum number of [messages](Context::send) that one event should send.
///
/// Back-pressure between cores applies only between events, so it cannot slow down a single event. To send more
/// messages, split the work into steps, and start each step from a timer. A simulation made by `Simulation::new` panics
/// if an event exceeds the limit. The real runtime delivers all messages instead. If it enforced the limit, a client
/// could terminate the program by sending many requests at once.
pub const FANOUT_MAX: usize = 4096;

/// Parcels sent with `Context::send_parcel_lazily` do not wake the receiving core until this many bytes are queued for
/// that core. The bound limits the work that a sleeping core must do before it can handle a request.
#[doc(hidden)]
pub const LAZY_BYTES_MAX: usize = 16 * 1024;
