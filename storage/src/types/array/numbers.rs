//! Formats array elements that Redis stores as doubles, which it does only when they print back to the same text.

/// Returns the string that Redis stored as this double.
pub(crate) fn format_double(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    // Integers that fit in 64 bits print exactly; other values use the shortest form that round-trips.
    if number.fract() == 0.0 && number.abs() < 9_223_372_036_854_775_808.0 {
        return format!("{number:.1}");
    }
    let shortest = format!("{:e}", number.abs());
    let (mantissa, power) = shortest.split_once('e').unwrap_or((&shortest, "0"));
    let power: i32 = power.parse().unwrap_or(0);
    let digits = mantissa.replace('.', "");
    let sign = if number < 0.0 { "-" } else { "" };
    // The power of ten of the last digit.
    match power + 1 - digits.len() as i32 {
        last @ 0.. if last <= 7 => format!("{sign}{digits}{}.0", "0".repeat(last as usize)),
        last @ ..0 if last > -7 || power.abs() < 4 => number.to_string(),
        _ if power < 0 => format!("{sign}{mantissa}e{power}"),
        _ => format!("{sign}{mantissa}e+{power}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_doubles_like_redis() {
        for (number, text) in [
            (0.0, "0.0"),
            (-0.0, "-0.0"),
            (3.5, "3.5"),
            (100.25, "100.25"),
            (0.30000000000000004, "0.30000000000000004"),
            (3.3333333333333335, "3.3333333333333335"),
            (0.09999999999999998, "0.09999999999999998"),
            (1e16, "10000000000000000.0"),
            (123_456_789_012_345_664.0, "123456789012345664.0"),
            (9_999_999_999_999_996_000_000.0, "9999999999999996000000.0"),
            (1e21, "1e+21"),
            (-1.5e20, "-1.5e+20"),
            (1e-7, "1e-7"),
            (9.999999999999999e-6, "9.999999999999999e-6"),
            (f64::INFINITY, "inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(format_double(number), text);
        }
    }
}
