//! Decides whether a failed request is retried, and limits the rate of retries.
//!
//! Retries help when one replica dies, but they add load when all replicas are overloaded. The budget therefore allows only
//! one retry for every five requests. Unused retries accumulate in a reserve, which covers the burst of retries when a
//! replica dies with requests in flight.

use super::client::{ATTEMPTS_MAX, Client};

/// The maximum number of retries that a core can hold in reserve. This number is four times the default limit on requests in
/// flight to a replica.
const RESERVE_MAX: u64 = 1024;

/// Each request adds one token to the budget, and each retry costs this many tokens.
const COST: u64 = 5;

/// Limits how many retries one core may make for one application.
#[derive(Debug)]
pub(super) struct RetryBudget {
    left: u64,
}

impl RetryBudget {
    pub(super) fn new() -> Self {
        Self { left: RESERVE_MAX * COST }
    }

    pub(super) fn earn(&mut self) {
        self.left = (self.left + 1).min(RESERVE_MAX * COST);
    }

    /// Decides whether a failed request is retried, and charges the budget if so.
    pub(super) fn grant(&mut self, client: &Client, was_connected: bool) -> bool {
        can_retry(client, was_connected) && self.spend()
    }

    /// Takes the cost of one retry from the budget. Returns false if the budget is too low.
    fn spend(&mut self) -> bool {
        let can = self.left >= COST;
        self.left -= if can { COST } else { 0 };
        can
    }
}

/// Whether the request can be retried. A retry requires that none of the body has been sent and that attempts are left. The
/// request must also be idempotent, unless the connection was never established.
fn can_retry(client: &Client, was_connected: bool) -> bool {
    !client.is_body_sent && (client.is_idempotent || !was_connected) && client.attempts < ATTEMPTS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_limited_to_a_fifth_of_requests_after_the_reserve_is_spent() {
        let mut budget = RetryBudget::new();
        assert_eq!((0..2000).filter(|_| budget.spend()).count() as u64, RESERVE_MAX);
        let retries = (0..1000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        assert_eq!(retries.count(), 200);
    }
}
