//! Converts a double to decimal with Loitsch's Grisu2 algorithm.
//!
//! The digits always parse back to the same double, but they are sometimes not the shortest or the closest. Redis uses
//! Grisu2, so a better algorithm would make our replies differ from those of Redis. For the same reason, do not change
//! the table of cached powers of ten or the way in which `scale_for` chooses a power: both affect the digits.

/// The number `significand` × 10^`exponent`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    pub(super) significand: u64,
    pub(super) exponent: i32,
}

/// The cached powers of ten have the exponents `POWER_MIN`, `POWER_MIN + POWER_STEP` and so on.
const POWER_MIN: i32 = -348;
const POWER_STEP: i32 = 8;
const POWER_COUNT: usize = 87;
/// The cached powers of ten. Each is stored as a rounded 64-bit mantissa and a binary exponent.
const POWERS: [(u64, i32); POWER_COUNT] = {
    let mut powers = [(0, 0); POWER_COUNT];
    let mut index = 0;
    while index < POWER_COUNT {
        powers[index] = power_of_ten(POWER_MIN + POWER_STEP * index as i32);
        index += 1;
    }
    powers
};

/// Returns 10^`power` as a 64-bit mantissa and a binary exponent. The intermediate values have 120 bits, so that their
/// accumulated rounding errors do not affect the 64 bits of the result.
const fn power_of_ten(mut power: i32) -> (u64, i32) {
    let (mut mantissa, mut exponent) = (1_u128 << 119, -119);
    while power != 0 {
        (mantissa, exponent) =
            if power > 0 { (mantissa * 10, exponent) } else { (mantissa * 16 / 10, exponent - 4) };
        let excess = mantissa.ilog2() - 119;
        (mantissa, exponent) = (mantissa >> excess, exponent + excess as i32);
        power -= power.signum();
    }
    (((mantissa + (1 << 55)) >> 56) as u64, exponent + 56)
}

/// Chooses the cached power of ten by which to multiply a number with a 64-bit mantissa and the binary exponent
/// `exponent`. The upper 64 bits of the product must have 32 to 60 fractional bits. Returns the mantissa of the power,
/// its decimal exponent, and the number of fractional bits.
fn scale_for(exponent: i32) -> (u64, i32, u32) {
    let estimate = (f64::from(-exponent - POWER_COUNT as i32) * core::f64::consts::LOG10_2) as i32;
    let mut index = (estimate - POWER_MIN) / POWER_STEP;
    loop {
        let (mantissa, power_exponent) = POWERS[index as usize];
        match -(exponent + power_exponent + 64) {
            61.. => index += 1,
            ..32 => index -= 1,
            bits => return (mantissa, POWER_MIN + POWER_STEP * index, bits as u32),
        }
    }
}

/// Converts `value`, which must be positive and finite, to decimal digits and a decimal exponent.
pub(super) fn to_decimal(value: f64) -> Decimal {
    const LEADING_BIT: u64 = 1 << 52;
    let fraction = value.to_bits() % LEADING_BIT;
    let (mantissa, exponent) = match (value.to_bits() / LEADING_BIT) as i32 {
        0 => (fraction, -1074),
        biased => (LEADING_BIT + fraction, biased - 1075),
    };
    // `below` and `above` lie halfway between `value` and its two neighbouring doubles. Every number between these
    // bounds parses to `value`. All three numbers are multiplied by 4, so that the bounds are integers.
    let middle = 4 * mantissa;
    let below = if mantissa == LEADING_BIT { middle - 1 } else { middle - 2 };
    let above = middle + 2;
    let shift = above.leading_zeros();
    let (power, power_exponent, bits) = scale_for(exponent - 2 - shift as i32);
    let scale = |number: u64| ((u128::from(number << shift) * u128::from(power) + (1 << 63)) >> 64) as u64;
    // The interval is narrowed by the possible error of the multiplication.
    let (lower, upper) = (scale(below) + 1, scale(above) - 1);
    let digits = shortest(upper, upper - lower, upper - scale(middle), bits);
    Decimal { exponent: digits.exponent - power_exponent, ..digits }
}

/// Returns the decimal with the fewest digits in the interval from `upper - width` to `upper`. It first drops as many
/// digits of `upper` as the interval allows. It then lowers the last digit to get as close as possible to
/// `upper - target`, which is the value being converted. `upper`, `width` and `target` are fixed-point numbers with
/// `bits` fractional bits.
fn shortest(upper: u64, mut width: u64, mut target: u64, bits: u32) -> Decimal {
    let one = 1 << bits;
    let (mut significand, mut exponent) = (upper >> bits, 0);
    // `rest` is the part of `upper` that was cut off, and `unit` is the value of the last digit.
    let (mut rest, mut unit) = (upper % one, one);
    if rest <= width {
        while significand >= 10 && rest + significand % 10 * unit <= width {
            rest += significand % 10 * unit;
            (significand, exponent, unit) = (significand / 10, exponent + 1, unit * 10);
        }
    } else {
        while rest >= width {
            (rest, width, target) = (rest * 10, width * 10, target * 10);
            (significand, exponent) = (significand * 10 + (rest >> bits), exponent - 1);
            rest &= one - 1;
        }
    }
    while rest < target
        && width - rest >= unit
        && (rest + unit < target || target - rest > rest + unit - target)
    {
        significand -= 1;
        rest += unit;
    }
    Decimal { significand, exponent }
}
