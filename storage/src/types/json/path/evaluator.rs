//! The state of a command that evaluates paths: its work budget and its compiled regular expressions.

use std::collections::{BTreeMap, BTreeSet};

use crate::primitives::regex::{Extent, Regex, Rejection};
use crate::primitives::work::{Budget, ELEMENT, Exhausted};
use crate::types::json::{
    COMPILED_MAX, Dialect, Error, Json, JsonRef, MATCHES_BASE, PACKED_MAX, PATTERN_MAX,
};

/// Steps for visiting a value or evaluating an operator, in addition to the bytes scanned.
pub(super) const VISIT_STEPS: usize = 16;
/// Steps for keeping a value in a list or a set.
pub(super) const KEEP_STEPS: usize = 128;
/// Patterns can come from the document, so their number is not bounded by the path.
const REGEXES_MAX: usize = 1024;
/// Any replica accepts a command that takes this many steps, including [`LEVEL_STEPS`] per level of each match.
const PORTABLE_STEPS: usize = 1 << 26;
const LEVEL_STEPS: usize = 16;

/// Evaluates the paths of one command, on any number of documents.
#[derive(Debug)]
pub struct Evaluator {
    pub(super) dialect: Dialect,
    allowance: Allowance,
    /// `None` if the pattern is invalid.
    regexes: BTreeMap<Vec<u8>, Option<Regex>>,
    /// Whether all paths so far were portable.
    pub(super) has_portable_paths: bool,
    /// The sum of the depths of all matches.
    pub(super) levels: usize,
    /// The number of matches that fit in memory.
    matches_max: usize,
    /// The number of matches that is allowed in any document.
    matches_base: usize,
    /// The limit on the size of a computed value, and on that of a function's arguments.
    bytes_max: usize,
}

#[derive(Debug)]
struct Allowance {
    budget: Budget,
    /// The addresses of the documents whose size has been added to the budget.
    credited: BTreeSet<usize>,
}

/// An [`Evaluator`] at work on one document.
pub struct Query<'a, 'e> {
    pub(in crate::types::json) document: &'a Json,
    pub(super) evaluator: &'e mut Evaluator,
    /// The values in the lists that exist for this document.
    pub(super) kept: usize,
    /// Their limit, once they have exceeded the number that is allowed in any document.
    kept_max: Option<usize>,
}

/// Returns the size for which a value earns steps.
pub(super) fn data_size(value: JsonRef<'_>) -> usize {
    value.text_len() + ELEMENT * value.estimate_values()
}

impl Allowance {
    #[inline]
    fn spend(&mut self, steps: usize, document: &Json) -> Result<(), Exhausted> {
        self.budget.spend(steps).or_else(|_| self.credit(document))
    }

    /// Counting a document's values takes a pass over it, so that waits until the budget needs them.
    #[cold]
    fn credit(&mut self, document: &Json) -> Result<(), Exhausted> {
        if self.credited.insert(std::ptr::from_ref(document).addr()) {
            self.budget.earn(data_size(document.view()));
        }
        self.budget.check()
    }
}

impl Evaluator {
    pub fn new(dialect: Dialect, budget: Budget) -> Self {
        Evaluator {
            dialect,
            allowance: Allowance {
                budget,
                credited: BTreeSet::new(),
            },
            regexes: BTreeMap::new(),
            has_portable_paths: true,
            levels: 0,
            matches_max: usize::MAX,
            matches_base: MATCHES_BASE,
            bytes_max: usize::MAX,
        }
    }

    /// Limits a client's matches beyond the number that is always allowed.
    pub fn limit_matches(&mut self, count: usize) {
        self.matches_max = count;
    }

    /// Limits computed values to `bytes`, and applies the limit on matches to any number of them.
    pub fn limit_memory(&mut self, bytes: usize) {
        self.bytes_max = bytes;
        self.matches_base = MATCHES_BASE.min(self.matches_max);
    }

    pub fn on<'a>(&mut self, document: &'a Json) -> Query<'a, '_> {
        Query {
            document,
            evaluator: self,
            kept: 0,
            kept_max: None,
        }
    }

    pub(super) fn spent(&self) -> usize {
        self.allowance.budget.spent()
    }

    /// Whether every replica would have accepted the paths so far, and selected the same values.
    pub fn is_portable(&self) -> bool {
        self.has_portable_paths
            && self.spent().saturating_add(LEVEL_STEPS * self.levels) <= PORTABLE_STEPS
    }
}

impl Query<'_, '_> {
    #[inline]
    pub fn spend(&mut self, steps: usize) -> Result<(), Error> {
        Ok(self.evaluator.allowance.spend(steps, self.document)?)
    }

    /// Counts values that are about to be added to a list.
    #[inline]
    pub(super) fn keep(&mut self, count: usize) -> Result<(), Error> {
        self.kept += count;
        if self.kept <= self.evaluator.matches_base || self.evaluator.dialect == Dialect::Journal {
            return Ok(());
        }
        let limit = || {
            (MATCHES_BASE + self.document.view().estimate_values()).min(self.evaluator.matches_max)
        };
        (self.kept <= *self.kept_max.get_or_insert_with(limit))
            .then_some(())
            .ok_or(Error::TooManyMatches)
    }

    /// Checks that intermediate results may take `bytes`.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), Error> {
        (bytes <= self.evaluator.bytes_max)
            .then_some(())
            .ok_or(Error::ExceedsMemory)
    }

    /// Charges for one lookup in `value`, or for skipping it.
    #[inline]
    pub fn touch(&mut self, value: JsonRef<'_>) -> Result<(), Error> {
        self.spend(VISIT_STEPS + value.text_len().min(PACKED_MAX))
    }

    /// Compares two values without converting numbers.
    pub fn are_equal(&mut self, left: JsonRef<'_>, right: JsonRef<'_>) -> Result<bool, Error> {
        match left.text_len() {
            len if len != right.text_len() => self.touch(left)?,
            len if left.is_container() => self.spend(VISIT_STEPS * len)?,
            len => self.spend(VISIT_STEPS + len)?,
        }
        Ok(left == right)
    }

    /// Tests a string against a regular expression. As in Redis, an invalid one matches nothing.
    pub(super) fn search(
        &mut self,
        text: JsonRef<'_>,
        pattern: JsonRef<'_>,
        extent: Extent,
    ) -> Result<bool, Error> {
        let (Some(text), Some(pattern)) = (self.string(text)?, self.string(pattern)?) else {
            return Ok(false);
        };
        let Evaluator {
            dialect,
            allowance,
            regexes,
            ..
        } = &mut *self.evaluator;
        let spend = &mut |steps| match dialect {
            Dialect::Client => allowance.spend(steps, self.document),
            Dialect::Journal => Ok(()),
        };
        if !regexes.contains_key(&*pattern) {
            if pattern.len() > PATTERN_MAX {
                return Err(Error::PatternTooLarge);
            }
            let regex = match Regex::new(&String::from_utf8_lossy(&pattern), COMPILED_MAX, spend) {
                Ok(regex) => Some(regex),
                Err(Rejection::Invalid) => None,
                Err(Rejection::TooLarge) => return Err(Error::PatternTooLarge),
                Err(Rejection::Exhausted) => return Err(Error::Exhausted),
            };
            if regexes.len() == REGEXES_MAX {
                regexes.pop_last();
            }
            regexes.insert(pattern.to_vec(), regex);
        }
        match regexes.get_mut(&*pattern) {
            Some(Some(regex)) => Ok(regex.is_match(&text, extent, spend)?),
            _ => Ok(false),
        }
    }

    /// Returns the contents of a string, and charges for unquoting it.
    pub fn string<'v>(
        &mut self,
        value: JsonRef<'v>,
    ) -> Result<Option<std::borrow::Cow<'v, [u8]>>, Error> {
        let string = value.string();
        self.spend(string.as_ref().map_or(0, |_| value.text_len()))?;
        Ok(string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::json::path::Path;

    #[test]
    fn ordinary_paths_take_a_linear_number_of_steps() {
        for text in [
            "$..id",
            "$.items[*].id",
            r"$.items[?@.name=~'^\w{3,30}$'&&@.id>avg($.items[*].id)].id",
        ] {
            let path = Path::parse(text.as_bytes(), Dialect::Client).unwrap();
            let [tenth, whole] = [1000, 10_000].map(|count| {
                let item = |id| format!(r#"{{"id":{id},"name":"item_{id}"}}"#);
                let items = Vec::from_iter((10_000..10_000 + count).map(item)).join(",");
                let document = Json::parse(format!(r#"{{"items":[{items}]}}"#).as_bytes()).unwrap();
                let mut evaluator = Evaluator::new(Dialect::Client, Budget::UNLIMITED);
                let matches = evaluator.on(&document).select(&path).unwrap().len();
                assert!(matches >= count / 2, "{text}: {matches}");
                evaluator.spent()
            });
            assert!(whole <= 11 * tenth, "{text}: {tenth}, then {whole}");
        }
    }
}
