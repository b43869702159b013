//! An arbitrary-precision natural number, with the operations needed to parse and format decimals.

/// A natural number, stored as 32-bit limbs, least significant first, without leading zeros.
#[derive(Clone, Debug, Default)]
pub(super) struct BigNatural {
    limbs: Vec<u32>,
}

/// The bits that a division computes: 64 for the mantissa, and a few for rounding.
const QUOTIENT_BITS: u32 = 70;

impl From<u128> for BigNatural {
    fn from(number: u128) -> Self {
        let mut big = Self { limbs: (0..4).map(|limb| (number >> (32 * limb)) as u32).collect() };
        big.trim();
        big
    }
}

impl BigNatural {
    pub(super) fn is_zero(&self) -> bool {
        self.limbs.is_empty()
    }

    /// Multiplies by `base` and adds `digit`.
    pub(super) fn push_digit(&mut self, digit: u32, base: u32) {
        let mut carry = u64::from(digit);
        for limb in &mut self.limbs {
            let product = u64::from(*limb) * u64::from(base) + carry;
            (*limb, carry) = (product as u32, product >> 32);
        }
        if carry > 0 {
            self.limbs.push(carry as u32);
        }
    }

    pub(super) fn times(&self, other: &Self) -> Self {
        let mut limbs = vec![0_u32; self.limbs.len() + other.limbs.len()];
        for (at, one) in self.limbs.iter().enumerate() {
            let mut carry = 0;
            for (offset, two) in other.limbs.iter().enumerate() {
                let sum = u64::from(*one) * u64::from(*two) + u64::from(limbs[at + offset]) + carry;
                (limbs[at + offset], carry) = (sum as u32, sum >> 32);
            }
            limbs[at + other.limbs.len()] = carry as u32;
        }
        let mut product = Self { limbs };
        product.trim();
        product
    }

    pub(super) fn shift_left(&mut self, by: u32) {
        if self.is_zero() {
            return;
        }
        let mut carry = 0;
        for limb in &mut self.limbs {
            let wide = (u64::from(*limb) << (by % 32)) | carry;
            (*limb, carry) = (wide as u32, wide >> 32);
        }
        if carry > 0 {
            self.limbs.push(carry as u32);
        }
        self.limbs.splice(0..0, core::iter::repeat_n(0, (by / 32) as usize));
    }

    /// Returns the top three limbs followed by a sticky bit, and the binary exponent of that result. The sticky bit is set if any lower
    /// limb is non-zero, so that the caller can round correctly.
    pub(super) fn leading_bits(&self) -> (u128, i32) {
        let from = self.limbs.len().saturating_sub(3);
        let top = self.limbs[from..].iter().rev().fold(0_u128, |top, limb| (top << 32) | u128::from(*limb));
        let rest = self.limbs[..from].iter().any(|limb| *limb != 0);
        ((top << 1) | u128::from(rest), from as i32 * 32 - 1)
    }

    /// Returns the quotient's leading bits followed by a sticky bit for the remainder, and the binary exponent of the
    /// result.
    pub(super) fn divided(&self, by: &Self) -> (u128, i32) {
        let (mut rest, mut divisor) = (self.clone(), by.clone());
        // Align the operands, so that one of the quotient's first two bits is set.
        let shift = rest.bits() as i32 - divisor.bits() as i32;
        if shift >= 0 {
            divisor.shift_left(shift as u32)
        } else {
            rest.shift_left(shift.unsigned_abs())
        }
        let mut quotient = 0_u128;
        for _ in 0..QUOTIENT_BITS {
            quotient <<= 1;
            if rest.at_least(&divisor) {
                rest.subtract(&divisor);
                quotient |= 1;
            }
            rest.shift_left(1);
        }
        (quotient << 1 | u128::from(!rest.is_zero()), shift - QUOTIENT_BITS as i32)
    }

    pub(super) fn decimal(mut self) -> String {
        const NINE_DIGITS: u64 = 1_000_000_000;
        let mut groups = Vec::new();
        while !self.is_zero() {
            let mut rest = 0;
            for limb in self.limbs.iter_mut().rev() {
                let wide = (rest << 32) | u64::from(*limb);
                (*limb, rest) = ((wide / NINE_DIGITS) as u32, wide % NINE_DIGITS);
            }
            self.trim();
            groups.push(rest);
        }
        let Some(first) = groups.pop() else { return "0".into() };
        let mut digits = first.to_string();
        groups.iter().rev().for_each(|group| digits += &format!("{group:09}"));
        digits
    }

    fn bits(&self) -> usize {
        self.limbs.last().map_or(0, |top| self.limbs.len() * 32 - top.leading_zeros() as usize)
    }

    fn at_least(&self, other: &Self) -> bool {
        let by_length = self.limbs.len().cmp(&other.limbs.len());
        by_length.then_with(|| self.limbs.iter().rev().cmp(other.limbs.iter().rev())).is_ge()
    }

    /// Subtracts `other`, which must not be greater than `self`.
    fn subtract(&mut self, other: &Self) {
        let mut borrow = 0;
        for (at, limb) in self.limbs.iter_mut().enumerate() {
            let taken = i64::from(*limb) - i64::from(other.limbs.get(at).copied().unwrap_or(0)) - borrow;
            *limb = taken as u32;
            borrow = i64::from(taken < 0);
        }
        self.trim();
    }

    fn trim(&mut self) {
        while self.limbs.last() == Some(&0) {
            self.limbs.pop();
        }
    }
}
