//! The data types, the key space and the commands of `dht`. The crate `dht` adds connections, cores, the log and replication.
//!
//! This crate is internal. Only the items that `dht` re-exports are part of a released API, so their internal members are `#[doc(hidden)]`.
//!
//! The modules are layers, each of which uses only those before it: [`protocol`], [`acl`], [`config`], [`sharding`], [`values`],
//! [`keyspace`], [`rdb`] and [`commands`].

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
