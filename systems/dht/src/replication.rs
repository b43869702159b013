//! Replication of a node's log with Raft. All of it runs on core 0, in place of the [sequencer](crate::log::sequencer).
//!
//! The leader executes commands first, and then proposes their effects. Its cores hold back the replies until a majority has the effects on
//! disk. A follower passes committed effects to its cores, which apply them. On each node, the `Replica` takes part in the Raft group, and
//! controls the node's cores by sending them [directives](directive).
//!
//! A node's memory can get ahead of its log: a deposed leader has executed writes that may never be committed, and an aborted snapshot
//! transfer leaves partial data. Effects cannot be undone, so such a node restarts and recovers from its disk.
//!
//! [`Replica`] receives the events. Every other module here is one of its parts. A part owns its state, takes the other parts that it needs
//! as arguments, and returns an outcome on which the replica acts. No part calls the replica.
//!
//! `runtime/decisions/replication.md` gives the reasons for this design.

mod checkpoints;
mod checks;
mod clocks;
pub(crate) mod directive;
pub(crate) mod exit;
mod growth;
mod health;
mod host_names;
mod install;
mod joining;
mod leases;
mod links;
mod options;
mod progress;
mod protocol;
mod raft;
mod reconfiguration;
mod replica;
mod reporter;
mod seeds;
pub(crate) mod shards;
mod transfer;
mod views;

pub(crate) use replica::Replica;

use directive::{Directive, Directives};
use exit::Exit;
use links::Links;
use protocol::Status;
use raft::Raft;
use reporter::Reporter;
use seeds::Seeds;
use shards::Shards;

/// The maximum size of a log entry, and of a part of a snapshot, in bytes. Larger records are split into pieces, so that heartbeats never
/// wait long behind them.
const PIECE_MAX: usize = 256 * 1024;
/// The interval, in ticks of 100 ms, at which a host name that leads to the wrong node is resolved again.
const RESOLVE_TICKS: u64 = 20;
/// After this many ticks, a node has had enough time to contact the others. If it has not been able to join by then, it logs a warning.
const START_UP_TICKS: u64 = 50;
