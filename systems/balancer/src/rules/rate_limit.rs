//! Token buckets that limit each client's requests.
//!
//! A client's connections may be spread over the cores in any way. Dividing the limit among the cores would be too strict
//! for a client with one connection. Giving each core the whole limit would be too lenient for a client with many
//! connections. Instead, each bucket belongs to one core, and the other cores request tokens from it by message. The limit
//! is therefore exact.
//!
//! A bucket is stored as the time at which it will be full again (the generic cell rate algorithm). Once that time has
//! passed, the entry is equivalent to a new bucket and can be overwritten, so no timer is needed to clean up.

use machine::{CoreId, Instant};
use state::hash::hash64;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

/// A core stores up to `SETS * WAYS` buckets, in 2 MiB. The table is set-associative, like a CPU cache: a bucket's id selects a set of
/// `WAYS` entries.
const SETS: usize = 16 * 1024;
const WAYS: usize = 8;

/// The rate at which one client may send requests.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    /// The time in which a bucket gains one token.
    interval_ns: u64,
    burst: u32,
    /// The hash of the zone's name and the rate.
    zone: Option<u64>,
}

impl RateLimit {
    /// Allows `count` requests per `period` on average, and `count` requests at once. All limits with the same `zone` and rate count a
    /// client's requests together.
    #[must_use]
    pub fn new(count: NonZeroU32, period: Duration, zone: Option<&str>) -> Self {
        let interval_ns = u64::try_from((period / count.get()).as_nanos()).unwrap_or(u64::MAX);
        Self { interval_ns, burst: count.get(), zone: zone.map(|name| hash64(name.as_bytes(), interval_ns)) }
    }

    /// Allows `burst` requests at once.
    #[must_use]
    pub fn with_burst(self, burst: NonZeroU32) -> Self {
        Self { burst: burst.get(), ..self }
    }

    /// Returns a client's bucket. An IPv6 client can choose any address of its /64 network, so all addresses of that
    /// network share a bucket.
    pub(crate) fn bucket(self, app: &str, client: IpAddr) -> Bucket {
        let Self { interval_ns, burst, zone } = self;
        // The id depends on the limit, so that clients start with full buckets after the limit has changed.
        let seed = zone.unwrap_or_else(|| hash64(&burst.to_le_bytes(), hash64(app.as_bytes(), interval_ns)));
        let id = match client {
            IpAddr::V4(ip) => hash64(&ip.octets(), seed),
            IpAddr::V6(ip) => hash64(&ip.octets()[..8], seed),
        };
        Bucket { id, interval_ns, burst }
    }
}

/// Describes the bucket of one client of one application. It includes the limit, so the core that owns the bucket does
/// not have to look up the application's settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    pub(crate) id: u64,
    pub(crate) interval_ns: u64,
    pub(crate) burst: u32,
}

impl Bucket {
    pub(crate) fn owner(self, cores: u16) -> CoreId {
        // The low bits of the id select the set. If they also selected the core, each core might use only some of its sets.
        CoreId(((self.id >> 32) % u64::from(cores)) as u16)
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    id: u64,
    full_at: Instant,
}

/// The buckets that one core owns. The table is allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct Buckets(Vec<[Entry; WAYS]>);

impl Buckets {
    /// Takes a token and returns 0. If the bucket is empty, returns the nanoseconds until it has a token.
    pub(crate) fn take(&mut self, bucket: Bucket, now: Instant) -> u64 {
        let entry = self.entry(bucket.id);
        let tolerance = bucket.interval_ns.saturating_mul(u64::from(bucket.burst - 1));
        let wait_ns = entry.full_at.nanos_since(now).saturating_sub(tolerance);
        if wait_ns == 0 {
            entry.full_at = entry.full_at.max(now) + Duration::from_nanos(bucket.interval_ns);
        }
        wait_ns
    }

    /// Finds or inserts an entry. A new entry evicts the bucket that will be full first, because that loses the least
    /// state. A flood of new clients therefore does not reset the buckets of clients that have reached their limit.
    fn entry(&mut self, id: u64) -> &mut Entry {
        self.0.resize(SETS, [Entry { id: 0, full_at: Instant::ZERO }; WAYS]);
        let set = &mut self.0[id as usize % SETS];
        let entry =
            set.iter_mut().min_by_key(|entry| (entry.id != id, entry.full_at)).expect("a set is not empty");
        if entry.id != id {
            *entry = Entry { id, full_at: Instant::ZERO };
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_new_clients_is_admitted_and_does_not_evict_a_limited_client() {
        let limit = RateLimit { interval_ns: 1000, burst: 2, zone: None };
        let mut buckets = Buckets::default();
        let mut take = |ip: u32| buckets.take(limit.bucket("shop", ip.to_be_bytes().into()), Instant::ZERO);
        assert_eq!([take(0), take(0), take(0)], [0, 0, 1000]);
        assert!((1..(3 * SETS * WAYS) as u32).all(|ip| take(ip) == 0));
        assert_eq!(take(0), 1000);
    }
}
