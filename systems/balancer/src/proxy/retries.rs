//! Decides whether a failed request is retried, and limits the rate of retries.
//!
//! Retries help when one replica dies, but they add load when all replicas are overloaded. The budget therefore allows only
//! one retry for every five requests. Unused retries accumulate in a reserve, which covers the burst of retries when a
//! replica dies with requests in flight.

use super::Proxy;
use super::client::{ATTEMPTS_MAX, Client, Phase};
use crate::message::Context;
use machine::ConnId;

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

impl Proxy {
    /// Handles a failure on the replica's side by retrying the request or reporting the failure to the client.
    pub(super) fn fail_upstream(&mut self, conn: ConnId, why: &str, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        let (to, was_connected) = (upstream.client, upstream.is_connected);
        let app = self.pools[upstream.pool].app;
        let settings = &self.apps[app].settings;
        let has_sessions = settings.config.key.identifies_client() || settings.rules.cookie.is_some();
        let keeps_replica = upstream.is_reused && has_sessions;
        self.end_upstream(conn, cx);
        let Some(to) = to else { return };
        let Some(client) = self.clients.get_mut(to) else { return };
        client.upstream = None;
        match client.phase {
            Phase::Sent if can_retry(client, was_connected) && self.apps[app].retry_budget.spend() => {
                self.metrics.retries += 1;
                // The failure may only mean that the replica closed an idle pooled connection. In that case the replica
                // is healthy and may still hold the application's session state for this client, so the second attempt is allowed to use
                // the same replica.
                if keeps_replica && client.attempts == 1 {
                    client.attempts_forgiven = 1;
                }
                self.place(to, cx);
            }
            Phase::Sent => self.send_error_response(to, 502, why, cx),
            Phase::Tunnel => self.close_client(to, cx),
            Phase::Responding => {
                self.log_failure(to, format_args!("a response was cut short"), why, cx);
                self.cut_response(to, cx);
            }
            Phase::Idle
            | Phase::Preparing
            | Phase::Buffering
            | Phase::Queued
            | Phase::ReceivingOwn
            | Phase::AwaitingOwn => {}
        }
    }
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
