//! Computes the share of keys that each load-balancing algorithm would give the current replicas, so that the admin page can compare
//! the algorithms.

use crate::balancing::hash_ring::{self, HashPair};
use crate::balancing::{Algorithm, KeyOwners, MEMBERS_MAX};
use crate::replica_id::ReplicaIndex;
use serde_json::{Value, json};

const ALGORITHMS: [(&str, Algorithm); 6] = [
    ("rendezvous", Algorithm::Rendezvous),
    ("maglev", Algorithm::Maglev),
    ("p2c", Algorithm::TwoChoices),
    ("slots512, pair 0", Algorithm::Slots512(HashPair::Plain)),
    ("slots512, pair 1", Algorithm::Slots512(HashPair::Primes)),
    ("slots512, pair 2", Algorithm::Slots512(HashPair::Sha256)),
];

/// Returns the algorithm's name as listed in `ALGORITHMS`. For `Auto`, the name depends on the number of replicas.
pub(super) fn name(algorithm: Algorithm, replicas: usize) -> &'static str {
    let used = match algorithm {
        Algorithm::Auto if replicas > MEMBERS_MAX => Algorithm::Maglev,
        Algorithm::Auto => Algorithm::Rendezvous,
        other => other,
    };
    ALGORITHMS.iter().find(|(_, other)| *other == used).map_or("", |(name, _)| name)
}

/// Caches the shares for the current set of replicas, because building an algorithm's lookup table blocks the core for
/// milliseconds.
#[derive(Debug, Default)]
pub(super) struct AlgorithmShares {
    names: Vec<Box<str>>,
    shares: Value,
}

impl AlgorithmShares {
    pub(super) fn of(&mut self, names: &[&str]) -> Value {
        if self.shares.is_null() || !self.names.iter().map(|name| &**name).eq(names.iter().copied()) {
            self.names = names.iter().map(|name| (*name).into()).collect();
            self.shares = compute(names);
        }
        self.shares.clone()
    }
}

fn compute(names: &[&str]) -> Value {
    let shares = |algorithm: Algorithm| -> Vec<f64> {
        let mut owners = KeyOwners::new(algorithm);
        let room = if matches!(algorithm, Algorithm::Slots512(_)) {
            hash_ring::RING_REPLICAS_MAX
        } else {
            names.len()
        };
        (0..).zip(names).take(room).for_each(|(index, name)| owners.join(name, ReplicaIndex(index)));
        owners.shares().into_iter().map(round).collect()
    };
    let entries = ALGORITHMS.iter().map(|(name, algorithm)| ((*name).to_owned(), json!(shares(*algorithm))));
    Value::Object(entries.collect())
}

/// Rounds to five decimal places, the precision of `tests/golden/slots512.json`.
pub(super) fn round(share: f64) -> f64 {
    (share * 1e5).round() / 1e5
}
