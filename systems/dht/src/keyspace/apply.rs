//! Applies logged effects to stores, through the same methods that produced them.

use super::{Key, Keyspace};
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::effect::{self, Effect};
use crate::keyspace::journal::Journal;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::pending_jobs::Job;
use crate::keyspace::programs::logged_script;
use crate::keyspace::store::{Moving, Store};
use crate::keyspace::stores::Stores;
use crate::protocol::archive;
use state::{Expiry, Value};
use std::sync::Arc;

/// No logged string can be longer than this, whatever `--max-value` was when the log was written. A patch at a greater offset is invalid.
const STRING_MAX: u64 = 1 << 32;

/// During recovery, applies those effects that concern the stores' slots. Returns `None` at the first effect that is invalid.
///
/// Keys do not expire while effects are applied. An expired key is removed only when its logged deletion is applied.
pub(crate) fn apply(effects: &[u8], stores: &mut Stores) -> Option<()> {
    apply_with(effects, stores, |store, database, slots| {
        let table = store.databases.table_mut(database);
        effect::slots_of(slots).for_each(|slot| _ = table.clear_slot(slot));
        table.free_some(usize::MAX);
    })?;
    // Free the removed data, but do not rebuild the index of field expiries until recovery has ended. The index would otherwise be rebuilt
    // once for every batch of slots that has left the shard.
    stores.iter_mut().for_each(|store| while store.free_some_data() {});
    Some(())
}

/// Like [`apply`], on a running follower. Removed data is freed later, in steps. Returns the number of changes.
///
/// A `Flush` effect empties the whole database here, whichever slots it lists. That is correct, because only a flush that arrives at a
/// per-core port is limited to some slots, and a leader has no such ports.
pub(crate) fn apply_on_follower(effects: &[u8], stores: &mut Stores) -> Option<u64> {
    apply_with(effects, stores, |store, database, _| {
        if !store.databases.table(database).is_empty() {
            store.flush(database);
        }
    })
}

fn apply_with(mut effects: &[u8], stores: &mut Stores, flush: fn(&mut Store, u8, &[u8])) -> Option<u64> {
    let mut journal = Journal::default();
    let mut keyspace = Keyspace::new(stores, &mut journal, BEFORE_ANY_EXPIRY);
    let mut key = None;
    while !effects.is_empty() {
        match Effect::read(&mut effects)? {
            Effect::Key { database, slot, name } => {
                let is_own = keyspace.stores.of_slot(slot).slots.contains(slot);
                key = is_own.then(|| keyspace.key_in_slot(name, slot).in_database(database));
            }
            Effect::Flush { database, slots } => {
                keyspace.stores.iter_mut().for_each(|store| flush(store, database, slots))
            }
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
            effect => key.map_or(Some(()), |key| apply_to_key(effect, key, &mut keyspace))?,
        }
    }
    // No blocked command is served from logged effects, so only the marks of the ready keys are removed.
    while keyspace.take_ready_key().is_some() {}
    Some(journal.changes)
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
        Effect::SetField(field) => _ = keyspace.edit_hash(key, |hash| hash.set(field)).ok()?,
        Effect::RemoveField(name) => _ = keyspace.edit_hash(key, |hash| hash.remove(name)).ok()?,
        Effect::FieldExpiry { name, expiry } => {
            keyspace.edit_hash(key, |hash| hash.set_expiry(name, expiry)).ok()?
        }
        Effect::Push(end, element) => keyspace.edit_list(key, |list| list.push(end, element)).ok()?,
        Effect::Trim(end, count) => keyspace.edit_list(key, |list| list.trim(end, count as usize)).ok()?,
        Effect::SetElement(index, element) => {
            return keyspace.edit_list(key, |list| list.set(index as usize, element)).ok()?.then_some(());
        }
        Effect::InsertElement(index, element) => {
            keyspace.edit_list(key, |list| list.insert(index as usize, element)).ok()?;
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
        Effect::Patch { .. } | Effect::Key { .. } | Effect::Flush { .. } | Effect::Swap(..) => return None,
        Effect::AddLibrary(_) | Effect::RemoveLibrary(_) | Effect::FlushLibraries => return None,
        Effect::SetOwnership(_) | Effect::Import { .. } | Effect::Upstream(_) => return None,
        Effect::AddScript(_) | Effect::FlushScripts | Effect::ChangeUsers(_) => return None,
        Effect::DefinitionsVersion(_) | Effect::Settings(_) => return None,
    }
    Some(())
}
