//! Load balancing: which replica gets a request.
//!
//! Each request has a key, and an [`Algorithm`] assigns each key to one replica, its owner. If the owner is overloaded,
//! [bounded loads](bounded_load) send the request to another replica. A [`CoreView`] performs both steps on one core's copy of the
//! replica table, with the loads of all cores.

mod affinity;
mod bounded_load;
mod choice;
mod core_view;
pub(crate) mod hash_ring;
mod key;
pub(crate) mod key_owners;
mod maglev;
mod replica_view;
mod retry_budget;
mod shared;

pub use bounded_load::{FULL_WEIGHT, Load, mean_bound};
pub use choice::{ChoiceReason, choose};
pub(crate) use core_view::{CoreView, Placement};
pub use key::Key;
pub(crate) use key_owners::MEMBERS_MAX;
pub use key_owners::{Algorithm, KeyOwners};
pub(crate) use replica_view::{ReplicaView, Rotation};
pub(crate) use shared::{Rank, SharedPool, Waiter};
