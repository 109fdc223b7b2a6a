//! All Redis-compatible number parsing and formatting.
//!
//! Doubles are formatted as in Redis 7.2 and later: integers up to 2^62 exactly, other values with Grisu2. INCRBYFLOAT
//! and HINCRBYFLOAT use x86's 80-bit `long double`, which [`LongDouble`] emulates bit for bit: a 64-bit mantissa, round
//! to nearest with ties to even, and 17 decimals in output.

mod double;
mod fixed;
mod long_double;

pub use itoa::Buffer as Itoa;

pub use self::double::{write_double, write_double_g17, write_shortest};
pub use self::fixed::write_fixed;
pub use self::long_double::{Infinite, LongDouble};
use crate::before_nul;

/// Parses a canonical decimal `i64` like Redis's `string2ll`: no plus sign, leading zeros, spaces or `-0`.
#[inline]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if digits.len() > 19 || !(matches!(digits, [b'1'..=b'9', ..]) || text == b"0") {
        return None;
    }
    let magnitude = digits.iter().try_fold(0_u64, |n, digit| {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            None
        } else {
            Some(n * 10 + u64::from(digit))
        }
    })?;
    if digits.len() < text.len() {
        0_i64.checked_sub_unsigned(magnitude)
    } else {
        i64::try_from(magnitude).ok()
    }
}

/// Parses a `u64` like C's `strtoull`, accepting leading whitespace, a sign and leading zeros, and stopping at a NUL.
/// Canonical negative numbers are rejected, as in Redis.
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    let text = before_nul(text);
    if let Some(number) = parse_i64(text) {
        return u64::try_from(number).ok();
    }
    let (is_negative, digits) = split_sign(text.trim_ascii_start());
    let is_number = digits.first().is_some_and(u8::is_ascii_digit);
    let digits = std::str::from_utf8(digits).ok().filter(|_| is_number)?;
    let number: u64 = digits.parse().ok()?;
    Some(match is_negative {
        true => number.wrapping_neg(),
        false => number,
    })
}

/// Parses a decimal, hexadecimal or infinite double like Redis's `string2d`. Rejects whitespace, NaN, overflow and
/// underflow.
pub fn parse_double(text: &[u8]) -> Option<f64> {
    let value = read_double(text)?;
    let (_, body) = split_sign(text);
    let is_out_of_range =
        (value.is_infinite() && !is_infinity(body)) || (value == 0.0 && !is_zero(body));
    (!is_out_of_range).then_some(value)
}

/// Parses a score range bound like C's `strtod`: leading whitespace is skipped, an empty string is zero, and
/// out-of-range values become infinity or zero. Stops at a NUL and rejects NaN.
pub fn parse_bound(text: &[u8]) -> Option<f64> {
    let text = before_nul(text);
    if text.is_empty() {
        return Some(0.0);
    }
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let start = text.iter().position(|byte| !is_blank(byte))?;
    read_double(&text[start..])
}

/// Parses a double, saturating to infinity or zero. Rejects NaN.
fn read_double(text: &[u8]) -> Option<f64> {
    let (negative, body) = split_sign(text);
    if is_hex(body) {
        let magnitude = long_double::parse_hex_double(&body[2..])?;
        return Some(if negative { -magnitude } else { magnitude });
    }
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!value.is_nan()).then_some(value)
}

fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

fn is_infinity(body: &[u8]) -> bool {
    body.eq_ignore_ascii_case(b"inf") || body.eq_ignore_ascii_case(b"infinity")
}

fn is_hex(body: &[u8]) -> bool {
    matches!(body, [b'0', b'x' | b'X', _, ..])
}

/// Returns whether all mantissa digits of a valid number are zero.
fn is_zero(body: &[u8]) -> bool {
    let (mantissa, exponent_mark) = match is_hex(body) {
        true => (&body[2..], b'p'),
        false => (body, b'e'),
    };
    mantissa
        .iter()
        .take_while(|byte| byte.to_ascii_lowercase() != exponent_mark)
        .all(|byte| matches!(byte, b'0' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsigned_numbers_are_read_as_strtoull_reads_them() {
        for (text, number) in [
            ("0", 0),
            (" +07", 7),
            ("-0", 0),
            ("4\0x", 4),
            ("18446744073709551615", u64::MAX),
            ("-18446744073709551615", 1),
        ] {
            assert_eq!(parse_u64(text.as_bytes()), Some(number), "{text}");
        }
        for bad in [
            "",
            "\0",
            "-1",
            "-1\0",
            "+",
            "++1",
            "1 ",
            "0x1",
            "18446744073709551616",
        ] {
            assert_eq!(parse_u64(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn doubles_are_read_as_strtod_reads_them() {
        for (text, value) in [
            ("1", Some(1.0)),
            ("+1.5e3", Some(1500.0)),
            (".5", Some(0.5)),
            ("5.", Some(5.0)),
            ("0x10", Some(16.0)),
            ("-0x1p-2", Some(-0.25)),
            ("Inf", Some(f64::INFINITY)),
            ("-infinity", Some(f64::NEG_INFINITY)),
            ("0x1.00000000000008p0", Some(1.0)),
            ("0x1.000000000000080001p0", Some(1.0 + f64::EPSILON)),
            ("0x1.8p-1074", Some(1e-323)),
            ("0x.8p-1074", None),
            ("0x1p1024", None),
            ("0x0p9999", Some(0.0)),
            ("0x", None),
            ("0x1p", None),
            ("0xp1", None),
            ("nan", None),
            ("", None),
            (" 1", None),
            ("1 ", None),
            ("1e400", None),
            ("1e-400", None),
            ("1e", None),
            (".", None),
            ("1_0", None),
        ] {
            assert_eq!(parse_double(text.as_bytes()), value, "{text}");
        }
    }

    #[test]
    fn bounds_allow_leading_whitespace_and_saturate() {
        for (text, value) in [
            ("", Some(0.0)),
            ("+1.5e3", Some(1500.0)),
            ("5.", Some(5.0)),
            ("-Infinity", Some(f64::NEG_INFINITY)),
            ("1e400", Some(f64::INFINITY)),
            ("-1e400", Some(f64::NEG_INFINITY)),
            ("1e-400", Some(0.0)),
            ("0x10", Some(16.0)),
            ("-0x1p5000", Some(f64::NEG_INFINITY)),
            ("0x1p-5000", Some(0.0)),
            (" 1", Some(1.0)),
            ("\t\n\u{b}\u{c}\r -0x1", Some(-1.0)),
            ("2\0x", Some(2.0)),
            ("nan", None),
            (" ", None),
            ("- 1", None),
            ("1 ", None),
            ("0x", None),
            ("1e", None),
            ("-", None),
            (".", None),
        ] {
            assert_eq!(parse_bound(text.as_bytes()), value, "{text}");
        }
        assert_eq!(parse_bound(b"\xff"), None);
    }

    #[test]
    fn rejects_non_canonical_integers() {
        let limits = ["9223372036854775807", "-9223372036854775808"];
        assert_eq!(
            limits.map(|text| parse_i64(text.as_bytes())),
            [Some(i64::MAX), Some(i64::MIN)]
        );
        for text in [
            "",
            "-",
            "+1",
            "01",
            "-0",
            "1 ",
            "9223372036854775808",
            "-9223372036854775809",
            "1a",
            "99999999999999999999",
        ] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text}");
        }
    }
}
