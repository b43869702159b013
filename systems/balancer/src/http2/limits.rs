//! The bounds on the memory, time and work that one HTTP/2 connection, called a *session*, can use.

use machine::BufferPressure;
use std::time::Duration;
use wire::http::Limits;

/// The maximum number of concurrent streams of a session. If a client opens more streams, they are refused. If a session to a
/// replica is full, further requests use another session.
pub(super) const STREAMS_MAX: usize = 128;

/// The number of body bytes that a client may send on a stream before the service has consumed them. An upload moves at
/// most this many bytes per round trip.
pub(super) const CLIENT_WINDOW: u32 = 512 * 1024;

/// The service may leave a body of up to this many bytes unconsumed until it is complete. It must fit [`CLIENT_WINDOW`].
pub(crate) const GATHERED_BODY_MAX: u64 = 256 * 1024;

/// The number of body bytes that a replica may send on a stream before the service has consumed them. It is lower than
/// `CLIENT_WINDOW`, because the round trip to a replica is short, and because every slow download keeps this many bytes in
/// memory.
pub(super) const REPLICA_WINDOW: u32 = 128 * 1024;

/// Once a stream has this many unsent bytes, the service sees it as not writable.
pub(super) const UNSENT_MAX: usize = 128 * 1024;

/// While it handles one event, the layer sends at most this many bytes at once. Further output waits for the end of the turn, so that
/// a fast download cannot keep the core to itself.
pub(super) const THROUGH_BYTES_MAX: usize = 2 << 20;

/// A client that floods the balancer gets no GOAWAY if more than this many bytes are queued before it.
pub(super) const LAST_OUTPUT_MAX: usize = 256 * 1024;

/// Replaces `UNSENT_MAX` while the buffer budget is under pressure.
pub(super) const THROTTLED_UNSENT_MAX: usize = 8 * 1024;

/// The number of concurrent streams that a client may have even under critical pressure.
pub(super) const STREAMS_MIN: usize = 8;

/// The approximate memory in bytes of a client's request in `h2`, this layer and the proxy, without its head and body.
pub(super) const STREAM_BYTES: usize = 3 * 1024;

/// Under critical pressure, a client is not read while its unconsumed input has grown by more than this many bytes.
pub(super) const UNREAD_GROWTH_MAX: usize = 32 * 1024;

/// A client's stream is kept for another request only if its core has at most this many streams, and if the head of its
/// request had at most [`REUSED_HEAD_MAX`] bytes. An idle stream keeps the buffers for that head.
pub(super) const REUSED_STREAMS_MAX: usize = 4096;
pub(super) const REUSED_HEAD_MAX: usize = 4096;

/// The maximum number of 1xx responses that are forwarded for one request. Further 1xx responses are dropped. The limit is
/// needed because flow control does not apply to these responses.
pub(super) const INTERIM_MAX: u8 = 16;

/// How long a session without requests stays open. This applies to sessions with replicas, and to client sessions on
/// which the balancer has sent GOAWAY.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// If a client is still sending its request after the response has ended, the data is discarded for this long. Only
/// then is the stream reset with NO_ERROR, because curl 7.88 reports an error if that reset arrives together with the
/// response.
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// After the service has closed a stream, the remaining output is still sent. If the client accepts none of that output for
/// this long, the stream is reset.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A client is disconnected if, within [`RESET_PERIOD`], its reset streams outnumber its completed streams by more than this. A
/// reset stream does not count towards `STREAMS_MAX`, so a client could otherwise start requests without limit by resetting
/// each one (CVE-2023-44487).
pub(super) const RESETS_MAX: u32 = 500;
pub(super) const RESET_PERIOD: Duration = Duration::from_secs(10);

/// The limit on resets over a session's lifetime. `h2` may keep each reset stream in memory until the client opens its
/// flow-control window. A session is therefore closed gracefully after this many resets, and abruptly after twice as
/// many.
pub(super) const LIFETIME_RESETS_MAX: u32 = 10_000;

/// A client is disconnected if it opens more than this many streams while its connection is not writable, which means that it
/// is not reading its responses.
pub(super) const UNREAD_STREAMS_MAX: usize = 8 * STREAMS_MAX;

/// A request of up to this many bytes is kept until its response begins, so that it can be sent again if the replica refuses
/// it.
pub(super) const REPLAY_MAX: usize = 64 * 1024;

/// If the replica refuses a request, or if the request's session turns out to be full, the balancer chooses a session again. When
/// that has happened this many times, the request fails.
pub(super) const REFUSALS_MAX: u8 = 12;

/// If a request to a replica is cancelled before its response begins, and its session has received nothing for this long, the
/// network path may be dead. The session then gets no new requests.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Returns the flow-control window of a stream whose window is `full` without pressure on the buffer budget.
pub(super) fn stream_window(full: u32, pressure: BufferPressure) -> u32 {
    match pressure {
        BufferPressure::Low => full,
        BufferPressure::High => 64 * 1024,
        _ => 16 * 1024,
    }
}

/// Returns the flow-control window of a whole session. It is the sum of the windows of all streams, so stalled streams cannot
/// block the others.
pub(super) fn session_window(stream_window: u32) -> u32 {
    stream_window * STREAMS_MAX as u32
}

/// Returns the size limit for a decoded header block. HTTP/2 counts 32 extra bytes for each field, and clients send each cookie
/// as a separate field, so this limit is higher than that of the HTTP/1.1 parser. `h2` derives its limit on CONTINUATION frames
/// from this value.
pub(super) fn header_list_max(limits: &Limits) -> u32 {
    (2 * limits.head_max + 32 * limits.fields_max) as u32
}
