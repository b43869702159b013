//! Joins the data directories of stopped shards for one export.
//!
//! Each shard's own log records which slots it serves. The directories are complete if every slot is served by exactly one of them. A batch
//! of slots that was released but not activated is served by no shard. Its keys are in the target's import and the source's release, so the
//! export finishes that handover in memory.

use super::Restored;
use crate::log::replicated::Placement;
use crate::shard_map::ShardMap;
use dht_data::keyspace::apply::apply_on_follower;
use dht_data::keyspace::effect::Effect;
use dht_data::keyspace::ownership::{Ownership, SlotRelease};
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;

impl Restored {
    pub(super) fn served_slots(&self) -> SlotRanges {
        let is_added = self.placement.as_ref().is_some_and(|placement| placement.shard != ShardId::FIRST);
        // A shard that was added to an existing cluster has no slots until it logs its ownership.
        let stores = self.stores().skip(usize::from(is_added && !self.store[0].ownership.is_logged));
        stores.fold(SlotRanges::default(), |slots, store| slots.union(&store.ownership.absent.complement()))
    }

    /// Whether slots were moving to or from the directory's shard. Separate exports of all shards might then miss keys, or repeat them.
    #[must_use]
    pub fn has_moving_slots(&self) -> bool {
        self.placement.as_ref().is_some_and(|Placement { shard, map, .. }| {
            map.current_move().is_some_and(|order| order.source == *shard || order.target == *shard)
                || map.shard(*shard).is_some_and(|own| own.slots != self.served_slots())
        })
    }

    /// Joins the directories of several shards, each of which is given with its name and has [ended](Self::end).
    ///
    /// # Errors
    /// A message for the operator, unless the directories belong to different shards of one cluster and have each slot exactly once. If
    /// `allows_gaps` is true, slots may be missing.
    pub fn join_shards(directories: Vec<(String, Self)>, allows_gaps: bool) -> Result<Self, String> {
        let mut shards: Vec<Directory> = Vec::new();
        for (path, restored) in directories {
            let placement = restored.placement.clone();
            let placement =
                placement.ok_or_else(|| format!("{path} does not belong to a cluster with shards"))?;
            let directory = Directory { path, placement, restored };
            shards.iter().try_for_each(|earlier| earlier.check_sibling(&directory))?;
            shards.push(directory);
        }
        let maps = shards.iter().map(|shard| &shard.placement.map);
        let newest = maps.reduce(|newest, map| if map.supersedes(newest) { map } else { newest });
        let map = newest.ok_or("no directory was given")?.clone();
        let releases: Vec<_> = shards
            .iter()
            .filter_map(|shard| {
                Some((shard.placement.shard, shard.restored.store[0].ownership.release.clone()?))
            })
            .collect();
        for (source, release) in &releases {
            if let Some(target) = shards.iter_mut().find(|shard| shard.placement.shard == release.target) {
                target.restored.activate(*source, release);
            }
        }
        let missing = covered_slots(&shards, &map)?.complement();
        if !missing.is_empty() && !allows_gaps {
            return Err(describe_gap(&missing, &shards, &map));
        }
        // The first store supplies the function libraries, and the coordinator has the newest ones.
        shards.retain(|shard| {
            shard.placement.shard == map.coordinator || !shard.restored.served_slots().is_empty()
        });
        shards.sort_by_key(|shard| shard.placement.shard != map.coordinator);
        let mut shards = shards.into_iter().map(|shard| shard.restored);
        let first = shards.next().ok_or("none of the directories has any slots")?;
        Ok(Self { other_shards: shards.map(|shard| *shard.store.into_single()).collect(), ..first })
    }

    /// Activates the import that `release` refers to. Returns `None`, and leaves the slots absent, if this directory lacks data of the
    /// import.
    fn activate(&mut self, source: ShardId, release: &SlotRelease) -> Option<()> {
        let mut ownership = Ownership::clone(&self.store[0].ownership);
        let import = ownership
            .import
            .take()
            .filter(|import| (import.source, import.number) == (source, release.import))?;
        let known = self.store[0].moving.imported_bytes.checked_sub(release.confirmed)?;
        let mut effects = Vec::new();
        Effect::Import { total: 0, effects: release.remainder.get(known as usize..)? }.write(&mut effects);
        ownership.absent = ownership.absent.without(&import.slots);
        ownership.write(&mut effects);
        apply_on_follower(&effects, &mut self.store).map(drop)
    }
}

struct Directory {
    path: String,
    placement: Placement,
    restored: Restored,
}

impl Directory {
    /// Fails unless `other` belongs to another shard of the same cluster.
    fn check_sibling(&self, other: &Self) -> Result<(), String> {
        let Placement { shard, map, .. } = &self.placement;
        let both = format!("{} and {}", self.path, other.path);
        if map.cluster != other.placement.map.cluster {
            Err(format!("{both} belong to different clusters"))
        } else if *shard == other.placement.shard {
            Err(format!(
                "{both} both belong to shard {}: pass one directory of each shard",
                map.name_of(*shard)
            ))
        } else {
            Ok(())
        }
    }
}

/// Returns the slots that the directories have. Fails if a directory is outdated.
fn covered_slots(shards: &[Directory], map: &ShardMap) -> Result<SlotRanges, String> {
    let mut covered = SlotRanges::default();
    for Directory { path, placement, restored } in shards {
        if map.shard(placement.shard).is_some_and(|shard| shard.generation > placement.generation) {
            return Err(format!(
                "{path} was replaced by `dht cluster recover`: pass a directory of the recovered shard"
            ));
        }
        let served = restored.served_slots();
        let repeated = covered.intersection(&served).len();
        if repeated > 0 {
            return Err(format!(
                "{repeated} slots are both in {path} and in another directory: {USE_LEADERS}"
            ));
        }
        covered = covered.union(&served);
    }
    Ok(covered)
}

const USE_LEADERS: &str = "pass the directories of the shards' last leaders";

fn describe_gap(missing: &SlotRanges, shards: &[Directory], map: &ShardMap) -> String {
    let order = map.current_move().filter(|order| !order.slots.intersection(missing).is_empty());
    let mut needed = map.shards.iter().filter(|shard| {
        !shard.slots.intersection(missing).is_empty() || order.is_some_and(|order| order.target == shard.id)
    });
    let advice = match needed.find(|shard| shards.iter().all(|given| given.placement.shard != shard.id)) {
        Some(shard) => format!("add a directory of shard {}", shard.name),
        None => USE_LEADERS.to_owned(),
    };
    format!("the directories lack {} slots: {advice}, or add --allow-partial", missing.len())
}
