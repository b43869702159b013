//! Normalizes the results of host name resolution for the reactor and the simulator.

use std::net::IpAddr;

/// Removes duplicate addresses and puts IPv4 before IPv6, because many machines have no IPv6 route. The order is
/// otherwise preserved.
#[must_use]
pub fn distinct_addresses(found: impl IntoIterator<Item = IpAddr>) -> Vec<IpAddr> {
    let mut all = Vec::new();
    for address in found {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    all.sort_by_key(IpAddr::is_ipv6);
    all
}

#[cfg(test)]
mod tests {
    use super::distinct_addresses;

    #[test]
    fn removes_duplicates_and_puts_ipv4_first() {
        for (found, expected) in [
            ("", ""),
            ("10.0.0.2 10.0.0.1", "10.0.0.2 10.0.0.1"),
            ("::2 10.0.0.2 ::1 10.0.0.1", "10.0.0.2 10.0.0.1 ::2 ::1"),
            ("::1 127.0.0.1 ::1 127.0.0.1", "127.0.0.1 ::1"),
        ] {
            let found = found.split_whitespace().map(|text| text.parse().unwrap());
            let all: Vec<String> = distinct_addresses(found).iter().map(ToString::to_string).collect();
            assert_eq!(all.join(" "), expected);
        }
    }
}
