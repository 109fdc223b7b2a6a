//! Parses the expiry options EX, PX, EXAT and PXAT and converts them to Unix time.

use almandine_catalog::{Args, Fault};

/// The unit of an expiry argument and whether it is relative or absolute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// EX
    Seconds,
    /// PX
    Millis,
    /// EXAT
    UnixSeconds,
    /// PXAT
    UnixMillis,
}

impl Form {
    /// Parses the option at argument `i`, ignoring case.
    pub(super) fn parse(args: Args<'_>, i: usize) -> Option<Form> {
        let forms = [
            ("ex", Form::Seconds),
            ("px", Form::Millis),
            ("exat", Form::UnixSeconds),
            ("pxat", Form::UnixMillis),
        ];
        forms
            .into_iter()
            .find(|(word, _)| args.is(i, word))
            .map(|(_, form)| form)
    }

    /// Returns whether the value is a Unix timestamp.
    pub(super) fn is_absolute(self) -> bool {
        matches!(self, Form::UnixSeconds | Form::UnixMillis)
    }

    /// Converts `value` to Unix time in milliseconds, or returns `None` on overflow.
    pub(super) fn unix_ms(self, value: i64, now_ms: i64) -> Option<i64> {
        let millis = match self {
            Form::Seconds | Form::UnixSeconds => value.checked_mul(1000)?,
            Form::Millis | Form::UnixMillis => value,
        };
        if self.is_absolute() {
            Some(millis)
        } else {
            now_ms.checked_add(millis)
        }
    }
}

/// Parses argument `i` as a positive expiry and returns it in Unix milliseconds. `command` is used in the error text.
pub(super) fn positive(
    args: Args<'_>,
    i: usize,
    form: Form,
    now_ms: i64,
    command: &str,
) -> Result<i64, Fault> {
    let value = args.integer(i)?;
    let at = if value > 0 {
        form.unix_ms(value, now_ms)
    } else {
        None
    };
    at.ok_or_else(|| Fault::invalid_expire(command))
}
