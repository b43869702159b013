//! Reading and changing strings.

use super::{Key, Keyspace};
use crate::keyspace::effect::Effect;
use crate::protocol::errors::{Error, Result};
use crate::values::{Type, ValueRef};
use core::ops::Range;
use machine::Blob;
use machine::blob::BLOB_MIN;
use state::table::{Content, Place};
use state::{Expiry, Value, View};

impl Keyspace<'_> {
    /// Returns a string, and counts the lookup as a keyspace hit or miss.
    #[inline]
    pub(crate) fn string(&mut self, key: Key<'_>) -> Result<Option<View<'_>>> {
        match self.read(key) {
            Some(ValueRef::String(value)) => Ok(Some(value)),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(None),
        }
    }

    /// Returns a string that the command is about to change.
    #[inline]
    pub fn string_for_update(&mut self, key: Key<'_>) -> Result<Option<&[u8]>> {
        match self.peek(key) {
            Some(entry) if Type::of(&entry) != Type::String => Err(Error::WRONG_TYPE),
            entry => Ok(entry.map(|entry| entry.as_bytes())),
        }
    }

    /// The same as [`string_for_update`](Self::string_for_update), but the key is marked as used even if no change follows.
    #[inline]
    pub(crate) fn touch_string(&mut self, key: Key<'_>) -> Result<Option<&[u8]>> {
        match self.find_and_touch(key).map(|place| self.entry(key, place)) {
            Some(entry) if Type::of(&entry) != Type::String => Err(Error::WRONG_TYPE),
            entry => Ok(entry.map(|entry| entry.as_bytes())),
        }
    }

    /// The length in bytes beyond which a sparse HyperLogLog becomes dense.
    pub(crate) fn sparse_max(&self) -> usize {
        self.stores[0].hll_sparse_max
    }

    /// Stores a string without an expiry, replacing any existing value of the key. A long string is not copied.
    pub(crate) fn set_owned_string(&mut self, key: Key<'_>, bytes: Vec<u8>) {
        let value =
            if bytes.len() < BLOB_MIN { Value::Bytes(&bytes) } else { Value::Blob(Blob::from(bytes)) };
        self.set_string(key, value, Expiry::Never);
    }

    /// Replaces a string with `new`, and keeps its expiry. If `new` is at least as long as the old string, only the range from the first to
    /// the last changed byte is logged.
    pub(crate) fn rewrite_string(&mut self, key: Key<'_>, new: &[u8]) {
        match self.string_for_update(key) {
            Ok(Some(old)) if old.len() <= new.len() => {
                let Range { start, end } = changed_range(old, new);
                self.patch_string(key, start, &new[start..end]);
            }
            _ => self.set_string(key, Value::Bytes(new), Expiry::Keep),
        }
    }

    /// Stores a string, replacing any existing value of the key. An expiry in the past removes the key instead.
    #[inline]
    pub fn set_string(&mut self, key: Key<'_>, value: Value<'_>, expiry: Expiry) {
        let mut place = self.find_and_touch(key);
        let old = place.map(|place| self.entry(key, place));
        let is_collection = old.is_some_and(|old| Type::of(&old) != Type::String);
        let expiry = match expiry {
            Expiry::Never => None,
            Expiry::Keep => old.and_then(|old| old.expiry),
            Expiry::At(expiry) if expiry > self.now => Some(expiry),
            Expiry::At(_) => return place.map_or((), |place| self.remove_at(key, place)),
        };
        self.record(key, &Effect::Set { value: value.as_bytes(), expiry });
        self.notify_if_new(key, place);
        if let Some(place) = place.take_if(|_| is_collection) {
            self.store(key).remove(key.database, key.name, place);
        }
        self.put_string(key, place, value, expiry);
    }

    /// Overwrites or extends a string from `offset` on, and fills any gap with zeros. The key must not have another type.
    pub(crate) fn patch_string(&mut self, key: Key<'_>, offset: usize, bytes: &[u8]) {
        let place = self.find_and_touch(key);
        self.record(key, &Effect::Patch { offset: offset as u64, bytes });
        self.notify_if_new(key, place);
        if place.is_some_and(|place| self.table_mut(key).patch(place, offset, bytes)) {
            return;
        }
        let range = offset..offset + bytes.len();
        let old = place.map(|place| self.entry(key, place));
        let expiry = old.and_then(|old| old.expiry);
        // The allocator provides zeroed pages without touching them, which keeps this fast when recovery creates a long string by writing
        // its last part first.
        let old = old.map_or(&[][..], |old| old.as_bytes());
        let mut value = vec![0; range.end.max(old.len())];
        value[..old.len()].copy_from_slice(old);
        value[range].copy_from_slice(bytes);
        let value =
            if value.len() < BLOB_MIN { Value::Bytes(&value) } else { Value::Blob(Blob::from(value)) };
        self.put_string(key, place, value, expiry);
    }

    #[inline]
    pub(super) fn put_string(
        &mut self,
        key: Key<'_>,
        place: Option<Place>,
        value: Value<'_>,
        expiry: Option<machine::WallTime>,
    ) {
        let now = machine::WallTime::from_millis(self.clock_ms);
        let content = Content::bytes(Type::String as u8, value);
        self.table_mut(key).put((key.location, key.name), place, content, expiry, now);
    }
}

/// Returns the range from the first to the last byte of `new` that `old` does not have. `old` must not be longer than `new`.
fn changed_range(old: &[u8], new: &[u8]) -> Range<usize> {
    /// Equal bytes are skipped in blocks of this size.
    const BLOCK: usize = 32;
    let differs = |index: &usize| old.get(*index) != Some(&new[*index]);
    let is_equal = |(one, other): &(&[u8; BLOCK], &[u8; BLOCK])| one == other;
    let mut end = new.len();
    if old.len() == end {
        end -= BLOCK * old.as_rchunks().1.iter().zip(new.as_rchunks().1).rev().take_while(is_equal).count();
    }
    let end = (0..end).rfind(differs).map_or(0, |last| last + 1);
    let start = BLOCK * old.as_chunks().0.iter().zip(new[..end].as_chunks().0).take_while(is_equal).count();
    (start..end).find(differs).unwrap_or(0)..end
}
