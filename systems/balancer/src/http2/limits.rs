//! The bounds on the memory, time and work that one HTTP/2 connection, called a *session*, can use.

use std::time::Duration;
use wire::http::Limits;

/// The maximum number of concurrent streams of a session. A client's further streams are refused, and further requests
/// to a replica use another session.
pub(super) const STREAMS_MAX: usize = 128;

/// The number of body bytes that a client may send on a stream before the service has consumed them. An upload moves at
/// most this many bytes per round trip.
pub(super) const CLIENT_WINDOW: u32 = 512 * 1024;

/// The same limit for a replica. It is lower, because replicas are nearby and every slow download fills this window.
pub(super) const REPLICA_WINDOW: u32 = 128 * 1024;

/// Backpressure applies to a stream that has this many unsent bytes.
pub(super) const UNSENT_MAX: usize = 128 * 1024;

/// The maximum number of 1xx responses that are forwarded for one request. Flow control does not apply to them, so
/// further ones are dropped.
pub(super) const INTERIM_MAX: u8 = 16;

/// How long a session without requests stays open. This applies to sessions with replicas, and to client sessions on
/// which the balancer has sent GOAWAY.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// If a client is still sending its request after the response has ended, the data is discarded for this long. Only
/// then is the stream reset with NO_ERROR, because curl 7.88 reports an error if that reset arrives together with the
/// response.
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A stream that the service has closed is reset if the client accepts none of its remaining output for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The number by which a client's reset streams may exceed its completed streams within [`RESET_PERIOD`]. A client
/// that resets more is disconnected, because resets would let it start requests without limit (CVE-2023-44487).
pub(super) const RESETS_MAX: u32 = 500;
pub(super) const RESET_PERIOD: Duration = Duration::from_secs(10);

/// The limit on resets over a session's lifetime. `h2` may keep each reset stream in memory until the client opens its
/// flow-control window. A session is therefore closed gracefully after this many resets, and abruptly after twice as
/// many.
pub(super) const LIFETIME_RESETS_MAX: u32 = 10_000;

/// A client is disconnected if it opens this many streams while it reads nothing.
pub(super) const UNREAD_STREAMS_MAX: usize = 8 * STREAMS_MAX;

/// A request of up to this many bytes is kept until its response begins, so that it can be sent again if refused.
pub(super) const REPLAY_MAX: usize = 64 * 1024;

/// A request fails if it has been refused, or has found its session full, this many times.
pub(super) const REFUSALS_MAX: u8 = 12;

/// If a request is cancelled on a session that has received nothing for this long, the session gets no new requests,
/// because its network path may be dead.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Returns a session's window. It covers the windows of all streams, so stalled streams cannot block the others.
pub(super) fn session_window(stream_window: u32) -> u32 {
    stream_window * STREAMS_MAX as u32
}

/// Returns the limit on a decoded header block, in which each field counts 32 extra bytes. It is higher than the
/// parser's limit, because clients send each cookie as a separate field. `h2` derives its limit on CONTINUATION frames
/// from this value.
pub(super) fn header_list_max(limits: &Limits) -> u32 {
    (2 * limits.head_max + 32 * limits.fields_max) as u32
}
