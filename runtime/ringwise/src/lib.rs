//! A runtime for network and storage servers on Linux. It runs ordinary async code with one thread for each core, on io_uring. Each core
//! owns a shard of your data, so the data needs no locks:
//!
//! ```
//! use ringwise::shards::Sharded;
//! use std::{cell::Cell, io};
//!
//! #[ringwise::main]
//! async fn main() -> io::Result<()> {
//!     let counters = Sharded::start_on_each_core(async |_core| Ok(Cell::new(0))).await?;
//!     // The closure runs on the core that owns the key.
//!     let count = counters.call("apples", async |counter| {
//!         counter.update(|count| count + 1);
//!         Ok(counter.get())
//!     });
//!     println!("{}", count.await?);
//!     Ok(())
//! }
//! ```
//!
//! **Start with [tasks](guide::tasks)**, which also explains how to port a program from tokio.
//!
//! | to | use |
//! |---|---|
//! | start | `#[ringwise::main]`, or `Builder` |
//! | run tasks, and use timers, sockets, files and channels | `task`, `time`, `net`, `fs`, `sync` and `signal`, which have tokio's names |
//! | make changes durable | [a write-ahead log](guide::wal) |
//! | divide data among the cores, and call it | [shards](guide::shards) |
//! | test with simulated time, networks, disks and faults | [`#[ringwise::test]` and `#[ringwise::simulation]`](guide::testing) |
//! | serve HTTP, and store tables | [an app](guide::web) |
//!
//! # State machines
//!
//! Below the tasks is a [`Service`]: a state machine with one instance per core. The runtime calls it with events, such as a new
//! connection, received bytes or an expired timer. The service updates its state, requests I/O through a [`Context`], and returns. Most
//! other items of the crate's root belong to this layer, and async code does not need them. [The guide](guide::service) has an example, and
//! [`Runtime`] has all settings.
//!
//! # Source map
//!
//! | topic | module |
//! |---|---|
//! | tasks, timers, sockets, files, the thread pool and the shutdown | `executor` |
//! | their public interface, with tokio's names | `task`, `time`, `net`, `fs`, `signal`, `sync` |
//! | a write-ahead log for tasks | `wal` |
//! | a runtime on background threads, for blocking clients | `background` |
//! | state on each core, and calls to it | `shards` |
//! | `async` handlers and live responses | `app`, `app::service`, `app::live` |
//! | serving an axum application | `axum` |
//! | tables, transactions, migrations and backups | `app::data` |
//! | storing tables on one node or in a cluster | `app::storage` |
//! | a durable map, and a replicated state machine | `durable_map`, `raft` |
//! | simulated tests of whole systems | `world` |
//! | HTTP in simulated tests | `sim_http` |
#![forbid(unsafe_code)]

/// Compiles the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

#[cfg(feature = "http")]
pub mod app;
#[cfg(feature = "axum")]
pub mod axum;
#[cfg(feature = "tasks")]
pub mod background;
#[cfg(feature = "cluster")]
pub mod cluster;
mod durable_map;
mod error;
#[cfg(feature = "tasks")]
mod executor;
mod fault_points;
#[cfg(feature = "tasks")]
pub mod fs;
pub mod guide;
mod logger;
#[cfg(feature = "tasks")]
#[doc(hidden)]
pub mod macro_support;
mod metrics_server;
#[cfg(feature = "tasks")]
pub mod net;
#[cfg(feature = "raft")]
pub mod raft;
mod runtime;
#[cfg(feature = "shards")]
pub mod shards;
#[cfg(feature = "tasks")]
pub mod signal;
#[cfg(feature = "http")]
mod sim_http;
#[cfg(feature = "tasks")]
pub mod sync;
#[cfg(feature = "tasks")]
pub mod task;
#[cfg(feature = "tasks")]
pub mod time;
pub mod types;
#[cfg(feature = "tasks")]
pub mod wal;
#[cfg(feature = "test")]
pub mod world;

pub use durable_map::{DurableMap, StoreError};
pub use error::{Error, Result};
pub use fault_points::{fault_point, sometimes};
pub use log;
#[doc(inline)]
pub use machine::{
    Address, Archived, Blob, BlobError, BlobEvent, BlobKey, BlobRequest, ChildEvent, ChildId, Command,
    ConnId, Context, CoreId, Dial, DisconnectReason, Identity, Input, Instant, Limit, LinkEvent, ListenerId,
    Listening, LogPosition, LookupError, Metrics, NodeId, Now, Opened, Parcel, Peer, PipeKind, Progress,
    Recovered, Replies, Rng, Seed, Service, ShardInfo, Signal, StorageEvent, Ticket, TimerId, Timers, Tls,
    TlsSession, User, WallTime, Work,
};
#[doc(inline)]
pub use machine::{BlockingWork, Caller, CoreCall, CoreCallEvent, FromArchived, WorkError};
#[doc(inline)]
pub use reactor::{ClusterConfig, ClusterKey, ExitError, Limits, RuntimeConfig};
#[cfg(feature = "tasks")]
#[doc(inline)]
pub use ringwise_macros::main;
#[doc(inline)]
pub use ringwise_macros::message;
#[cfg(feature = "test")]
#[doc(inline)]
pub use ringwise_macros::{simulation, test};
pub use rkyv;
#[cfg(feature = "tasks")]
pub use runtime::builder::{Builder, block_on};
pub use runtime::{Runtime, run};
#[doc(inline)]
pub use sim;
#[cfg(feature = "http")]
pub use sim_http::{MockHttp, MockResponse, SimHttp};
#[cfg(feature = "tasks")]
pub use task::{spawn, spawn_blocking};
#[cfg(feature = "tasks")]
pub use time::{interval, sleep, timeout};
#[cfg(feature = "tls")]
#[doc(inline)]
pub use tls::{DialConfig, TlsConfig};
#[cfg(feature = "http")]
#[doc(inline)]
pub use web as http;

/// The items that almost every service uses.
pub mod prelude {
    pub use crate::{
        Address, Archived, ConnId, Context, CoreId, DisconnectReason, Input, Instant, Metrics, Opened, Peer,
        Replies, Runtime, Service, Ticket, TimerId,
    };
    pub use std::time::Duration;
}
