//! The commands. Each command has one row in the command table and one function. Both are in the file of the command's family.
//!
//! A data command is a synchronous function of its arguments, a [`Keyspace`](crate::keyspace::Keyspace) and a reply writer. It does
//! not know which core executes it, or whether it is part of a transaction. A command about the connection or the server is parsed
//! into a [`ServerCommand`](server_command::ServerCommand), which the service carries out.
//!
//! [`row`] explains the columns of the table. The keyspace logs each change and signals it to WATCH, but a command publishes its own
//! keyspace notification. A command that lengthens a string or an element must check the result against `args.limits.value_max`.
//!
//! Unit tests execute data commands with `testing::check`; `hashes.rs` has an example.

mod acl;
pub mod acl_rules;
pub mod args;
pub mod attempt;
mod bitmaps;
mod cluster;
mod connection;
mod definitions;
pub mod describe;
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
pub mod names;
pub mod needs;
pub mod permissions;
mod pops;
mod pubsub;
mod random_elements;
mod renaming;
pub mod replicaof;
pub mod request;
mod restore;
pub mod row;
pub mod scan;
mod score;
pub mod scripts;
mod sentinel;
mod server;
pub mod server_command;
pub mod server_replication;
mod set_options;
mod sets;
mod settings;
mod sharding;
mod sort;
mod sorted_sets;
pub mod stateless;
mod streams;
mod strings;
pub mod table;
#[cfg(test)]
mod testing;
pub mod tracking;
mod transactions;
