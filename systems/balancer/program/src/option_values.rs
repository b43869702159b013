//! Parsers for the balancer's option values. Each error message describes the values that are accepted.

use balancer::{ClientIpFrom, KeyFrom};
use cli::options::values;
use machine::Signal;
use std::time::Duration;
use web::Network;
use wire::http::{FIELDS_CEILING, HEAD_CEILING};

/// A timeout of 100 years. It never expires in practice, but adding it to the current time does not overflow.
pub(super) const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The shortest interval that is accepted. Shorter intervals would keep replicas and name servers busy with checks and lookups.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The lowest value of `--head-max`. Hardly any request head is smaller.
const HEAD_MIN: usize = 64;

/// The lowest value of `--buffer-memory`. With less, a few ordinary transfers would exceed the budget.
const BUFFER_MEMORY_MIN: usize = 16 << 20;

/// Reads a duration for which 0 means no delay.
pub(super) fn delay(text: &str) -> Result<Duration, String> {
    values::span(text).map(|span| span.min(NEVER))
}

/// Reads a timeout for which 0 means no limit.
pub(super) fn timeout(text: &str) -> Result<Duration, String> {
    delay(text).map(|span| if span.is_zero() { NEVER } else { span })
}

/// Reads a duration of at least `INTERVAL_MIN`.
pub(super) fn interval(text: &str) -> Result<Duration, String> {
    match delay(text)? {
        span if span < INTERVAL_MIN => Err(format!("it must be at least {INTERVAL_MIN:?}")),
        span => Ok(span),
    }
}

/// Reads the size limit of a request head. For convenience, `64kb` is accepted, although the HTTP parser's maximum is one byte
/// less than that.
pub(super) fn head_size(text: &str) -> Result<usize, String> {
    match values::size(text)? {
        size if (HEAD_MIN..=HEAD_CEILING + 1).contains(&size) => Ok(size),
        _ => Err(format!("it must be between {HEAD_MIN} bytes and 64kb")),
    }
}

/// Reads the budget for the buffers of all connections.
pub(super) fn buffer_memory(text: &str) -> Result<usize, String> {
    let size = values::size(text)?;
    (size >= BUFFER_MEMORY_MIN).then_some(size).ok_or_else(|| "it must be at least 16mb".into())
}

/// Reads the limit on the number of request headers.
pub(super) fn header_count(text: &str) -> Result<usize, String> {
    let count = text.parse().ok().filter(|count| (1..=FIELDS_CEILING).contains(count));
    count.ok_or_else(|| format!("it must be a number from 1 to {FIELDS_CEILING}"))
}

/// Whether `name` is a valid HTTP header name (RFC 9110 section 5.1).
fn is_header_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

pub(super) fn header_name(text: &str) -> Result<Box<str>, String> {
    is_header_name(text).then(|| text.into()).ok_or_else(|| "write the name of a header".into())
}

/// Reads the name of a user, which also becomes the name of a directory.
pub(super) fn user_name(text: &str) -> Result<Box<str>, String> {
    let is_name =
        (1..=32).contains(&text.len()) && !text.starts_with('.') && !text.contains(['/', ':', '\0']);
    is_name.then(|| text.into()).ok_or_else(|| "write the name of a user".into())
}

/// The value of `--key`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyOption {
    /// A cookie that the balancer sets.
    Cookie,
    Request(KeyFrom),
}

pub(super) fn key(text: &str) -> Result<KeyOption, String> {
    let from = match text.split_once(':') {
        None if text == "cookie" => return Ok(KeyOption::Cookie),
        None if text == "request-id" => KeyFrom::RequestId,
        None if text == "path" => KeyFrom::Path,
        None if text == "client-ip" => KeyFrom::ClientIp,
        Some(("header", name)) if is_header_name(name.trim()) => KeyFrom::Header(name.trim().into()),
        _ => return Err(format!("{text:?} is not one of request-id, path, client-ip, header:NAME, cookie")),
    };
    Ok(KeyOption::Request(from))
}

pub(super) fn client_ip_from(text: &str) -> Result<ClientIpFrom, String> {
    match &*text.to_ascii_lowercase() {
        "x-forwarded-for" => Ok(ClientIpFrom::XForwardedFor),
        "forwarded" => Ok(ClientIpFrom::Forwarded),
        // nginx has the second spelling.
        "proxy-protocol" | "proxy_protocol" => Ok(ClientIpFrom::ProxyProtocol),
        name if name.contains('_') || !is_header_name(name) => Err(format!(
            "{text:?} is neither a header name without underscores, such as X-Real-IP, nor proxy-protocol"
        )),
        name => Ok(ClientIpFrom::Header(name.into())),
    }
}

/// Reads a load factor and returns it in thousandths.
pub(super) fn factor(text: &str) -> Result<u32, String> {
    let wrong = || format!("{text:?} is neither 0 nor a number from 1 to 1000, such as 1.25");
    let number: f64 = text.parse().map_err(|_| wrong())?;
    match number {
        0.0 => Ok(0),
        1.0..=1000.0 => Ok((number * 1000.0).round() as u32),
        _ => Err(wrong()),
    }
}

pub(super) fn ports(text: &str) -> Result<(u16, u16), String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Ok((first, last)),
        _ => Err(format!("{text:?} is not a range of ports such as 20000-29999")),
    }
}

pub(super) fn signal(text: &str) -> Result<Signal, String> {
    match text.trim_start_matches("SIG") {
        "INT" => Ok(Signal::Interrupt),
        "TERM" => Ok(Signal::Terminate),
        "KILL" => Ok(Signal::Kill),
        "HUP" => Ok(Signal::HangUp),
        "USR1" => Ok(Signal::User1),
        "USR2" => Ok(Signal::User2),
        _ => Err(format!("{text:?} is not one of INT, TERM, KILL, HUP, USR1, USR2")),
    }
}

/// Reads a path with an optional query. It must be valid in an HTTP request line.
pub(super) fn path(text: &str) -> Result<Box<str>, String> {
    match text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        true => Ok(text.into()),
        false => Err(format!("{text:?} is not a path such as /health")),
    }
}

/// Reads a value for the `Host` header: a name or an address, with an optional port.
pub(super) fn health_host(text: &str) -> Result<Box<str>, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_allowed) {
        true => Ok(text.into()),
        false => Err(format!("{text:?} is not a host name such as www.example.com")),
    }
}

/// Reads a host of an application: a name, `*.NAME`, `**.NAME`, an IP address or `*`.
pub(super) fn route_host(text: &str) -> Result<Box<str>, String> {
    let host = text.trim().to_ascii_lowercase();
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
        return Ok(format!("[{ip}]").into());
    }
    let host = host.strip_suffix('.').unwrap_or(&host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let name = host.strip_prefix("*.").or(host.strip_prefix("**.")).unwrap_or(host);
    if host == "*" || name.split('.').all(is_label) {
        Ok(host.into())
    } else if host.is_ascii() {
        Err("write a name such as shop.example, *.shop.example or **.shop.example, without a scheme, port or path".into())
    } else {
        Err("write an international name in its ASCII form, which begins with xn--".into())
    }
}

/// Reads the path prefix of an application, and removes a final `/` or `/*`.
pub(super) fn route_path(text: &str) -> Result<Box<str>, String> {
    let path = text.strip_suffix("/*").or(text.strip_suffix('/')).unwrap_or(text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()+,=:@".contains(&byte);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_allowed);
    match text.starts_with('/') && path.split('/').skip(1).all(is_segment) {
        true => Ok(path.into()),
        false => Err("write an ASCII prefix such as /api, without patterns or percent-encoding".into()),
    }
}

/// Inclusive ranges of HTTP status codes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statuses(pub(super) Vec<(u16, u16)>);

/// Reads a status (`200`), a range (`200-399`), or a comma-separated list of statuses and ranges.
pub(super) fn statuses(text: &str) -> Result<Statuses, String> {
    let status = |text: &str| text.trim().parse::<u16>().ok().filter(|status| (100..=599).contains(status));
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        status(first).zip(status(last)).filter(|(first, last)| first <= last)
    };
    let ranges: Option<Vec<(u16, u16)>> = text.split(',').map(range).collect();
    ranges
        .map(Statuses)
        .ok_or_else(|| format!("{text:?} is not a status, a range such as 200-399, or a list of these"))
}

/// Reads either a network such as `10.0.0.0/8`, or a single host in a form that [`values::host`] accepts.
pub(super) fn network(text: &str) -> Result<Network, String> {
    let Some((ip, prefix)) = text.split_once('/') else { return values::host(text).map(Network::from) };
    let network = ip.parse().ok().zip(prefix.parse().ok()).and_then(|(ip, prefix)| Network::new(ip, prefix));
    network.ok_or_else(|| format!("{text:?} is not a network such as 10.0.0.0/8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_values_parse_and_invalid_ones_are_refused() {
        assert_eq!(key("header:X-User"), Ok(KeyOption::Request(KeyFrom::Header("X-User".into()))));
        assert_eq!(key("path"), Ok(KeyOption::Request(KeyFrom::Path)));
        assert!(key("header:").is_err() && key("session").is_err());
        assert_eq!((factor("1.25"), factor("0")), (Ok(1250), Ok(0)));
        assert!(factor("0.5").is_err() && factor("NaN").is_err() && factor("x").is_err());
        assert_eq!(ports("20000-29999"), Ok((20_000, 29_999)));
        assert_eq!(statuses("200"), Ok(Statuses(vec![(200, 200)])));
        assert_eq!(statuses("200-299, 404"), Ok(Statuses(vec![(200, 299), (404, 404)])));
        for wrong in ["", "2xx", "99", "399-200", "200,"] {
            assert!(statuses(wrong).is_err(), "{wrong}");
        }
        assert!(path("/health?full=1").is_ok() && path("health").is_err() && path("/a b").is_err());
        assert!(health_host("www.example.com:80").is_ok() && health_host("a\r\nb").is_err());
        assert!(ports("9-8").is_err() && ports("0").is_err());
    }
}
