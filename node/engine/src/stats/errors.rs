//! INFO errorstats: error replies counted by error code.

use std::collections::BTreeMap;

/// Maximum number of distinct codes, since scripts can make up any number.
const CODES_MAX: usize = 128;
/// The code under which all further codes are counted.
const OVERFLOW: &str = "ERRORSTATS_OVERFLOW";

#[derive(Debug, Clone, Default)]
pub struct ErrorStats {
    by_code: BTreeMap<Box<str>, u64>,
    total: u64,
}

impl ErrorStats {
    /// Counts one error reply.
    pub fn count(&mut self, code: &str) {
        self.count_many(code, 1);
    }

    /// Counts several error replies with the same code.
    pub fn count_many(&mut self, code: &str, replies: u64) {
        self.total += replies;
        if let Some(count) = self.by_code.get_mut(code) {
            *count += replies;
            return;
        }
        let code = match self.by_code.len() < CODES_MAX {
            true => code,
            false => OVERFLOW,
        };
        *self.by_code.entry(code.into()).or_default() += replies;
    }

    /// Returns the total number of error replies.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Iterates over codes and counts in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.by_code.iter().map(|(code, count)| (&**code, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_code_in_alphabetical_order() {
        let mut errors = ErrorStats::default();
        for code in ["WRONGTYPE", "ERR", "ERR"] {
            errors.count(code);
        }
        let counts: Vec<_> = errors.iter().collect();
        assert_eq!(counts, [("ERR", 2), ("WRONGTYPE", 1)]);
        assert_eq!(errors.total(), 3);
    }

    #[test]
    fn codes_beyond_limit_count_as_overflow() {
        let mut errors = ErrorStats::default();
        (0..130).for_each(|n| errors.count(&format!("E{n}")));
        errors.count("E5");
        let counts: BTreeMap<_, _> = errors.iter().collect();
        assert_eq!(counts.len(), CODES_MAX + 1);
        assert_eq!((counts[OVERFLOW], counts["E5"]), (2, 2));
        assert_eq!(errors.total(), 131);
    }
}
