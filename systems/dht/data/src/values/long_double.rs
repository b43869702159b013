//! The number type of INCRBYFLOAT: an x87 `long double` with a 64-bit mantissa, as Redis uses.
//!
//! Rust has no such type, and with the 53 bits of an `f64`, `0.1 + 0.2` would print as `0.30000000000000004`. This module therefore
//! implements parsing, addition and formatting. Each operation rounds once, to nearest with ties to even (IEEE 754 double extended). An
//! input may have 5,119 digits or be as large as 2^16383, so its digits are held in a [`BigNatural`].

mod big_natural;

use big_natural::BigNatural;
use core::fmt::NumBuffer;

/// A finite number or an infinity.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LongDouble {
    negative: bool,
    /// The magnitude is `mantissa` × 2^`exponent`. The top bit is set unless the number is zero.
    mantissa: u64,
    exponent: i32,
    infinite: bool,
}

/// The maximum length of an input in bytes, as in Redis.
const TEXT_MAX: usize = 5119;
/// Numbers of at least 2^16384 overflow.
const TOP_MAX: i32 = 16_384;
/// Numbers below 2^-16446 underflow.
const TOP_MIN: i32 = -16_446;
/// If the magnitude of a decimal exponent exceeds this limit, the number is out of range whatever its nonzero digits are, because an input
/// has at most `TEXT_MAX` digits.
const POWER_MAX: i64 = 20_000;
/// 10^18 is below 2^60, so a quotient of 128 bits by such a scale has more bits than rounding needs.
const SHORT_DIGITS: usize = 18;
/// Digits written after the point.
const DIGITS: u32 = 17;

impl PartialOrd for LongDouble {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        // The mantissa is normalized, so the exponent and then the mantissa order the magnitudes.
        let ordinal = |number: &Self| {
            let magnitude = match number.mantissa {
                _ if number.infinite => i128::MAX,
                0 => 0,
                mantissa => (i128::from(number.exponent) - i128::from(i32::MIN)) << 64 | i128::from(mantissa),
            };
            if number.negative { -magnitude } else { magnitude }
        };
        Some(ordinal(self).cmp(&ordinal(other)))
    }
}

impl PartialEq for LongDouble {
    fn eq(&self, other: &Self) -> bool {
        self.partial_cmp(other).is_some_and(core::cmp::Ordering::is_eq)
    }
}

impl LongDouble {
    const ZERO: Self = Self { negative: false, mantissa: 0, exponent: 0, infinite: false };

    /// The largest finite number.
    pub(crate) const MAX: Self = Self { mantissa: u64::MAX, exponent: TOP_MAX - 64, ..Self::ZERO };

    pub(crate) const fn negated(self) -> Self {
        Self { negative: !self.negative, ..self }
    }

    pub(crate) const fn is_finite(self) -> bool {
        !self.infinite
    }

    /// Parses a decimal number, a hexadecimal number with the prefix `0x`, or `inf`. Returns `None` for any other text,
    /// and for a number that overflows or underflows.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > TEXT_MAX {
            return None;
        }
        let (negative, rest) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            rest => (false, rest),
        };
        if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
            return Some(Self { negative, infinite: true, ..Self::ZERO });
        }
        let magnitude = match rest {
            [b'0', b'x' | b'X', digits @ ..] => hexadecimal(digits)?,
            digits => decimal(digits)?,
        };
        Some(Self { negative, ..magnitude })
    }

    /// Returns the sum, or `None` if it is not finite.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        if self.infinite || other.infinite {
            return None;
        }
        if self.mantissa == 0 || other.mantissa == 0 {
            let negative = self.negative && other.negative;
            return Some(match (self.mantissa, other.mantissa) {
                (0, 0) => Self { negative, ..Self::ZERO },
                (0, _) => other,
                (_, _) => self,
            });
        }
        // Both mantissas are normalized, so a higher exponent means a larger magnitude. 62 extra bits hold the low bits
        // of the smaller operand, and the last of them is a sticky bit.
        let (high, low) = if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        let above = u128::from(high.mantissa) << 62;
        let below = shifted_right(u128::from(low.mantissa) << 62, (high.exponent - low.exponent) as u32);
        let exponent = high.exponent - 62;
        let (negative, sum) = if high.negative == low.negative {
            (high.negative, above + below)
        } else if above >= below {
            (high.negative, above - below)
        } else {
            (low.negative, below - above)
        };
        if sum == 0 {
            return Some(Self::ZERO);
        }
        Self::rounded(sum, exponent).map(|number| Self { negative, ..number })
    }

    /// Formats the number as Redis does: 17 decimal places with trailing zeros removed, and never an exponent.
    pub(crate) fn text(self) -> String {
        let sign = if self.negative && (self.mantissa != 0 || self.infinite) { "-" } else { "" };
        if self.infinite {
            return format!("{sign}inf");
        }
        if self.exponent >= 0 {
            let mut whole = BigNatural::from(u128::from(self.mantissa));
            whole.shift_left(self.exponent as u32);
            return format!("{sign}{}", whole.decimal());
        }
        // The product is below 2^121, so it is exact.
        let scaled = u128::from(self.mantissa) * 10_u128.pow(DIGITS);
        let rounded = rounded_right(scaled, self.exponent.unsigned_abs());
        let one = 10_u128.pow(DIGITS);
        let [mut whole, mut fraction] = [NumBuffer::new(), NumBuffer::new()];
        // Adding `one` keeps the leading zeros of the fraction.
        let fraction = ((one + rounded % one) as u64).format_into(&mut fraction)[1..].trim_end_matches('0');
        match (((rounded / one) as u64).format_into(&mut whole), fraction) {
            ("0", "") => "0".into(),
            (whole, "") => [sign, whole].concat(),
            (whole, fraction) => [sign, whole, ".", fraction].concat(),
        }
    }

    /// Rounds `bits` × 2^`exponent` to the nearest number, or returns `None` if it is out of range. `bits` must not be
    /// 0, and its last bit may be a sticky bit.
    fn rounded(bits: u128, exponent: i32) -> Option<Self> {
        let length = 128 - bits.leading_zeros() as i32;
        let (mantissa, exponent) = if length <= 64 {
            ((bits as u64) << (64 - length), exponent - (64 - length))
        } else {
            let cut = (length - 64) as u32;
            let rounded = rounded_right(bits, cut);
            match u64::try_from(rounded) {
                Ok(mantissa) => (mantissa, exponent + cut as i32),
                // Rounding carried into the next power of two.
                Err(_) => (1 << 63, exponent + cut as i32 + 1),
            }
        };
        let top = exponent + 64;
        (top <= TOP_MAX && top > TOP_MIN).then_some(Self {
            negative: false,
            mantissa,
            exponent,
            infinite: false,
        })
    }
}

/// Shifts right, and sets the last (sticky) bit if any nonzero bit was shifted out.
fn shifted_right(bits: u128, by: u32) -> u128 {
    if by >= 127 {
        return u128::from(bits != 0);
    }
    let dropped = bits & ((1 << by) - 1);
    (bits >> by) | u128::from(dropped != 0)
}

/// Shifts right, rounding to nearest with ties to even.
fn rounded_right(bits: u128, by: u32) -> u128 {
    if by == 0 {
        return bits;
    }
    if by > 127 {
        return 0;
    }
    let (whole, dropped, half) = (bits >> by, bits & ((1 << by) - 1), 1 << (by - 1));
    whole + u128::from(dropped > half || (dropped == half && whole & 1 == 1))
}

/// The digits before and after the point, and the exponent.
struct Parts<'a> {
    whole: &'a [u8],
    fraction: &'a [u8],
    power: i64,
}

fn parts(text: &[u8], is_digit: fn(&u8) -> bool, mark: u8) -> Option<Parts<'_>> {
    let run = |text: &[u8]| text.iter().take_while(|byte| is_digit(byte)).count();
    let (whole, rest) = text.split_at(run(text));
    let (fraction, rest) = match rest {
        [b'.', rest @ ..] => rest.split_at(run(rest)),
        rest => (&rest[..0], rest),
    };
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let power = match rest {
        [] => 0,
        [letter, digits @ ..] if letter.eq_ignore_ascii_case(&mark) => power(digits)?,
        _ => return None,
    };
    Some(Parts { whole, fraction, power })
}

/// Parses an exponent, clamping its magnitude to twice `POWER_MAX`.
fn power(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let power =
        digits.iter().fold(0_i64, |power, digit| (power * 10 + i64::from(digit - b'0')).min(POWER_MAX * 2));
    Some(if negative { -power } else { power })
}

fn decimal(text: &[u8]) -> Option<LongDouble> {
    let Parts { whole, fraction, power } = parts(text, u8::is_ascii_digit, b'e')?;
    if power == 0 && whole.len() <= SHORT_DIGITS && fraction.len() <= SHORT_DIGITS {
        return short_decimal(whole, fraction);
    }
    let mut digits = BigNatural::default();
    whole.iter().chain(fraction).for_each(|digit| digits.push_digit(u32::from(digit - b'0'), 10));
    if digits.is_zero() {
        return Some(LongDouble::ZERO);
    }
    let power = power - fraction.len() as i64;
    if power.abs() > POWER_MAX {
        return None;
    }
    let mut scale = BigNatural::from(1);
    scale.push_digit(0, 10_u32.pow((power.abs() % 9) as u32));
    for _ in 0..power.abs() / 9 {
        scale.push_digit(0, 1_000_000_000);
    }
    if power >= 0 {
        let (bits, exponent) = digits.times(&scale).leading_bits();
        return LongDouble::rounded(bits, exponent);
    }
    let (bits, exponent) = digits.divided(&scale);
    LongDouble::rounded(bits, exponent)
}

/// Converts at most [`SHORT_DIGITS`] digits on each side of the point.
fn short_decimal(whole: &[u8], fraction: &[u8]) -> Option<LongDouble> {
    let digits = whole.iter().chain(fraction).fold(0, |number, digit| 10 * number + u128::from(digit - b'0'));
    if digits == 0 {
        return Some(LongDouble::ZERO);
    }
    let shift = digits.leading_zeros();
    let (dividend, scale) = (digits << shift, u128::from(10_u64.pow(fraction.len() as u32)));
    LongDouble::rounded((dividend / scale) | u128::from(!dividend.is_multiple_of(scale)), -(shift as i32))
}

fn hexadecimal(text: &[u8]) -> Option<LongDouble> {
    let Parts { whole, fraction, power } = parts(text, u8::is_ascii_hexdigit, b'p')?;
    let mut digits = BigNatural::default();
    for byte in whole.iter().chain(fraction) {
        digits.push_digit(char::from(*byte).to_digit(16)?, 16);
    }
    if digits.is_zero() {
        return Some(LongDouble::ZERO);
    }
    let (bits, exponent) = digits.leading_bits();
    let exponent = i64::from(exponent) + power - 4 * fraction.len() as i64;
    LongDouble::rounded(bits, i32::try_from(exponent).ok()?)
}

#[cfg(test)]
mod tests;
