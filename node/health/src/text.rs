//! Quantities and lists in the texts of findings.

use std::fmt::Display;

/// Joins the first few items with commas.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    const SHOWN: usize = 6;
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(SHOWN).map(|it| it.to_string())).join(", ");
    match items.count() {
        0 => shown,
        rest => format!("{shown} and {rest} more"),
    }
}

/// Formats a count of a noun that has a regular plural, such as `1,024 slots`.
pub fn count(number: u64, noun: &str) -> String {
    let mut digits = number.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats a size, such as `1.5 MiB`.
pub(super) fn bytes(size: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let Some(unit) = (size.max(1).ilog2() / 10).checked_sub(1) else {
        return format!("{size} B");
    };
    let value = size as f64 / (1024_u64 << (10 * unit)) as f64;
    format!("{value:.1} {}", UNITS[unit as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_separators_and_sizes_have_units() {
        assert_eq!(
            [1, 999, 16_384, 1_000_000].map(|it| count(it, "slot")),
            ["1 slot", "999 slots", "16,384 slots", "1,000,000 slots"]
        );
        assert_eq!(
            [0, 1023, 1536, 3 << 30, u64::MAX].map(bytes),
            ["0 B", "1023 B", "1.5 KiB", "3.0 GiB", "16.0 EiB"]
        );
    }
}
