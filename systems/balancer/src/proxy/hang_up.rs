//! Detects clients that have disconnected, so that their replicas can stop working on the request.
//!
//! A FIN is ambiguous: the client may have closed only its sending side and still be waiting for the response. To tell
//! the two cases apart, the proxy probes the client after a short delay, by writing bytes that every client ignores. A
//! fully closed socket answers that write with a reset.
//!
//! An HTTP/1.0 client cannot be probed, because that protocol has no bytes that a client would ignore. However, proxies
//! that use HTTP/1.0 (as nginx does by default) never close only their sending side. A FIN from a trusted HTTP/1.0 proxy
//! therefore counts as a disconnect.

use super::client::{Client, Phase};
use std::time::Duration;
use wire::http::Version;

/// The delay between the client's FIN and the probe.
pub(super) const GRACE: Duration = Duration::from_millis(50);

/// A way to find out whether a client that has sent a FIN is still there.
pub(super) enum Probe {
    AssumeGone,
    InterimResponse,
    /// Write a `0`, which becomes a leading zero of the next chunk's size. Leading zeros are allowed even in the
    /// last chunk (RFC 9112 section 7.1). However, if the connection closes before that chunk is sent, some clients
    /// mistake the `0` for the last chunk. If the response is truncated after the probe, the connection must
    /// therefore be reset.
    LeadingZero,
}

impl Probe {
    /// Returns `None` if the client's protocol and phase allow no probe. `is_chunked` refers to the response.
    pub(super) fn choose(client: &Client, is_chunked: bool) -> Option<Self> {
        let is_old_proxy = client.version == Version::Http10 && client.address.is_trusted;
        match client.phase {
            Phase::Queued | Phase::Sent | Phase::Responding if is_old_proxy => Some(Self::AssumeGone),
            Phase::Preparing | Phase::Buffering | Phase::Gathering | Phase::Queued | Phase::Sent
                if client.version == Version::Http11 =>
            {
                Some(Self::InterimResponse)
            }
            Phase::Responding if is_chunked => Some(Self::LeadingZero),
            Phase::Idle
            | Phase::Preparing
            | Phase::Buffering
            | Phase::Gathering
            | Phase::Queued
            | Phase::Sent
            | Phase::Responding
            | Phase::Tunnel
            | Phase::ReceivingOwn
            | Phase::AwaitingOwn => None,
        }
    }
}
