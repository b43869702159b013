//! A distributed hash table for clients of RESP, the protocol of Redis, and of a simpler framed text protocol. The keys are partitioned
//! among the cores.
//!
//! A client is connected to one core, but the key of a request may be owned by another core. If the client's core owns the key, the request
//! is read, executed and answered within one call. Otherwise the client's core reserves a place in the client's queue of replies and sends
//! the request to the core that owns the key. Replies therefore keep the order of the requests, and no core waits for another.
//!
//! These invariants hold:
//!
//! - Commands and transactions are atomic and strictly serializable, whichever cores own their keys.
//! - Recovery after a crash restores all writes up to some point in the history. That point is never inside a command or a transaction.
//! - Each command is implemented once, and changes data only through the methods of `keyspace`.
//! - Only the core that holds a value touches it.
//! - A connection never makes a core buffer more than its [limits](Limits) allow.
//!
//! The modules are layers, each of which uses only those before it: `protocol`, `timer`, `arrangement`, `acl`, `config`, `membership`,
//! `shard_map`, `values`, `keyspace`, `rdb`, `commands`, `stats`, `message`, `log`, `replicaof`, `replication`, `broadcast`, `cluster`, `execution`,
//! `clients` and `service`. None of these modules deals directly with sockets, threads, clocks or files.

#![forbid(unsafe_code)]

mod acl;
mod arrangement;
mod broadcast;
mod clients;
mod cluster;
mod commands;
mod config;
mod execution;
mod failed_logins;
mod keyspace;
mod log;
mod membership;
mod message;
mod node_config;
mod protocol;
#[doc(hidden)]
pub mod rdb;
mod replicaof;
mod replication;
mod service;
mod shard_map;
mod sharding;
mod stats;
mod timer;
mod values;

#[doc(hidden)]
pub use arrangement::Spread;
pub use config::access_control::{AccessControl, AclFile};
pub use config::eviction_policy::{EvictionPolicy, PolicyChoice};
pub use config::keyspace_events::KeyspaceEvents;
pub use config::memory_amount::MemoryShare;
pub use config::output_limits::{OutputLimit, OutputLimits};
#[doc(hidden)]
pub use config::renamed_commands::RenamedCommands;
pub use config::replica_of::{Primary, ReplicaOf};
pub use config::settings::Settings;
pub use config::tls::{TlsAddress, TlsSetup};
pub use config::{Announce, Config, Durability, Limits, auth, nodes};
#[doc(hidden)]
pub use execution::inspection::MoveStage;
#[doc(hidden)]
pub use log::import;
pub use log::legacy::record::{LogEntry, LogReader};
pub use log::{LOG_VERSION, export};
#[doc(hidden)]
pub use membership::view::{Standing, View};
pub use message::Message;
pub use node_config::FullConfig;
#[doc(hidden)]
pub use node_config::Host;
#[doc(hidden)]
pub use node_config::container_memory::cores_that_fit;
pub use node_config::replication::Replication;
pub use protocol::framed_text;
#[doc(hidden)]
pub use replication::joining::TO_JOIN_AGAIN;
pub use service::{Dht, DhtWithSettings};
