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
//! The data types, the key space and the commands are in the crate `dht-data`. This crate is the node around them. Its modules are layers,
//! each of which uses only those before it: `timer`, `failed_logins`, `arrangement`, `node_config`, `membership`, `shard_map`, `stats`,
//! `message`, `log`, `replicaof`, `replication`, `broadcast`, `cluster`, `execution`, `clients` and `service`. None of these modules deals
//! directly with sockets, threads, clocks or files.

#![forbid(unsafe_code)]

mod arrangement;
mod broadcast;
mod clients;
mod cluster;
mod execution;
mod failed_logins;
mod log;
mod membership;
mod message;
mod node_config;
mod replicaof;
mod replication;
mod service;
mod shard_map;
mod stats;
mod timer;

#[doc(hidden)]
pub use arrangement::Spread;
pub use dht_data::config::access_control::{AccessControl, AclFile};
pub use dht_data::config::eviction_policy::{EvictionPolicy, PolicyChoice};
pub use dht_data::config::keyspace_events::KeyspaceEvents;
pub use dht_data::config::memory_amount::MemoryShare;
#[doc(hidden)]
pub use dht_data::config::message_window::MessageWindow;
pub use dht_data::config::output_limits::{OutputLimit, OutputLimits};
#[doc(hidden)]
pub use dht_data::config::renamed_commands::RenamedCommands;
pub use dht_data::config::replica_of::{Primary, ReplicaOf};
pub use dht_data::config::settings::Settings;
pub use dht_data::config::tls::{TlsAddress, TlsSetup};
pub use dht_data::config::{Announce, Config, Durability, Limits, auth, nodes};
pub use dht_data::protocol::framed_text;
#[doc(hidden)]
pub use execution::ownership::MoveStage;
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
pub use node_config::container_memory::{SMALL_MEMORY_MAX, cores_that_fit};
pub use node_config::replication::Replication;
#[doc(hidden)]
pub use replication::exit::TO_JOIN_AGAIN;
pub use service::{Dht, DhtWithSettings};

#[doc(hidden)]
pub mod rdb {
    pub use dht_data::rdb::crc64;
}
