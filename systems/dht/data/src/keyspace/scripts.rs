//! Changes the cached scripts of all stores. A replicated node logs SCRIPT LOAD and SCRIPT FLUSH, so that loaded scripts survive a
//! failover. Other changes are not logged.

use super::Keyspace;
use crate::keyspace::effect::Effect;
use crate::keyspace::programs::Programs;
use scripting::{Script, Sha};
use std::sync::Arc;

/// As in Redis, at most this many scripts from EVAL are cached. Adding another evicts the least recently used of them. Scripts from SCRIPT
/// LOAD do not count towards the limit.
const EVICTABLE_MAX: usize = 500;

impl Keyspace<'_> {
    /// The programs of the executing core. A core that holds several stores uses the interpreter of only one of them.
    pub fn programs(&mut self) -> &mut Programs {
        let last = self.stores.len() - 1;
        &mut self.stores[last].programs
    }

    /// Adds a script that is never evicted. The keyspace must have the stores of all cores.
    pub(crate) fn load_script(&mut self, script: &Arc<Script>) {
        if self.programs().are_scripts_replicated && !self.programs().loaded.contains_key(&script.sha) {
            self.journal.record_for_all(1, &Effect::AddScript(&script.body));
        }
        for store in self.stores.iter_mut() {
            store.programs.evictable.remove(&script.sha);
            store.programs.loaded.insert(script.sha, script.clone());
        }
    }

    /// Adds a new script that may be evicted later. The keyspace must have the stores of all cores.
    pub fn cache_script(&mut self, script: &Arc<Script>) {
        let victim = (self.programs().evictable.len() >= EVICTABLE_MAX).then(|| self.least_recent_script());
        self.journal.counters.evicted_scripts += u64::from(victim.is_some());
        for store in self.stores.iter_mut() {
            if let Some(sha) = &victim {
                store.programs.evictable.remove(sha);
                store.programs.interpreter.forget_script(sha);
            }
            store.programs.evictable.insert(script.sha, (script.clone(), self.now.micros()));
        }
    }

    fn least_recent_script(&self) -> Sha {
        let mut last_uses: Vec<_> = self.stores[0].programs.evictable.keys().map(|sha| (0, sha)).collect();
        for store in self.stores.iter() {
            for ((latest, _), (_, used_at)) in last_uses.iter_mut().zip(store.programs.evictable.values()) {
                *latest = (*latest).max(*used_at);
            }
        }
        *last_uses.iter().min().expect("the cache is full").1
    }

    /// Removes all scripts. The keyspace must have the stores of all cores.
    pub(crate) fn flush_scripts(&mut self) {
        if self.programs().replicated_scripts().next().is_some() {
            self.journal.record_for_all(1, &Effect::FlushScripts);
        }
        self.stores.iter_mut().for_each(|store| store.programs.clear_scripts());
    }
}
