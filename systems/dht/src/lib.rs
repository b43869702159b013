//! A distributed hash table for clients of RESP, the protocol of Redis, and of a simpler framed text protocol. The keys are partitioned
//! into one store for each core. Under a light load, core 0 holds all stores and connections. A busy node spreads them over more cores.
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
//! each of which uses only those before it: `timer`, `failed_logins`, `arrangement`, `config`, `membership`, `shard_map`, `stats`,
//! `message`, `log`, `replicaof`, `replication`, `broadcast`, `cluster`, `execution`, `clients` and `service`. None of these modules deals
//! directly with sockets, threads, clocks or files.
//!
//! | topic | module |
//! |---|---|
//! | the work around every event, the phases of a turn, and the invariants between events | `service::events`, `execution::engine` |
//! | forwarding, transactions, locks, the memory limit | `execution` |
//! | when to spread or gather | `arrangement` |
//! | moving stores and connections between cores | `execution::rearrangement`, `service::transfers` |
//! | the time that commands see, and steps of the wall clock | `execution::clock` |
//! | running scripts | `execution::script_host` |
//! | blocking commands | `execution::blocking`, `clients::waits` |
//! | clients that read slowly, and output limits | `clients::slow_readers` |
//! | the enforcement of ACLs | `service::permissions` |
//! | `CONFIG SET` | `service::config_commands`, `service::settings` |
//! | the sequencer, snapshots, recovery | `log` |
//! | writing Redis's `dump.rdb` | `service::dumps` |
//! | the leader, joining, snapshot transfers | `replication`, and on each core `execution::engine::replicated` |
//! | forming a cluster from one command line | `replication::joining::forming` |
//! | detecting diverged logs | `log::history` |
//! | whether a node executes a request, delays it, or forwards it to the leader | `service::routing::decisions` |
//! | TLS for forwarded requests | `service::routing::encrypted_pipes` |
//! | redirections, nodes, slots | `cluster` |
//! | links between shards, creating a shard, the coordinator | `replication::shards` |
//! | planning and performing the moves of slots between shards | `shard_map`, `execution::migration` |
//! | choosing the shard for a request, and forwarding the request | `service::routing::placement`, `clients::relay` |
//! | pub/sub, users, functions and scripts across shards | `broadcast` |
//! | the committed writes, for replicas and the append-only files | `execution::feed` |
//! | serving replicas with `PSYNC` | `service::replicas` |
//! | following a Redis server with `REPLICAOF` | `replicaof`, `execution::following` |

#![forbid(unsafe_code)]

mod arrangement;
mod broadcast;
mod clients;
mod cluster;
mod config;
mod execution;
mod failed_logins;
mod log;
mod membership;
mod message;
mod replicaof;
mod replication;
mod service;
mod shard_map;
mod stats;
mod timer;

pub use arrangement::Spread;
pub use config::container_memory::{SMALL_MEMORY_MAX, cores_that_fit};
pub use config::exit_cause::{ExitCause, ExitReport};
pub use config::replication::Replication;
pub use config::{Config, Hooks, Host, Testing};
pub use dht_data::config::access_control::{AccessControl, AclFile};
pub use dht_data::config::eviction_policy::EvictionPolicy;
pub use dht_data::config::keyspace_events::KeyspaceEvents;
pub use dht_data::config::memory_amount::MemoryShare;
pub use dht_data::config::message_window::MessageWindow;
pub use dht_data::config::network::{Announce, Network};
pub use dht_data::config::output_limits::{OutputLimit, OutputLimits};
pub use dht_data::config::renamed_commands::RenamedCommands;
pub use dht_data::config::replica_of::{Primary, ReplicaOf};
pub use dht_data::config::settings::{LoginSettings, ScriptLimits, Settings};
pub use dht_data::config::tls::{TlsAddress, TlsSetup};
pub use dht_data::config::{Durability, Limits, auth, nodes};
pub use dht_data::protocol::framed_text;
pub use execution::ownership::MoveStage;
pub use log::{LOG_VERSION, export, import};
pub use membership::view::{Standing, View};
pub use service::Dht;

/// Types for writing RDB dumps when `dht` replaces Redis.
pub mod dumps {
    pub use crate::config::dumps::{
        AppendOnlySizes, DumpDirectory, DumpFile, DumpPlan, DumpSettings, LogMark, SaveIntervals,
    };
    pub use crate::log::marks::MarkReader;
    pub use dht_data::rdb::DUMP_FIELD;
}

/// The format of Redis's files.
pub mod rdb {
    pub use dht_data::rdb::crc64;
}
