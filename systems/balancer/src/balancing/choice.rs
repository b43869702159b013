//! Chooses the replica for a request: the replica that owns the request's key, unless that owner has reached its load bound.
//!
//! In that case the key is rehashed to find another owner (see [`Key::jump`]). This module does not allocate.

use super::bounded_load::{FULL_WEIGHT, Load, mean_bound};
use super::key::Key;
use super::key_owners::{Algorithm, KeyOwners};
use crate::replica_id::ReplicaIndex;
use machine::Rng;

/// The maximum number of keys that are tried for one request: the request's key, and then rehashed keys (jumps). If the owners
/// of all these keys are at their load bound, the least loaded replica is chosen.
pub(crate) const JUMPS_MAX: u32 = 16;

/// Why a replica was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChoiceReason {
    /// The replica owns the key and is under its bound.
    Owner,
    /// The owner is at its bound. The key was rehashed this many times, and the chosen replica owns the rehashed key.
    Jumped(u32),
    /// The replica is the less loaded of two random replicas.
    TwoChoices,
    /// No candidate was under its bound, so the least loaded replica was chosen.
    LeastLoaded,
}

/// The result of [`choose`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The chosen replica.
    pub replica: ReplicaIndex,
    /// The reason for the choice.
    pub reason: ChoiceReason,
}

/// Chooses a replica for `key`, excluding the replicas in `tried`. Returns `None` if no replica is left.
///
/// `loads` is indexed by replica index, and `total` is the sum of all loads. `factor` is the load bound, in thousandths of the mean load.
pub fn choose(
    owners: &mut KeyOwners,
    key: Key,
    loads: &[Load],
    total: u32,
    factor: u32,
    tried: &[ReplicaIndex],
    rng: &mut Rng,
) -> Option<Choice> {
    choose_by(owners, key, |replica| loads[replica.as_usize()], total, factor, tried, rng)
}

/// Like [`choose`], but reads only the loads that it needs.
pub(super) fn choose_by(
    owners: &mut KeyOwners,
    key: Key,
    loads: impl Fn(ReplicaIndex) -> Load + Copy,
    total: u32,
    factor: u32,
    tried: &[ReplicaIndex],
    rng: &mut Rng,
) -> Option<Choice> {
    let bound = mean_bound(total, owners.len(), factor);
    let has_room = |replica: ReplicaIndex| {
        let load = loads(replica);
        !tried.contains(&replica) && load.total() < load.bound(bound)
    };
    if owners.algorithm() == Algorithm::TwoChoices {
        let drawn = draw_two(owners, loads, rng).filter(|replica| !tried.contains(replica));
        if let Some(replica) = drawn {
            return Some(Choice { replica, reason: ChoiceReason::TwoChoices });
        }
    } else {
        for jump in 0..JUMPS_MAX {
            let replica = owners.owner(key.jump(jump))?;
            if has_room(replica) {
                let reason = if jump == 0 { ChoiceReason::Owner } else { ChoiceReason::Jumped(jump) };
                return Some(Choice { replica, reason });
            }
        }
    }
    let others = owners.members().filter(|replica| !tried.contains(replica));
    let least = others.min_by_key(|replica| loads(*replica).total());
    least.map(|replica| Choice { replica, reason: ChoiceReason::LeastLoaded })
}

/// The power of two choices (Mitzenmacher 2001): the less loaded of two different random replicas.
fn draw_two(
    members: &KeyOwners,
    loads: impl Fn(ReplicaIndex) -> Load,
    rng: &mut Rng,
) -> Option<ReplicaIndex> {
    let count = members.len() as u64;
    let at = |position: u64| members.member(position as usize);
    if count < 2 {
        return at(0);
    }
    let first = rng.below(count);
    let second = (first + 1 + rng.below(count - 1)) % count;
    let (first, second) = (at(first)?, at(second)?);
    // A replica with a tenth of the full weight counts as ten times as loaded.
    let load = |replica: ReplicaIndex| {
        let load = loads(replica);
        (u64::from(load.total()) + 1) * u64::from(FULL_WEIGHT) / u64::from(load.weight.max(1))
    };
    Some(if load(second) < load(first) { second } else { first })
}
