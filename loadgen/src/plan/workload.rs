//! Generates the operations of each core deterministically from the seed.

use super::keys::KeyPicker;
use super::load::Load;
use super::target::Protocol;
use super::values::{KEYS_MAX, scramble, value_size};
use crate::options::{OperationKind, OperationMix, ValueSizes, redacted_requests};
use machine::{Rng, Seed};

/// `operations_hash` hashes only this many operations of each core, which is enough to distinguish runs.
const HASHED_OPERATIONS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) kind: OperationKind,
    pub(crate) key: u64,
    /// The version that a write stores. It is unique within a run and never 0.
    pub(crate) version: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Operations {
    rng: Rng,
    keys: KeyPicker,
    mix: OperationMix,
    version: u64,
    version_step: u64,
}

impl Operations {
    pub(crate) fn new(load: &Load, core: u16, cores: u16) -> Self {
        Self {
            rng: Seed::new(load.seed).derive("core", u64::from(core)).stream("operations"),
            keys: KeyPicker::new(load.key_choice, load.keys, core, cores),
            mix: load.mix,
            version: u64::from(core) + 1,
            version_step: u64::from(cores),
        }
    }

    pub(crate) fn next(&mut self) -> Operation {
        let sum = u64::from(self.mix.get) + u64::from(self.mix.set) + u64::from(self.mix.del);
        let kind = match self.rng.below(sum) {
            random if random < u64::from(self.mix.get) => OperationKind::Get,
            random if random < u64::from(self.mix.get) + u64::from(self.mix.set) => OperationKind::Set,
            _ => OperationKind::Del,
        };
        let key = self.keys.draw(kind, &mut self.rng);
        let version = self.version % KEYS_MAX;
        self.version += self.version_step;
        Operation { kind, key, version }
    }
}

/// Returns a hexadecimal hash of the operations. Runs with the same hash send the same bytes, apart from credentials.
pub(crate) fn operations_hash(load: &Load, cores: u16) -> String {
    let mut hash = scramble(0x7269_6e67);
    let mut add = |word: u64| hash = scramble(hash ^ word).rotate_left(5);
    load.redis.iter().flat_map(|redis| redis.fingerprint()).for_each(|byte| add(u64::from(byte)));
    if load.capture().is_some() {
        // A replay depends neither on the seed nor on the options for keys and values.
        return format!("{hash:016x}");
    }
    for word in [load.keys, load.key_size as u64, load.value_sizes.max() as u64, u64::from(cores)] {
        add(word);
    }
    if let Protocol::Http(request) = &load.protocol {
        // The hash is published, so it must not allow anyone to test guesses of a password.
        redacted_requests(&request.example(load.key_size)).bytes().for_each(|byte| add(u64::from(byte)));
        request.variants().into_iter().for_each(|byte| add(u64::from(byte)));
    }
    for core in 0..cores {
        let mut operations = Operations::new(load, core, cores);
        for _ in 0..HASHED_OPERATIONS {
            let operation = operations.next();
            add(operation.kind as u64);
            add(operation.key);
            add(operation.version);
            if !matches!(load.value_sizes, ValueSizes::Fixed(_)) {
                add(value_size(&load.value_sizes, operation.key, operation.version) as u64);
            }
        }
    }
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::KeyChoice;

    fn operations(load: &Load, core: u16, count: usize) -> Vec<Operation> {
        let mut operations = Operations::new(load, core, 2);
        (0..count).map(|_| operations.next()).collect()
    }

    #[test]
    fn operations_are_deterministic_and_the_hash_distinguishes_loads() {
        let load = Load { seed: 7, ..Load::default() };
        assert_eq!(operations(&load, 0, 1000), operations(&load.clone(), 0, 1000));
        assert_ne!(operations(&load, 0, 1000), operations(&load, 1, 1000));
        let hash = operations_hash(&load, 2);
        assert_eq!(hash, operations_hash(&load.clone(), 2));
        for other in [
            Load { seed: 8, ..load.clone() },
            Load { keys: load.keys + 1, ..load.clone() },
            Load { value_sizes: ValueSizes::Fixed(33), ..load.clone() },
            Load { value_sizes: ValueSizes::Range(16, 32), ..load.clone() },
            Load { key_choice: KeyChoice::Sequential, ..load.clone() },
            Load { mix: OperationMix { get: 89, set: 11, del: 0 }, ..load.clone() },
        ] {
            assert_ne!(hash, operations_hash(&other, 2));
        }
        assert_ne!(hash, operations_hash(&load, 1));
    }

    #[test]
    fn operations_match_the_mix() {
        let load = Load { mix: OperationMix { get: 70, set: 20, del: 10 }, ..Load::default() };
        let all = operations(&load, 0, 10_000);
        let count = |kind| all.iter().filter(|operation| operation.kind == kind).count();
        assert!((6_700..7_300).contains(&count(OperationKind::Get)), "{}", count(OperationKind::Get));
        assert!((1_800..2_200).contains(&count(OperationKind::Set)), "{}", count(OperationKind::Set));
        assert!(all.iter().all(|operation| operation.key < load.keys && operation.version > 0));
    }
}
