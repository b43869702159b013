//! The sandbox restrictions on processes that run functions. `python/restrictions.py` and `python/slot.py` apply them,
//! and each worker reports which restrictions are active on its machine.

/// The name of each restriction, as used in Python and in responses. A name's index in this array is the number of its
/// bit in a worker's registration.
pub(crate) const RESTRICTIONS: [&str; 10] = [
    // No program that a function starts has more rights than the function.
    "no-new-privileges",
    // Each slot runs as a separate user.
    "own-user",
    "memory",
    "processes",
    "file-size",
    "cpu",
    "no-network",
    // A function sees only processes of its slot, and none of them outlives the slot.
    "own-processes",
    // A function starts in an empty directory of its own.
    "empty-directory",
    // A function cannot read the paths that the worker hides: tokens, and the service's data and sockets.
    "no-secrets",
];

/// Returns the names of the restrictions whose bits are set.
#[must_use]
pub fn restrictions_of(bits: u16) -> Vec<&'static str> {
    (0_u16..).zip(RESTRICTIONS).filter(|(bit, _)| bits >> *bit & 1 == 1).map(|(_, name)| name).collect()
}
