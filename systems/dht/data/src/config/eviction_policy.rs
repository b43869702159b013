//! The policies of `maxmemory-policy`, which choose the keys that are evicted when memory is full.

use rkyv::{Archive, Deserialize, Serialize};
use state::{Policy, Tracking};

/// The number of keys that are sampled to choose one for eviction, as in Redis.
pub(crate) const SAMPLES: usize = 5;

/// Determines which key is evicted when a write would exceed the memory limit. A shard stores the policy by its [name](Self::name).
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum EvictionPolicy {
    /// Evicts nothing, and refuses the write.
    #[default]
    NoEviction,
    /// Evicts the least recently used key of a random sample.
    AllKeysLru,
    /// Like `AllKeysLru`, but only among keys with an expiry.
    VolatileLru,
    /// Evicts the least frequently used key of a random sample.
    AllKeysLfu,
    /// Like `AllKeysLfu`, but only among keys with an expiry.
    VolatileLfu,
    /// Evicts a random key.
    AllKeysRandom,
    /// Evicts a random key with an expiry.
    VolatileRandom,
    /// Evicts the key that expires first.
    VolatileTtl,
    /// Like `AllKeysLru`, but keeps a key longer if it has been used repeatedly.
    AllKeysLrfu,
}

impl EvictionPolicy {
    /// All policies.
    pub const ALL: [Self; 9] = [
        Self::NoEviction,
        Self::AllKeysLru,
        Self::VolatileLru,
        Self::AllKeysLfu,
        Self::VolatileLfu,
        Self::AllKeysRandom,
        Self::VolatileRandom,
        Self::VolatileTtl,
        Self::AllKeysLrfu,
    ];

    /// Returns the policy's name in `maxmemory-policy`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoEviction => "noeviction",
            Self::AllKeysLru => "allkeys-lru",
            Self::VolatileLru => "volatile-lru",
            Self::AllKeysLfu => "allkeys-lfu",
            Self::VolatileLfu => "volatile-lfu",
            Self::AllKeysRandom => "allkeys-random",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileTtl => "volatile-ttl",
            Self::AllKeysLrfu => "allkeys-lrfu",
        }
    }

    /// Returns the policy with this name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    /// Whether only keys that have an expiry are evicted.
    #[must_use]
    pub const fn is_volatile(self) -> bool {
        matches!(self, Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Returns the access statistic that the table must keep.
    #[must_use]
    pub const fn tracking(self) -> Tracking {
        match self {
            Self::AllKeysLfu | Self::VolatileLfu => Tracking::Frequency,
            Self::AllKeysLrfu => Tracking::WeightedRecency,
            _ => Tracking::Recency,
        }
    }

    /// Returns the rule by which the table compares the [tracked](Self::tracking) statistics.
    pub(crate) const fn of_table(self) -> Policy {
        match self {
            Self::NoEviction => Policy::NoEviction,
            Self::AllKeysLru | Self::AllKeysLrfu => Policy::AllKeysLru,
            Self::VolatileLru => Policy::VolatileLru,
            Self::AllKeysLfu => Policy::AllKeysLfu,
            Self::VolatileLfu => Policy::VolatileLfu,
            Self::AllKeysRandom => Policy::AllKeysRandom,
            Self::VolatileRandom => Policy::VolatileRandom,
            Self::VolatileTtl => Policy::VolatileTtl,
        }
    }

    /// Returns how many of `keys` keys the policy may evict, given that `expiring` of them have an expiry.
    pub(crate) fn evictable(self, keys: u64, expiring: u64) -> u64 {
        match self {
            Self::NoEviction => 0,
            _ if self.is_volatile() => expiring,
            _ => keys,
        }
    }
}
