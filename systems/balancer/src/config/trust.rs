//! Selects the TLS settings with which an application's replicas are dialled.

use machine::Tls;

/// Refers to an application's settings for outgoing TLS, which the runtime holds. The default refers to the top-level settings.
#[derive(Clone, Debug, Default)]
pub struct ReplicaTrust {
    /// The name under which the runtime knows the settings.
    pub name: Box<str>,
    /// Changes whenever the settings do. A connection is reused only if it was opened with the current fingerprint.
    pub fingerprint: u64,
}

impl ReplicaTrust {
    /// Adds the reference to the server name, in the form of `TlsConfig::named_dials`. The runtime ignores the fingerprint, but only dials
    /// with equal server names share an HTTP/2 connection.
    pub(crate) fn apply(&self, tls: Tls) -> Tls {
        if self.name.is_empty() && self.fingerprint == 0 {
            return tls;
        }
        Tls { server_name: format!("{}\0{}\0{:x}", tls.server_name, self.name, self.fingerprint).into() }
    }
}
