//! The IP addresses of an option such as `--listen`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// A list of addresses that is not empty, and in which no two overlap.
#[derive(Clone, PartialEq, Eq)]
pub struct IpList(Vec<IpAddr>);

impl IpList {
    /// Drops duplicates and the addresses that a wildcard covers, and moves loopback addresses to the end. The default is 127.0.0.1.
    pub fn new(given: impl IntoIterator<Item = IpAddr>) -> Self {
        let given: Vec<IpAddr> = given.into_iter().map(|ip| ip.to_canonical()).collect();
        let wildcards = [false, true]
            .map(|is_ipv4| given.iter().find(|ip| ip.is_unspecified() && ip.is_ipv4() == is_ipv4));
        let mut seen = BTreeSet::new();
        let widened = given.iter().map(|ip| *wildcards[usize::from(ip.is_ipv4())].unwrap_or(ip));
        let mut all: Vec<IpAddr> = widened.filter(|ip| seen.insert(*ip)).collect();
        all.extend(given.is_empty().then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        all.sort_by_key(IpAddr::is_loopback);
        Self(all)
    }

    /// Returns the address that the server announces. It is a loopback address only if all are, so it also decides whether the server
    /// needs authentication.
    #[must_use]
    pub fn main(&self) -> IpAddr {
        self.0[0]
    }

    /// Returns all addresses except the main one.
    #[must_use]
    pub fn others(&self) -> &[IpAddr] {
        &self.0[1..]
    }

    /// Returns all addresses, beginning with the main one.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> {
        self.0.iter().copied()
    }

    /// Returns whether the two lists cannot use the same port.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        Self::new(self.iter().chain(other.iter())).0.len() < self.0.len() + other.0.len()
    }

    /// Formats the addresses as in `https://0.0.0.0:443 and https://[::]:443`.
    #[must_use]
    pub fn urls(&self, prefix: &str, port: u16) -> String {
        let urls: Vec<_> = self.iter().map(|ip| format!("{prefix}{}", SocketAddr::new(ip, port))).collect();
        urls.join(" and ")
    }
}

/// Formats the list as the value of an option.
impl fmt::Display for IpList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.main())?;
        self.others().iter().try_for_each(|ip| write!(f, ",{ip}"))
    }
}

impl fmt::Debug for IpList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns whether this machine has the address and supports its protocol.
#[must_use]
pub fn is_available(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> IpList {
        IpList::new(text.split(',').map(|ip| ip.parse().unwrap()))
    }

    #[test]
    fn list_has_no_overlaps_and_begins_with_a_public_address() {
        assert_eq!(list("::1,127.0.0.1,::1,::ffff:127.0.0.1").to_string(), "::1,127.0.0.1");
        assert_eq!(list("10.0.0.1,::,::1,0.0.0.0").to_string(), "0.0.0.0,::");
        assert_eq!(list("127.0.0.1,10.0.0.2,10.0.0.1").to_string(), "10.0.0.2,10.0.0.1,127.0.0.1");
    }

    #[test]
    fn wildcard_overlaps_only_its_own_family() {
        assert!(list("127.0.0.1,::").overlaps(&list("::1")));
        assert!(!list("::").overlaps(&list("0.0.0.0")));
    }
}
