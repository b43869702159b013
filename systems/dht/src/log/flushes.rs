//! Finds the `FLUSHALL` and `FLUSHDB` commands in a log while it is read offline, and can end the replay before one of them.

use dht_data::keyspace::apply::apply;
use dht_data::keyspace::effect::Effect;
use dht_data::keyspace::stores::Stores;
use std::collections::BTreeSet;

/// A command that has emptied one or more databases.
#[derive(Clone, Debug, Default)]
pub struct Flush {
    /// The databases from which keys were removed.
    pub databases: BTreeSet<u8>,
    /// The number of removed keys.
    pub keys: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Flushes {
    /// The flushes that have been replayed, oldest first.
    pub(super) replayed: Vec<Flush>,
    /// The replay ends before the flush with this number, counting from 1.
    pub(super) stop_before: Option<usize>,
    pub(super) has_stopped: bool,
}

impl Flushes {
    /// Like [`apply`], until the chosen flush. A command logs at least one effect for each database, so adjacent ones form one flush.
    pub(super) fn apply(&mut self, mut effects: &[u8], stores: &mut Stores) -> Option<()> {
        while !effects.is_empty() && !self.has_stopped {
            let (run, databases) = take_run(&mut effects)?;
            self.has_stopped = !databases.is_empty() && self.stop_before == Some(self.replayed.len() + 1);
            if self.has_stopped {
                break;
            }
            let keys_before = stores[0].databases.len();
            apply(run, stores)?;
            if !databases.is_empty() {
                self.replayed.push(Flush { databases, keys: keys_before - stores[0].databases.len() });
            }
        }
        Some(())
    }
}

/// Removes the leading effects, of which either all or none are flushes. Returns them with the flushed databases.
fn take_run<'a>(effects: &mut &'a [u8]) -> Option<(&'a [u8], BTreeSet<u8>)> {
    let mut databases = BTreeSet::new();
    let mut rest = *effects;
    let mut length = 0;
    while !rest.is_empty() {
        let flushed =
            if let Effect::Flush { database, .. } = Effect::read(&mut rest)? { Some(database) } else { None };
        if length > 0 && flushed.is_some() == databases.is_empty() {
            break;
        }
        databases.extend(flushed);
        length = effects.len() - rest.len();
    }
    Some((effects.split_off(..length)?, databases))
}
