//! The client's timeouts and limits.

use core::time::Duration;
use machine::TimerId;

/// The settings of an [`HttpClient`](super::HttpClient). Start from the default, and change fields.
///
/// Limits apply to one client, and therefore to one core. An *origin* is a combination of scheme, host and port.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The time from `send` to the end of the response, unless the request sets its own. The default is 30 s.
    pub timeout: Duration,
    /// The time for resolving the name, connecting and the TLS handshake. The default is 10 s.
    pub connect_timeout: Duration,
    /// How long an unused connection stays open. With zero, every request has its own connection.
    ///
    /// The default is 4 s, because many servers close idle connections after 5 s, and a POST fails if it is sent at
    /// that moment.
    pub idle_timeout: Duration,
    /// The maximum size of a response body in bytes, unless the request sets its own. The default is 8 MiB.
    pub body_max: usize,
    /// The maximum number of connections to one origin. Further requests wait in order. The default is 32.
    pub origin_connections_max: usize,
    /// The maximum number of requests that wait for one origin. Further requests fail. The default is 1,024.
    pub origin_waiting_max: usize,
    /// The maximum number of unfinished requests to all origins. Further requests fail. The default is 4,096.
    ///
    /// The last quarter is reserved for requests that need not wait, so that a few slow origins cannot use up the limit.
    pub requests_max: usize,
    /// The maximum number of unused connections to all origins. Beyond it, the oldest is closed. The default is 256.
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
