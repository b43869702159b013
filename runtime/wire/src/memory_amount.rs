//! Parses memory sizes in the notation of Redis, for options and CONFIG SET.

/// Parses a size such as `1000`, `100mb` or `1g`. As in Redis, k, m and g are powers of 1,000, and kb, mb and gb are
/// powers of 1,024.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|each: char| each.is_ascii_alphabetic());
    let number: u64 = digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let unit = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_redis_units() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("100", Some(100)),
            ("1k", Some(1_000)),
            ("1KB", Some(1_024)),
            ("500mb", Some(500 << 20)),
            ("2g", Some(2_000_000_000)),
            ("1gB", Some(1 << 30)),
            ("1xb", None),
            ("abc", None),
            ("-1", None),
            ("+1", None),
            ("", None),
            ("99999999999999999999", None),
            ("99999999999gb", None),
        ] {
            assert_eq!(parse_bytes(text), bytes, "{text}");
        }
    }
}
