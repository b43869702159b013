//! Parses scores as Redis does with `strtod`. Decimal numbers, hexadecimal numbers and infinities are accepted, but NaN is not.

/// Parses a score, an increment or a weight. Returns `None` if the text contains white space, or if the number overflows to infinity or
/// underflows to zero.
#[inline]
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    if let Some(integer) = wire::resp::integer(text) {
        return Some(integer as f64);
    }
    parse_number(text).filter(|number| number.is_in_range).map(|number| number.value)
}

/// Parses one end of a range of scores. Redis is more lenient here than for a score: the text may begin with white space, and everything
/// after a NUL byte is ignored. An empty text is zero, and a number that is out of range becomes zero or an infinity.
pub(super) fn parse_limit(text: &[u8]) -> Option<f64> {
    let text = text.split(|byte| *byte == 0).next()?;
    if text.is_empty() {
        return Some(0.0);
    }
    let spaces = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    parse_number(&text[spaces..]).map(|number| number.value)
}

struct Number {
    value: f64,
    is_in_range: bool,
}

fn parse_number(text: &[u8]) -> Option<Number> {
    let text = str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (value, digits) = match unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) {
        Some(rest) => {
            let (digits, exponent) = rest.split_once(['p', 'P']).unwrap_or((rest, "0"));
            let magnitude = hexadecimal(digits, parse_exponent(exponent)?)?;
            (if text.starts_with('-') { -magnitude } else { magnitude }, digits)
        }
        None => {
            (text.parse().ok().filter(|value: &f64| !value.is_nan())?, unsigned.split(['e', 'E']).next()?)
        }
    };
    let has_nonzero_digit = || digits.bytes().any(|byte| byte.is_ascii_hexdigit() && byte != b'0');
    let is_in_range =
        (value.is_finite() && value != 0.0) || digits.starts_with(['i', 'I']) || !has_nonzero_digit();
    Some(Number { value, is_in_range })
}

/// Parses a binary exponent. The exponent is clamped to ±2^40. This does not change the result, because such an exponent makes every
/// nonzero mantissa overflow or underflow.
fn parse_exponent(text: &str) -> Option<i64> {
    const MAGNITUDE_MAX: i64 = 1 << 40;
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let magnitude = digits.parse().unwrap_or(MAGNITUDE_MAX).min(MAGNITUDE_MAX);
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// Returns `digits` × 2^`exponent`, where the hexadecimal digits may contain a point.
fn hexadecimal(digits: &str, mut exponent: i64) -> Option<f64> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut mantissa = 0_u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa >> 60 == 0 {
            mantissa = mantissa << 4 | digit;
        } else {
            // The mantissa has no room for this digit. Rounding only needs to know whether any dropped digit is nonzero. That is recorded
            // in the mantissa's lowest bit (a sticky bit), which lies below the rounding position.
            mantissa |= u64::from(digit != 0);
            exponent += 4;
        }
    }
    Some(rounded(mantissa, exponent - 4 * fraction.len() as i64))
}

/// Rounds `mantissa` × 2^`exponent` to the nearest double, with ties to even.
fn rounded(mantissa: u64, exponent: i64) -> f64 {
    const FRACTION_BITS: i64 = 52;
    /// The exponent of the smallest subnormal number.
    const UNIT_MIN: i64 = -1074;
    let Some(top_bit) = mantissa.checked_ilog2() else { return 0.0 };
    let top = exponent + i64::from(top_bit);
    if top >= i64::from(f64::MAX_EXP) {
        return f64::INFINITY;
    }
    if top < UNIT_MIN - 1 {
        return 0.0;
    }
    let unit = (top - FRACTION_BITS).max(UNIT_MIN);
    // The upper 64 bits of `fixed` hold the number as a multiple of 2^`unit`, which is the value of the result's last bit. The lower 64
    // bits hold the remainder.
    let fixed = u128::from(mantissa) << (64 + exponent - unit);
    let (units, remainder) = ((fixed >> 64) as u64, fixed as u64);
    let rounds_up = remainder > 1 << 63 || (remainder == 1 << 63 && units % 2 == 1);
    // The implicit leading bit in `units` is deliberately not masked off. Like a carry from rounding up, it increments the exponent field,
    // which gives the correct exponent.
    f64::from_bits((((unit - UNIT_MIN) as u64) << FRACTION_BITS) + units + u64::from(rounds_up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_parsed_as_by_strtod() {
        let valid = [
            ("+1.e2", 100.0),
            ("-.5", -0.5),
            ("0e999", 0.0),
            ("-Infinity", f64::NEG_INFINITY),
            ("5e-324", 5e-324),
            ("-0X1.8p+1", -3.0),
            ("0x.1", 0.0625),
            ("0x1.8p-1075", 5e-324),
            ("0x1.fffffffffffffp1023", f64::MAX),
            ("0x1.00000000000008", 1.0),
            ("0x1.00000000000008000001", 1.0 + f64::EPSILON),
        ];
        for (text, score) in valid {
            assert_eq!(parse_score(text.as_bytes()), Some(score), "{text}");
        }
        for text in ["nan", "1 ", " ", "1e", "0x", "0x1p", "0x-1", "--1", "infinit"] {
            assert_eq!([parse_score(text.as_bytes()), parse_limit(text.as_bytes())], [None; 2], "{text}");
        }
    }

    #[test]
    fn limits_accept_more_than_scores() {
        let infinity = f64::INFINITY;
        let limits = [
            ("", 0.0),
            ("\x0b 1", 1.0),
            ("2\0x", 2.0),
            ("1e999", infinity),
            ("1e-999", 0.0),
            ("0x1p-1075", 0.0),
        ];
        for (text, limit) in limits.into_iter().chain([("0x1.fffffffffffff8p1023", infinity)]) {
            assert_eq!(
                [parse_score(text.as_bytes()), parse_limit(text.as_bytes())],
                [None, Some(limit)],
                "{text}"
            );
        }
    }
}
