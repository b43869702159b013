//! The commands. Each command has one row in the command table and one function. Both are in the file of the command's family.
//!
//! A data command is a synchronous function of its arguments, a [`Keyspace`](crate::keyspace::Keyspace) and a reply writer. It does
//! not know which core executes it, or whether it is part of a transaction. A command about the connection or the server is parsed
//! into a [`ServerCommand`](server_command::ServerCommand), which the service carries out.

mod acl;
pub(crate) mod acl_rules;
pub(crate) mod args;
pub(crate) mod attempt;
mod bitmaps;
mod cluster;
mod connection;
mod definitions;
pub(crate) mod describe;
mod dump;
mod expiry;
mod field_expiry;
mod functions;
mod geo;
mod hashes;
mod help;
mod hyperloglog;
mod increx;
mod keys;
mod lcs;
mod lists;
mod long_replies;
mod migrate;
pub(crate) mod names;
pub(crate) mod needs;
pub(crate) mod permissions;
mod pops;
mod pubsub;
mod random_elements;
mod renaming;
pub(crate) mod replicaof;
pub(crate) mod request;
mod restore;
pub(crate) mod row;
pub(crate) mod scan;
mod score;
pub(crate) mod scripts;
mod sentinel;
mod server;
pub(crate) mod server_command;
pub(crate) mod server_replication;
mod set_options;
mod sets;
mod settings;
mod sharding;
mod sort;
mod sorted_sets;
pub(crate) mod stateless;
mod streams;
mod strings;
pub(crate) mod table;
pub(crate) mod tracking;
mod transactions;
