//! Load balancing: which replica gets a request.
//!
//! An [`Algorithm`] assigns each key an owner, and [bounded loads](bounded_load) redirect requests when the owner is
//! overloaded. A [`CoreView`] applies both to one core's copy of the replica table, without communicating with other
//! cores.

mod bounded_load;
mod choice;
mod core_view;
pub mod hash_ring;
mod key;
mod key_owners;
mod maglev;

pub use bounded_load::{FULL_WEIGHT, Load, mean_bound};
pub use choice::{Choice, ChoiceReason, JUMPS_MAX, choose};
pub use core_view::{CoreView, ReplicaView};
pub(crate) use core_view::{Placement, Rotation};
pub use key::{ID_FIRST, IDS, Key};
pub use key_owners::{Algorithm, KeyOwners, MEMBERS_MAX};
