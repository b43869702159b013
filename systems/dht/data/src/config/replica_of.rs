//! The settings for following a Redis or Valkey server.

use core::fmt;
use core::str::FromStr;
use machine::Address;
use rkyv::{Archive, Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// The maximum length of a DNS name.
const HOST_MAX: usize = 253;

/// The settings for following a Redis or Valkey server as its replica.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ReplicaOf {
    /// The server to follow from start-up (`replicaof`). A REPLICAOF command overrides this setting. The primary that the command selects
    /// is stored with the data, so the override also applies after a restart. A replicated node uses this setting only when it creates a
    /// cluster from a new data directory.
    pub primary: Option<Primary>,
    /// The user on the primary (`masteruser`), or empty for the default user.
    pub user: String,
    /// The password on the primary (`masterauth`), or empty for none.
    pub password: Vec<u8>,
    /// Whether the connection to the primary uses TLS (`tls-replication`).
    pub uses_tls: bool,
}

impl fmt::Debug for ReplicaOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaOf").field("primary", &self.primary).finish_non_exhaustive()
    }
}

/// The address of a Redis or Valkey server. It is parsed from `HOST PORT` or `HOST:PORT`.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    pub host: String,
    pub port: u16,
}

impl Primary {
    pub(crate) fn new(host: &str, port: u16) -> Option<Self> {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_name = (1..=HOST_MAX).contains(&host.len())
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        (is_name || host.parse::<IpAddr>().is_ok()).then(|| Self { host: host.to_ascii_lowercase(), port })
    }

    pub fn address(&self) -> Address {
        match self.host.parse() {
            Ok(ip) => Address::Ip(SocketAddr::new(ip, self.port)),
            Err(_) => Address::Name(self.host.as_str().into(), self.port),
        }
    }
}

impl FromStr for Primary {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.trim().rsplit_once([' ', ':']);
        let primary = parts.and_then(|(host, port)| Self::new(host.trim(), port.parse().ok()?));
        primary.filter(|primary| primary.port != 0).ok_or("expected a host and a port, such as 10.0.0.5:6379")
    }
}

impl fmt::Display for Primary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address().fmt(f)
    }
}
