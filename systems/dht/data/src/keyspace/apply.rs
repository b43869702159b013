//! Applies logged effects to stores, through the same methods that produced them.

use super::{Key, Keyspace};
use crate::keyspace::compaction;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::effect::sets::SetEffect;
use crate::keyspace::effect::sorted_sets::SortedSetEffect;
use crate::keyspace::effect::{self, Effect, Scope};
use crate::keyspace::journal::Journal;
use crate::keyspace::moves;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::pending_jobs::Job;
use crate::keyspace::programs::logged_script;
use crate::keyspace::store::{Moving, Store};
use crate::keyspace::stores::Stores;
use crate::protocol::archive;
use core::ops::Range;
use core::slice;
use smallvec::SmallVec;
use state::table::PREFETCH_MAX;
use state::{Expiry, Value};
use std::sync::Arc;

/// No logged string can be longer than this, whatever `--max-value` was when the log was written. A patch at a greater offset is invalid.
const STRING_MAX: u64 = 1 << 32;

/// A batch ends after this many effects, even within a key.
const BATCH_EFFECTS_MAX: usize = 1024;

/// During recovery, applies those effects that concern the stores' slots. Returns `None` at the first effect that is invalid.
///
/// Keys do not expire while effects are applied. An expired key is removed only when its logged deletion is applied.
pub fn apply(effects: &[u8], stores: &mut Stores) -> Option<()> {
    apply_part(effects, slice::from_ref(&(0..effects.len())), stores)
}

/// Like [`apply`], for one core's [part](effect::parts) of the effects.
pub fn apply_part(effects: &[u8], part: &[Range<usize>], stores: &mut Stores) -> Option<()> {
    apply_with(effects, part, stores, |store, database, slots| {
        let table = store.databases.table_mut(database);
        effect::slots_of(slots).for_each(|slot| _ = table.clear_slot(slot));
        table.free_some(usize::MAX);
        store.reindex(database);
    })?;
    // Free the removed data, but do not rebuild the index of field expiries until recovery has ended. The index would otherwise be rebuilt
    // once for every batch of slots that has left the shard.
    stores.iter_mut().for_each(|store| while store.free_some_data() {});
    // No maintenance timer runs yet. Without compaction, the pages of evicted and replaced values would stay resident.
    while compaction::step(stores) {}
    Some(())
}

/// Like [`apply`], on a running follower. Removed data is freed later, in steps. Returns the number of changes.
///
/// A `Flush` effect empties the whole database here, whichever slots it lists. That is correct, because only a flush that arrives at a
/// per-core port is limited to some slots, and a leader has no such ports.
pub fn apply_on_follower(effects: &[u8], stores: &mut Stores) -> Option<u64> {
    apply_part_on_follower(effects, slice::from_ref(&(0..effects.len())), stores)
}

/// Like [`apply_on_follower`], for one core's [part](effect::parts) of the effects.
pub fn apply_part_on_follower(effects: &[u8], part: &[Range<usize>], stores: &mut Stores) -> Option<u64> {
    apply_with(effects, part, stores, |store, database, _| {
        if !store.databases.table(database).is_empty() {
            store.flush(database);
        }
    })
}

fn apply_with(
    bytes: &[u8],
    part: &[Range<usize>],
    stores: &mut Stores,
    flush: fn(&mut Store, u8, &[u8]),
) -> Option<u64> {
    let mut journal = Journal::default();
    let clock_ms = stores.replay_time.millis();
    let mut keyspace = Keyspace::new(stores, &mut journal, BEFORE_ANY_EXPIRY);
    keyspace.clock_ms = clock_ms;
    let mut batch = Batch::default();
    let mut ranges = part.iter();
    let mut effects: &[u8] = &[];
    loop {
        if effects.is_empty() {
            let Some(range) = ranges.next() else { break };
            effects = &bytes[range.clone()];
            continue;
        }
        let effect = Effect::read(&mut effects);
        if effect.is_none_or(|effect| batch.must_end_before(&effect)) {
            batch.apply(&mut keyspace)?;
        }
        match effect? {
            Effect::Key { database, slot, name } => {
                let is_own = keyspace.stores.of_slot(slot).slots.contains(slot);
                batch.select(is_own.then(|| keyspace.key_in_slot(name, slot).in_database(database)));
            }
            Effect::Flush { database, slots } => {
                keyspace.stores.iter_mut().for_each(|store| flush(store, database, slots))
            }
            Effect::Move(moved) => moves::apply(moved, &mut keyspace)?,
            Effect::Swap(one, other) => keyspace.swap(one, other),
            Effect::AddLibrary(encoded) => keyspace.add_library(&effect::libraries::decode(encoded)?.into()),
            Effect::RemoveLibrary(name) => _ = keyspace.remove_library(name),
            Effect::FlushLibraries => keyspace.flush_libraries(),
            Effect::Upstream(archived) => keyspace.set_upstream(archive::decode(archived)?),
            Effect::Settings(archived) => {
                let settings = Some(Arc::new(archive::decode(archived)?));
                keyspace.stores.iter_mut().for_each(|store| store.settings = settings.clone());
            }
            Effect::AddScript(body) => keyspace.load_script(&logged_script(body)?),
            Effect::DefinitionsVersion(version) => {
                keyspace.stores.iter_mut().for_each(|store| store.programs.version = version)
            }
            Effect::FlushScripts => keyspace.flush_scripts(),
            Effect::ChangeUsers(encoded) => {
                for change in effect::users::decode(encoded)? {
                    keyspace.stores.iter_mut().for_each(|store| store.users.apply(&change));
                }
            }
            Effect::SetOwnership(encoded) => {
                let ownership: Ownership = archive::decode(encoded)?;
                keyspace.stores.iter_mut().for_each(|store| store.set_ownership(ownership.clone()));
            }
            Effect::Import { total, effects } => {
                keyspace.stores.iter_mut().try_for_each(|store| import(effects, total, &mut store.moving))?
            }
            effect => batch.push(effect),
        }
    }
    batch.apply(&mut keyspace)?;
    // No blocked command is served from logged effects, so only the marks of the ready keys are removed.
    while keyspace.take_ready_key().is_some() {}
    Some(journal.changes)
}

/// Effects on keys that have been read but not yet applied. They are collected so that their keys can be prefetched together.
#[derive(Default)]
struct Batch<'a> {
    keys: SmallVec<Key<'a>, PREFETCH_MAX>,
    /// For each key, the index of its first effect.
    starts: SmallVec<usize, PREFETCH_MAX>,
    effects: Vec<Effect<'a>>,
    /// The key of the next effects, unless it belongs to another core.
    selected: Option<Key<'a>>,
}

impl<'a> Batch<'a> {
    fn must_end_before(&self, effect: &Effect<'_>) -> bool {
        match effect.scope() {
            Scope::NewKey(_) => self.keys.len() == PREFETCH_MAX,
            Scope::Key => self.effects.len() == BATCH_EFFECTS_MAX,
            Scope::TwoKeys(_) | Scope::Databases | Scope::Shard => true,
        }
    }

    fn select(&mut self, key: Option<Key<'a>>) {
        self.selected = key;
        self.keys.extend(key);
        self.starts.extend(key.map(|_| self.effects.len()));
    }

    fn push(&mut self, effect: Effect<'a>) {
        if self.keys.is_empty() {
            self.select(self.selected);
        }
        self.effects.extend(self.selected.map(|_| effect));
    }

    fn apply(&mut self, keyspace: &mut Keyspace<'_>) -> Option<()> {
        keyspace.prefetch(&self.keys);
        for (index, key) in self.keys.iter().enumerate() {
            let end = self.starts.get(index + 1).map_or(self.effects.len(), |end| *end);
            let mut runs = self.effects[self.starts[index]..end].chunk_by(are_like_additions);
            runs.try_for_each(|run| apply_run(run, *key, keyspace))?;
        }
        self.keys.clear();
        self.starts.clear();
        self.effects.clear();
        Some(())
    }
}

/// Whether two effects add elements to the same type of collection. Such effects are applied in one edit, because each edit of a small
/// collection copies it.
fn are_like_additions(one: &Effect<'_>, other: &Effect<'_>) -> bool {
    use SortedSetEffect::Insert;
    matches!(
        (one, other),
        (Effect::SetField(_), Effect::SetField(_))
            | (Effect::Push(..), Effect::Push(..))
            | (Effect::OnSet(SetEffect::Add(_)), Effect::OnSet(SetEffect::Add(_)))
            | (Effect::OnSortedSet(Insert(_)), Effect::OnSortedSet(Insert(_)))
    )
}

/// Applies one effect, or several [additions](are_like_additions).
fn apply_run(run: &[Effect<'_>], key: Key<'_>, keyspace: &mut Keyspace<'_>) -> Option<()> {
    macro_rules! add_all {
        ($edit:ident, $effect:pat => $method:ident($($argument:expr),*)) => {
            keyspace.$edit(key, |editor| for effect in run {
                if let $effect = *effect {
                    editor.$method($($argument),*);
                }
            }).ok()
        };
    }
    match run[0] {
        Effect::SetField(_) => add_all!(edit_hash, Effect::SetField(field) => set(field)),
        Effect::Push(..) => add_all!(edit_list, Effect::Push(end, element) => push(end, element)),
        Effect::OnSet(SetEffect::Add(_)) => {
            add_all!(edit_set, Effect::OnSet(SetEffect::Add(member)) => insert(member))
        }
        Effect::OnSortedSet(SortedSetEffect::Insert(_)) => {
            add_all!(edit_sorted_set, Effect::OnSortedSet(SortedSetEffect::Insert(element)) => insert(element))
        }
        effect => apply_to_key(effect, key, keyspace),
    }
}

/// Applies effects to the staging store. `total` is the number of bytes that the import has received.
fn import(effects: &[u8], total: u64, moving: &mut Moving) -> Option<()> {
    moving.imported_bytes = total;
    let mut staging = Stores::from(moving.staging.take()?);
    let result = apply_on_follower(effects, &mut staging);
    moving.staging = Some(staging.into_single());
    result.map(drop)
}

fn apply_to_key(effect: Effect<'_>, key: Key<'_>, keyspace: &mut Keyspace<'_>) -> Option<()> {
    match effect {
        Effect::Delete => _ = keyspace.remove(key),
        Effect::Expiry(expiry) => keyspace.set_expiry(key, expiry),
        Effect::Set { value, expiry } => {
            keyspace.set_string(key, Value::Bytes(value), expiry.map_or(Expiry::Never, Expiry::At));
        }
        Effect::Patch { offset: offset @ ..STRING_MAX, bytes } => {
            keyspace.string_for_update(key).ok()?;
            keyspace.patch_string(key, offset as usize, bytes);
        }
        Effect::RemoveField(name) => _ = keyspace.edit_hash(key, |hash| hash.remove(name)).ok()?,
        Effect::FieldExpiry { name, expiry } => {
            keyspace.edit_hash(key, |hash| hash.set_expiry(name, expiry)).ok()?
        }
        Effect::Trim(end, count) => keyspace.edit_list(key, |list| list.trim(end, count as usize)).ok()?,
        Effect::SetElement(index, element) => {
            return keyspace.edit_list(key, |list| list.set(index as usize, element)).ok()?.then_some(());
        }
        Effect::InsertElement { index, element, pivot } => {
            keyspace.edit_list(key, |list| list.insert(index as usize, element, pivot)).ok()?;
        }
        Effect::RemoveEqual(end, count, element) => {
            keyspace.edit_list(key, |list| list.remove_equal(end, count as usize, element)).ok()?;
        }
        Effect::AddPendingJob(consumer, end, element) => {
            let job = Job { database: key.database, end, element: element.into(), age: None };
            keyspace.store(key).pending_jobs.insert(key.name, consumer, job);
        }
        Effect::RemovePendingJob(consumer) => _ = keyspace.remove_pending_job(key, consumer),
        Effect::OnSet(effect) => keyspace.apply_to_set(key, effect)?,
        Effect::OnSortedSet(effect) => keyspace.apply_to_sorted_set(key, effect)?,
        Effect::OnStream(effect) => keyspace.apply_to_stream(key, effect)?,
        Effect::SetField(_) | Effect::Push(..) => return apply_run(&[effect], key, keyspace),
        Effect::Patch { .. } | Effect::Key { .. } | Effect::Flush { .. } | Effect::Swap(..) => return None,
        Effect::AddLibrary(_) | Effect::RemoveLibrary(_) | Effect::FlushLibraries => return None,
        Effect::SetOwnership(_) | Effect::Import { .. } | Effect::Upstream(_) => return None,
        Effect::AddScript(_) | Effect::FlushScripts | Effect::ChangeUsers(_) => return None,
        Effect::DefinitionsVersion(_) | Effect::Settings(_) | Effect::Move(_) => return None,
    }
    Some(())
}
