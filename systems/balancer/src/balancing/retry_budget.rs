//! Limits the rate of retries.
//!
//! Retries help when one replica dies, but they add load when all replicas are overloaded. The budget therefore allows only
//! one retry for every five requests. Unused retries accumulate in a reserve, which covers the burst of retries when a
//! replica dies with requests in flight.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of retries in reserve. This number is four times the default limit on requests in
/// flight to a replica.
const RESERVE_MAX: u64 = 1024;

/// Each request adds one token to the budget, and each retry costs this many tokens.
const COST: u64 = 5;

/// Limits how many retries all cores together may make for one pool.
#[derive(Debug, Default)]
pub(crate) struct RetryBudget {
    spent: AtomicU64,
}

impl RetryBudget {
    /// Adds the token of one request. A full budget is only read, so the cores do not contend for it.
    pub(crate) fn earn(&self) {
        let _ = self.spent.try_update(Relaxed, Relaxed, |spent| spent.checked_sub(1));
    }

    /// Takes the cost of one retry from the budget. Returns false if the budget is too low.
    pub(crate) fn spend(&self) -> bool {
        let spend = |spent| (spent + COST <= RESERVE_MAX * COST).then_some(spent + COST);
        self.spent.try_update(Relaxed, Relaxed, spend).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_limited_to_a_fifth_of_requests_after_the_reserve_is_spent() {
        let budget = RetryBudget::default();
        assert_eq!((0..2000).filter(|_| budget.spend()).count() as u64, RESERVE_MAX);
        let retries = (0..1000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        assert_eq!(retries.count(), 200);
    }
}
