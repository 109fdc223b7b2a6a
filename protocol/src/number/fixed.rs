//! Fixed-point formatting with four decimals, as used for geo distances.

use super::Itoa;

/// Scale factor for four decimals.
const SCALE: u64 = 10_000;

/// Appends `x` with four decimals, rounding ties to even. Saturates if the scaled value exceeds an `i64`.
pub fn write_fixed(out: &mut Vec<u8>, x: f64) {
    let scaled = (x * SCALE as f64).round_ties_even() as i64;
    if scaled < 0 {
        out.push(b'-');
    }
    let (int_part, frac_part) = (scaled.unsigned_abs() / SCALE, scaled.unsigned_abs() % SCALE);
    out.extend_from_slice(Itoa::new().format(int_part).as_bytes());
    out.push(b'.');
    // Adding `SCALE` pads the decimals with leading zeros; the extra digit is dropped.
    let mut digits = Itoa::new();
    out.extend_from_slice(&digits.format(SCALE + frac_part).as_bytes()[1..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn always_writes_four_decimals() {
        for (x, text) in [
            (0.0, "0.0000"),
            (0.00004, "0.0000"),
            (0.0007, "0.0007"),
            (0.775, "0.7750"),
            (166_274.151_57, "166274.1516"),
            (-1.5, "-1.5000"),
            (12_345.999_96, "12346.0000"),
            (1e300, "922337203685477.5807"),
            (f64::NAN, "0.0000"),
        ] {
            let mut out = Vec::new();
            write_fixed(&mut out, x);
            assert_eq!(String::from_utf8_lossy(&out), text);
        }
    }
}
