//! Retries: when a request is sent to another replica, and how many may be.
//!
//! Retries help when one replica dies and hurt when all are slow: then each adds load to what is overloaded. So they may be a
//! fifth of all requests, with a reserve for the moment in which a replica dies with all that was in flight to it.

use super::Proxy;
use super::client::{ATTEMPTS_MAX, Client, Phase};
use crate::message::Context;
use machine::ConnId;

/// Retries in reserve at most: more than can be in flight to one replica from one core, four times over.
const RESERVE_MAX: u64 = 1024;

/// A retry costs what so many requests earn.
const COST: u64 = 5;

/// The retries that a core may still make.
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

    /// Whether a retry may be made; if so it is paid.
    fn spend(&mut self) -> bool {
        let can = self.left >= COST;
        self.left -= if can { COST } else { 0 };
        can
    }
}

/// Whether the request can be sent to another replica: all of it is still here, and the first one either did not get it, because
/// there never was a connection, or may get it twice.
fn can_retry(client: &Client, was_connected: bool) -> bool {
    !client.is_body_sent && (client.is_idempotent || !was_connected) && client.attempts < ATTEMPTS_MAX
}

impl Proxy {
    /// The replica's side of a request failed: it is tried elsewhere, or the client gets an error.
    pub(super) fn fail_upstream(&mut self, conn: ConnId, why: &str, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        let (to, was_connected) = (upstream.client, upstream.is_connected);
        let keeps_replica = upstream.is_reused && self.config.key.identifies_client();
        self.end_upstream(conn, cx);
        let Some(to) = to else { return };
        let Some(client) = self.clients.get_mut(to) else { return };
        client.upstream = None;
        match client.phase {
            Phase::Sent if can_retry(client, was_connected) && self.retry_budget.spend() => {
                self.metrics.retries += 1;
                // A replica that closes an idle connection still has the client's session, so it gets a second attempt.
                if keeps_replica && client.attempts == 1 {
                    client.attempts_forgiven = 1;
                }
                self.place(to, cx);
            }
            Phase::Sent => self.send_error_response(to, 502, why, cx),
            Phase::Tunnel => self.close_client(to, cx),
            Phase::Responding => self.cut_response(to, cx),
            Phase::Idle | Phase::Queued | Phase::ReceivingOwn | Phase::AwaitingOwn => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fifth_of_all_requests_may_be_retried_once_the_reserve_is_spent() {
        let mut budget = RetryBudget::new();
        assert_eq!((0..2000).filter(|_| budget.spend()).count() as u64, RESERVE_MAX);
        let retries = (0..1000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        assert_eq!(retries.count(), 200);
    }
}
