//! The ordered log of a node, its snapshots, and recovery.
//!
//! Every core sends the effects of a turn to the [`sequencer`] on core 0, which appends them to one log in the order of their arrival.
//! Messages between cores are delivered in causal order, so an effect is never logged before another effect that it could depend on. A
//! transaction is executed by one core, so all its effects are in one batch and therefore in one record. The part of the log that survives
//! a crash is thus a prefix of the history that ends between commands, and recovery has nothing to undo.

pub mod export;
pub(crate) mod flushes;
pub(crate) mod history;
pub mod import;
pub(crate) mod legacy;
pub(crate) mod loader;
pub(crate) mod marks;
pub(crate) mod parallel_recovery;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod replicated;
pub(crate) mod sequencer;
pub(crate) mod snapshots;
mod unwritten;

use machine::CoreId;

/// The version of the log format that this release writes. All earlier versions can still be read.
pub const LOG_VERSION: u32 = 3;

/// The core that writes the log and the snapshots.
pub(crate) const SEQUENCER: CoreId = CoreId(0);
