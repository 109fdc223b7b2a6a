//! Parameters that are probabilities.

use almandine_protocol::number;

use crate::params::ParamError;
use crate::params::kind::{Kind, append, single};

/// A number strictly between 0 and 1.
pub(super) struct Probability;

impl Kind for Probability {
    type Value = f64;

    fn read(&self, words: &[&[u8]], parsed: &mut f64) -> Result<(), ParamError> {
        let number = number::parse_double(single(words)?).filter(|it| *it > 0.0 && *it < 1.0);
        *parsed = number.ok_or(ParamError::new(
            "argument must be between 0 and 1 exclusive",
        ))?;
        Ok(())
    }

    fn print(&self, value: &f64, out: &mut Vec<u8>) {
        append(out, value);
    }

    fn synopsis(&self) -> String {
        "above 0, below 1".into()
    }
}
