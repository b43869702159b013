//! Bounded loads (Mirrokni, Thorup, Zadimoghaddam 2018): no replica takes more than `load_factor` times the mean load, so a hot
//! key cannot overload the replica that owns the key.
//!
//! Loads are counted over all cores. Cores that choose at the same instant may each exceed the bound by one request.

/// The weight of a replica that receives its full share.
pub const FULL_WEIGHT: u32 = 1000;

/// The request counts and limits of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Requests in flight to the replica.
    pub in_flight: u32,
    /// Requests queued for the replica.
    pub waiting: u32,
    /// The maximum number of requests in flight.
    pub max: u32,
    /// The replica's weight. It is below [`FULL_WEIGHT`] while a new replica ramps up (slow start), and the replica then receives
    /// proportionally fewer requests.
    pub weight: u32,
}

impl Load {
    /// A load with no requests and a limit of zero.
    pub const NONE: Self = Self { in_flight: 0, waiting: 0, max: 0, weight: FULL_WEIGHT };

    /// Returns the number of requests in flight or queued. Queued requests are included so that a burst of requests is distributed by key,
    /// and not by how fast each replica responds.
    #[must_use]
    pub(crate) fn total(&self) -> u32 {
        self.in_flight + self.waiting
    }

    /// Returns the bound on [`Load::total`], which is `mean_bound` scaled by the replica's weight.
    #[must_use]
    pub fn bound(&self, mean_bound: u32) -> u32 {
        (u64::from(mean_bound) * u64::from(self.weight)).div_ceil(u64::from(FULL_WEIGHT)) as u32
    }
}

/// Returns the highest load that a replica is allowed to have after the next request is placed. `members` is the number of
/// replicas, and `total` is the number of requests that they already have.
///
/// The mean load, including the new request, is multiplied by `factor` and rounded up. `factor` is in thousandths. A
/// factor of 0 disables the bound.
#[must_use]
pub fn mean_bound(total: u32, members: usize, factor: u32) -> u32 {
    if factor == 0 || members == 0 {
        return u32::MAX;
    }
    let bound = (u64::from(total) + 1) * u64::from(factor);
    u32::try_from(bound.div_ceil(members as u64 * 1000)).unwrap_or(u32::MAX)
}
