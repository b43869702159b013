//! Generates the transactions of the list-append workload.
//!
//! Only a few keys are *active* at a time, so that transactions conflict with each other. After a fixed number of appends, a key is retired
//! and a new key becomes active. The values appended to a key are 1, 2, 3 and so on. A value is never sent twice for the same key, so every
//! element of a list identifies the transaction that appended it.

use machine::{Rng, Seed};

/// One command of a transaction. Its result is meaningful only if the transaction was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// RPUSH. The result is `length`, the length of the list after the append.
    Append { key: u32, value: u32, length: u32 },
    /// LRANGE of the whole list. The result is `values`.
    Read { key: u32, values: Box<[u32]> },
}

impl Step {
    /// Creates a `Read` step whose result is not filled in yet.
    pub(crate) fn read(key: u32) -> Self {
        Self::Read { key, values: Box::default() }
    }

    pub(crate) fn key(&self) -> u32 {
        let (Self::Append { key, .. } | Self::Read { key, .. }) = self;
        *key
    }

    pub(crate) fn is_append(&self) -> bool {
        matches!(self, Self::Append { .. })
    }
}

#[derive(Debug)]
struct ActiveKey {
    key: u32,
    appends: u32,
}

#[derive(Debug)]
pub(crate) struct TransactionGenerator {
    rng: Rng,
    active: Vec<ActiveKey>,
    key_count: u32,
    appends_per_key: u32,
    steps_max: u64,
}

impl TransactionGenerator {
    pub(crate) fn new(seed: u64, active_keys: u32, appends_per_key: u32, steps_max: u64) -> Self {
        let rng = Seed::new(seed).stream("transactions");
        let active = (0..active_keys).map(|key| ActiveKey { key, appends: 0 }).collect();
        Self { rng, active, key_count: active_keys, appends_per_key, steps_max }
    }

    /// Returns the number of active and retired keys. They are numbered from 0.
    pub(crate) fn key_count(&self) -> u32 {
        self.key_count
    }

    /// Returns the steps of the next transaction, without results.
    pub(crate) fn next(&mut self) -> Box<[Step]> {
        let count = 1 + self.rng.below(self.steps_max);
        (0..count).map(|_| self.next_step()).collect()
    }

    fn next_step(&mut self) -> Step {
        let index = self.rng.below(self.active.len() as u64) as usize;
        let active = &mut self.active[index];
        if self.rng.chance_per_mille(500) {
            return Step::read(active.key);
        }
        if active.appends == self.appends_per_key {
            *active = ActiveKey { key: self.key_count, appends: 0 };
            self.key_count += 1;
        }
        active.appends += 1;
        Step::Append { key: active.key, value: active.appends, length: 0 }
    }
}
