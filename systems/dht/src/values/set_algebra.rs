//! Intersections, unions and differences of sets. A small result has its members in the same order as in Redis.
//!
//! Each function takes at least one set, and may reorder the sets. `seed` is the hash seed of a large result.

use crate::values::element::Element;
use crate::values::set::{BATCH_MAX, Batch, Set, SetRef};
use core::ops::ControlFlow;

/// Visits the members that all sets have, a few at a time, in the order of the smallest set.
pub(crate) fn intersect<'a>(
    sets: &mut [SetRef<'a>],
    mut visit: impl FnMut(&[Element<'a>]) -> ControlFlow<()>,
) {
    sets.sort_by_key(|set| set.len());
    let mut members = sets[0].iter();
    let mut batch = Batch::new();
    loop {
        batch.clear();
        batch.extend(members.by_ref().take(BATCH_MAX));
        if batch.is_empty() {
            return;
        }
        for other in &sets[1..] {
            other.retain_members(&mut batch);
            if batch.is_empty() {
                break;
            }
        }
        if visit(&batch).is_break() {
            return;
        }
    }
}

pub(crate) fn intersection(sets: &mut [SetRef<'_>], seed: u64) -> Set {
    let mut members = Vec::new();
    intersect(sets, |batch| {
        members.extend_from_slice(batch);
        ControlFlow::Continue(())
    });
    let has_text = members.iter().any(|member| matches!(member.canonical(), Element::Text(_)));
    extended(if has_text { Set::sequence() } else { Set::default() }, members.into_iter(), seed)
}

pub(crate) fn union(sets: &mut [SetRef<'_>], seed: u64) -> Set {
    extended(Set::default(), sets.iter().flat_map(|set| set.iter()), seed)
}

/// Returns the members of the first set that no other set has.
pub(crate) fn difference(sets: &mut [SetRef<'_>], seed: u64) -> Set {
    let first = sets[0];
    let others: Vec<SetRef<'_>> = sets[1..].iter().copied().filter(|set| set.len() > 0).collect();
    // Looking each member up in all other sets is quadratic if there are many, so the cheaper of two methods is used.
    let look_ups = first.len().saturating_mul(1 + others.len());
    if look_ups / 2 <= sets.iter().map(|set| set.len()).sum() {
        let kept = first.iter().filter(|member| !others.iter().any(|other| other.contains_element(*member)));
        return extended(Set::default(), kept, seed);
    }
    let mut result = extended(Set::default(), first.iter(), seed);
    for member in others.iter().flat_map(|other| other.iter()) {
        result.remove(member);
    }
    result
}

fn extended<'a>(mut set: Set, members: impl Iterator<Item = Element<'a>>, seed: u64) -> Set {
    members.for_each(|member| _ = set.insert(member, seed));
    set
}
