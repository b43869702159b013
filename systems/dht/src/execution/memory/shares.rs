//! A core's view of the memory of the other holders, and the choice of the holder that must evict keys.
//!
//! Each holder reports its memory use to the active cores whenever the amount has changed by a small fraction of the limit, so they know
//! the total without a query. A report also has the ranks of some random keys. To choose a holder, a core imitates an eviction among all
//! keys of the node: it draws a few of the reported ranks, from each holder in proportion to its number of evictable keys, and takes the
//! holder of the highest rank.

use crate::message::MemoryUse;
use machine::{CoreId, Rng, ShardInfo};

/// The number of ranks that one choice compares. The best of this many samples is about as good as the best candidate of an eviction.
const DRAWS: usize = 12;

#[derive(Debug)]
pub(super) struct MemoryShares {
    own: CoreId,
    /// The last report of each core, including this core's.
    reports: Vec<MemoryUse>,
    /// The sums over the reports of the other cores.
    pub(super) others_bytes: u64,
    pub(super) others_evictable: u64,
}

impl MemoryShares {
    pub(super) fn new(shard: ShardInfo) -> Self {
        let reports = vec![MemoryUse::default(); shard.cores.into()];
        Self { own: shard.core, reports, others_bytes: 0, others_evictable: 0 }
    }

    pub(super) fn own(&self) -> &MemoryUse {
        self.of(self.own)
    }

    pub(super) fn of(&self, core: CoreId) -> &MemoryUse {
        &self.reports[core.index()]
    }

    /// Returns the holder with the most memory among those that have evictable keys. The arguments are this core's current numbers.
    pub(super) fn largest_holder(&self, own_bytes: u64, own_evictable: u64) -> CoreId {
        let size = |(core, report): &(CoreId, &MemoryUse)| {
            if *core == self.own {
                (own_evictable > 0, own_bytes)
            } else {
                (report.evictable > 0, report.bytes)
            }
        };
        (0..).map(CoreId).zip(&self.reports).max_by_key(size).map_or(self.own, |(core, _)| core)
    }

    /// Replaces a core's report, and returns the previous one.
    pub(super) fn set(&mut self, core: CoreId, now: MemoryUse) -> MemoryUse {
        let before = core::mem::replace(&mut self.reports[core.index()], now);
        if core != self.own {
            self.others_bytes = self.others_bytes + now.bytes - before.bytes;
            self.others_evictable = self.others_evictable + now.evictable - before.evictable;
        }
        before
    }

    /// Counts memory as freed that another core has been asked to free. Its next report corrects any error.
    pub(super) fn expect_eviction(&mut self, core: CoreId, bytes: u64) {
        let report = self.reports[core.index()];
        let bytes = report.bytes.saturating_sub(bytes);
        self.set(
            core,
            MemoryUse { bytes, evictable: if bytes == 0 { 0 } else { report.evictable }, ..report },
        );
    }

    /// Chooses the holder of the next keys to evict. `own_evictable` is this core's current number of evictable keys.
    pub(super) fn choose_holder(&self, own_evictable: u64, random: &mut Rng) -> CoreId {
        let holders = (0..).map(CoreId).zip(&self.reports).map(|(core, report)| {
            ((core, report), if core == self.own { own_evictable } else { report.evictable })
        });
        let draws = (0..DRAWS).filter_map(|_| {
            let drawn = random.below((own_evictable + self.others_evictable).max(1));
            let (core, report) = pick(holders.clone(), drawn)?;
            Some((report.ranks[random.below(report.ranks.len() as u64) as usize], core))
        });
        draws.max_by_key(|(rank, _)| *rank).map_or(self.own, |(_, core)| core)
    }
}

/// Returns the item at the position `drawn`, where each item takes up as many positions as its weight.
fn pick<T>(mut items: impl Iterator<Item = (T, u64)>, mut drawn: u64) -> Option<T> {
    let (item, _) =
        items.find(|(_, weight)| drawn.checked_sub(*weight).map(|rest| drawn = rest).is_none())?;
    Some(item)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{NodeId, Seed};

    /// Returns how often, in a hundred choices, each holder is chosen. A holder is given by its number of keys and their rank.
    fn shares(holders: [(u64, u8); 3]) -> [u64; 3] {
        let mut shares = MemoryShares::new(ShardInfo { node: NodeId(0), core: CoreId(0), cores: 3 });
        for (core, (evictable, rank)) in (0..).map(CoreId).zip(holders) {
            shares.set(core, MemoryUse { bytes: 1000, evictable, ranks: [rank; _] });
        }
        let mut random = Seed::new(1).stream("holders");
        let mut counts = [0; 3];
        (0..100_000).for_each(|_| counts[shares.choose_holder(holders[0].0, &mut random).index()] += 1);
        counts.map(|count| (count + 500) / 1000)
    }

    #[test]
    fn holders_of_equal_keys_are_chosen_in_proportion_to_their_keys() {
        assert_eq!(shares([(100, 7), (300, 7), (600, 7)]), [10, 30, 60]);
        assert_eq!(shares([(0, 9), (1, 7), (9999, 7)]), [0, 0, 100]);
    }

    #[test]
    fn the_holder_of_the_coldest_keys_is_preferred() {
        assert_eq!(shares([(500, 0), (300, 20), (200, 3)]), [0, 99, 1]);
    }
}
