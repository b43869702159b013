//! The client's timeouts and limits.

use core::time::Duration;
use machine::TimerId;

/// The settings of an [`HttpClient`](super::HttpClient). Start from the default, and change fields.
///
/// Limits apply to one client, and therefore to one core. An *origin* is a combination of scheme, host and port.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// A request fails if its response is not complete this long after `send`. A request can set its own timeout instead. The default is 30
    /// s.
    pub timeout: Duration,
    /// The time limit for establishing a connection, including name resolution and the TLS handshake. The default is 10 s.
    pub connect_timeout: Duration,
    /// How long an unused connection stays open. With zero, every request has its own connection.
    ///
    /// The default is 4 s, because many servers close idle connections after 5 s, and a POST fails if it is sent just as the server closes
    /// the connection.
    pub idle_timeout: Duration,
    /// A request fails if its response body has more than this many bytes. A request can set its own limit instead. The default is 8 MiB.
    pub body_max: usize,
    /// The maximum number of connections to one origin. Further requests wait in order. The default is 32.
    pub origin_connections_max: usize,
    /// The maximum number of requests that wait for a connection to one origin. Further requests fail. The default is 1,024.
    pub origin_waiting_max: usize,
    /// The maximum number of unfinished requests to all origins. Further requests fail. The default is 4,096.
    ///
    /// Once three quarters of this limit are in use, a request fails if it would have to wait for a connection. The queues of a few slow
    /// origins therefore cannot use up the whole limit.
    pub requests_max: usize,
    /// The maximum number of unused connections to all origins. If there are more, the connection that has been idle longest is closed. The
    /// default is 256.
    pub idle_max: usize,
    /// The id of the client's timer. Change it only if a service has several clients, which need different ids.
    pub timer: TimerId,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(4),
            body_max: 8 << 20,
            origin_connections_max: 32,
            origin_waiting_max: 1024,
            requests_max: 4096,
            idle_max: 256,
            timer: TimerId(u64::from_be_bytes(*b"web call")),
        }
    }
}
