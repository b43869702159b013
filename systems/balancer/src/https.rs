//! The information about HTTPS that the cores need: the hosts for which plain requests can be redirected to HTTPS, and the
//! state of those hosts' certificates.

use crate::problems::{Kind, Problem};
use machine::{Metrics, WallTime};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// The part of the program that obtains certificates. It runs outside the cores, so no method may wait for I/O.
pub trait CertificateSource: Debug + Send + Sync + RefUnwindSafe {
    /// Returns the response body for a pending HTTP-01 challenge (RFC 8555 section 8.3).
    fn challenge_response(&self, host: &str, token: &str) -> Option<String>;

    /// Returns the state of each host's certificate.
    fn statuses(&self) -> Vec<CertificateStatus>;

    /// Retries failed certificate orders without waiting for their back-off to end. It is called on a reload, because the
    /// operator may have fixed the cause.
    fn retry(&self);

    /// Stops ordering certificates. It is called when this process stops accepting connections, because the certificate
    /// authority must be able to connect in order to validate an order.
    fn stop(&self);
}

/// The HTTPS settings that all applications share.
#[derive(Clone, Debug, Default)]
pub struct Https {
    /// The port to which plain requests are redirected.
    pub port: u16,
    /// The hosts that have a certificate or will get one, in lower case. A wildcard matches exactly one DNS label:
    /// `*.example.com` covers `a.example.com`, but not `a.b.example.com`.
    pub hosts: Arc<BTreeSet<String>>,
    /// The source of certificate states and challenge responses, or `None` if the program has no such source.
    pub source: Option<Arc<dyn CertificateSource>>,
}

/// An entry of `GET /certificates`. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CertificateStatus {
    /// A host name, a wildcard or an IP address.
    pub host: String,
    /// Where the certificate comes from.
    pub source: CertificateOrigin,
    /// The end of the certificate's validity, or `None` without a certificate.
    pub expires_at: Option<i64>,
    /// The time of the next renewal or retry.
    pub next_attempt_at: Option<i64>,
    /// The number of attempts that have failed since the last certificate was obtained.
    pub failures: u32,
    /// Why the last attempt failed, or why no attempt is made.
    pub error: Option<String>,
}

/// Where a host's certificate comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateOrigin {
    /// The host cannot get a certificate.
    #[default]
    None,
    /// The operator provides the certificate.
    File,
    /// The balancer orders the certificate.
    Acme,
}

impl CertificateStatus {
    /// Returns the certificate's problem, if it has one, as a problem of `app`.
    pub(crate) fn problem(&self, app: &str, now: WallTime) -> Option<Problem> {
        let host = &self.host;
        let is_expired = self.expires_at.is_some_and(|end| end < (now.millis() / 1000) as i64);
        let summary = match (self.expires_at, &self.error) {
            _ if is_expired => format!("the certificate of {host} has expired"),
            (Some(_), None) => return None,
            (Some(_), Some(_)) => format!("the certificate of {host} cannot be renewed"),
            (None, Some(_)) => format!("{host} has no certificate"),
            (None, None) => format!("{host} has no certificate yet"),
        };
        let cause = self.error.as_ref().map_or_else(String::new, |why| format!(": {why}"));
        let problem = Problem::new(app, Kind::Certificate, &summary, format_args!("{summary}{cause}"));
        // The source logs the outcome of each attempt.
        Some(if is_expired { problem } else { problem.already_logged() })
    }

    fn state(&self, now: i64) -> &'static str {
        match self.expires_at {
            Some(end) if end < now => "expired",
            Some(_) => "valid",
            None if self.source == CertificateOrigin::None => "unavailable",
            None if self.error.is_some() => "failed",
            None => "pending",
        }
    }
}

impl Https {
    /// Returns whether `host`, which is in lower case and has no port, matches one of [`hosts`](Self::hosts).
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        self.hosts.contains(host.trim_matches(['[', ']']))
            || host.split_once('.').is_some_and(|(_, parent)| self.hosts.contains(&format!("*.{parent}")))
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = CertificateStatus> {
        self.source.iter().flat_map(|source| source.statuses())
    }

    /// Returns the body of `GET /certificates`.
    pub(crate) fn report(&self, now: WallTime) -> String {
        let unix_seconds = (now.millis() / 1000) as i64;
        let entries = self.statuses().map(|status| {
            let mut entry = json!(status);
            entry["state"] = status.state(unix_seconds).into();
            entry
        });
        format!("{}\n", json!({ "certificates": Vec::from_iter(entries) }))
    }

    /// Writes the metrics of automatic certificates. The metrics of certificate files come from the runtime.
    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        for status in self.statuses().filter(|status| status.source == CertificateOrigin::Acme) {
            into.gauge(
                format!("acme_certificate_expiry_timestamp_seconds{{host=\"{}\"}}", status.host),
                "Unix time at which an automatic certificate expires, or 0 before the first one is obtained",
                status.expires_at.unwrap_or(0),
            );
            into.gauge(
                format!("acme_consecutive_failures{{host=\"{}\"}}", status.host),
                "attempts that have failed since the last certificate was obtained",
                status.failures.into(),
            );
        }
    }
}
