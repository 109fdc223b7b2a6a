//! A size limit for which 0 has its own meaning, so that the absence of a limit needs a word.

use crate::params::ParamError;
use crate::params::kind::{Int, Kind, append};

const UNLIMITED: &str = "unlimited";

/// A number of bytes, or `unlimited`.
pub(super) struct BytesOrUnlimited;

impl Kind for BytesOrUnlimited {
    type Value = Option<u64>;

    fn read(&self, words: &[&[u8]], parsed: &mut Option<u64>) -> Result<(), ParamError> {
        *parsed = match words {
            [word] if word.eq_ignore_ascii_case(UNLIMITED.as_bytes()) => None,
            _ => {
                let mut bytes = 0;
                Int::memory_from(0).read(words, &mut bytes)?;
                Some(bytes)
            }
        };
        Ok(())
    }

    fn print(&self, value: &Option<u64>, out: &mut Vec<u8>) {
        match value {
            Some(bytes) => append(out, bytes),
            None => append(out, UNLIMITED),
        }
    }

    fn synopsis(&self) -> String {
        "unlimited|bytes".into()
    }
}
