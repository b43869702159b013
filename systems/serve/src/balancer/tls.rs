//! The balancer's TLS settings, for clients and for replicas.

use super::options::{DriverName, Serve};
use crate::logs::{self, Level};
use crate::values;
use machine::Address;
use reactor::ExitError;
use tls::TlsConfig;

const HTTPS: &str = "https://";

const SOCKET_PATH_MAX: usize = 107;

impl Serve {
    /// Returns the TLS port if there is a plain port beside it.
    pub(super) fn second_port(&self) -> Option<u16> {
        self.tls.tls_port.filter(|port| self.port.0.is_some_and(|main| main == 0 || main != *port))
    }

    /// Returns whether connections to replicas use TLS. The setting applies to all replicas, including those from `/add`.
    pub(super) fn has_replica_tls(&self) -> Result<bool, ExitError> {
        let is_https = |address: &str| address.starts_with(HTTPS);
        if self.replica_tls || self.driver_name()? != DriverName::Static || !self.addresses().any(is_https) {
            return Ok(self.replica_tls);
        }
        self.addresses().find(|address| !is_https(address)).map_or(Ok(true), |plain| {
            Err(ExitError::misuse(format!(
                "--replica-address {plain} lacks {HTTPS}, but either all replicas use TLS or none does"
            )))
        })
    }

    pub(super) fn tls_config(&self) -> Result<TlsConfig, ExitError> {
        let mut config = self.tls.config()?;
        config.protocols = vec!["http/1.1".into(), "http/1.0".into()];
        if self.http2 {
            config.protocols.insert(0, "h2".into());
        }
        // Any earlier version of an application may use TLS, so applications can always dial with it.
        if self.sections.is_some() || self.has_replica_tls()? {
            config.dial = Some(self.dial.config()?);
        } else if self.dial.is_given() {
            logs::say(
                Level::Warn,
                "the options for outgoing TLS are ignored without --replica-tls, so replicas get plain HTTP",
            );
        }
        Ok(config)
    }

    /// Fails if a reload would switch TLS on or off. Applying only the other changes could send plain text where the
    /// operator expects TLS.
    pub(super) fn check_tls_is_kept(&self, first: &Self) -> Result<(), ExitError> {
        if self.tls.has_tls() == first.tls.has_tls()
            && (self.sections.is_some() || self.has_replica_tls()? == first.has_replica_tls()?)
        {
            return Ok(());
        }
        Err(ExitError::misuse(
            "switching TLS on or off, for clients or for replicas, requires a restart or SIGUSR2",
        ))
    }
}

/// Parses `HOST:PORT`, `unix:PATH` or `https://HOST[:PORT][/]`.
pub(super) fn replica_address(text: &str) -> Result<Address, String> {
    if let Address::Unix(path) = balancer::message::parse_address(text) {
        return match path.len() {
            1..=SOCKET_PATH_MAX => Ok(Address::Unix(path)),
            _ => Err(format!("the path of a Unix socket has 1 to {SOCKET_PATH_MAX} bytes")),
        };
    }
    let Some(rest) = text.strip_prefix(HTTPS) else { return values::address(text) };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    values::address(rest).or_else(|why| values::address(&format!("{rest}:443")).map_err(|_| why))
}
