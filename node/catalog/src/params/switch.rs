//! Parameters that are on or off here, and have finer choices in Redis or Valkey.

use crate::params::ParamError;
use crate::params::kind::{Kind, YesNo};

/// `yes`, `no`, or some of these keywords, which mean `yes`.
pub(super) struct YesNoOr(pub(super) &'static [&'static str]);

impl Kind for YesNoOr {
    type Value = bool;
    const MULTI_WORD: bool = true;
    const IMPLICIT_VALUE: Option<&'static str> = YesNo::IMPLICIT_VALUE;

    fn read(&self, words: &[&[u8]], parsed: &mut bool) -> Result<(), ParamError> {
        let is_keyword = |word: &&[u8]| {
            self.0
                .iter()
                .any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
        };
        if words.is_empty() || !words.iter().all(is_keyword) {
            return YesNo.read(words, parsed);
        }
        *parsed = true;
        Ok(())
    }

    fn print(&self, value: &bool, out: &mut Vec<u8>) {
        YesNo.print(value, out);
    }

    fn synopsis(&self) -> String {
        format!("yes|no|{}", self.0.join("|"))
    }
}
