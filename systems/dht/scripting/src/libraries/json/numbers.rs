//! Formats numbers like C's `%g`, and parses them like `strtod`.

use mlua::{Lua, Result, Value};

/// Formats a finite number with at most `precision` significant digits, which must be at least 1.
pub(super) fn format(number: f64, precision: usize) -> String {
    let scientific = format!("{number:.*e}", precision - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("a finite number has an exponent");
    let exponent: i32 = exponent.parse().expect("the exponent is an integer");
    if (-4..precision as i32).contains(&exponent) {
        let mut fixed = format!("{number:.*}", (precision as i32 - 1 - exponent) as usize);
        fixed.truncate(trim_fraction(&fixed).len());
        fixed
    } else {
        format!("{}e{exponent:+03}", trim_fraction(mantissa))
    }
}

fn trim_fraction(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Returns whether `text` begins with a form of number that `strtod` accepts but JSON forbids.
pub(super) fn is_nonstandard(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || has_prefix(unsigned, b"inf")
        || has_prefix(unsigned, b"nan")
}

/// Parses the longest prefix of `text` that is a number. Returns its value and its length.
pub(super) fn parse_prefix(lua: &Lua, text: &[u8]) -> Result<Option<(f64, usize)>> {
    /// A double holds any integer with this many digits exactly.
    const EXACT_DIGITS: usize = 15;
    if let (digits @ [_, ..], [b',' | b']' | b'}', ..]) = text.split_at(count(text, u8::is_ascii_digit))
        && digits.len() <= EXACT_DIGITS
    {
        let integer = digits.iter().fold(0, |integer, digit| 10 * integer + i64::from(digit - b'0'));
        return Ok(Some((integer as f64, digits.len())));
    }
    let sign_len = usize::from(matches!(text, [b'+' | b'-', ..]));
    let unsigned = &text[sign_len..];
    if let Some(len) = hexadecimal_len(unsigned).or_else(|| word_len(unsigned)) {
        // These forms are rare, so they are left to Lua, which converts them with `strtod`.
        let number = lua.coerce_number(Value::String(lua.create_string(&text[..sign_len + len])?))?;
        return Ok(number.map(|number| (number, sign_len + len)));
    }
    Ok(digits_len(unsigned, u8::is_ascii_digit, b'e').and_then(|len| {
        let number = str::from_utf8(&text[..sign_len + len]).ok()?.parse().ok()?;
        Some((number, sign_len + len))
    }))
}

fn hexadecimal_len(text: &[u8]) -> Option<usize> {
    let [b'0', b'x' | b'X', digits @ ..] = text else { return None };
    Some(2 + digits_len(digits, u8::is_ascii_hexdigit, b'p')?)
}

/// Returns the length of a leading `inf`, `infinity`, `nan` or `nan(payload)`.
fn word_len(text: &[u8]) -> Option<usize> {
    if has_prefix(text, b"nan(") {
        let end = 4 + count(&text[4..], |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        if text.get(end) == Some(&b')') {
            return Some(end + 1);
        }
    }
    [&b"infinity"[..], b"inf", b"nan"].into_iter().find(|word| has_prefix(text, word)).map(<[u8]>::len)
}

/// Returns the length of leading digits with an optional point and an optional exponent.
fn digits_len(text: &[u8], is_digit: impl Fn(&u8) -> bool + Copy, exponent_letter: u8) -> Option<usize> {
    let mut len = count(text, is_digit);
    let has_point = text.get(len) == Some(&b'.');
    if has_point {
        len += 1 + count(&text[len + 1..], is_digit);
    }
    if len == usize::from(has_point) {
        return None;
    }
    if has_prefix(&text[len..], &[exponent_letter]) {
        let start = len + 1 + usize::from(matches!(text.get(len + 1), Some(b'+' | b'-')));
        let digits = count(&text[start..], u8::is_ascii_digit);
        if digits > 0 {
            len = start + digits;
        }
    }
    Some(len)
}

fn count(text: &[u8], is_wanted: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| is_wanted(byte)).count()
}

fn has_prefix(text: &[u8], prefix: &[u8]) -> bool {
    text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}
