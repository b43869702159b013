//! The limits of a server, and what happens when they are reached.

use core::time::Duration;
use wire::http;

/// The server's limits, which apply to each core separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of connections. Further connections get status 503 and are closed.
    pub connections_max: usize,
    /// The size limits for request heads and body framing. Violations get status 414, 431 or 400.
    pub http: http::Limits,
    /// How many pipelined requests of one connection may wait for their responses at the same time. At the limit, the
    /// server stops reading until a response is sent. A higher limit lets the service work on more of a client's
    /// requests concurrently, but costs memory for each pending request.
    pub places_max: usize,
    /// Responses are sent in request order, so a response is buffered while an earlier request is still unanswered.
    /// When a connection has buffered this many bytes of responses, the server stops reading from it.
    pub held_max: usize,
    /// The time allowed for receiving a request head, measured from its first byte to its last byte. A request that
    /// takes longer gets status 408.
    pub head: Duration,
    /// The time allowed for receiving a request body. A slower request gets status 408. The deadline is extended by one
    /// second for every `body_rate` bytes received. `body` is also the longest allowed pause between
    /// two pieces of the body.
    pub body: Duration,
    /// The minimum transfer rate of a request body, in bytes per second.
    pub body_rate: u64,
    /// How long a connection may be idle before its first or next request. It is then closed without a response.
    pub idle: Duration,
    /// How long a client may make no progress in reading its output before the connection is reset. A client might
    /// still be working through data that has already been delivered to it. The server estimates how long that takes,
    /// and starts the timeout only afterwards. A client that reads slowly but steadily therefore gets all its output.
    pub stall: Duration,
    /// The maximum size of a WebSocket message, in bytes. A longer message closes the socket with code 1009.
    pub message_max: usize,
    /// The heartbeat interval. An idle WebSocket is sent a ping, and an idle event stream an empty line. A client that
    /// has not answered a ping by the next heartbeat is disconnected.
    pub beat: Duration,
    /// The number of consecutive events that a slow client of an event stream may miss. If the client misses more, it
    /// is disconnected, and a browser then reconnects automatically.
    pub missed_max: u32,
    /// The minimum interval between two `/live` updates from one core.
    pub live: Duration,
}

impl Default for Limits {
    /// The defaults are:
    ///
    /// - 10,000 connections, and the defaults of `http::Limits`
    /// - 64 pipelined requests and 1 MiB of buffered responses
    /// - timeouts of 10 s for a head, 30 s for a body (at 1 KiB per second), and 60 s for idle or stalled clients
    /// - WebSocket messages of 256 KiB, and a heartbeat every 20 s
    /// - 20 missed events, and 2 live updates per second
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            http: http::Limits::default(),
            places_max: 64,
            held_max: 1024 * 1024,
            head: Duration::from_secs(10),
            body: Duration::from_secs(30),
            body_rate: 1024,
            idle: Duration::from_secs(60),
            stall: Duration::from_secs(60),
            message_max: 256 * 1024,
            beat: Duration::from_secs(20),
            missed_max: 20,
            live: Duration::from_millis(500),
        }
    }
}
