//! Bit-exact emulation of x86's 80-bit `long double`, for INCRBYFLOAT, HINCRBYFLOAT and timeouts.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::BigUint;

use super::double::{Scaled, format_g17};
use super::{Itoa, is_hex, is_infinity, split_sign};

/// Input length limit in bytes (Redis's `MAX_LONG_DOUBLE_CHARS`).
const LONG_DOUBLE_CHARS: usize = 5 * 1024;
/// Bits of mantissa of x86's extended precision.
const MANTISSA_BITS: u64 = 64;
/// Exponent of the last mantissa bit of the largest finite long double, and of the smallest normal one.
const EXPONENT_MAX: i64 = 16383 - 63;
const EXPONENT_MIN: i64 = -16382 - 63;
/// Decimal places in INCRBYFLOAT replies.
const DECIMALS: u32 = 17;
/// Significant digits needed to distinguish all doubles.
const DIGITS: i32 = 17;
/// Fast path limits: the most digits that fit in 128 bits, and the highest power of five that fits in 63.
const FAST_DIGITS_MAX: usize = 38;
const FAST_POWER_MAX: usize = 27;

/// A finite number of x86's extended precision: `mantissa * 2^exponent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LongDouble {
    negative: bool,
    /// The highest bit is set, except for zero and subnormals.
    mantissa: u64,
    exponent: i64,
}

/// The error for a value that is not finite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Infinite;

impl LongDouble {
    /// Zero, which has no sign here.
    pub const ZERO: Self = LongDouble {
        negative: false,
        mantissa: 0,
        exponent: 0,
    };
    /// The largest finite value.
    pub const MAX: Self = LongDouble {
        negative: false,
        mantissa: u64::MAX,
        exponent: EXPONENT_MAX,
    };
    /// The most negative finite value.
    pub const MIN: Self = LongDouble {
        negative: true,
        ..Self::MAX
    };

    /// Parses like `strtold`. Returns `None` for invalid syntax, surrounding whitespace, infinity, overflow or
    /// underflow.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() >= LONG_DOUBLE_CHARS {
            return None;
        }
        let (negative, body) = split_sign(text);
        if let Some(number) = Self::parse_short(negative, body) {
            return Some(number);
        }
        let (numerator, denominator, exponent) = if is_hex(body) {
            parse_hex(&body[2..])?
        } else {
            parse_decimal(body)?
        };
        let is_zero = numerator == BigUint::ZERO;
        let number = Self::round(negative, numerator, denominator, exponent).ok()?;
        (is_zero || number.mantissa != 0).then_some(number)
    }

    /// Fast path for short decimals without an exponent. Returns `None` if the general parser is needed.
    fn parse_short(negative: bool, body: &[u8]) -> Option<Self> {
        if body.len() > FAST_DIGITS_MAX {
            return None;
        }
        let (mut number, mut digits, mut point) = (0_u128, 0, None);
        for byte in body {
            match byte {
                b'0'..=b'9' => {
                    number = number * 10 + u128::from(byte - b'0');
                    digits += 1;
                }
                b'.' if point.is_none() => point = Some(digits),
                _ => return None,
            }
        }
        let decimals = digits - point.unwrap_or(digits);
        if digits == 0 || decimals > FAST_POWER_MAX {
            return None;
        }
        if number == 0 {
            return Some(Self::ZERO);
        }
        // 10^decimals = 5^decimals * 2^decimals.
        let fives = u128::from(5_u64.pow(decimals as u32));
        let shift = number.leading_zeros();
        let scaled = number << shift;
        let (quotient, rest) = (scaled / fives, scaled % fives);
        let exponent = -(i64::from(shift) + decimals as i64);
        Self::nearest(negative, quotient, rest != 0, exponent).ok()
    }

    /// Whether the text is an infinity, which `strtold` reads too.
    pub fn is_infinity(text: &[u8]) -> bool {
        is_infinity(split_sign(text).1)
    }

    /// Returns the rounded sum.
    ///
    /// # Errors
    /// The sum is not finite.
    pub fn plus(self, other: Self) -> Result<Self, Infinite> {
        let exponent = self.exponent.min(other.exponent);
        let distance = self.exponent.max(other.exponent) - exponent;
        if distance < i64::from(u64::BITS) {
            let scaled =
                |number: Self| u128::from(number.mantissa) << (number.exponent - exponent) as u32;
            let (a, b) = (scaled(self), scaled(other));
            return match self.negative == other.negative {
                true => Self::nearest(self.negative, a + b, false, exponent),
                false if a >= b => Self::nearest(self.negative, a - b, false, exponent),
                false => Self::nearest(other.negative, b - a, false, exponent),
            };
        }
        let scaled =
            |number: Self| BigUint::from(number.mantissa) << (number.exponent - exponent) as u64;
        let (a, b) = (scaled(self), scaled(other));
        let one = BigUint::from(1_u8);
        if self.negative == other.negative {
            return Self::round(self.negative, a + b, one, exponent);
        }
        if a >= b {
            Self::round(self.negative, a - b, one, exponent)
        } else {
            Self::round(other.negative, b - a, one, exponent)
        }
    }

    /// Returns the rounded difference.
    ///
    /// # Errors
    /// The difference is not finite.
    pub fn minus(self, other: Self) -> Result<Self, Infinite> {
        self.plus(LongDouble {
            negative: !other.negative,
            ..other
        })
    }

    /// Returns an integer with the same ordering: the exponent above the mantissa, as in the hardware format.
    fn sort_key(self) -> i128 {
        let magnitude = match self.mantissa {
            0 => 0,
            mantissa => (i128::from(self.exponent - EXPONENT_MIN) << 64) | i128::from(mantissa),
        };
        if self.negative { -magnitude } else { magnitude }
    }

    /// Returns `ceil(self * 1000)`, saturating at the limits of `i64`.
    pub fn ceil_thousandths(self) -> i64 {
        let limit = if self.negative { i64::MIN } else { i64::MAX };
        let (thousand, one) = (BigUint::from(1000_u16), BigUint::from(1_u8));
        let product = thousand * BigUint::from(self.mantissa);
        let Ok(product) = Self::round(self.negative, product, one, self.exponent) else {
            return limit;
        };
        let (int_part, is_inexact) = match u32::try_from(-product.exponent) {
            Ok(shift) => {
                let int_part = product.mantissa.checked_shr(shift).unwrap_or(0);
                let back = int_part.checked_shl(shift).unwrap_or(0);
                (i128::from(int_part), back != product.mantissa)
            }
            Err(_) if product.exponent >= 64 => return limit,
            Err(_) => (i128::from(product.mantissa) << product.exponent, false),
        };
        let ceiling = match self.negative {
            true => -int_part,
            false => int_part + i128::from(is_inexact),
        };
        i64::try_from(ceiling).unwrap_or(limit)
    }

    /// Truncates towards zero. Returns `None` on overflow.
    pub fn to_i64(self) -> Option<i64> {
        let int_part = match u32::try_from(-self.exponent) {
            Ok(shift) => self.mantissa.checked_shr(shift).unwrap_or(0),
            Err(_) if self.mantissa == 0 => 0,
            Err(_) => return None,
        };
        match self.negative {
            true => 0_i64.checked_sub_unsigned(int_part),
            false => i64::try_from(int_part).ok(),
        }
    }

    /// Appends the number with 17 digits, as C's `%.17Lg` prints it.
    pub fn write_g17(self, out: &mut Vec<u8>) {
        if self.mantissa == 0 {
            return format_g17(out, false, "0", 0);
        }
        // Estimate the decimal exponent; it may be one too low.
        let bits = (self.exponent + i64::from(self.mantissa.ilog2())) as f64;
        let mut power = (bits * std::f64::consts::LOG10_2).floor() as i32;
        let mut digits = self.div_pow10(power - DIGITS + 1).to_string();
        if digits.len() as i32 > DIGITS {
            power += 1;
            digits = self.div_pow10(power - DIGITS + 1).to_string();
        }
        format_g17(out, self.negative, &digits, power);
    }

    /// Fast path for `div_pow10(-DECIMALS)`. Returns `None` if 128 bits are not enough.
    fn to_fixed_point(self) -> Option<u128> {
        let scaled = u128::from(self.mantissa) * const { 10_u128.pow(DECIMALS) };
        let shift = u32::try_from(-self.exponent).ok()?;
        let int_part = scaled.checked_shr(shift)?;
        let (twice_rest, one) = ((scaled - (int_part << shift)) * 2, 1 << shift);
        Some(int_part + u128::from(twice_rest > one || (twice_rest == one && int_part % 2 == 1)))
    }

    /// Divides by `10^power` and rounds to the nearest integer, ties to even.
    fn div_pow10(self, power: i32) -> BigUint {
        let ten = BigUint::from(10_u8).pow(power.unsigned_abs());
        let two = BigUint::from(1_u8) << self.exponent.unsigned_abs();
        let (mut numerator, mut denominator) = (BigUint::from(self.mantissa), BigUint::from(1_u8));
        match power > 0 {
            true => denominator *= ten,
            false => numerator *= ten,
        }
        match self.exponent < 0 {
            true => denominator *= two,
            false => numerator *= two,
        }
        let int_part = &numerator / &denominator;
        let twice = (numerator - &int_part * &denominator) << 1_u8;
        match twice.cmp(&denominator) {
            Ordering::Less => int_part,
            Ordering::Equal if !int_part.bit(0) => int_part,
            Ordering::Equal | Ordering::Greater => int_part + 1_u8,
        }
    }

    /// Rounds `number * 2^exponent` to the nearest value. `is_inexact` means that the true value is slightly
    /// larger.
    fn nearest(
        negative: bool,
        number: u128,
        is_inexact: bool,
        exponent: i64,
    ) -> Result<Self, Infinite> {
        if number == 0 {
            return Ok(Self::ZERO);
        }
        // Normalize, which leaves at least 64 bits to round off.
        let shift = number.leading_zeros();
        let (number, mut exponent) = (number << shift, exponent - i64::from(shift));
        let dropped_bits = i64::from(u64::BITS).max(EXPONENT_MIN - exponent);
        exponent += dropped_bits;
        let dropped_bits = u32::try_from(dropped_bits).unwrap_or(u32::MAX);
        let mut mantissa = number.checked_shr(dropped_bits).unwrap_or(0);
        let rest = number - mantissa.checked_shl(dropped_bits).unwrap_or(0);
        let half = 1_u128.checked_shl(dropped_bits - 1).unwrap_or(u128::MAX);
        if rest > half || (rest == half && (is_inexact || mantissa % 2 == 1)) {
            mantissa += 1;
        }
        if mantissa > u128::from(u64::MAX) {
            mantissa >>= 1;
            exponent += 1;
        }
        if exponent > EXPONENT_MAX {
            return Err(Infinite);
        }
        Ok(LongDouble {
            negative,
            mantissa: mantissa as u64,
            exponent,
        })
    }

    /// Rounds `numerator / denominator * 2^exponent` to the nearest value.
    fn round(
        negative: bool,
        numerator: BigUint,
        denominator: BigUint,
        exponent: i64,
    ) -> Result<Self, Infinite> {
        if numerator == BigUint::ZERO {
            return Ok(Self::ZERO);
        }
        // Scale so that the quotient has two bits for rounding beyond the mantissa, which is shorter for subnormals.
        let excess = numerator.bits() as i64 - denominator.bits() as i64;
        let mut shift = MANTISSA_BITS as i64 + 2 - excess;
        shift = shift.min(exponent - EXPONENT_MIN + 2);
        let (scaled, divisor) = if shift >= 0 {
            (numerator << shift as u64, denominator)
        } else {
            (numerator, denominator << (-shift) as u64)
        };
        let quotient = &scaled / &divisor;
        let is_inexact = &quotient * &divisor != scaled;
        let (mut exponent, dropped_bits) = (
            exponent - shift,
            (quotient.bits() as i64 - MANTISSA_BITS as i64).max(0),
        );
        let dropped_bits = dropped_bits.max(EXPONENT_MIN - exponent).max(0) as u64;
        exponent += dropped_bits as i64;
        let mut mantissa = &quotient >> dropped_bits;
        if dropped_bits > 0 {
            let rest = &quotient - (&mantissa << dropped_bits);
            let half = BigUint::from(1_u8) << (dropped_bits - 1);
            let is_odd = mantissa.bit(0);
            if rest > half || (rest == half && (is_inexact || is_odd)) {
                mantissa += 1_u8;
            }
        }
        if mantissa.bits() > MANTISSA_BITS {
            mantissa >>= 1_u8;
            exponent += 1;
        }
        if exponent > EXPONENT_MAX {
            return Err(Infinite);
        }
        let mantissa = u64::try_from(&mantissa).map_err(|_| Infinite)?;
        Ok(LongDouble {
            negative,
            mantissa,
            exponent,
        })
    }
}

impl From<i64> for LongDouble {
    fn from(number: i64) -> Self {
        let magnitude = number.unsigned_abs();
        if magnitude == 0 {
            return LongDouble::ZERO;
        }
        let shift = magnitude.leading_zeros();
        LongDouble {
            negative: number < 0,
            mantissa: magnitude << shift,
            exponent: -i64::from(shift),
        }
    }
}

impl TryFrom<f64> for LongDouble {
    type Error = Infinite;

    /// Converts a finite double exactly.
    fn try_from(number: f64) -> Result<Self, Infinite> {
        if !number.is_finite() {
            return Err(Infinite);
        }
        let Scaled { fraction, exponent } = Scaled::of(number.abs());
        Self::nearest(number < 0.0, fraction.into(), false, exponent.into())
    }
}

impl Ord for LongDouble {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for LongDouble {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for LongDouble {
    /// `%.17Lf` without trailing zeros.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut buffer = Itoa::new();
        let digits = match self.to_fixed_point() {
            Some(number) => buffer.format(number),
            None => &self.div_pow10(-DECIMALS.cast_signed()).to_string(),
        };
        if self.negative && digits != "0" {
            f.write_str("-")?;
        }
        let (int_part, decimals) = digits.split_at(digits.len().saturating_sub(DECIMALS as usize));
        f.write_str(if int_part.is_empty() { "0" } else { int_part })?;
        let leading_zeros = DECIMALS as usize - decimals.len();
        match decimals.trim_end_matches('0') {
            "" => Ok(()),
            decimals => write!(
                f,
                ".{decimals:0>width$}",
                width = leading_zeros + decimals.len()
            ),
        }
    }
}

/// Parses a decimal with an optional point and exponent into `(numerator, denominator, binary exponent)`.
fn parse_decimal(body: &[u8]) -> Option<(BigUint, BigUint, i64)> {
    let e = body
        .iter()
        .position(|byte| matches!(byte, b'e' | b'E'))
        .unwrap_or(body.len());
    let exponent = if e < body.len() {
        parse_exponent(&body[e + 1..])?
    } else {
        0
    };
    let (digits, decimals) = point(&body[..e], |byte| byte.is_ascii_digit())?;
    let number = BigUint::parse_bytes(&digits, 10)?;
    // Beyond this every number is infinite or zero; within it the powers stay small.
    let power = (exponent - decimals).clamp(-6000 - digits.len() as i64, 6000);
    let ten = BigUint::from(10_u8).pow(power.unsigned_abs() as u32);
    let one = BigUint::from(1_u8);
    Some(if power >= 0 {
        (number * ten, one, 0)
    } else {
        (number, ten, 0)
    })
}

/// Parses hexadecimal digits with an optional point and binary exponent.
fn parse_hex(body: &[u8]) -> Option<(BigUint, BigUint, i64)> {
    let p = body
        .iter()
        .position(|byte| matches!(byte, b'p' | b'P'))
        .unwrap_or(body.len());
    let exponent = if p < body.len() {
        parse_exponent(&body[p + 1..])?
    } else {
        0
    };
    let (digits, decimals) = point(&body[..p], |byte| byte.is_ascii_hexdigit())?;
    let number = BigUint::parse_bytes(&digits, 16)?;
    let exponent = (exponent - 4 * decimals).clamp(-40_000, 40_000);
    Some((number, BigUint::from(1_u8), exponent))
}

/// Parses a hexadecimal float to the nearest double, saturating to infinity or zero. Returns `None` for invalid syntax.
pub(super) fn parse_hex_double(body: &[u8]) -> Option<f64> {
    let (number, _, exponent) = parse_hex(body)?;
    if number == BigUint::ZERO {
        return Some(0.0);
    }
    let dropped_bits = number.bits() as i64 - i64::from(f64::MANTISSA_DIGITS);
    let lowest = exponent.saturating_add(dropped_bits).max(-1074);
    let shift = lowest - exponent;
    let mantissa = match u64::try_from(shift) {
        Ok(shift) => shr_rounded(number.clone(), shift),
        Err(_) => number.clone() << shift.unsigned_abs(),
    };
    // The mantissa is at most 2^53, so it converts exactly. It is scaled by 2^lowest in two steps, because computing
    // that power at once could overflow or underflow.
    let mantissa = u64::try_from(&mantissa).ok()? as f64;
    let half = (lowest / 2).clamp(-1100, 1100) as i32;
    let rest = (lowest - i64::from(half)).clamp(-1100, 1100) as i32;
    Some(mantissa * 2_f64.powi(half) * 2_f64.powi(rest))
}

/// Returns `number / 2^shift`, rounded to the nearest integer, ties to even.
fn shr_rounded(number: BigUint, shift: u64) -> BigUint {
    let Some(below) = shift.checked_sub(1) else {
        return number;
    };
    let int_part = &number >> shift;
    let rest = number - (&int_part << shift);
    let half = BigUint::from(1_u8) << below;
    if rest > half || (rest == half && int_part.bit(0)) {
        int_part + 1_u8
    } else {
        int_part
    }
}

/// Returns the digits without the point, and the number of fractional digits.
fn point(body: &[u8], is_digit: impl Fn(&u8) -> bool) -> Option<(Vec<u8>, i64)> {
    let point = body.iter().position(|byte| *byte == b'.');
    let digits: Vec<u8> = body
        .iter()
        .copied()
        .enumerate()
        .filter(|(i, _)| Some(*i) != point)
        .map(|(_, byte)| byte)
        .collect();
    let is_number = !digits.is_empty() && digits.iter().all(is_digit);
    let decimals = point.map_or(0, |point| (body.len() - point - 1) as i64);
    is_number.then_some((digits, decimals))
}

fn parse_exponent(text: &[u8]) -> Option<i64> {
    let (negative, digits) = split_sign(text);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let magnitude = digits.iter().fold(0_i64, |n, digit| {
        (n * 10 + i64::from(digit - b'0')).min(100_000)
    });
    Some(if negative { -magnitude } else { magnitude })
}

#[cfg(test)]
mod tests;
