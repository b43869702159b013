//! Checks whether a history is linearizable: each key has one value at a time, and each operation takes effect at one
//! instant between its call and its return (Herlihy and Wing 1990). Because every write has a unique value, the check
//! needs only sorting; see Gibbons and Korach, *Testing shared memories* (1997). The library's `History` accepts any model, but its
//! search is exponential in the number of overlapping writes, of which a load has dozens.
//!
//! The operations of a value are its write and the reads that returned it. Each value has a *zone*, which is the time interval between the
//! earliest return and the latest call of its operations. There are two kinds of zone.
//!
//! If the earliest return comes before the latest call, the zone is a *forward* zone. One operation finished before another began, so the
//! key must have held the value throughout the zone.
//!
//! Otherwise, the zone is a *backward* zone. All operations of the value overlap, and the key must have held the value at some instant in
//! the zone.
//!
//! A history is linearizable if and only if three conditions hold: no read returned a value that had not been written
//! yet, no two forward zones overlap, and no backward zone lies within a forward zone.

use super::history::{EntryKind, HistoryEntry, NO_VALUE};

/// The zone of a value, derived from the operations that wrote or read it. Times are in nanoseconds.
#[derive(Clone, Copy)]
struct Zone {
    version: u64,
    first_return: u64,
    last_call: u64,
}

impl Zone {
    fn is_forward(&self) -> bool {
        self.first_return < self.last_call
    }
}

/// Describes the first violation of each key. `entries` must be [sorted](super::history::sort).
pub(crate) fn violations(entries: &[HistoryEntry]) -> Vec<String> {
    entries.chunk_by(|a, b| a.key == b.key).filter_map(violation).collect()
}

fn violation(of_key: &[HistoryEntry]) -> Option<String> {
    let mut zones = Vec::new();
    for of_version in of_key.chunk_by(|a, b| a.version == b.version) {
        match zone(of_version) {
            Ok(zone) => zones.extend(zone),
            Err(violation) => return Some(violation),
        }
    }
    overlap(of_key[0].key, &zones)
}

/// Returns the zone of one value. Returns `None` if the write was not acknowledged and no read returned the value, because that write may
/// never have taken effect. Fails if a read found no value, or returned a value that had not been written yet.
fn zone(of_version: &[HistoryEntry]) -> Result<Option<Zone>, String> {
    let wrong = |read: &HistoryEntry, result: &str| {
        Err(format!("key {}: the read called at {:.6} s {result}", read.key, seconds(read.called)))
    };
    let version = of_version[0].version;
    let write = of_version.first().filter(|entry| entry.kind == EntryKind::Write);
    let reads = &of_version[usize::from(write.is_some())..];
    let (called, returned) = match (version, write) {
        (0, _) => (0, Some(0)),
        // Every key is written with version 0 before the run, so none can be missing.
        (NO_VALUE, _) => return wrong(&of_version[0], "found nothing"),
        (_, None) => {
            return wrong(&of_version[0], &format!("saw version {version}, which was never written"));
        }
        (_, Some(write)) => (write.called, write.returned()),
    };
    let returned_at = |read: &HistoryEntry| read.returned().unwrap_or(u64::MAX);
    if let Some(read) = reads.iter().find(|read| returned_at(read) < called) {
        return wrong(read, &format!("saw version {version} before it was written"));
    }
    if reads.is_empty() && returned.is_none() {
        return Ok(None);
    }
    let first_return = reads.iter().map(returned_at).chain(returned).min().unwrap_or(u64::MAX);
    let last_call = reads.iter().map(|read| read.called).fold(called, u64::max);
    Ok(Some(Zone { version, first_return, last_call }))
}

/// Describes the first conflict between zones. A conflict means that the key appears to have held one value both before
/// and after another value.
fn overlap(key: u64, zones: &[Zone]) -> Option<String> {
    let describe = |around: Zone, within: Zone| {
        let (from, to) = (seconds(around.first_return), seconds(around.last_call));
        let at = seconds(within.last_call.max(within.first_return.min(around.last_call)));
        let (outer, inner) = (around.version, within.version);
        format!(
            "key {key}: version {outer} was current at {from:.6} s and at {to:.6} s, but version {inner} at {at:.6} s"
        )
    };
    let mut forward: Vec<Zone> = zones.iter().copied().filter(Zone::is_forward).collect();
    forward.sort_unstable_by_key(|zone| zone.first_return);
    if let Some(pair) = forward.windows(2).find(|pair| pair[1].first_return < pair[0].last_call) {
        return Some(describe(pair[0], pair[1]));
    }
    for within in zones.iter().filter(|zone| !zone.is_forward()) {
        let after = forward.partition_point(|zone| zone.first_return < within.last_call);
        let Some(around) = after.checked_sub(1).map(|at| forward[at]) else { continue };
        if within.first_return < around.last_call {
            return Some(describe(around, *within));
        }
    }
    None
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::super::history::{NEVER, entry, sort};
    use super::*;
    use machine::{Rng, Seed};

    fn sorted(mut all: Vec<HistoryEntry>) -> Vec<HistoryEntry> {
        sort(&mut all);
        all
    }

    fn check(all: &[HistoryEntry], right: bool) {
        assert_eq!(violations(&sorted(all.to_vec())).is_empty(), right, "{all:?}");
    }

    #[test]
    fn checker_classifies_example_histories() {
        let write = |version, called, returned| entry(EntryKind::Write, version, called, returned);
        let read = |version, called, returned| entry(EntryKind::Read, version, called, returned);
        check(&[write(1, 10, 20), read(1, 30, 40), write(2, 50, 60), read(2, 70, 80)], true);
        check(&[read(0, 1, 2), write(1, 10, 20), read(0, 30, 40)], false);
        check(&[write(1, 10, 20), write(2, 30, 40), read(1, 50, 60)], false);
        check(&[write(1, 10, 40), read(1, 15, 20), read(0, 25, 30)], false);
        check(&[write(1, 10, 40), read(0, 15, 20), read(1, 25, 30), read(1, 50, 60)], true);
        check(&[write(1, 10, NEVER), read(0, 30, 40), read(1, 50, 60)], true);
        check(&[write(1, 10, NEVER), read(1, 30, 40), read(0, 50, 60)], false);
        check(&[read(1, 1, 5), write(1, 10, 20)], false);
        check(&[read(9, 1, 5)], false);
        check(&[read(NO_VALUE, 1, 5)], false);
    }

    /// Returns whether the operations have a valid linear order, by trying all orders.
    fn has_order(all: &[HistoryEntry], done: u32, value: u64) -> bool {
        let left = |at: &usize| done & 1 << at == 0;
        let waiting: Vec<usize> = (0..all.len()).filter(left).collect();
        if waiting.iter().all(|at| all[*at].returned().is_none()) {
            return true;
        }
        waiting.iter().any(|&at| {
            let next = all[at];
            let first = waiting.iter().all(|other| !all[*other].precedes(&next));
            let value = match next.kind {
                EntryKind::Write => next.version,
                EntryKind::Read | EntryKind::FinalRead if next.version == value => value,
                EntryKind::Read | EntryKind::FinalRead => return false,
            };
            first && has_order(all, done | 1 << at, value)
        })
    }

    fn random_history(rng: &mut Rng) -> Vec<HistoryEntry> {
        let writes = 1 + rng.below(3);
        let mut one = |kind, version| {
            let called = 1 + rng.below(14);
            let returned = called + rng.below(6);
            let lost = kind == EntryKind::Write && rng.below(5) == 0;
            entry(kind, version, called, if lost { NEVER } else { returned })
        };
        let mut all: Vec<HistoryEntry> = (1..=writes).map(|version| one(EntryKind::Write, version)).collect();
        let reads = 1 + rng.below(4);
        for _ in 0..reads {
            let version = rng.below(writes + 1);
            let called = 1 + rng.below(16);
            all.push(entry(EntryKind::Read, version, called, called + rng.below(6)));
        }
        sorted(all)
    }

    #[test]
    fn the_checker_agrees_with_an_exhaustive_search() {
        let mut rng = Seed::new(3).stream("histories");
        let mut right = 0;
        for _ in 0..100_000 {
            let all = random_history(&mut rng);
            let expected = has_order(&all, 0, 0);
            right += u32::from(expected);
            assert_eq!(violations(&all).is_empty(), expected, "{all:#?}");
        }
        assert!(
            (10_000..90_000).contains(&right),
            "both outcomes must be common: {right} of 100,000 are linearizable"
        );
    }
}
