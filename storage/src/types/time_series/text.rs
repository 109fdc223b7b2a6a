//! The text of a value in RESP2.

/// Smaller integers are written out in full.
const PLAIN_LIMIT: f64 = 1e16;

/// Appends the shortest digits of `value` in Redis's notation: `12.5`, but `1E-1` and `1.2E17`.
pub fn format_value(value: f64, out: &mut Vec<u8>) {
    if value.is_nan() {
        return out.extend_from_slice(b"NaN");
    }
    if value.is_sign_negative() {
        out.push(b'-');
    }
    let magnitude = value.abs();
    if magnitude.is_infinite() {
        return out.extend_from_slice(b"Infinity");
    }
    if magnitude < PLAIN_LIMIT && magnitude == magnitude as u64 as f64 {
        return out.extend_from_slice(itoa::Buffer::new().format(magnitude as u64).as_bytes());
    }
    // Most measurements have few decimals. Up to 15 digits, text that reads back as the value is also its shortest.
    let thousandths = (magnitude * 1000.0 + 0.5) as i64;
    if (1.0..1e12).contains(&magnitude) && thousandths as f64 / 1000.0 == magnitude {
        out.extend_from_slice(itoa::Buffer::new().format(thousandths / 1000).as_bytes());
        let fraction = (thousandths % 1000) as u32;
        let digit = |unit: u32| b'0' + (fraction / unit % 10) as u8;
        out.extend_from_slice(&[b'.', digit(100), digit(10), digit(1)]);
        let zeros =
            usize::from(fraction.is_multiple_of(10)) + usize::from(fraction.is_multiple_of(100));
        return out.truncate(out.len() - zeros);
    }
    let mut buffer = zmij::Buffer::new();
    let text = buffer.format_finite(magnitude);
    if (1.0..PLAIN_LIMIT).contains(&magnitude) {
        return out.extend_from_slice(text.as_bytes());
    }
    // The text has one digit before its point, as in `0.05` or `1.5e-9`.
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let zeros = digits.clone().take_while(|digit| *digit == b'0').count();
    let exponent = exponent
        .parse::<isize>()
        .expect("an exponent is an integer")
        - zeros as isize;
    let start = out.len();
    out.extend(digits.skip(zeros));
    let decimals = out.len() - start - 1;
    if exponent != decimals as isize {
        if decimals > 0 {
            out.insert(start + 1, b'.');
        }
        out.push(b'E');
        out.extend_from_slice(itoa::Buffer::new().format(exponent).as_bytes());
    }
}
