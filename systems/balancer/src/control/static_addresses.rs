//! `/add` for static replicas, which are servers that the balancer does not start itself. For these replicas, each entry of the
//! request's `hostnames` is an address (`HOST:PORT`).

use super::add_remove::check_new_names;
use super::{ControlError, ReplicaSelection};
use machine::Address;
use std::net::SocketAddr;

/// The maximum length of a host name in bytes (RFC 1035 section 2.3.4).
const HOST_MAX: usize = 253;

/// Returns the address of each replica that an `/add` request adds.
///
/// # Errors
/// Returns the error of the first check that fails.
pub(crate) fn add_addresses(
    selection: &ReplicaSelection,
    present: &[&str],
    slots_left: Option<usize>,
) -> Result<Vec<Address>, ControlError> {
    let count = check_new_names(selection, present, slots_left)?;
    if selection.hostnames.len() < count {
        let how = "With --driver static, add replicas by their addresses, such as {\"n\":1,\"hostnames\":[\"web3:8080\"]}";
        return Err(ControlError(how.to_owned()));
    }
    selection.hostnames.iter().map(|text| parse_replica_address(text).map_err(ControlError)).collect()
}

/// Reads `HOST:PORT`, where HOST is a name, an IPv4 address, or an IPv6 address in brackets.
///
/// # Errors
/// Returns a message that describes why the address is invalid.
pub(crate) fn parse_replica_address(text: &str) -> Result<Address, String> {
    let shown = || text.chars().take(HOST_MAX).flat_map(char::escape_debug).collect::<String>();
    if text.contains("://") {
        return Err(format!("`{}` is a URL: write only HOST:PORT", shown()));
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return Err(format!("`{}` has no port: an address is HOST:PORT", shown()));
    };
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    let port: u16 = match port.parse() {
        Ok(port) if port > 0 && is_number => port,
        _ => return Err(format!("`{}` does not end in a port between 1 and 65535", shown())),
    };
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(Address::Ip(address));
    }
    if host.contains(':') {
        return Err(format!("`{}` is not an address: write HOST:PORT, and IPv6 as [::1]:8080", shown()));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let begins = host.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    // A host whose last label is numeric is an invalid IPv4 address, not a name.
    let ends_in_number = host
        .rsplit('.')
        .next()
        .is_some_and(|last| !last.is_empty() && last.bytes().all(|byte| byte.is_ascii_digit()));
    if !begins || ends_in_number || host.len() > HOST_MAX || !host.bytes().all(is_allowed) {
        return Err(format!("`{}` has neither a host name nor an IP address before its port", shown()));
    }
    Ok(Address::Name(host.into(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_requires_a_valid_host_and_port() {
        for good in ["web3:8080", "10.1.0.3:80", "[::1]:8080", "a.b_c-d:1"] {
            assert_eq!(parse_replica_address(good).map(|address| address.to_string()), Ok(good.to_owned()));
        }
        for (wrong, why) in [
            ("web3", "has no port"),
            ("web3:", "does not end in a port"),
            ("web3:0", "does not end in a port"),
            ("web3:+80", "does not end in a port"),
            ("web3:65536", "does not end in a port"),
            ("::1:8080", "IPv6"),
            (":80", "neither"),
            ("a b:80", "neither"),
            ("10.1.0:80", "neither"),
            ("http://web3:80", "is a URL"),
            ("http://web3/", "is a URL"),
        ] {
            let error = parse_replica_address(wrong).expect_err(wrong);
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }

    #[test]
    fn each_added_replica_needs_an_address() {
        let add = |count, hostnames: &[&str]| {
            let hostnames = hostnames.iter().map(|name| (*name).to_owned()).collect();
            let added = add_addresses(&ReplicaSelection { count, hostnames }, &["web1:80"], None);
            added.map(|addresses| addresses.len()).map_err(|ControlError(message)| message)
        };
        assert_eq!(add(2, &["web2:80", "web3:80"]), Ok(2));
        assert!(add(1, &[]).expect_err("a request without addresses should fail").contains("hostnames"));
        assert!(
            add(2, &["web2:80"])
                .expect_err("a request with too few addresses should fail")
                .contains("hostnames")
        );
        assert_eq!(add(1, &["web1:80"]), Err("Hostnames `{'web1:80'}` are already in replicas".into()));
    }
}
