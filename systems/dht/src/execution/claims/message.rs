//! The messages between the borrower and the owners of a transaction's keys.

use crate::execution::locks::{Access, ClaimId};
use crate::execution::transaction::{Stop, Transaction};
use machine::Now;

#[derive(Debug)]
pub(crate) struct KeyClaim {
    pub(in crate::execution) id: ClaimId,
    pub(in crate::execution) stop: Stop,
    pub(in crate::execution) access: Access,
    /// The epoch of the arrangement in which the receiver owns the keys.
    pub(in crate::execution) epoch: u32,
}

/// A message to a borrower. `number` is that of the [`ClaimId`].
#[derive(Debug)]
pub(crate) enum ToBorrower {
    /// The client's core has no stores, so the receiver becomes the borrower.
    Begin(Box<Transaction>),
    Granted {
        number: u32,
        stop: Stop,
        now: Now,
        saw_pending_write: bool,
    },
    Refused {
        number: u32,
        stop: Stop,
        reason: Refusal,
    },
    Recalled {
        number: u32,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Many transactions compete for one of the slots.
    HotSlot,
    /// The stores are locked, paused or elsewhere, or the node has become a follower.
    Unavailable,
}
