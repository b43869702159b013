//! The rate limit step of a request.
//!
//! Each client has a token bucket, and each bucket belongs to one core. If another core owns the bucket, the request waits for that
//! core's decision. Like any queued request, it leaves its body unread while it waits.

use crate::message::{Context, Message};
use crate::rules::{Bucket, Buckets};
use machine::{ConnId, CoreId};
use std::collections::BTreeMap;
use std::time::Duration;

/// A request gets status 503 if the core that owns its bucket does not respond within this time.
pub(super) const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    /// The buckets that this core owns.
    buckets: Buckets,
    /// The requests that wait for a token from another core, by ticket. A client has one such request at a time.
    awaiting: BTreeMap<u64, ConnId>,
    /// During a shutdown, this core uses only its own buckets, because the other cores may have stopped.
    is_isolated: bool,
}

impl RateLimiter {
    /// Takes a token. Returns 0 if there was one, the nanoseconds until the next one if not, and `None` if another core must decide.
    pub(super) fn take(&mut self, bucket: Bucket, cx: &impl Context) -> Option<u64> {
        let is_local = self.is_isolated || bucket.owner(cx.shard().cores) == cx.shard().core;
        is_local.then(|| self.buckets.take(bucket, cx.now()))
    }

    pub(super) fn ask_owner(&mut self, conn: ConnId, ticket: u64, bucket: Bucket, cx: &mut impl Context) {
        self.awaiting.insert(ticket, conn);
        let Bucket { id, interval_ns, burst } = bucket;
        let request = Message::TokenRequest { ticket, bucket: id, interval_ns, burst };
        cx.send_to_core(bucket.owner(cx.shard().cores), request);
    }

    pub(crate) fn on_request(&mut self, from: CoreId, ticket: u64, bucket: Bucket, cx: &mut impl Context) {
        let wait_ns = self.buckets.take(bucket, cx.now());
        cx.send_to_core(from, Message::TokenResponse { ticket, wait_ns });
    }

    /// Returns the client that has waited for this response.
    pub(super) fn on_response(&mut self, ticket: u64) -> Option<ConnId> {
        self.awaiting.remove(&ticket)
    }

    /// Stops relying on other cores. Returns the tickets to which they may never respond.
    pub(super) fn isolate(&mut self) -> Vec<u64> {
        self.is_isolated = true;
        self.awaiting.keys().copied().collect()
    }
}
