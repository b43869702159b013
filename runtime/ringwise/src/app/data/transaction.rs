//! Transactions over several keys and tables.

use super::access::{Kind, pinned_keys, request};
use super::keys::Keys;
use super::table::Table;
use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::storage::Draft;
use machine::CoreId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;

impl<S: 'static> Core<S> {
    /// Runs a closure that reads and changes [transactional tables](Table::transactional), and returns its result once the changes are
    /// durable. If the closure returns an error or panics, nothing is changed.
    ///
    /// The closure runs at most once, on core 0, and no other transaction runs meanwhile. Keep it short. See the [guide](crate::guide::data).
    ///
    /// # Errors
    /// Fails with the closure's error, with the errors of a [`Table`], or with status 413 if the changes exceed 3 MiB. In a cluster, status
    /// 504 means that the outcome is unknown. After any other error, nothing has been changed.
    pub fn transaction<R, F>(&self, body: F) -> impl Future<Output = Result<R, HttpError>> + use<S, R, F>
    where
        F: FnOnce(&mut Transaction<'_>) -> Result<R, HttpError> + Send + 'static,
        R: Send + 'static,
    {
        request(self, CoreId(0), Kind::Write, pinned_keys(), |draft| body(&mut Transaction::new(draft)))
    }

    /// Like [`transaction`](Self::transaction), for a closure that only reads. It sees every transaction that had completed on any node
    /// before this call. In a cluster, it is cheaper than a transaction, because it writes to no disk.
    ///
    /// # Errors
    /// Fails with the closure's error or with the errors of a [`Table`].
    pub fn read<R, F>(&self, body: F) -> impl Future<Output = Result<R, HttpError>> + use<S, R, F>
    where
        F: FnOnce(&Transaction<'_>) -> Result<R, HttpError> + Send + 'static,
        R: Send + 'static,
    {
        request(self, CoreId(0), Kind::Read, pinned_keys(), |draft| body(&Transaction::new(draft)))
    }
}

/// The tables as the closure of [`Core::transaction`] sees them, including its own changes.
///
/// # Errors
/// Every method fails with status 500 if the table is not [transactional](Table::transactional), or if a value cannot be converted to or
/// from JSON.
pub struct Transaction<'a>(Draft<'a>);

impl<'a> Transaction<'a> {
    pub(super) fn new(draft: &'a mut Draft<'_>) -> Self {
        Self(draft.reborrow())
    }

    /// Returns the value of a key.
    pub fn get<V: Serialize + DeserializeOwned + Send + 'static>(
        &self,
        table: Table<V>,
        key: &str,
    ) -> Result<Option<V>, HttpError> {
        self.0.get(&self.stored_key(table, key)?).map(|json| table.decode(json)).transpose()
    }

    /// Returns the entries with these keys.
    pub fn scan<V: Serialize + DeserializeOwned + Send + 'static>(
        &self,
        table: Table<V>,
        keys: Keys,
    ) -> Result<Vec<(String, V)>, HttpError> {
        checked(table)?.entries(&self.0, &keys)?.map(|(key, json)| Ok((key, table.decode(json)?))).collect()
    }

    /// Sets the value of a key, replacing any earlier value.
    pub fn insert<V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        table: Table<V>,
        key: &str,
        value: &V,
    ) -> Result<(), HttpError> {
        self.0.set(&self.stored_key(table, key)?, Some(table.encode(value)?));
        Ok(())
    }

    /// Removes a key. Returns whether it had a value.
    pub fn remove<V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        table: Table<V>,
        key: &str,
    ) -> Result<bool, HttpError> {
        let key = self.stored_key(table, key)?;
        let was_present = self.0.get(&key).is_some();
        if was_present {
            self.0.set(&key, None);
        }
        Ok(was_present)
    }

    fn stored_key<V: Serialize + DeserializeOwned + Send + 'static>(
        &self,
        table: Table<V>,
        key: &str,
    ) -> Result<Vec<u8>, HttpError> {
        checked(table)?.check_kind(&self.0)?;
        Ok(table.stored_key(key))
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}

fn checked<V>(table: Table<V>) -> Result<Table<V>, HttpError> {
    if !table.is_transactional {
        let name = table.name;
        return Err(format!(
            "a transaction has used the table `{name}`: declare it with `Table::transactional`"
        )
        .into());
    }
    Ok(table)
}
