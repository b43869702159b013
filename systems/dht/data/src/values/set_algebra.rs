//! Intersections, unions and differences of sets. A small result has its members in the same order as in Redis.
//!
//! Each function takes at least one set, and may reorder the sets. `seed` is the hash seed that the result uses if it is too large to be
//! packed.

use crate::values::element::Element;
use crate::values::set::{BATCH_MAX, Batch, Set, SetRef, has_text};
use ahash::RandomState;
use core::ops::ControlFlow;
use std::collections::HashSet;

/// Returns the hasher for a temporary table of members. `seed` must be unknown to clients.
pub(crate) fn keyed_hasher(seed: u64) -> RandomState {
    RandomState::with_seeds(seed, !seed, seed.rotate_left(21), seed.rotate_left(42))
}

/// The result of an operation.
pub(crate) enum Combined<'a> {
    Set(Set),
    /// The distinct members of a large result, which need no table unless they are stored.
    Members(Vec<Element<'a>>),
}

impl<'a> Combined<'a> {
    /// `members` must be distinct. If there are few, they are inserted into `empty` in their order.
    pub(crate) fn of(members: Vec<Element<'a>>, empty: Set, seed: u64) -> Self {
        if Set::needs_table(&members) {
            Self::Members(members)
        } else {
            Self::Set(extended(empty, members.into_iter(), seed))
        }
    }

    pub(crate) fn into_set(self, seed: u64) -> Set {
        match self {
            Self::Set(set) => set,
            Self::Members(members) => Set::table_of(&members, seed),
        }
    }
}

/// Visits the members that all sets have, a few at a time. If the smallest set is packed, the members are visited in the order in which
/// that set stores them.
pub(crate) fn intersect<'a>(sets: &mut [SetRef<'a>], visit: impl FnMut(&[Element<'a>]) -> ControlFlow<()>) {
    sets.sort_by_key(|set| set.len());
    if let [SetRef::Table(first), SetRef::Table(second), ref others @ ..] = *sets
        && let Some(names) = first.common_names(second)
    {
        return visit_shared(names.map(Element::Text), others, visit);
    }
    visit_shared(sets[0].iter(), &sets[1..], visit);
}

/// Visits each of `members` that is in every set of `others`.
fn visit_shared<'a>(
    mut members: impl Iterator<Item = Element<'a>>,
    others: &[SetRef<'a>],
    mut visit: impl FnMut(&[Element<'a>]) -> ControlFlow<()>,
) {
    let mut batch = Batch::new();
    loop {
        batch.clear();
        batch.extend(members.by_ref().take(BATCH_MAX));
        if batch.is_empty() {
            return;
        }
        for other in others {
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

pub(crate) fn intersection<'a>(sets: &mut [SetRef<'a>], seed: u64) -> Combined<'a> {
    let mut members = Vec::new();
    intersect(sets, |batch| {
        members.extend_from_slice(batch);
        ControlFlow::Continue(())
    });
    let empty = if has_text(&members) { Set::sequence() } else { Set::default() };
    Combined::of(members, empty, seed)
}

pub(crate) fn union<'a>(sets: &mut [SetRef<'a>], seed: u64) -> Combined<'a> {
    let lengths = sets.iter().map(|set| set.len());
    let capacity = (2 * lengths.clone().max().unwrap_or(0)).min(lengths.sum());
    let mut seen = HashSet::with_capacity_and_hasher(capacity, keyed_hasher(seed));
    let mut members = Vec::with_capacity(capacity);
    for set in sets {
        set.for_each_element(|member| members.extend(seen.insert(member.canonical()).then_some(member)));
    }
    Combined::of(members, Set::default(), seed)
}

/// Returns the members of the first set that no other set has.
pub(crate) fn difference<'a>(sets: &mut [SetRef<'a>], seed: u64) -> Combined<'a> {
    let first = sets[0];
    let others: Vec<SetRef<'_>> = sets[1..].iter().copied().filter(|set| set.len() > 0).collect();
    // There are two methods. One method searches all other sets for each member of the first set, which takes quadratic time if there are
    // many sets. The other method copies the first set and removes the members of the other sets from the copy. The cheaper method is used.
    let look_ups = first.len().saturating_mul(1 + others.len());
    if look_ups / 2 <= sets.iter().map(|set| set.len()).sum() {
        let kept = first.iter().filter(|member| !others.iter().any(|other| other.contains_element(*member)));
        return Combined::of(kept.collect(), Set::default(), seed);
    }
    let mut result = Combined::of(first.iter().collect(), Set::default(), seed).into_set(seed);
    for member in others.iter().flat_map(|other| other.iter()) {
        result.remove(member);
    }
    Combined::Set(result)
}

fn extended<'a>(mut set: Set, members: impl Iterator<Item = Element<'a>>, seed: u64) -> Set {
    members.for_each(|member| _ = set.insert(member, seed));
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;
    use std::collections::BTreeSet;

    #[test]
    fn operations_on_large_sets_match_a_model() {
        sim::for_seeds(8, |seed| {
            let mut random = Seed::new(seed).stream("members");
            // The largest sets need several pages in the directory of their `FieldTable`. Some sets get a different hash seed, so that
            // `intersect` cannot use `common_names` and must look up each member.
            let bound = [400, 3000, 3000, 60_000][seed as usize % 4];
            let models = [0, 1, 2].map(|_| {
                let member = |number: u64| {
                    format!("m{number:0width$}", width = if number.is_multiple_of(50) { 300 } else { 1 })
                        .into_bytes()
                };
                (0..random.between(bound / 2, 2 * bound))
                    .map(|_| member(random.below(bound)))
                    .collect::<BTreeSet<_>>()
            });
            let sets = [0, 1, 2].map(|index| {
                let has_own_seed = seed / 4 % 2 == 1 && index == seed as usize % 3;
                let members = models[index].iter().map(|member| Element::Text(member));
                match index {
                    1 => Set::table_of(&members.collect::<Vec<_>>(), has_own_seed.into()),
                    _ => extended(Set::default(), members, has_own_seed.into()),
                }
            });
            let mut pair = [sets[0].as_ref(), sets[1].as_ref()];
            for (result, model) in [
                (union(&mut pair, seed), &models[0] | &models[1]),
                (difference(&mut pair, seed), &models[0] - &models[1]),
            ] {
                let mut set = result.into_set(seed);
                assert!(model.iter().all(|member| set.remove(Element::Text(member))), "seed {seed}");
                assert_eq!(set.as_ref().len(), 0, "seed {seed}");
            }
            for count in [2, 3] {
                let mut found = Vec::new();
                intersect(&mut sets.each_ref().map(Set::as_ref)[..count], |members| {
                    found.extend(members.iter().map(|member| member.to_vec()));
                    ControlFlow::Continue(())
                });
                found.sort();
                let expected = models[0]
                    .iter()
                    .filter(|member| models[1..count].iter().all(|model| model.contains(*member)));
                assert!(found.iter().eq(expected), "seed {seed}");
            }
        });
    }
}
