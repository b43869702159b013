//! Parses the number lines of RESP, such as `*3` and `$16777216`, from fragmented and untrusted input.
//!
//! Redis accepts a number only in canonical form, so it rejects `+5`, `05`, `-0`, spaces and values beyond 64 bits.
//! This parser does the same, so that it interprets every request as Redis does.

use memchr::memchr;

/// A number with at most this many digits cannot overflow an `i64` (10^18 < 2^63), so the loop in `number_line` needs no overflow
/// check.
const DIGITS_SAFE: usize = 18;

/// Parses an `i64` in the canonical form of Redis: an optional `-` followed by digits, without leading zeros.
pub fn integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    let mut value = 0_i64;
    for &byte in digits {
        if !byte.is_ascii_digit() {
            return None;
        }
        let digit = i64::from(byte - b'0');
        // Accumulate a negative value, because `i64::MIN` has no positive counterpart.
        value = value.checked_mul(10)?.checked_sub(digit)?;
    }
    if negative { Some(value) } else { value.checked_neg() }
}

/// Parses a number of at most three digits at the offset `at`. Nearly all counts and lengths are this short. Returns
/// the number and the offset of the next line, or `None` for any other input.
#[inline]
pub(super) fn short_number(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let digit = |byte: u8| usize::from(byte - b'0');
    match *bytes.get(at..)? {
        [a @ b'0'..=b'9', b'\r', _, ..] => Some((digit(a), at + 3)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', _, ..] => Some((digit(a) * 10 + digit(b), at + 4)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', _, ..] => {
            Some((digit(a) * 100 + digit(b) * 10 + digit(c), at + 5))
        }
        _ => None,
    }
}

/// The reason why parsing stopped without a value.
pub(super) enum ReadError<F> {
    Partial { need: usize },
    Fault(F),
}

impl<F> From<F> for ReadError<F> {
    fn from(fault: F) -> Self {
        ReadError::Fault(fault)
    }
}

/// A parsed value and the offset that follows it.
pub(super) type Read<T, F> = Result<(T, usize), ReadError<F>>;

/// Parses the number line that starts at `at`, including the `\r` and the byte after it. `faults[0]` is returned if the
/// number is invalid, and `faults[1]` if the line is longer than `line_max`. `seen` has the same meaning as in
/// [`line()`].
#[inline]
pub(super) fn number_line<F>(
    bytes: &[u8],
    at: usize,
    seen: &mut usize,
    line_max: usize,
    faults: [F; 2],
) -> Read<i64, F> {
    let mut value = 0_i64;
    let mut end = at;
    while let Some(digit) = bytes.get(end).map(|byte| byte.wrapping_sub(b'0'))
        && digit <= 9
        && end - at < DIGITS_SAFE
    {
        value = value * 10 + i64::from(digit);
        end += 1;
    }
    let plain = end == at + 1 || (end > at && bytes[at] != b'0');
    if plain && end + 1 < bytes.len() && bytes[end] == b'\r' {
        return Ok((value, end + 2));
    }
    number_line_slow(bytes, at, seen, line_max, faults)
}

#[cold]
fn number_line_slow<F>(
    bytes: &[u8],
    at: usize,
    seen: &mut usize,
    line_max: usize,
    [no_number, too_long]: [F; 2],
) -> Read<i64, F> {
    let (text, next) = line(bytes, at, seen, line_max, too_long)?;
    Ok((integer(text).ok_or(no_number)?, next))
}

/// Reads the line at `at`, including the `\r` and the byte after it. That byte should be `\n`, but as in Redis, it is
/// not checked. `seen` records how far earlier calls have searched for the `\r`, so a line that arrives byte by byte is
/// scanned only once.
#[inline]
pub(super) fn line<'a, F>(
    bytes: &'a [u8],
    at: usize,
    seen: &mut usize,
    line_max: usize,
    too_long: F,
) -> Read<&'a [u8], F> {
    let bound = bytes.len().min(at + line_max + 1);
    let start = at.max(*seen).min(bound);
    match memchr(b'\r', &bytes[start..bound]).map(|found| start + found) {
        Some(end) if end + 1 < bytes.len() => return Ok((&bytes[at..end], end + 2)),
        None if bytes.len() > at + line_max => return Err(ReadError::Fault(too_long)),
        found => *seen = found.unwrap_or(bound),
    }
    Err(ReadError::Partial { need: bytes.len() + 1 })
}

#[cfg(test)]
mod tests {
    use super::integer;

    #[test]
    fn only_canonical_integers_are_accepted() {
        let check =
            |text: &str, expected: Option<i64>| assert_eq!(integer(text.as_bytes()), expected, "{text:?}");
        check("0", Some(0));
        check("7", Some(7));
        check("-1", Some(-1));
        check("1000000", Some(1_000_000));
        check("9223372036854775807", Some(i64::MAX));
        check("-9223372036854775808", Some(i64::MIN));
        for refused in ["", "-", "+5", "05", "00", "-0", " 5", "5 ", "5x", "x", "9223372036854775808"] {
            check(refused, None);
        }
        check("-9223372036854775809", None);
        check("99999999999999999999", None);
    }
}
