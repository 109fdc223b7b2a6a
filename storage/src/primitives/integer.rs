//! Recognises the strings that are stored as integers.

/// Longest decimal form of an `i64`.
pub(crate) const INT_DIGITS: usize = 20;

/// Parses `bytes` if they are the canonical decimal form of an `i64`.
#[inline]
pub(crate) fn canonical_int(bytes: &[u8]) -> Option<i64> {
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let is_plausible = matches!(digits, [b'1'..=b'9', ..]) || bytes == b"0";
    if !is_plausible || bytes.len() > INT_DIGITS {
        return None;
    }
    let magnitude = digits.iter().try_fold(0_u64, |n, digit| {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            None
        } else {
            n.checked_mul(10)?.checked_add(u64::from(digit))
        }
    })?;
    if digits.len() < bytes.len() {
        0_i64.checked_sub_unsigned(magnitude)
    } else {
        i64::try_from(magnitude).ok()
    }
}
