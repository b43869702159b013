//! IP networks in CIDR notation, such as `10.0.0.0/8`.

use std::net::IpAddr;

/// The IP addresses that share a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    ip: IpAddr,
    /// The prefix length in bits.
    prefix: u32,
}

impl Network {
    /// Creates a network from an address and a prefix length. Returns `None` if the prefix is longer than the address.
    #[must_use]
    pub fn new(ip: IpAddr, prefix: u32) -> Option<Self> {
        (prefix <= length(ip)).then_some(Self { ip, prefix })
    }

    /// Returns whether `ip` is in this network. An IPv4-mapped IPv6 address is treated as IPv4.
    #[must_use]
    pub fn contains(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        let host_bits = length(ip) - self.prefix.min(length(ip));
        // For `::/0`, the shift is 128 bits, which would overflow a plain `>>`.
        length(ip) == length(self.ip) && (bits(ip) ^ bits(self.ip)).checked_shr(host_bits).unwrap_or(0) == 0
    }
}

impl std::fmt::Display for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

impl From<IpAddr> for Network {
    fn from(ip: IpAddr) -> Self {
        let ip = ip.to_canonical();
        Self { ip, prefix: length(ip) }
    }
}

fn length(ip: IpAddr) -> u32 {
    if ip.is_ipv4() { 32 } else { 128 }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_the_addresses_with_its_prefix() {
        #[track_caller]
        fn check(network: &str, ip: &str, expected: bool) {
            let (base, prefix) = network.split_once('/').expect("a prefix");
            let network = Network::new(base.parse().expect("an address"), prefix.parse().expect("a number"));
            assert_eq!(
                network.expect("a valid prefix").contains(ip.parse().expect("an address")),
                expected,
                "{ip}"
            );
        }
        check("10.0.0.0/8", "10.255.1.2", true);
        check("10.0.0.0/8", "11.0.0.0", false);
        check("10.0.0.0/8", "::ffff:10.1.1.1", true);
        check("172.16.0.0/12", "172.31.255.255", true);
        check("172.16.0.0/12", "172.32.0.0", false);
        check("0.0.0.0/0", "203.0.113.9", true);
        check("0.0.0.0/0", "2001:db8::1", false);
        check("fd00::/8", "fd12::1", true);
        check("fd00::/8", "fe80::1", false);
        check("::/0", "2001:db8::1", true);
        check("127.0.0.1/32", "127.0.0.2", false);
        assert!(Network::new("10.0.0.0".parse().expect("an address"), 33).is_none());
        assert!(
            Network::from("::ffff:1.2.3.4".parse::<IpAddr>().expect("an address"))
                .contains("1.2.3.4".parse().expect("an address"))
        );
    }
}
