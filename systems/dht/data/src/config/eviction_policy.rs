//! The policies of `maxmemory-policy`, which choose the keys that are evicted when memory is full.

use rkyv::{Archive, Deserialize, Serialize};
use state::Tracking;

/// The number of keys that are sampled to choose one for eviction, as in Redis.
pub(crate) const SAMPLES: usize = 5;

macro_rules! policies {
    ($($(#[$about:meta])* $policy:ident = $name:literal,)*) => {
        /// Determines which key is evicted when a write would exceed the memory limit.
        #[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
        pub enum EvictionPolicy {
            $($(#[$about])* $policy,)*
        }

        impl EvictionPolicy {
            /// All policies.
            pub const ALL: [Self; 8] = [$(Self::$policy),*];

            /// Returns the policy's name in `maxmemory-policy`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$policy => $name,)*
                }
            }

            pub(crate) const fn of_table(self) -> state::Policy {
                match self {
                    $(Self::$policy => state::Policy::$policy,)*
                }
            }
        }
    };
}

policies! {
    /// Evicts nothing, and refuses the write.
    #[default]
    NoEviction = "noeviction",
    /// Evicts the least recently used key of a random sample.
    AllKeysLru = "allkeys-lru",
    /// Like `AllKeysLru`, but only among keys with an expiry.
    VolatileLru = "volatile-lru",
    /// Evicts the least frequently used key of a random sample.
    AllKeysLfu = "allkeys-lfu",
    /// Like `AllKeysLfu`, but only among keys with an expiry.
    VolatileLfu = "volatile-lfu",
    /// Evicts a random key.
    AllKeysRandom = "allkeys-random",
    /// Evicts a random key with an expiry.
    VolatileRandom = "volatile-random",
    /// Evicts the key that expires first.
    VolatileTtl = "volatile-ttl",
}

impl EvictionPolicy {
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

    /// Returns how many of `keys` keys the policy may evict, given that `expiring` of them have an expiry.
    pub(crate) fn evictable(self, keys: u64, expiring: u64) -> u64 {
        match self {
            Self::NoEviction => 0,
            _ if self.is_volatile() => expiring,
            _ => keys,
        }
    }
}

/// A value of `maxmemory-policy`. [`EvictionPolicy`] is released and cannot gain variants, so `allkeys-lrfu` is `allkeys-lru` together with
/// `Settings::weighs_accesses`.
#[doc(hidden)]
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PolicyChoice {
    pub base: EvictionPolicy,
    pub weighs_accesses: bool,
}

impl PolicyChoice {
    const LRFU: Self = Self { base: EvictionPolicy::AllKeysLru, weighs_accesses: true };

    /// Returns all choices.
    pub fn all() -> impl Iterator<Item = Self> {
        EvictionPolicy::ALL.into_iter().map(|base| Self { base, weighs_accesses: false }).chain([Self::LRFU])
    }

    /// Returns the choice with this name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|choice| choice.name().eq_ignore_ascii_case(name))
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        if self == Self::LRFU { "allkeys-lrfu" } else { self.base.name() }
    }

    /// Returns the access statistic that the table must keep.
    #[doc(hidden)]
    pub fn tracking(self) -> Tracking {
        match self.base {
            EvictionPolicy::AllKeysLfu | EvictionPolicy::VolatileLfu => Tracking::Frequency,
            _ if self == Self::LRFU => Tracking::WeightedRecency,
            _ => Tracking::Recency,
        }
    }
}
