//! The policies of `maxmemory-policy`, which choose the keys that are evicted when memory is full.

use rkyv::{Archive, Deserialize, Serialize};

/// Keys drawn to choose one that is evicted, as in Redis.
pub(crate) const SAMPLES: usize = 5;

macro_rules! policies {
    ($($(#[$about:meta])* $policy:ident = $name:literal,)*) => {
        /// Which key is evicted for a write that needs its memory.
        #[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
        pub enum EvictionPolicy {
            $($(#[$about])* $policy,)*
        }

        impl EvictionPolicy {
            /// All of them.
            pub const ALL: [Self; 8] = [$(Self::$policy),*];

            /// Its name in `maxmemory-policy`.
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
    /// None: the write is refused.
    #[default]
    NoEviction = "noeviction",
    /// Of some random keys, the least recently used one.
    AllKeysLru = "allkeys-lru",
    /// The same among keys that have an expiry.
    VolatileLru = "volatile-lru",
    /// Of some random keys, the least frequently used one.
    AllKeysLfu = "allkeys-lfu",
    /// The same among keys that have an expiry.
    VolatileLfu = "volatile-lfu",
    /// A random key.
    AllKeysRandom = "allkeys-random",
    /// A random key that has an expiry.
    VolatileRandom = "volatile-random",
    /// Of some random keys that have an expiry, the one that expires first.
    VolatileTtl = "volatile-ttl",
}

impl EvictionPolicy {
    /// The policy with that name, in any case of letters.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    /// Whether only keys that have an expiry are evicted.
    #[must_use]
    pub const fn is_volatile(self) -> bool {
        matches!(self, Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Returns the access statistic that the table must keep for this policy.
    pub(crate) const fn track(self) -> state::Track {
        match self {
            Self::AllKeysLfu | Self::VolatileLfu => state::Track::Frequency,
            _ => state::Track::Recency,
        }
    }
}
