//! The ordered log of a node, its snapshots, and recovery.
//!
//! Every core sends the effects of a turn to the [`sequencer`] on core 0, which appends them to one log in the order of
//! their arrival. Delivery between cores is causal, so that order never puts an effect before one that it could depend on. A
//! transaction is executed by one core, so all its effects are in one batch and therefore in one record. The part of the log that survives
//! a crash is thus a prefix of the history that ends between commands, and recovery has nothing to undo.

pub mod export;
pub mod import;
pub(crate) mod legacy;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod replicated;
pub(crate) mod sequencer;
pub(crate) mod snapshots;

use machine::CoreId;

/// The version of the log that is written. All earlier versions are read too.
pub const LOG_VERSION: u32 = 3;

/// The core that writes the log and the snapshots.
pub(crate) const SEQUENCER: CoreId = CoreId(0);
