//! The rules that apply to a connection before the service sees it: a proxy's preamble, TLS, and the limit on connections per client address.

use super::preamble::Preamble;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The rules for the TCP connections of one listening address.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PortPolicy {
    /// Whether clients use TLS.
    pub tls: TlsMode,
    /// The limit on connections per client address. Ports that hold clones of the same limit share their connection
    /// counts.
    pub address_limit: Option<AddressLimit>,
    /// Another reserved address whose connections the service receives under the same listener id. That address has its
    /// own policy, so a service with one listener can have a plain port and a TLS port.
    pub second_port: Option<SocketAddr>,
    /// The header with which proxies name their clients. The other rules apply after it.
    pub(crate) preamble: Option<Arc<dyn Preamble>>,
}

/// Whether the clients of a port use TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// The port speaks plain TCP.
    #[default]
    Off,
    /// The client's first byte selects TLS or plain TCP. This suits only protocols in which the client sends first.
    Optional,
    /// The port refuses clients without TLS.
    Required,
}

/// A limit on the open connections from one IPv4 address or IPv6 /64 network. Further connections are closed immediately.
///
/// The kernel spreads a client's connections over the cores, so the cores share the counts. The counts are behind a
/// lock, which a core takes only when a connection opens or closes.
#[derive(Clone, Debug)]
pub struct AddressLimit {
    connections_max: u32,
    counts: Arc<Mutex<HashMap<IpAddr, u32>>>,
}

/// Counts one connection towards an [`AddressLimit`] until the permit is dropped.
pub(crate) struct AddressPermit {
    limit: AddressLimit,
    client: IpAddr,
}

impl AddressLimit {
    /// Creates a limit, or returns `None` if `connections_max` is 0.
    #[must_use]
    pub fn new(connections_max: u32) -> Option<Self> {
        (connections_max > 0).then(|| Self { connections_max, counts: Arc::default() })
    }

    /// Returns `None` if the client has reached the limit.
    pub(crate) fn admit(&self, address: IpAddr) -> Option<AddressPermit> {
        let client = match address.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip @ IpAddr::V4(_) => ip,
        };
        let mut counts = self.counts();
        let count = counts.entry(client).or_default();
        if *count == self.connections_max {
            return None;
        }
        *count += 1;
        Some(AddressPermit { limit: self.clone(), client })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, u32>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.limit.counts().entry(self.client) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_counts_each_ipv4_address_and_ipv6_network() {
        let limit = AddressLimit::new(1).unwrap();
        let admit = |address: &str| limit.admit(address.parse().unwrap());
        let permits = ["192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8:0:1::1"].map(admit);
        assert!(permits.iter().all(Option::is_some));
        assert!(["192.0.2.1", "::ffff:192.0.2.2", "2001:db8::2"].map(admit).iter().all(Option::is_none));
        drop(permits);
        assert!(limit.counts().is_empty());
    }
}
