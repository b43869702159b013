//! What a service and the runtime have in common.
//!
//! A service is a state machine: a value for each core that *receives events* and *requests I/O*. [`Service`] is what it
//! implements, [`Context`] the handle by which it requests. The crate `reactor` runs it on real cores, `sim` runs the same
//! code in a seeded simulation; the crate `ringwise` has all that a user needs of the three.
//!
//! This crate knows nothing about io_uring, threads, files or sockets. What else it holds is what every service and both
//! worlds need: [ids](id), [integer time](time), [seeded random numbers](rng), [messages](message) between cores, a
//! [slab], the [queue](reply_queue) that keeps replies in the order of their requests, the [timers] of a core, the end of a
//! [closing] connection and [metrics].

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod address_race;
pub mod blob;
pub mod blob_store;
pub mod closing;
pub mod context;
pub mod event;
#[doc(hidden)]
pub mod forward;
pub mod id;
pub mod input;
pub mod message;
pub mod metrics;
pub mod names;
pub mod parcel;
#[doc(hidden)]
pub mod released;
pub mod replies;
pub mod reply_queue;
pub mod rng;
pub mod service;
pub mod slab;
pub mod time;
pub mod timers;
pub mod timing;

pub use blob::Blob;
pub use blob_store::{BlobError, BlobEvent, BlobKey, BlobRequest};
pub use closing::{Closing, Ending, Progress, Reader};
pub use context::Context;
pub use event::{
    Address, ChildEvent, Command, Dial, DisconnectReason, Identity, Limit, LinkEvent, Listening, Opened,
    PipeKind, Recovered, Signal, StorageEvent, Tls, User,
};
pub use id::{ChildId, ConnId, CoreId, ListenerId, LogPosition, NodeId, Peer, ShardInfo, TimerId};
pub use input::Input;
pub use message::{Archived, Message};
pub use metrics::Metrics;
pub use names::distinct_addresses;
pub use parcel::Parcel;
#[doc(hidden)]
pub use released::*;
pub use replies::Replies;
pub use reply_queue::{Piece, ReplyQueue, Ticket};
pub use rng::{Rng, Seed};
pub use service::Service;
pub use slab::Slab;
pub use time::{Instant, Now, WallTime};
pub use timers::Timers;
pub use timing::{Event, EventTiming};

/// The most bytes that still reach a service for a connection after it called [`Context::pause`].
///
/// What the kernel had already handed over when the pause was asked for; both worlds hold to it.
pub const READ_SLACK: usize = 256 * 1024;

/// The most [messages](Context::send) that one event should send.
///
/// Back-pressure between cores applies only between events, so split longer work into steps that a timer continues. More
/// messages are still delivered, because a client that sends many requests at once must not be able to end the program. A
/// simulation made by `Simulation::new` asserts this bound.
pub const FANOUT_MAX: usize = 4096;
