//! Reading and changing hashes. Expired fields are removed first, so commands never see them. A follower shows
//! an expired field until the leader's removal arrives.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::collections::KeyJournal;
use crate::keyspace::effect::Effect;
use crate::keyspace::saved_keys::short_copy;
use crate::protocol::errors::{Error, Result};
use crate::values::ValueRef;
use crate::values::hash::{Field, Hash, HashRef, StoredField};

/// A hash whose changes are recorded.
#[derive(Debug)]
pub(crate) struct HashEditor<'a, 'j> {
    hash: &'a mut Hash,
    journal: &'a mut KeyJournal<'j>,
    seed: u64,
}

impl HashEditor<'_, '_> {
    /// Publishes a keyspace notification if this editor has changed anything.
    #[inline]
    pub(crate) fn notify(&mut self, event: &str) {
        self.journal.notify(Class::HASH, event);
    }

    #[inline]
    pub(crate) fn get(&self, name: &[u8]) -> Option<StoredField<'_>> {
        self.hash.as_ref().get(name)
    }

    /// Stores a field, and returns whether it is new.
    #[inline]
    pub(crate) fn set(&mut self, field: Field<'_>) -> bool {
        self.journal.record(&Effect::SetField(field));
        self.save(field.name);
        self.hash.set(field, self.seed)
    }

    /// Returns whether the field existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        self.save(name);
        let existed = self.hash.remove(name);
        if existed {
            self.journal.record(&Effect::RemoveField(name));
        }
        existed
    }

    /// Sets or removes the expiry of a field, if the field exists.
    pub(crate) fn set_expiry(&mut self, name: &[u8], expiry: Option<u64>) {
        self.save(name);
        if self.hash.set_expiry(name, expiry, self.seed) {
            self.journal.record(&Effect::FieldExpiry { name, expiry });
        }
    }

    /// Saves a field for a rollback.
    #[inline]
    fn save(&mut self, name: &[u8]) {
        let seed = self.seed;
        self.journal.save_inverse(self.hash, |hash| {
            let name = short_copy(name)?;
            let old = match hash.as_ref().get(&name) {
                Some(field) => Some((field.value.with_bytes(short_copy)?, field.expiry)),
                None => None,
            };
            Some(move |hash: &mut Hash| match old {
                Some((value, expiry)) => _ = hash.set(Field::new(&name, &value, expiry), seed),
                None => _ = hash.remove(&name),
            })
        });
    }
}

impl Keyspace<'_> {
    /// Returns a hash, which is empty if the key does not exist. The lookup is counted as a keyspace hit or miss.
    #[inline]
    pub(crate) fn hash(&mut self, key: Key<'_>) -> Result<HashRef<'_>> {
        self.remove_due_fields(key)?;
        match self.read(key) {
            Some(ValueRef::Hash(hash)) => Ok(hash),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(HashRef::EMPTY),
        }
    }

    /// Lets `edit` change a hash, which is empty if the key does not exist.
    #[inline]
    pub(crate) fn edit_hash<R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut HashEditor<'_, '_>) -> R,
    ) -> Result<R> {
        self.remove_due_fields(key)?;
        let seed = self.store(key).hash_seed;
        self.edit(key, |hash: &mut Hash, journal| edit(&mut HashEditor { hash, journal, seed }))
    }

    #[inline]
    pub(super) fn remove_due_fields(&mut self, key: Key<'_>) -> Result {
        let now_ms = self.now.millis();
        if self.store(key).may_have_due_fields(key.database, now_ms)
            && !self.journal.keeps_expired
            && let Some(ValueRef::Hash(hash)) = self.peek_for_read(key).as_ref().map(ValueRef::of)
            && hash.next_expiry().is_some_and(|due| due <= now_ms)
        {
            self.remove_expired_fields(key, usize::MAX)?;
        }
        Ok(())
    }

    /// Removes expired fields from a hash. A large hash is divided into segments, and at most `segments_max` of them are examined.
    pub fn remove_expired_fields(&mut self, key: Key<'_>, segments_max: usize) -> Result {
        let now_ms = self.now.millis();
        let mut expired = 0;
        self.as_expiry(key, |keyspace| {
            keyspace.edit(key, |hash: &mut Hash, journal| {
                journal.save_copy(hash);
                hash.remove_expired(now_ms, segments_max, |name| {
                    journal.record(&Effect::RemoveField(name));
                    expired += 1;
                });
                journal.notify(Class::HASH, "hexpired");
            })
        })?;
        self.journal.counters.expired_fields += expired;
        Ok(())
    }
}
