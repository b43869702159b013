//! Parses numbers, rates, sizes, durations and addresses, and formats numbers for display. Parse errors show examples
//! of valid input.

use indicatif::HumanCount;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::str::FromStr;
use std::time::Duration;

/// The longest accepted duration, which is one week.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The maximum rate, in requests per second.
const RATE_MAX: u64 = 1_000_000_000;
/// A range of IP addresses may contain at most this many addresses, which is the size of a /16 network.
const ADDRESSES_MAX: u32 = 65_536;

/// A rate in requests per second. It is never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rate {
    /// The number of requests per second, multiplied by 1000. It is an integer to avoid rounding errors.
    pub(crate) milli: u64,
}

impl Rate {
    pub(crate) fn per_second(self) -> f64 {
        self.milli as f64 / 1000.0
    }
}

/// Parses an integer such as `250`, `100k`, `1.5M` or `2G`. Digits may be separated by `_`.
pub(crate) fn count(text: &str) -> Result<u64, String> {
    let milli = thousandths(text)
        .ok_or_else(|| format!("{text:?} is not a valid number: write 250, 100k or 1.5M"))?;
    if milli.is_multiple_of(1000) { Ok(milli / 1000) } else { Err(format!("{text:?} is not an integer")) }
}

/// Parses a size in bytes, such as `32`, `4kb` or `1MiB`, as the servers do. The exceptions are `KB` and `MB` in capitals, which
/// are powers of 1,000.
pub(crate) fn size(text: &str) -> Result<usize, String> {
    let is_decimal = ["KB", "MB"].iter().any(|unit| text.trim_end().ends_with(unit));
    let bytes = manual::sizes::bytes(if is_decimal { text.trim_end().trim_end_matches('B') } else { text });
    let bytes = bytes.ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| format!("{text:?} is not a valid size: write 32, 4kb or 1MiB"))
}

/// Parses a rate such as `200k`, `1.5M` or `0.5`, with an optional `/s` or `/m` suffix.
pub(crate) fn rate(text: &str) -> Result<Rate, String> {
    let wrong = || format!("{text:?} is not a valid rate: write 200k, 1.5M, 0.5 or 1000/s");
    let (number, seconds) = match text.split_once('/') {
        None | Some((_, "s")) => (text.trim_end_matches("/s"), 1),
        Some((number, "m")) => (number, 60),
        Some(_) => return Err(wrong()),
    };
    let milli = thousandths(number).ok_or_else(wrong)? / seconds;
    if milli == 0 || milli > RATE_MAX * 1000 {
        return Err(format!("{text:?}: the rate must be between 0.001 and {RATE_MAX} per second"));
    }
    Ok(Rate { milli })
}

/// Parses a duration such as `30s`, `1.5ms`, `250us`, `2m`, `1h` or `1m30s`. The unit is required, because a bare number in a
/// limit such as `p99>5` would hardly mean seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match wire::parse_duration(text).filter(|_| text.ends_with(char::is_alphabetic)) {
        None => Err(format!("{text:?} is not a valid duration: write 30s, 1.5ms, 2m or 1m30s")),
        Some(duration) if duration > DURATION_MAX => Err(format!("{text:?} is more than a week")),
        Some(duration) => Ok(duration),
    }
}

/// Parses a percentile such as `p99` or `p99.9` into a quantile between 0 and 1.
pub(crate) fn quantile(text: &str) -> Option<f64> {
    let percent: f64 = text.strip_prefix('p')?.parse().ok()?;
    (percent > 0.0 && percent < 100.0).then(|| (percent * 1e6).round() / 1e8)
}

/// Parses a list of core numbers, such as `1` or `0,2-5`.
pub(crate) fn cores(text: &str) -> Result<Vec<usize>, String> {
    let mut cores = reactor::parse_cpu_list(text)?;
    cores.sort_unstable();
    cores.dedup();
    Ok(cores)
}

/// Parses an address and port, such as `10.0.0.2:7300` or `[::1]:7300`. A host name, as in `localhost:7300`, resolves
/// to its first address.
pub(crate) fn socket_address(text: &str) -> Result<SocketAddr, String> {
    let mut all = text.to_socket_addrs().map_err(|error| error.to_string())?;
    all.next().ok_or_else(|| "the host has no address".to_owned())
}

/// Parses comma-separated addresses and ranges, such as `127.0.0.2` or `127.0.0.2-127.0.0.9`.
pub(crate) fn ip_addresses(text: &str) -> Result<Vec<IpAddr>, String> {
    let wrong = || {
        format!("{text:?} is not a valid list of addresses: write 127.0.0.2-127.0.0.9 or 10.0.0.1,10.0.0.2")
    };
    let mut all = Vec::new();
    for part in text.split(',') {
        if let Ok(address) = part.trim().parse() {
            all.push(address);
            continue;
        }
        let (first, last) = range::<Ipv4Addr>(part).ok_or_else(wrong)?;
        let (first, last) = (u32::from(first), u32::from(last));
        if last - first >= ADDRESSES_MAX {
            return Err(wrong());
        }
        all.extend((first..=last).map(|address| IpAddr::V4(Ipv4Addr::from(address))));
    }
    Ok(all)
}

/// Parses `first-last`, or a single value that is both first and last.
fn range<T: FromStr + PartialOrd>(text: &str) -> Option<(T, T)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (T, T) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (first <= last).then_some((first, last))
}

/// Parses an inclusive range of HTTP statuses, such as `200` or `200-299`.
pub(crate) fn http_statuses(text: &str) -> Result<(u16, u16), String> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    match (from.parse::<u16>(), to.parse::<u16>()) {
        (Ok(from @ 100..), Ok(to @ ..1000)) if from <= to => Ok((from, to)),
        _ => Err(format!("{text:?} is not a valid status range: write 200 or 200-299")),
    }
}

/// Formats a duration with up to three digits and a suitable unit: `57 µs`, `1.23 ms`, `12.3 s`.
pub(crate) fn format_micros(micros: u64) -> String {
    let (value, unit) = match micros {
        0..1_000 => return format!("{micros} µs"),
        1_000..1_000_000 => (micros as f64 / 1e3, "ms"),
        _ => (micros as f64 / 1e6, "s"),
    };
    match value {
        value if value < 9.995 => format!("{value:.2} {unit}"),
        value if value < 99.95 => format!("{value:.1} {unit}"),
        value => format!("{value:.0} {unit}"),
    }
}

/// Formats a count with thousands separators: `1,234,567`.
pub(crate) fn format_count(count: u64) -> String {
    HumanCount(count).to_string()
}

/// Parses a decimal number with an optional `k`, `M` or `G` suffix, and returns the number multiplied by 1000. For example, the result for
/// `1.5` is 1500. Returns `None` if the result would not be an integer.
fn thousandths(text: &str) -> Option<u64> {
    let unit: u64 = match text.as_bytes().last()? {
        b'k' | b'K' => 1_000,
        b'm' | b'M' => 1_000_000,
        b'g' | b'G' => 1_000_000_000,
        _ => 1,
    };
    let number = if unit > 1 { &text[..text.len() - 1] } else { text };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let whole = whole.replace('_', "");
    let plain = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !plain(&whole) || !plain(part) || part.len() > 9 {
        return None;
    }
    let scale = 10u128.pow(part.len() as u32);
    let part = if part.is_empty() { 0 } else { part.parse::<u128>().ok()? };
    let exact =
        (u128::from(whole.parse::<u64>().ok()?) * scale + part).checked_mul(u128::from(unit) * 1000)?;
    u64::try_from(exact / scale).ok().filter(|_| exact.is_multiple_of(scale))
}

/// Formats a rate with at least three significant digits, unless it is below 0.1 or they are zeros.
pub(crate) fn format_rate(per_second: f64) -> String {
    let scale = match per_second {
        100.0.. => return format_count(per_second.round() as u64),
        10.0.. => 10.0,
        1.0.. => 100.0,
        _ => 1000.0,
    };
    ((per_second * scale).round() / scale).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_address_is_an_address_or_a_name_with_a_port() {
        assert_eq!(socket_address("[::1]:7300"), Ok("[::1]:7300".parse().unwrap()));
        assert!(socket_address("localhost:7300").unwrap().ip().is_loopback());
        assert!(socket_address("localhost").is_err());
    }

    #[test]
    fn counts_rates_and_sizes_are_parsed() {
        for (text, expected) in [("250", 250), ("200k", 200_000), ("1.5M", 1_500_000), ("100_000", 100_000)] {
            assert_eq!(count(text), Ok(expected), "{text}");
        }
        for refused in ["", "k", "1.5", "-1", "1e6", "5 k", "99999999999999999999G", &"9".repeat(38)] {
            assert!(count(refused).is_err(), "{refused}");
        }
        for (text, milli) in [("200k", 200_000_000), ("0.5", 500), ("1000/s", 1_000_000), ("60/m", 1_000)] {
            assert_eq!(rate(text), Ok(Rate { milli }), "{text}");
        }
        assert!(rate("0").is_err() && rate("5/h").is_err() && rate("0.0001").is_err());
        assert_eq!(
            ["32", "32B", "4KiB", "4 KiB", "4kb", "4k"].map(size),
            [32, 32, 4096, 4096, 4096, 4000].map(Ok)
        );
        assert_eq!(["4KB", "1MB", "1mb"].map(size), [4000, 1_000_000, 1 << 20].map(Ok));
        assert!(size("4 apples").is_err());
    }

    #[test]
    fn durations_are_exact() {
        let check =
            |text: &str, nanos: u64| assert_eq!(duration(text), Ok(Duration::from_nanos(nanos)), "{text}");
        check("1ms", 1_000_000);
        check("1.5ms", 1_500_000);
        check("250us", 250_000);
        check("30s", 30_000_000_000);
        check("1m30s", 90_000_000_000);
        check("0s", 0);
        for refused in ["", "30", "s", "8d", "1.2.3s", "200h"] {
            assert!(duration(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn lists_are_parsed() {
        assert_eq!(cores("0,2-4"), Ok(vec![0, 2, 3, 4]));
        assert!(cores("4-2").is_err() && cores("").is_err());
        assert_eq!(ip_addresses("127.0.0.2-127.0.0.4").map(|all| all.len()), Ok(3));
        assert_eq!(ip_addresses("::1").map(|all| all.len()), Ok(1));
        assert!(ip_addresses("127.0.0.9-127.0.0.2").is_err());
        assert!(http_statuses("200-299").is_ok());
        assert!(http_statuses("99").is_err() && http_statuses("300-200").is_err());
    }

    #[test]
    fn numbers_are_formatted_with_a_fitting_unit() {
        assert_eq!(format_micros(57), "57 µs");
        assert_eq!(format_micros(1_234), "1.23 ms");
        assert_eq!(format_micros(99_960), "100 ms");
        assert_eq!(format_micros(12_345_678), "12.3 s");
        assert_eq!(format_count(1_234_567), "1,234,567");
        assert_eq!(format_count(12), "12");
    }
}
