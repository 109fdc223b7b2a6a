//! JSON numbers, and the precisions to which floats can be rounded.

use std::cmp::Ordering;
use std::fmt;

/// A number. `1` and `1.0` are different values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Number {
    /// In the range of `i64` or of `u64`.
    Integer(i128),
    /// Finite.
    Float(f64),
}

impl Number {
    /// Returns `None` if `value` is out of range.
    pub fn integer(value: i128) -> Option<Number> {
        let range = i128::from(i64::MIN)..=i128::from(u64::MAX);
        range.contains(&value).then_some(Number::Integer(value))
    }

    /// Returns `None` if `value` is not finite.
    pub fn float(value: f64) -> Option<Number> {
        value.is_finite().then_some(Number::Float(value))
    }

    /// Converts a number in JSON syntax. Negative zero and integers that are out of range become floats.
    pub(super) fn parse(text: &[u8]) -> Option<Number> {
        let text = str::from_utf8(text).ok()?;
        let integer = text.parse().ok().filter(|_| text != "-0");
        integer
            .and_then(Number::integer)
            .or_else(|| Number::float(text.parse().ok()?))
    }

    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(value) => value as f64,
            Number::Float(value) => value,
        }
    }

    /// Returns the integer with the same value, if there is one.
    pub(super) fn to_integer(self) -> Option<Number> {
        match self {
            Number::Integer(_) => Some(self),
            Number::Float(value) => Number::integer(value as i128).filter(|_| value.fract() == 0.0),
        }
    }

    /// Passes the canonical text to `consume`. It is that of `Display`, which is several times slower.
    #[inline]
    pub(super) fn with_text<T>(self, consume: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Number::Integer(value) => consume(itoa::Buffer::new().format(value).as_bytes()),
            Number::Float(value) if has_one_shortest_form(value) => {
                consume(zmij::Buffer::new().format_finite(value).as_bytes())
            }
            Number::Float(_) => consume(self.to_string().as_bytes()),
        }
    }

    /// Appends the canonical text.
    pub fn write(self, out: &mut Vec<u8>) {
        self.with_text(|text| out.extend_from_slice(text));
    }

    /// Compares by numeric value, regardless of the type.
    pub(super) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(left), Number::Integer(right)) => Some(left.cmp(&right)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }
}

/// Whether all formatters print `value` alike. They differ in positive exponents, and where the exact decimal has 16 to
/// 18 digits, so that it can lie halfway between two shorter ones.
fn has_one_shortest_form(value: f64) -> bool {
    let bits = value.abs().to_bits();
    let decimals = 1075 - (bits >> 52) as i32 - bits.trailing_zeros().min(52) as i32;
    decimals > 25 || value.abs() * 10_f64.powi(decimals.max(0)) < 1e15
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Integer(value) => write!(f, "{value}"),
            // RedisJSON switches to an exponent one decade later than `Debug` does.
            Number::Float(value) if (1e-5..1e-4).contains(&value.abs()) => write!(f, "{value}"),
            Number::Float(value) => write!(f, "{value:?}"),
        }
    }
}

/// A binary floating-point format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    Fp16,
    Bf16,
    Fp32,
    Fp64,
}

impl Precision {
    /// Returns the nearest value of this format, or `None` on overflow.
    pub(super) fn round(self, value: f64) -> Option<f64> {
        let (fraction_bits, exponent_max) = match self {
            Precision::Fp16 => (10, 15),
            Precision::Bf16 => (7, 127),
            Precision::Fp32 => (23, 127),
            Precision::Fp64 => return Some(value),
        };
        let exponent = (value.abs().to_bits() >> 52) as i32 - 1023;
        let unit = power_of_two(exponent.max(1 - exponent_max) - fraction_bits);
        let rounded = (value / unit).round_ties_even() * unit;
        (rounded.abs() < power_of_two(exponent_max + 1)).then_some(rounded)
    }

    /// Returns the shortest decimal that rounds to `value`, which must have this format. Integers stay exact in the
    /// 16-bit formats.
    pub(super) fn shorten(self, value: f64) -> f64 {
        let shortest = match self {
            Precision::Fp32 => zmij::Buffer::new().format_finite(value as f32).parse().ok(),
            // Powers of ten are exact up to 1e22, so the quotient is the double nearest to the decimal.
            Precision::Fp16 | Precision::Bf16 if value.fract() != 0.0 && value.abs() > 1e-17 => {
                std::iter::successors(Some(10.0), |scale| Some(scale * 10.0))
                    .take(22)
                    .map(|scale: f64| (value * scale).round_ties_even() / scale)
                    .find(|candidate| self.round(*candidate) == Some(value))
            }
            Precision::Fp16 | Precision::Bf16 if value.fract() != 0.0 => (0..5)
                .filter_map(|decimals| format!("{value:.decimals$e}").parse().ok())
                .find(|candidate| self.round(*candidate) == Some(value)),
            _ => None,
        };
        shortest.unwrap_or(value)
    }

    /// Returns the exact value that `bits` have in this format.
    pub(super) fn decode(self, bits: u64) -> f64 {
        match self {
            Precision::Fp16 => {
                let fraction = (bits & 0x3ff) as f64;
                let magnitude = match (bits >> 10 & 0x1f) as i32 {
                    0 => fraction * power_of_two(-24),
                    0x1f => f64::NAN,
                    exponent => (1024.0 + fraction) * power_of_two(exponent - 25),
                };
                if bits >> 15 == 0 {
                    magnitude
                } else {
                    -magnitude
                }
            }
            Precision::Bf16 => Precision::Fp32.decode(bits << 16),
            Precision::Fp32 => f32::from_bits(bits as u32).into(),
            Precision::Fp64 => f64::from_bits(bits),
        }
    }
}

fn power_of_two(exponent: i32) -> f64 {
    f64::from_bits(((exponent + 1023) as u64) << 52)
}
