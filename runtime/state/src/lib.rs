//! The data structures that each core owns: a copy of the hash ring, hash tables for its keys, and a work queue.
//!
//! The crate uses two kinds of hash, which are never mixed. The [fixed hash](hash) gives the same result on every
//! machine and in every version. It is used to assign keys to slots and slots to their owners, and for anything sent between nodes or
//! written to disk. Lookups inside a [`Table`] use a hash that is keyed randomly at startup, because clients choose the keys.
//!
//! This crate does not use clocks, sockets, disks or other cores. Callers pass in the current time.
//!
//! | topic | module |
//! |---|---|
//! | the hash table, eviction, compaction | `table` |
//! | the slot of a key, and the owner of a slot | `slot`, `ring`, `placement` |

#![forbid(unsafe_code)]

pub mod clock_steps;
pub mod hash;
pub mod placement;
pub mod queue;
pub mod ring;
pub mod slot;
pub mod table;

pub use placement::{Placement, Refused};
pub use queue::Queue;
pub use ring::{Member, Ring};
pub use slot::{Slot, SlotSet};
pub use table::{Entry, Expired, Expiry, Policy, Set, Table, Tracking, Value, View};
