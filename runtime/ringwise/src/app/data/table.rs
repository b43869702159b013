//! Typed tables.
//!
//! A stored key consists of the table's name, a zero byte and the user's key. The keys of a transactional table also begin with the byte
//! that pins them to core 0. A stored value is JSON, so that a later version of a program can add fields.

use super::access::{Kind, request};
use super::json;
use super::keys::Keys;
use super::watch::Watch;
use crate::app::census::pin;
use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::storage::{Draft, Scope};
use crate::executor::join_handle::await_each;
use machine::CoreId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::marker::PhantomData;

/// A durable map from strings to values of type `V`. Declare it as a constant:
///
/// ```
/// # use ringwise::app::Table;
/// const VISITS: Table<u64> = Table::new("visits");
/// const BALANCES: Table<i64> = Table::transactional("balances");
/// ```
///
/// An operation on one key is atomic, and completes only when everything that it has written or read is on disk. To change several keys
/// together, use a [transaction](Core::transaction).
///
/// The program needs a [data directory](crate::Runtime::data), and it also keeps all values in memory. Values are stored as
/// JSON, so if you later add a field to `V`, give it `#[serde(default)]` or an `Option` type. Otherwise the existing values cannot be
/// read. A write fails if its value [would be read back differently](crate::guide::data#values), as NaN, infinity and `Some(None)` would.
///
/// # Errors
/// When the disk fills up, the operations in progress wait for room. New writes fail with HTTP status 507. A read fails with 507 only if it
/// covers a key whose write is still waiting for room. A write also fails if it is [too large or the disk is
/// overloaded](crate::StoreError). An operation fails with status 500 if a value cannot be converted to or from JSON.
#[derive(Debug)]
pub struct Table<V> {
    pub(super) name: &'static str,
    pub(super) is_transactional: bool,
    is_beside_other_kind: bool,
    value: PhantomData<fn() -> V>,
}

impl<V: Serialize + DeserializeOwned + Send + 'static> Table<V> {
    /// Declares a table whose keys are sharded over the cores. The name is part of every stored key, so if you change the name, the table
    /// appears empty.
    ///
    /// # Panics
    /// Panics if the name contains a zero byte.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        let has_zero = std::ffi::CStr::from_bytes_until_nul(name.as_bytes()).is_ok();
        assert!(!has_zero, "the name of a table must not contain a zero byte");
        Self { name, is_transactional: false, is_beside_other_kind: false, value: PhantomData }
    }

    /// Declares a table that can take part in [transactions](Core::transaction). All such tables live on core 0. The table is distinct
    /// from a sharded table of the same name; see [`beside_other_kind`](Self::beside_other_kind).
    ///
    /// # Panics
    /// Panics if the name contains a zero byte.
    #[must_use]
    pub const fn transactional(name: &'static str) -> Self {
        Self { is_transactional: true, ..Self::new(name) }
    }

    /// Declares that the program also has the other kind of table with this name, so this one may be empty while that one has entries.
    ///
    /// Otherwise, such a table fails with status 500 until the process has used the other kind. That keeps a program whose table has
    /// changed its kind from taking its entries for missing.
    #[must_use]
    pub const fn beside_other_kind(self) -> Self {
        Self { is_beside_other_kind: true, ..self }
    }

    /// Returns the value of a key.
    pub fn get<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
    ) -> impl Future<Output = Result<Option<V>, HttpError>> + use<S, V> {
        self.access(core, Kind::Read, key, move |stored| {
            Ok((Change::Keep, stored.map(|json| self.decode(json)).transpose()?))
        })
    }

    /// Sets the value of a key, replacing any earlier value.
    pub fn insert<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
        value: &V,
    ) -> impl Future<Output = Result<(), HttpError>> + use<S, V> {
        let json = self.encode(value);
        self.access(core, Kind::Write, key, |_| Ok((Change::Insert(json?), ())))
    }

    /// Sets the value of a key unless the key already has a value. Returns whether the value was stored.
    pub fn insert_new<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
        value: &V,
    ) -> impl Future<Output = Result<bool, HttpError>> + use<S, V> {
        let json = self.encode(value);
        self.access(core, Kind::Write, key, |stored| match stored {
            Some(_) => Ok((Change::Keep, false)),
            None => Ok((Change::Insert(json?), true)),
        })
    }

    /// Removes a key. Returns whether it had a value.
    pub fn remove<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
    ) -> impl Future<Output = Result<bool, HttpError>> + use<S, V> {
        self.access(core, Kind::Write, key, |stored| match stored {
            Some(_) => Ok((Change::Remove, true)),
            None => Ok((Change::Keep, false)),
        })
    }

    /// Reads and changes the value of a key atomically, and returns the closure's result.
    ///
    /// The closure runs on the core that owns the key. Its argument holds the current value, or `None` if the key is missing. The closure
    /// may change that argument, and setting it to `None` removes the key. If the closure returns an error or panics, nothing is changed.
    pub fn update<S: 'static, R, F>(
        self,
        core: &Core<S>,
        key: &str,
        change: F,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, V, R, F>
    where
        F: FnOnce(&mut Option<V>) -> Result<R, HttpError> + Send + 'static,
        R: Send + 'static,
    {
        self.access(core, Kind::Write, key, move |stored| {
            let mut value = stored.map(|json| self.decode(json)).transpose()?;
            let result = change(&mut value)?;
            match value.map(|value| self.encode(&value)).transpose()? {
                json if json.as_deref() == stored => Ok((Change::Keep, result)),
                Some(json) => Ok((Change::Insert(json), result)),
                None => Ok((Change::Remove, result)),
            }
        })
    }

    /// Returns up to `limit` entries whose keys begin with `prefix`, in the byte order of their keys. For the next page,
    /// pass the last key as `after`.
    ///
    /// Each core copies up to `limit` entries at once and serves nothing else meanwhile, so keep pages to about a thousand entries. The
    /// cores do not read at the same moment, so a page is not a snapshot of the table.
    pub fn list<S: 'static>(
        self,
        core: &Core<S>,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<(String, V)>, HttpError>> + use<S, V> {
        let keys = Keys::prefix(prefix).limit(limit);
        self.scan(core, after.into_iter().fold(keys, Keys::after))
    }

    /// Like [`list`](Self::list), for any range of keys and in either direction. A page of a transactional table is a snapshot.
    pub fn scan<S: 'static>(
        self,
        core: &Core<S>,
        keys: Keys,
    ) -> impl Future<Output = Result<Vec<(String, V)>, HttpError>> + use<S, V> {
        let scans = self.owners(core).map(|owner| {
            let scope = Scope::Prefix(self.stored_key(keys.common_prefix()));
            let keys = keys.clone();
            request(core, owner, Kind::Read, scope, move |draft| {
                Ok(self.entries(draft, &keys)?.map(|(key, json)| (key, json.to_vec())).collect::<Vec<_>>())
            })
        });
        let pages = await_each(scans.collect());
        async move {
            let mut entries = Vec::new();
            for page in pages.await {
                entries.extend(page?);
            }
            keys.arrange(&mut entries);
            entries.into_iter().map(|(key, json)| Ok((key, self.decode(&json)?))).collect()
        }
    }

    /// Starts to watch the keys that begin with `prefix`. Create the watch before you read those keys, so that it misses no change.
    pub fn watch<S: 'static>(self, core: &Core<S>, prefix: &str) -> Watch<S> {
        Watch::new(core, self.stored_key(prefix), self.owners(core))
    }

    fn access<S: 'static, R, F>(
        self,
        core: &Core<S>,
        kind: Kind,
        key: &str,
        decide: F,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, V, R, F>
    where
        F: FnOnce(Option<&[u8]>) -> Result<(Change, R), HttpError> + Send + 'static,
        R: Send + 'static,
    {
        let key = self.stored_key(key);
        let owner = if self.is_sharded(core) { core.core_for(&key) } else { CoreId(0) };
        request(core, owner, kind, Scope::Key(key.clone()), move |draft| {
            self.check_kind(draft)?;
            let (change, result) = decide(draft.get(&key))?;
            match change {
                Change::Keep => {}
                Change::Insert(json) => draft.set(&key, Some(json)),
                Change::Remove => draft.set(&key, None),
            }
            Ok(result)
        })
    }

    /// In a cluster, core 0 holds every table.
    fn is_sharded<S: 'static>(self, core: &Core<S>) -> bool {
        !self.is_transactional && !core.data().is_replicated
    }

    fn owners<S: 'static>(self, core: &Core<S>) -> impl Iterator<Item = CoreId> + use<S, V> {
        (0..if self.is_sharded(core) { core.shard().cores } else { 1 }).map(CoreId)
    }

    /// Returns the selected keys with the JSON of their values.
    pub(super) fn entries<'a>(
        self,
        draft: &'a Draft<'_>,
        keys: &Keys,
    ) -> Result<impl Iterator<Item = (String, &'a [u8])> + use<'a, V>, HttpError> {
        self.check_kind(draft)?;
        let start = self.stored_key("").len();
        let entries =
            draft.range(&self.stored_key(&keys.low), &self.stored_key(&keys.high), keys.is_reversed);
        Ok(entries
            .take(keys.limit)
            .map(move |(key, json)| (String::from_utf8_lossy(&key[start..]).into(), json)))
    }

    /// Fails if the entries seem to be stored under the other kind of table. Call it before any change.
    pub(super) fn check_kind(self, draft: &Draft<'_>) -> Result<(), HttpError> {
        let core = Core::current();
        let mut census = core.census().borrow_mut();
        if self.is_beside_other_kind {
            census.admit_both(self.name);
        }
        census.check(draft, self.name, self.is_transactional, core.data().is_replicated)
    }

    pub(super) fn stored_key(self, key: impl AsRef<[u8]>) -> Vec<u8> {
        [pin(self.is_transactional), self.name.as_bytes(), b"\0", key.as_ref()].concat()
    }

    /// Serializes a value as JSON. Fails unless a read would return the same value.
    pub(super) fn encode(self, value: &V) -> Result<Vec<u8>, HttpError> {
        Ok(json::encode(value)
            .map_err(|error| format!("the table `{}` cannot store this value as JSON: {error}", self.name))?)
    }

    pub(super) fn decode<T: DeserializeOwned>(self, json: &[u8]) -> Result<T, HttpError> {
        serde_json::from_slice(json).map_err(|error| {
            format!("the table `{}` has a value that is not a `{}`: {error}", self.name, type_name::<T>())
                .into()
        })
    }
}

enum Change {
    Keep,
    Insert(Vec<u8>),
    Remove,
}

impl<V> Clone for Table<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Table<V> {}
