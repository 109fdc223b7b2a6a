//! A report section as a sequence of named fields, in INFO order.

use std::fmt;

use almandine_protocol::number::Itoa;

/// A number that is both an INFO field and a metric.
#[derive(Debug, Clone, Copy)]
pub struct Figure {
    pub name: &'static str,
    pub help: &'static str,
    pub value: u64,
}

/// A sink for the fields of a section.
pub trait Fields {
    /// Writes one field.
    fn field(&mut self, name: &str, value: Value<'_>);

    /// Writes an integer field.
    fn number(&mut self, name: &str, value: u64) {
        self.field(name, Value::Count(value));
    }

    /// Writes several integer fields.
    fn numbers(&mut self, fields: &[(&str, u64)]) {
        for (name, value) in fields {
            self.number(name, *value);
        }
    }

    fn text(&mut self, name: &str, value: &str) {
        self.field(name, Value::Text(value));
    }

    /// Writes a size in bytes, followed by its `_human` field.
    fn size(&mut self, name: &str, bytes: u64) {
        self.number(name, bytes);
        self.text(&[name, "_human"].concat(), &human(bytes));
    }
}

/// The value of a field.
#[derive(Debug, Clone, Copy)]
pub enum Value<'a> {
    Count(u64),
    Integer(i64),
    /// Printed with two decimals.
    Ratio(f64),
    /// Printed with two decimals and a percent sign.
    Percentage(f64),
    /// Printed with microsecond precision.
    Seconds(f64),
    /// Printed as `ok` or `err`.
    Status(bool),
    Text(&'a str),
    /// Lazily formatted text.
    Formatted(fmt::Arguments<'a>),
}

impl Value<'_> {
    /// Returns the numeric value, or `None` for text.
    pub fn as_number(self) -> Option<f64> {
        match self {
            Value::Count(number) => Some(number as f64),
            Value::Integer(number) => Some(number as f64),
            Value::Ratio(number) | Value::Percentage(number) | Value::Seconds(number) => {
                Some(number)
            }
            Value::Status(is_ok) => Some(f64::from(u8::from(is_ok))),
            Value::Text(_) | Value::Formatted(_) => None,
        }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Count(number) => write!(f, "{number}"),
            Value::Integer(number) => write!(f, "{number}"),
            Value::Ratio(number) => Fixed::<2>(*number).fmt(f),
            Value::Percentage(number) => write!(f, "{}%", Fixed::<2>(*number)),
            Value::Seconds(number) => Fixed::<6>(*number).fmt(f),
            Value::Status(is_ok) => f.write_str(if *is_ok { "ok" } else { "err" }),
            Value::Text(text) => f.write_str(text),
            Value::Formatted(text) => write!(f, "{text}"),
        }
    }
}

/// Formats a size in human-readable form, such as `1.50M`.
pub fn human(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["K", "M", "G", "T", "P", "E"];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let unit = (bytes.ilog2() / 10) as usize;
    let value = bytes as f64 / (1u64 << (10 * unit)) as f64;
    format!("{}{}", Fixed::<2>(value), UNITS[unit - 1])
}

/// Prints like `{:.DECIMALS}`, but with integer arithmetic where that rounds the same way.
struct Fixed<const DECIMALS: usize>(f64);

impl<const DECIMALS: usize> fmt::Display for Fixed<DECIMALS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = const { 10_u64.pow(DECIMALS as u32) };
        let scaled = self.0 * scale as f64;
        let rounded = (scaled + 0.5) as u64;
        // Below 10^12 the product is off by less than 0.001, which matters only near a tie.
        let is_exact =
            scaled.is_sign_positive() && scaled < 1e12 && (scaled - rounded as f64).abs() < 0.499;
        if !is_exact {
            return write!(f, "{:.*}", DECIMALS, self.0);
        }
        let mut digits = Itoa::new();
        f.write_str(digits.format(rounded / scale))?;
        f.write_str(".")?;
        // Adding `scale` pads the decimals with zeros.
        f.write_str(&digits.format(scale + rounded % scale)[1..])
    }
}

#[cfg(test)]
mod tests {
    use super::{Fixed, human};

    #[test]
    fn fixed_point_matches_standard_formatting() {
        let mut rng = almandine_storage::Rng::new(1);
        for _ in 0..5_000 {
            let whole = (rng.bits() >> rng.below(64)) as f64;
            for number in [whole / 1e3, whole / 1e7, whole / 1024.0, -whole, f64::NAN] {
                assert_eq!(Fixed::<2>(number).to_string(), format!("{number:.2}"));
                assert_eq!(Fixed::<6>(number).to_string(), format!("{number:.6}"));
            }
        }
    }

    #[test]
    fn human_sizes_have_two_decimals() {
        for (bytes, text) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00K"),
            (746_032, "728.55K"),
            (25_276_510_208, "23.54G"),
            (u64::MAX, "16.00E"),
        ] {
            assert_eq!(human(bytes), text);
        }
    }
}
