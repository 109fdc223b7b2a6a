//! A report section as a sequence of named fields, in INFO order.

use std::fmt;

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
        self.text(&format!("{name}_human"), &human(bytes));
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
            Value::Ratio(number) => write!(f, "{number:.2}"),
            Value::Percentage(number) => write!(f, "{number:.2}%"),
            Value::Seconds(number) => write!(f, "{number:.6}"),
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
    format!("{value:.2}{}", UNITS[unit - 1])
}

#[cfg(test)]
mod tests {
    use super::human;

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
