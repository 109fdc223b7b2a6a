//! Parses the expiry options EX, PX, EXAT and PXAT and converts them to Unix time.

use almandine_catalog::{Args, CommandError};

/// The unit of an expiry argument and whether it is relative or absolute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryUnit {
    /// EX
    Seconds,
    /// PX
    Millis,
    /// EXAT
    UnixSeconds,
    /// PXAT
    UnixMillis,
}

impl ExpiryUnit {
    /// Parses the option at argument `i`, ignoring case.
    pub fn parse(args: Args<'_>, i: usize) -> Option<ExpiryUnit> {
        let units = [
            ("ex", ExpiryUnit::Seconds),
            ("px", ExpiryUnit::Millis),
            ("exat", ExpiryUnit::UnixSeconds),
            ("pxat", ExpiryUnit::UnixMillis),
        ];
        units
            .into_iter()
            .find(|(word, _)| args.is(i, word))
            .map(|(_, unit)| unit)
    }

    /// Returns whether the value is a Unix timestamp.
    pub fn is_absolute(self) -> bool {
        matches!(self, ExpiryUnit::UnixSeconds | ExpiryUnit::UnixMillis)
    }

    /// Converts `value` to Unix time in milliseconds, or returns `None` on overflow.
    pub fn unix_ms(self, value: i64, now_ms: i64) -> Option<i64> {
        let millis = match self {
            ExpiryUnit::Seconds | ExpiryUnit::UnixSeconds => value.checked_mul(1000)?,
            ExpiryUnit::Millis | ExpiryUnit::UnixMillis => value,
        };
        if self.is_absolute() {
            Some(millis)
        } else {
            now_ms.checked_add(millis)
        }
    }
}

/// Parses argument `i` as a positive expiry and returns it in Unix milliseconds. `command` is used in the error text.
pub fn parse_positive(
    args: Args<'_>,
    i: usize,
    unit: ExpiryUnit,
    now_ms: i64,
    command: &str,
) -> Result<i64, CommandError> {
    let value = args.integer(i)?;
    let at = if value > 0 {
        unit.unix_ms(value, now_ms)
    } else {
        None
    };
    at.ok_or_else(|| CommandError::invalid_expire(command))
}
