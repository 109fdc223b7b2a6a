//! Replies that differ only in their numbers.

use crate::resp::Value;

/// Returns whether the replies are equal, comparing numeric strings to 17 decimals.
pub(super) fn is_near(ours: &Value, theirs: &Value) -> bool {
    agree(ours, theirs, |a, b| (a - b).abs() < 1e-17)
}

/// Returns whether the replies are equal, comparing numeric strings by value.
pub(super) fn is_same_number(ours: &Value, theirs: &Value) -> bool {
    agree(ours, theirs, |a, b| a == b)
}

fn agree(ours: &Value, theirs: &Value, are_equal: fn(f64, f64) -> bool) -> bool {
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => {
            let mut pairs = ours.iter().zip(theirs);
            ours.len() == theirs.len() && pairs.all(|(a, b)| agree(a, b, are_equal))
        }
        (Value::Bulk(a), Value::Bulk(b)) | (Value::Double(a), Value::Double(b)) => {
            let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<f64>().ok();
            let both = number(a).zip(number(b));
            a == b || both.is_some_and(|(a, b)| are_equal(a, b))
        }
        (a, b) => a == b,
    }
}
