//! Formats a double exactly as Redis 7.4 does, without allocating.

mod grisu;

use core::fmt::NumBuffer;
use grisu::Decimal;

/// Whole numbers up to this magnitude are written as integers.
const INTEGER_MAX: f64 = (1_u64 << 62) as f64;
/// The size of the text buffer in bytes. The longest text has a sign, 18 digits and 7 zeros.
const TEXT_MAX: usize = 32;

/// Calls `write` with the text of `value`.
#[inline]
pub(super) fn with_text(value: f64, write: impl FnOnce(&[u8])) {
    let integer = value as i64;
    // Compare the bits and not the values, so that negative zero is not written as the integer 0.
    if (integer as f64).to_bits() == value.to_bits() && value.abs() <= INTEGER_MAX {
        write(integer.format_into(&mut NumBuffer::new()).as_bytes());
    } else {
        let text = Text::of(value);
        write(&text.bytes[..text.length]);
    }
}

struct Text {
    bytes: [u8; TEXT_MAX],
    length: usize,
}

impl Text {
    fn of(value: f64) -> Self {
        let mut text = Self { bytes: [b'0'; TEXT_MAX], length: 0 };
        if value.is_sign_negative() && !value.is_nan() {
            text.push(b"-");
        }
        match value.abs() {
            0.0 => text.push(b"0"),
            f64::INFINITY => text.push(b"inf"),
            magnitude if magnitude.is_nan() => text.push(b"nan"),
            magnitude => text.push_decimal(grisu::to_decimal(magnitude)),
        }
        text
    }

    fn push(&mut self, bytes: &[u8]) {
        self.bytes[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    fn push_zeros(&mut self, count: i32) {
        self.length += count as usize;
    }

    /// Chooses between plain and scientific notation by the rules of Redis.
    fn push_decimal(&mut self, Decimal { significand, exponent }: Decimal) {
        let mut buffer = NumBuffer::new();
        let digits = significand.format_into(&mut buffer).as_bytes();
        let before_point = digits.len() as i32 + exponent;
        let scientific = before_point - 1;
        if (0..8).contains(&exponent) {
            self.push(digits);
            self.push_zeros(exponent);
        } else if exponent > 0 || (exponent <= -7 && scientific.abs() >= 4) {
            self.push_with_point(digits, 1);
            self.push(if scientific < 0 { b"e" } else { b"e+" });
            self.push(scientific.format_into(&mut NumBuffer::new()).as_bytes());
        } else if before_point > 0 {
            self.push_with_point(digits, before_point as usize);
        } else {
            self.push(b"0.");
            self.push_zeros(-before_point);
            self.push(digits);
        }
    }

    fn push_with_point(&mut self, digits: &[u8], before_point: usize) {
        let (whole, fraction) = digits.split_at(before_point);
        self.push(whole);
        if !fraction.is_empty() {
            self.push(b".");
            self.push(fraction);
        }
    }
}
