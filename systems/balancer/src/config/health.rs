//! The settings of health checks and of ejection.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The test that a replica must pass to count as healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthCheck {
    /// The replica accepts a connection. This works with any application.
    #[default]
    Connect,
    /// The replica answers `GET path` with one of the accepted statuses.
    Http {
        /// The path with its query.
        path: Box<str>,
        /// The `Host` header. The default is the replica's address as configured.
        host: Option<Box<str>>,
        /// The accepted statuses, as inclusive ranges.
        statuses: Vec<(u16, u16)>,
    },
}

impl HealthCheck {
    /// Returns the check for the built-in demo replica.
    #[must_use]
    pub fn heartbeat() -> Self {
        Self::Http { path: "/heartbeat".into(), host: None, statuses: vec![(200, 200)] }
    }
}

/// Health checks of replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthConfig {
    /// The check to perform.
    pub check: HealthCheck,
    /// The time between two checks.
    pub interval: Duration,
    /// The timeout of one check.
    pub timeout: Duration,
    /// How long a process or container may stay unhealthy before it is drained and restarted. `None` disables these restarts.
    pub restart_after: Option<Duration>,
    /// After this many consecutive failed checks, a replica gets no new requests.
    pub max_fail: u32,
    /// A replica is ejected after this many consecutive failed connections, over all cores. An ejected replica gets no requests
    /// for a while. The value 0 disables this rule.
    pub eject_after: u32,
    /// A replica is ejected after this many consecutive 5xx responses, counted in the same way. The value 0 disables this rule.
    pub eject_after_5xx: u32,
    /// The duration of the first ejection. The second ejection lasts twice as long, the third three times as long, and so on up
    /// to 30 times as long.
    pub eject_for: Duration,
    /// Whether [`HealthCheck::Connect`] also waits for the replica's HTTP/2 preface.
    pub(crate) awaits_http2_preface: bool,
    /// Whether HTTP checks have the header `X-Forwarded-Proto: https`.
    pub(crate) is_as_https: bool,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self {
            check: HealthCheck::default(),
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(1),
            restart_after: Some(Duration::from_secs(60)),
            max_fail: 2,
            eject_after: 5,
            eject_after_5xx: 0,
            eject_for: Duration::from_secs(10),
            awaits_http2_preface: false,
            is_as_https: false,
        }
    }
}
