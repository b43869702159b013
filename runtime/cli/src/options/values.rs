//! Parsers for option values such as lists of cores, durations and addresses. Each error message describes the values
//! that are accepted, and clap prefixes it with the option's name.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use machine::Address;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

/// Returns a parser for a fixed set of words. Each entry has a word, its help text (which may be empty) and its value.
pub fn one_of<T: Clone + Send + Sync + 'static>(
    words: &'static [(&'static str, &'static str, T)],
) -> impl TypedValueParser<Value = T> {
    let known = words.iter().map(|(word, help, _)| {
        let value = PossibleValue::new(*word);
        if help.is_empty() { value } else { value.help(*help) }
    });
    PossibleValuesParser::new(known).map(move |given| {
        let found = words.iter().find(|(word, ..)| word.eq_ignore_ascii_case(&given));
        found.expect("the parser accepts only these words").2.clone()
    })
}

/// A list of cores as the kernel numbers them, written as `0,2-5`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cores(pub Vec<usize>);

/// Reads a list of core numbers and ranges, such as `0,2-5`.
pub fn cores(text: &str) -> Result<Cores, String> {
    let cores = reactor::parse_cpu_list(text)?;
    let mut seen = cores.clone();
    seen.sort_unstable();
    match seen.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("core {} is named twice", pair[0])),
        None => Ok(Cores(cores)),
    }
}

/// Reads a size such as `1000`, `100mb` or `2GiB`, and returns it in bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    manual::sizes::bytes(text)
}

/// Like [`bytes()`], for a size that must fit in a `usize`.
pub fn size(text: &str) -> Result<usize, String> {
    bytes(text)?.try_into().map_err(|_| "it is more than this machine can address".to_owned())
}

/// Reads a duration such as `10s`, `500ms`, `1.5m` or `1h30m`. A number without a unit means seconds.
pub fn span(text: &str) -> Result<Duration, String> {
    wire::parse_duration(text).ok_or_else(|| format!("{text:?} is not a time such as 10s, 500ms or 1h30m"))
}

/// Reads `127.0.0.1`, `::1`, `[::1]`, or a host name, which is resolved immediately. IPv4 addresses are preferred, so
/// that `localhost` gives the address that most clients try first.
pub fn host(text: &str) -> Result<IpAddr, String> {
    hosts(text.trim()).map(|all| all[0])
}

/// Like [`host`], but returns all addresses of a name, IPv4 first. The list is never empty.
pub fn hosts(text: &str) -> Result<Vec<IpAddr>, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse() {
        return Ok(vec![ip]);
    }
    if text.is_empty() || text.contains([':', '/', ' ']) {
        return Err("it is neither an address nor the name of a host; the port is set by a separate option"
            .to_owned());
    }
    let found = (text, 0).to_socket_addrs().map_err(|error| format!("the name does not resolve: {error}"))?;
    let all = machine::distinct_addresses(found.map(|at| at.ip()));
    if all.is_empty() { Err("the name has no address".to_owned()) } else { Ok(all) }
}

/// Reads `127.0.0.1:80`, `[::1]:80` or `name:80`. A name is not resolved here, but at each connection attempt.
pub fn address(text: &str) -> Result<Address, String> {
    let wrong = || format!("{text:?} is not HOST:PORT, such as localhost:80 or [::1]:80");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(wrong)?;
    match text.parse::<SocketAddr>() {
        Ok(ip) => Ok(Address::Ip(ip)),
        Err(_) if host.is_empty() || host.contains([':', '/', ' ', '[']) => Err(wrong()),
        Err(_) => Ok(Address::Name(host.into(), port)),
    }
}

/// Like [`address`], but resolves a name immediately.
pub fn socket(text: &str) -> Result<SocketAddr, String> {
    sockets(text).map(|all| all[0])
}

/// Like [`socket`], but returns all addresses of a name, IPv4 first. The list is never empty.
pub fn sockets(text: &str) -> Result<Vec<SocketAddr>, String> {
    match address(text)? {
        Address::Ip(at) => Ok(vec![at]),
        Address::Name(name, port) => {
            Ok(hosts(&name)?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
        }
        Address::Unix(_) => Err(format!("{text:?} is not HOST:PORT")),
    }
}

/// Reads a host name such as `jobs.example.com`, without a scheme, port or path.
pub fn host_name(text: &str) -> Result<Box<str>, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    match !text.is_empty() && text.bytes().all(is_allowed) {
        true => Ok(text.into()),
        false => Err(format!(
            "{text:?} is not a host name; give a name such as jobs.example.com, with no http:// and no port"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A DNS label has at most 63 bytes (RFC 1035), so resolving this name fails without a DNS query being sent.
    const NO_NAME: &str = "a-name-that-is-too-long-to-be-one-a-name-that-is-too-long-to-be-one";

    #[test]
    fn a_host_is_an_ip_address_or_a_name() {
        let check =
            |text: &str, expected: &str| assert_eq!(host(text), Ok(expected.parse().unwrap()), "{text}");
        check("0.0.0.0", "0.0.0.0");
        check("::1", "::1");
        check("[::1]", "::1");
        check("localhost", "127.0.0.1");
        assert!(host(NO_NAME).unwrap_err().starts_with("the name does not resolve"));
        for wrong in ["", "localhost:80", "[::1]:80", "http://localhost", "a b"] {
            assert!(host(wrong).unwrap_err().contains("the port is set by a separate option"), "{wrong}");
        }
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        let ip = |text: &str| Ok(Address::Ip(text.parse().unwrap()));
        assert_eq!(address("[::1]:80"), ip("[::1]:80"));
        assert_eq!(address("web:80"), Ok(Address::Name("web".into(), 80)));
        assert_eq!(socket("localhost:80"), Ok("127.0.0.1:80".parse().unwrap()));
        assert!(socket(&format!("{NO_NAME}:80")).unwrap_err().contains("does not resolve"));
        for wrong in ["web", ":80", "web:0", "web:x", "::1:80", "[web]:80", "127.0.0.1:0"] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_host_name_has_no_scheme_port_or_path() {
        assert_eq!(host_name("Jobs.example.com").as_deref(), Ok("Jobs.example.com"));
        for wrong in ["", "http://jobs", "jobs:3001", "jobs/", "*", "a b"] {
            assert!(host_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_of_redis_keep_their_values() {
        for unit in ["", "b", "k", "kb", "m", "mb", "g", "gb"] {
            for text in [format!("3{unit}"), format!("3{}", unit.to_uppercase())] {
                assert_eq!(bytes(&text), Ok(wire::parse_bytes(&text).unwrap()), "{text}");
            }
        }
    }

    #[test]
    fn cores_are_numbers_and_ranges() {
        #[track_caller]
        fn check(text: &str, expected: Option<&[usize]>) {
            assert_eq!(cores(text).ok().map(|cores| cores.0), expected.map(<[usize]>::to_vec), "{text:?}");
        }
        check("0", Some(&[0]));
        check("0,2-5", Some(&[0, 2, 3, 4, 5]));
        check("3,1", Some(&[3, 1]));
        for wrong in ["", "a", "5-2", "1,,2", "1-", "-1", "1,0-2", "0-4000000000"] {
            check(wrong, None);
        }
    }

    #[test]
    fn parses_durations_and_rejects_invalid_ones() {
        #[track_caller]
        fn check(text: &str, expected_ms: Option<u64>) {
            assert_eq!(span(text).ok(), expected_ms.map(Duration::from_millis), "{text:?}");
        }
        check("10", Some(10_000));
        check("10s", Some(10_000));
        check("500ms", Some(500));
        check("2m", Some(120_000));
        check("24h", Some(86_400_000));
        for wrong in ["", "s", "-1s", "10y", "ten"] {
            check(wrong, None);
        }
    }
}
