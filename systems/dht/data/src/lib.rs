//! The data types, the key space and the commands of `dht`. The crate `dht` adds connections, cores, the log and replication.
//!
//! Only `dht` depends on this crate. An item is public only if `dht`, its program or its tests need it.
//!
//! The modules are layers, each of which uses only those before it: [`protocol`], [`acl`], [`config`], [`sharding`], [`values`],
//! [`keyspace`], [`rdb`] and [`commands`].
//!
//! | topic | module |
//! |---|---|
//! | the commands, in a file for each family | `commands` |
//! | hashes, lists, sets, sorted sets and streams in memory | `values` |
//! | long replies, which are written a piece at a time | `protocol::continuation`, `commands::long_replies` |
//! | the format of `DUMP`, `RESTORE` and the files of Redis | `rdb` |
//! | databases, effects, expiry, eviction, `WATCH` | `keyspace` |
//! | the rollback of scripts | `keyspace::undo` |
//! | blocked commands and pub/sub | `keyspace::waiters`, `keyspace::events` |
//! | the rules of ACLs, and their evaluation | `acl`, `commands::permissions` |
//! | the slots that a shard serves, and the settings that it stores | `keyspace::ownership`, `config::stored_settings` |
//! | users, functions and scripts across shards | `keyspace::definitions` |

#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::len_without_is_empty,
    rustdoc::private_intra_doc_links,
    reason = "the crate is internal"
)]

pub mod acl;
pub mod commands;
pub mod config;
pub mod keyspace;
pub mod protocol;
pub mod rdb;
pub mod sharding;
pub mod values;
