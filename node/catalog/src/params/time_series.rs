//! The values of the time series parameters.

use almandine_protocol::number;
use almandine_storage::time_series::DuplicatePolicy;

use crate::params::ParamError;
use crate::params::kind::{Keywords, Kind, append, single};

impl Keywords for DuplicatePolicy {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("block", Self::Block),
        ("first", Self::First),
        ("last", Self::Last),
        ("min", Self::Min),
        ("max", Self::Max),
        ("sum", Self::Sum),
    ];
}

/// A finite number that is not negative.
pub(super) struct Difference;

impl Kind for Difference {
    type Value = f64;

    fn read(&self, words: &[&[u8]], parsed: &mut f64) -> Result<(), ParamError> {
        let number =
            number::parse_double(single(words)?).filter(|number| (0.0..=f64::MAX).contains(number));
        *parsed = number.ok_or(ParamError::new("argument must be a non-negative number"))?;
        Ok(())
    }

    fn print(&self, value: &f64, out: &mut Vec<u8>) {
        append(out, value);
    }

    fn synopsis(&self) -> String {
        "0 or more".into()
    }
}
