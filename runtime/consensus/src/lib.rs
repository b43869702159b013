//! A replicated log. An entry survives failures once a majority of the nodes has stored it, and every node sees the
//! entries in the same order.
//!
//! A [`Group`] is one node's instance of the log. A group is owned by one core and does no I/O: the caller passes in
//! events and carries out the returned actions, called *effects*. The group wraps TiKV's `raft` crate (see
//! `runtime/decisions/consensus.md`) and adds the parts that the library leaves to its users: persisting state before sending messages,
//! linearizable reads, snapshot transfer in parts, membership changes and timers.
//!
//! # How to drive it
//!
//! ```
//! use consensus::{Config, Effect, Group};
//! use machine::{Seed, Instant, LogPosition, NodeId};
//!
//! // A group of one, so that this needs no network.
//! let me = NodeId(0);
//! let mut group = Group::new(me, &[me], &[], Config::default(), Seed::new(7));
//! // After a restart, call `on_replay` for each stored record first.
//! let now = Instant::ZERO;
//! group.on_start(now);
//! group.campaign(now);
//! let mut disk = Vec::new();
//! let mut log = |record: &[u8]| {
//!     disk.push(record.to_vec()); // a service calls `cx.append_record`, with a tag byte for the group's records
//!     LogPosition(disk.len() as u64)
//! };
//! let effects = group.effects(&mut log);
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::Role { .. })));
//! group.on_logged(now, LogPosition(1)); // `StorageEvent::LogDurable` in a service
//! let effects = group.effects(&mut log);
//! assert!(effects.contains(&Effect::Leads { term: 1 }));
//!
//! let id = group.propose(now, b"apples 3".to_vec()).expect("this node is the leader");
//! assert!(group.effects(&mut log).is_empty(), "the entry is not durable yet");
//! group.on_logged(now, LogPosition(2));
//! let bytes = Box::from(&b"apples 3"[..]);
//! let committed = Effect::Committed { index: 2, term: 1, bytes, ours: Some(id) };
//! assert_eq!(group.effects(&mut log), vec![committed]);
//! ```
//!
//! After each event that calls into the group, call [`Group::effects`], handle the effects in order, and set a timer
//! for [`Group::next_wake`]. To batch the proposals of one turn, call `effects` once for all of them, for example from
//! a timer that is set to the current time.
//!
//! [`Group::new`] trusts its caller to pass the same members on every node and never to lose a disk. If an operator
//! configures the members, use [`Group::with_identity`] instead. Such a group stores the identity of its cluster, and refuses data from
//! another cluster, as well as a changed node list. It also lets a node rejoin after losing its disk. [`Group::set_roster`] adds nodes to
//! such a group and removes nodes from it.
//!
//! A service whose state does not fit into one buffer starts its group from a [`Replay`], and streams its snapshots itself
//! (see [`SnapshotPosition`]). [`Group::enable_leases`] lets the leader serve reads without contacting the other nodes.
//!
//! A node whose [disk hangs](Group::is_disk_hung) counts as failed, and gives up its leadership. With slow disks, elections back off until
//! they succeed, and a leader whose disk is much slower than those of its followers hands over.
//!
//! This crate does not use sockets, clocks or files, and does not interpret the entries.
//!
//! # Source map
//!
//! | topic | module |
//! |---|---|
//! | leases and streamed snapshots | `group::leases`, `group::streamed_snapshots` |
//! | a node whose disk hangs or is slow | `group::hung_disk`, `group::slow_disk`, `group::backoff` |
//! | a cluster's identity, and replacing a lost disk | `group::membership` |

#![forbid(unsafe_code)]

mod check;
mod config;
mod group;
mod identity;
mod members;
mod message;
mod parts;
mod payload;
mod record;
mod replay;
mod store;

pub use config::Config;
pub use group::roster::Admission;
pub use group::streamed_snapshots::SnapshotPosition;
pub use group::{Effect, Group, ProposalId, ReadId, Refused, Role};
pub use identity::{ClusterId, IdentityError, Standing};
pub use members::{Change, Members};
pub use message::{ArchivedMessage, Message, ParseError};
pub use record::Unreadable;
pub use replay::Replay;
