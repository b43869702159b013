//! The timeouts of requests and replicas.

use std::time::Duration;

/// The balancer's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The maximum time from the first to the last byte of a request head. A slower request gets status 408.
    pub head: Duration,
    /// The longest pause within a request body.
    pub body: Duration,
    /// The timeout for connecting to a replica.
    pub connect: Duration,
    /// The maximum time from the last byte of the request to the first byte of the response. It also limits pauses within the response.
    pub response: Duration,
    /// How long a client or replica connection may stay idle between requests.
    pub idle: Duration,
    /// How long a request may stay queued for a replica.
    pub queue: Duration,
    /// The maximum time from the start of a replica until it passes its first health check.
    pub start: Duration,
    /// The time between the stop signal and SIGKILL.
    pub stop: Duration,
    /// Replaces `stop` for workers.
    pub worker_stop: Duration,
    /// How long in-flight requests are given to finish when their replica is removed or restarted, or the balancer shuts down.
    pub drain: Duration,
    /// Replaces `drain` when a replica is restarted for being unhealthy. Requests to a hung replica are retried only after this time.
    pub unhealthy_drain: Duration,
    /// Replaces `drain` for WebSockets and event streams.
    pub websocket_drain: Option<Duration>,
    /// The time over which a new replica ramps up to its full share.
    pub slow_start: Duration,
}

impl Timeouts {
    /// Returns how long the old process of a hot upgrade waits for the first request of a connection. `head` alone may be unlimited.
    pub(crate) fn first_request(&self) -> Duration {
        self.head.min(self.idle)
    }

    /// Returns how long WebSockets and event streams may stay open in a stop.
    pub(crate) fn stream_drain(&self) -> Duration {
        self.websocket_drain.unwrap_or(self.drain)
    }

    /// Returns how long a replica may have to wait for its requests and streams.
    pub(crate) fn replica_drain(&self) -> Duration {
        self.drain.max(self.stream_drain())
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            head: seconds(10),
            body: seconds(60),
            connect: seconds(2),
            response: seconds(60),
            idle: seconds(60),
            queue: seconds(30),
            start: seconds(10),
            stop: seconds(5),
            worker_stop: seconds(90),
            drain: seconds(30),
            unhealthy_drain: seconds(10),
            websocket_drain: None,
            slow_start: seconds(1),
        }
    }
}
