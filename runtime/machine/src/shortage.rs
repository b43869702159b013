//! Shortages of file descriptors and kernel memory. They are failures of this machine, and reveal nothing about a peer.

use crate::TimerId;
use core::time::Duration;
use std::io;

/// A shortage closes a client's connection only after it has been idle for this long, because a request may be on its way.
pub const IDLE_MIN: Duration = Duration::from_secs(1);

/// `ENOMEM`, `ENFILE`, `EMFILE` and `ENOBUFS`.
const ERROR_NUMBERS: [i32; 4] = [12, 23, 24, 105];

/// Whether a call has failed for lack of descriptors or memory, so that it may succeed once connections have closed.
#[must_use]
pub fn is_shortage(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|number| ERROR_NUMBERS.contains(&number))
}

/// A request about the reserve of descriptors of a service that opens connections and files on behalf of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveRequest {
    /// Makes new clients wait in the backlog instead of taking the reserve. While descriptors are short, the timer expires repeatedly on
    /// every core, and the service should close idle connections. Every core must request this before it listens.
    Keep(TimerId),
    /// Sets whether the following dials may take the last part of the reserve.
    Prioritize(bool),
    /// Reports a shortage that the service has noticed itself, so that the timer expires on every core.
    Reclaim,
}
