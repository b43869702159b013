//! Recognizes the requests that stay open for a long time, so that they do not use up a replica.
//!
//! Such a request is *parked*: it gives up its place at the replica. The head of the response reveals a WebSocket or an event stream. gRPC
//! streams and other endless responses can only be recognized by their age, which `stalls` checks while a replica is full. A
//! parked request takes a place again if it turns out to be a download or waits for its client, so that stalled transfers stay bounded.

use super::client::Client;
use super::upstream::Upstream;
use machine::Instant;
use std::time::Duration;
use wire::http::{Framing, ResponseHead};

/// The age at which a request may be parked without a sign in its response.
const LONG_LIVED: Duration = Duration::from_secs(1);

#[inline]
pub(super) fn is_event_stream(head: &ResponseHead<'_>) -> bool {
    const MEDIA_TYPE: &[u8] = b"text/event-stream";
    let has_type = |media: &[u8]| {
        media.get(..MEDIA_TYPE.len()).is_some_and(|name| name.eq_ignore_ascii_case(MEDIA_TYPE))
    };
    matches!(head.framing, Framing::Chunked | Framing::UntilClose)
        && head.fields.get("content-type").is_some_and(has_type)
}

/// Whether a request that is neither a download nor waiting for its client has turned out to be a stream. A request without a response head
/// never has, because a long poll cannot be distinguished from a request to an overloaded replica.
pub(super) fn is_long_lived(upstream: &Upstream, client: &Client, now: Instant) -> bool {
    upstream.body.is_some() && now.since(client.sent_at) >= LONG_LIVED
}
