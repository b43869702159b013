//! Lets a [transaction](super::transaction) with many stops collect its keys from all of them at once.
//!
//! The transaction stays on one core, the *borrower*, which sends a *claim* to each stop. The owner of the keys grants the claim by locking
//! the slots and lending the keys. Once all claims are granted, the borrower executes the transaction as its last stop.
//!
//! Claims take their locks in no particular order of cores, so priorities prevent deadlocks. A travelling transaction precedes all claims,
//! and an older claim precedes a younger one. If a lock must wait for a claim that it precedes, the owner *recalls* that claim. Unless the
//! transaction has been executed meanwhile, the borrower then returns the keys and claims them again. Every lasting wait is thus for a
//! transaction of higher priority, or between travelling transactions, which keep the order of the cores.
//!
//! An owner can also refuse a claim. The transaction then releases everything and travels, which always succeeds. That fallback bounds the
//! number of times that a transaction gives way. It also means that a claim never waits for a lock on a whole store, so snapshots, long
//! scripts and rearrangements need no knowledge of claims.

pub(super) mod borrower;
pub(super) mod message;
pub(super) mod owner;
