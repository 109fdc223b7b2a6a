//! Filter expressions, such as `room=(hall,attic)`.

use std::collections::BTreeSet;

use almandine_catalog::CommandError;
use almandine_storage::keyspace::db::{LabelIndex, Labelled};
use almandine_storage::primitives::work::{Budget, ELEMENT};
use almandine_storage::types::time_series::Labels;

use super::ceiling::{CANDIDATE_STEPS, Ceiling, MATCH_STEPS};

const MALFORMED: CommandError = CommandError::new("ERR TSDB: failed parsing labels");
const UNBOUNDED: CommandError = CommandError::new("ERR TSDB: please provide at least one matcher");

#[derive(Debug)]
struct Condition<'a> {
    name: &'a [u8],
    /// Sorted and distinct. `None` stands for any value.
    values: Option<Vec<&'a [u8]>>,
    /// Whether a series must have such a label, or must lack it.
    is_required: bool,
}

impl<'a> Condition<'a> {
    fn parse(expression: &'a [u8]) -> Option<Self> {
        let is_negated = memchr::memmem::find(expression, b"!=").is_some();
        let (operator, list_start): (&[u8], &[u8]) = match is_negated {
            true => (b"!=", b"!=("),
            false if expression.contains(&b'=') => (b"=", b"=("),
            false => return None,
        };
        // As in Redis, each character of the operator also ends the value.
        let mut operands = expression
            .split(|byte| operator.contains(byte))
            .filter(|operand| !operand.is_empty());
        let name = operands.next()?;
        let values = match memchr::memmem::find(expression, list_start) {
            Some(_) => Some(parse_list(operands.next()?)?),
            None => operands.next().map(|value| vec![value]),
        };
        Some(Condition {
            name,
            is_required: values.is_some() != is_negated,
            values,
        })
    }

    /// Returns the values of which a series must have one.
    fn required_values(&self) -> Option<&[&'a [u8]]> {
        self.values.as_deref().filter(|_| self.is_required)
    }

    fn accepts(&self, labels: &Labels) -> bool {
        let values = self.values.as_ref();
        let has_label = labels.iter().any(|(name, value)| {
            name == self.name && values.is_none_or(|values| values.binary_search(&value).is_ok())
        });
        has_label == self.is_required
    }
}

fn parse_list(text: &[u8]) -> Option<Vec<&[u8]>> {
    let items = text.strip_prefix(b"(")?.strip_suffix(b")")?;
    if items.is_empty() {
        return Some(Vec::new());
    }
    // A set, so that repeated values take no memory.
    let mut values = BTreeSet::<&[u8]>::new();
    values.extend(items.split(|byte| *byte == b','));
    (!values.contains(&b""[..])).then(|| values.into_iter().collect())
}

/// Conditions that must all hold. The default accepts every labelled series.
#[derive(Debug, Default)]
pub(super) struct Filter<'a>(Vec<Condition<'a>>);

impl<'a> Filter<'a> {
    pub(super) fn parse(expressions: &[&'a [u8]]) -> Result<Self, CommandError> {
        let conditions: Option<Vec<_>> =
            expressions.iter().copied().map(Condition::parse).collect();
        let conditions = conditions.ok_or(MALFORMED)?;
        let is_bounded = conditions
            .iter()
            .any(|condition| condition.required_values().is_some());
        is_bounded.then_some(Filter(conditions)).ok_or(UNBOUNDED)
    }

    /// Returns the matching series in the order of their keys.
    pub(super) fn select(
        &self,
        index: &LabelIndex,
        budget: &mut Budget,
        ceiling: &mut Ceiling,
    ) -> Result<Vec<Labelled>, CommandError> {
        let mut matches = Vec::new();
        for series in self.candidates(index, budget, ceiling)? {
            let size = size_of_labels(&series.labels);
            budget.earn(size);
            budget.spend(size.saturating_mul(self.0.len()))?;
            ceiling.spend(size.saturating_mul(self.0.len().max(1)))?;
            if self
                .0
                .iter()
                .all(|condition| condition.accepts(&series.labels))
            {
                ceiling.spend(MATCH_STEPS + series.key.len())?;
                matches.push(series.clone());
            }
        }
        matches.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        Ok(matches)
    }

    /// Returns the candidates of the most selective condition, each once.
    fn candidates<'i>(
        &self,
        index: &'i LabelIndex,
        budget: &mut Budget,
        ceiling: &mut Ceiling,
    ) -> Result<Vec<&'i Labelled>, CommandError> {
        let lookups = self
            .0
            .iter()
            .filter_map(|condition| Some((condition.name, condition.required_values()?)));
        for (name, values) in lookups.clone() {
            // The name is hashed with each value.
            budget.spend(name.len().saturating_mul(values.len()))?;
        }
        let narrowest = lookups.min_by_key(|(name, values)| {
            let counts = values
                .iter()
                .map(|value| index.count_candidates(name, value));
            counts.sum::<usize>()
        });
        let admit = |series| ceiling.spend(CANDIDATE_STEPS).map(|()| series);
        let Some((name, values)) = narrowest else {
            return index.iter().map(admit).collect();
        };
        let mut candidates = values
            .iter()
            .flat_map(|value| index.candidates(name, value))
            .map(admit)
            .collect::<Result<Vec<_>, _>>()?;
        candidates.sort_unstable_by_key(|series| std::ptr::from_ref(*series));
        candidates.dedup_by_key(|series| std::ptr::from_ref(*series));
        Ok(candidates)
    }
}

pub(super) fn size_of_labels(labels: &Labels) -> usize {
    labels
        .iter()
        .map(|(name, value)| ELEMENT + name.len() + value.len())
        .sum()
}
