//! Typed tables, whose entries are stored in the `DurableMap` of each core.
//!
//! A stored key consists of the table's name, a zero byte and the user's key. A stored value is JSON, so that a later version of a program
//! can add fields.

use super::error::HttpError;
use super::handle::{AnyValue, Change, Core, Job, Store, await_each};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::marker::PhantomData;
use std::ops::Bound;

/// A durable map from strings to values of type `V`, sharded over the cores. Declare it as a constant:
///
/// ```
/// # use ringwise::app::Table;
/// const VISITS: Table<u64> = Table::new("visits");
/// ```
///
/// An operation on one key is atomic, and completes only when everything that it has written or read is on disk. There are no transactions
/// across keys. The program needs a [data directory](crate::Runtime::data), and it also keeps all values in memory. Values are stored as
/// JSON, so if you later add a field to `V`, give it `#[serde(default)]` or an `Option` type. Otherwise the existing values cannot be
/// read. JSON cannot represent NaN or infinity, so writing such a float fails. If the float is inside an `Option`, the write succeeds but
/// stores `None`.
///
/// # Errors
/// When the disk fills up, the operations in progress wait for room. New writes fail with HTTP status 507. A read fails with 507 only if it
/// covers a key whose write is still waiting for room. A write also fails if it is [too large or the disk is
/// overloaded](crate::StoreError). An operation fails with status 500 if a value cannot be converted to or from JSON.
#[derive(Debug)]
pub struct Table<V> {
    name: &'static str,
    value: PhantomData<fn() -> V>,
}

impl<V: Serialize + DeserializeOwned + Send + 'static> Table<V> {
    /// Declares a table with this name. The name is part of every stored key, so if you change the name, the table appears empty.
    ///
    /// # Panics
    /// Panics if the name contains a zero byte.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        let has_zero = std::ffi::CStr::from_bytes_until_nul(name.as_bytes()).is_ok();
        assert!(!has_zero, "the name of a table must not contain a zero byte");
        Self { name, value: PhantomData }
    }

    /// Returns the value of a key.
    pub fn get<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
    ) -> impl Future<Output = Result<Option<V>, HttpError>> + use<S, V> {
        self.access(core, key, move |stored| {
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
        self.access(core, key, |_| Ok((Change::Insert(json?), ())))
    }

    /// Sets the value of a key unless the key already has a value. Returns whether the value was stored.
    pub fn insert_new<S: 'static>(
        self,
        core: &Core<S>,
        key: &str,
        value: &V,
    ) -> impl Future<Output = Result<bool, HttpError>> + use<S, V> {
        let json = self.encode(value);
        self.access(core, key, |stored| match stored {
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
        self.access(core, key, |stored| match stored {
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
        self.access(core, key, move |stored| {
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
        let from = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let from = from.map(|key| self.stored_key(key));
        let stored_prefix = self.stored_key(prefix);
        let scan = move |store: &Store| -> AnyValue {
            let entries = store.range(from.as_ref().map(Vec::as_slice));
            let page = entries.take_while(|(key, _)| key.starts_with(&stored_prefix)).take(limit);
            Box::new(page.map(|(key, json)| (self.user_key(key), json.to_vec())).collect::<Page>())
        };
        let job = || Job::Scan(self.stored_key(prefix), Box::new(scan.clone()));
        let scans = core.shard().all_cores().map(|owner| core.submit::<Page>(owner, job()));
        let pages = await_each(scans.collect());
        async move {
            let mut entries = Page::new();
            for page in pages.await {
                entries.extend(page?);
            }
            entries.sort();
            entries.into_iter().take(limit).map(|(key, json)| Ok((key, self.decode(&json)?))).collect()
        }
    }

    fn access<S: 'static, R, F>(
        self,
        core: &Core<S>,
        key: &str,
        decide: F,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, V, R, F>
    where
        F: FnOnce(Option<&[u8]>) -> Result<(Change, R), HttpError> + Send + 'static,
        R: Send + 'static,
    {
        let key = self.stored_key(key);
        let job = |stored: Option<&[u8]>| {
            decide(stored).map(|(change, result)| (change, Box::new(result) as AnyValue))
        };
        core.submit(core.core_for(&key), Job::Entry(key, Box::new(job)))
    }

    fn stored_key(self, key: &str) -> Vec<u8> {
        [self.name, "\0", key].concat().into_bytes()
    }

    fn user_key(self, stored_key: &[u8]) -> String {
        String::from_utf8_lossy(&stored_key[self.name.len() + 1..]).into_owned()
    }

    /// Serializes a value as JSON. Fails if the JSON cannot be parsed back, because storing it would make every later
    /// read of the key fail.
    fn encode(self, value: &V) -> Result<Vec<u8>, HttpError> {
        let json =
            serde_json::to_vec(value).and_then(|json| serde_json::from_slice::<V>(&json).map(|_| json));
        Ok(json
            .map_err(|error| format!("the table `{}` cannot store this value as JSON: {error}", self.name))?)
    }

    fn decode(self, json: &[u8]) -> Result<V, HttpError> {
        serde_json::from_slice(json).map_err(|error| {
            format!("the table `{}` has a value that is not a `{}`: {error}", self.name, type_name::<V>())
                .into()
        })
    }
}

/// Keys with the JSON of their values.
type Page = Vec<(String, Vec<u8>)>;

impl<V> Clone for Table<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Table<V> {}
