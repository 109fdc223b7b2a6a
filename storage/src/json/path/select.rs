//! Evaluates paths, within a budget.

use std::cmp::Ordering;
use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};

use super::{Budget, Filter, Location, Match, Operand, Operator, Selector};
use crate::json::{DEPTH_MAX, Error, JsonRef, PACKED_MAX, Type};

/// Bounds the stack. A path without filters needs at most two calls per level of the document.
const RECURSION_MAX: usize = 3 * DEPTH_MAX;
/// Steps charged per level of a match. They bound the memory of the matches and the work of changing them.
const MATCH_STEPS: usize = 16;
/// Steps charged for compiling a regular expression.
const REGEX_STEPS: usize = 1 << 17;
/// Maximum length of a regular expression, and maximum size of its compiled form, in bytes.
const PATTERN_MAX: usize = 4096;
const COMPILED_MAX: usize = 1 << 20;
/// Number of compiled regular expressions that a query keeps.
const REGEX_CACHE: usize = 16;

struct Query<'a, 'b> {
    root: JsonRef<'a>,
    budget: &'b mut Budget,
    /// The location of the value being visited. Meaningless within a filter.
    location: Location,
    recursion: usize,
    /// Patterns and their compiled forms; `None` if invalid.
    regexes: Vec<(Vec<u8>, Option<Regex>)>,
}

/// Receives the selected values.
type Output<'f, 'a, 'b> = dyn FnMut(&mut Query<'a, 'b>, JsonRef<'a>) -> Result<(), Error> + 'f;

pub(super) fn matches<'a>(
    selectors: &[Selector],
    root: JsonRef<'a>,
    budget: &mut Budget,
) -> Result<Vec<Match<'a>>, Error> {
    let mut query = Query {
        root,
        budget,
        location: Vec::new(),
        recursion: 0,
        regexes: Vec::new(),
    };
    let mut matches = Vec::new();
    query.visit(root, selectors, &mut |query, value| {
        let location = query.location.clone();
        query.budget.spend(MATCH_STEPS * (1 + location.len()))?;
        matches.push(Match { location, value });
        Ok(())
    })?;
    Ok(matches)
}

/// Converts an index that may count from the end. As in RedisJSON, one before the start selects the first element.
fn position(index: i64, array: JsonRef<'_>) -> usize {
    usize::try_from(index)
        .unwrap_or_else(|_| array.count().saturating_sub(index.unsigned_abs() as usize))
}

impl<'a, 'b> Query<'a, 'b> {
    /// Charges for one lookup in `value`, or for skipping it.
    fn charge(&mut self, value: JsonRef<'_>) -> Result<(), Error> {
        self.budget.scan(value.text_len().min(PACKED_MAX))
    }

    fn visit(
        &mut self,
        value: JsonRef<'a>,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'b>,
    ) -> Result<(), Error> {
        if selectors.is_empty() {
            return output(self, value);
        }
        if self.recursion == RECURSION_MAX {
            return Err(Error::TooComplex);
        }
        self.recursion += 1;
        self.select(value, selectors, output)?;
        self.recursion -= 1;
        Ok(())
    }

    fn visit_child(
        &mut self,
        (position, child): (usize, JsonRef<'a>),
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'b>,
    ) -> Result<(), Error> {
        self.charge(child)?;
        self.location.push(position);
        self.visit(child, selectors, output)?;
        self.location.pop();
        Ok(())
    }

    /// Applies the first selector to `value`, and the rest to each result.
    fn select(
        &mut self,
        value: JsonRef<'a>,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'b>,
    ) -> Result<(), Error> {
        let rest = &selectors[1..];
        let children = || value.values().enumerate();
        match (&selectors[0], value.kind()) {
            (Selector::Names(names), Type::Object) => names.iter().try_for_each(|name| {
                self.budget
                    .scan(name.len() + value.text_len().min(PACKED_MAX))?;
                value
                    .member(name)
                    .map_or(Ok(()), |child| self.visit_child(child, rest, output))
            }),
            (Selector::Indexes(indexes), Type::Array) => {
                let mut positions = indexes.iter().map(|index| position(*index, value));
                positions.try_for_each(|at| self.visit_range(value, at..at + 1, rest, output))
            }
            (&Selector::Slice { start, end, step }, Type::Array) => {
                self.charge(value)?;
                let range = position(start, value)..position(end, value).min(value.count());
                match step {
                    1 => self.visit_range(value, range, rest, output),
                    _ => range
                        .step_by(step)
                        .try_for_each(|at| self.visit_range(value, at..at + 1, rest, output)),
                }
            }
            (Selector::Names(_) | Selector::Indexes(_) | Selector::Slice { .. }, _) => Ok(()),
            (Selector::Children, _) => {
                children().try_for_each(|child| self.visit_child(child, rest, output))
            }
            (Selector::Descendants, _) => {
                self.visit(value, rest, output)?;
                children().try_for_each(|child| self.visit_child(child, selectors, output))
            }
            (Selector::Filter(filter), Type::Array | Type::Object) => {
                children().try_for_each(|child| match self.test(filter, child.1)? {
                    true => self.visit_child(child, rest, output),
                    false => self.charge(child.1),
                })
            }
            // As in RedisJSON, a filter on a scalar tests the scalar itself.
            (Selector::Filter(filter), _) => match self.test(filter, value)? {
                true => self.visit(value, rest, output),
                false => Ok(()),
            },
        }
    }

    fn visit_range(
        &mut self,
        array: JsonRef<'a>,
        range: Range<usize>,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'b>,
    ) -> Result<(), Error> {
        self.charge(array)?;
        let elements = array.values_from(range.start);
        range
            .zip(elements)
            .try_for_each(|child| self.visit_child(child, selectors, output))
    }

    fn test(&mut self, filter: &Filter, current: JsonRef<'a>) -> Result<bool, Error> {
        self.budget.spend(1)?;
        match filter {
            Filter::Any(filters) | Filter::All(filters) => {
                let decisive = matches!(filter, Filter::Any(_));
                for filter in filters {
                    if self.test(filter, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Exists(operand) => Ok(self.operand(operand, current)?.is_some()),
            Filter::Compare(left, operator, right) => {
                match (self.operand(left, current)?, self.operand(right, current)?) {
                    (Some(left), Some(right)) => self.compare(left, *operator, right),
                    _ => Ok(*operator == Operator::Unequal),
                }
            }
        }
    }

    /// Evaluates an operand. A path has a value only if it selects exactly one.
    fn operand<'v>(
        &mut self,
        operand: &'v Operand,
        current: JsonRef<'a>,
    ) -> Result<Option<JsonRef<'v>>, Error>
    where
        'a: 'v,
    {
        let (start, selectors) = match operand {
            Operand::Literal(value) => return Ok(Some(value.view())),
            Operand::Relative(selectors) => (current, selectors),
            Operand::Absolute(selectors) => (self.root, selectors),
        };
        let (mut count, mut last) = (0, start);
        self.visit(start, selectors, &mut |_, value| {
            (count, last) = (count + 1, value);
            Ok(())
        })?;
        Ok((count == 1).then_some(last))
    }

    fn compare(
        &mut self,
        left: JsonRef<'_>,
        operator: Operator,
        right: JsonRef<'_>,
    ) -> Result<bool, Error> {
        let order = match (left.kind(), right.kind()) {
            (Type::Null, Type::Null) => Some(Ordering::Equal),
            (Type::Boolean, Type::Boolean) => Some(left.boolean().cmp(&right.boolean())),
            (Type::String, Type::String) => {
                self.budget.scan(left.text_len() + right.text_len())?;
                Some(left.string().cmp(&right.string()))
            }
            _ => left
                .number()
                .zip(right.number())
                .and_then(|(left, right)| left.compare(right)),
        };
        Ok(match operator {
            Operator::Equal | Operator::Unequal => {
                let is_equal = match order {
                    Some(order) => order.is_eq(),
                    None => self.budget.are_equal(left, right)?,
                };
                is_equal == (operator == Operator::Equal)
            }
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
            Operator::Matches => order.is_some() && self.search(left, right)?,
        })
    }

    /// Searches a string for a regular expression. As in RedisJSON, an invalid one matches nothing.
    fn search(&mut self, text: JsonRef<'_>, pattern: JsonRef<'_>) -> Result<bool, Error> {
        let (Some(text), Some(pattern)) = (text.string(), pattern.string()) else {
            return Ok(false);
        };
        self.budget.scan(text.len() * pattern.len())?;
        let index = match self
            .regexes
            .iter()
            .position(|(known, _)| **known == *pattern)
        {
            Some(index) => index,
            None => {
                self.budget.spend(REGEX_STEPS)?;
                self.regexes.truncate(REGEX_CACHE - 1);
                self.regexes
                    .insert(0, (pattern.to_vec(), compile(&pattern)?));
                0
            }
        };
        Ok(self.regexes[index]
            .1
            .as_ref()
            .is_some_and(|regex| regex.is_match(&text)))
    }
}

fn compile(pattern: &[u8]) -> Result<Option<Regex>, Error> {
    if pattern.len() > PATTERN_MAX {
        return Err(Error::TooComplex);
    }
    let mut builder = RegexBuilder::new(&String::from_utf8_lossy(pattern));
    match builder
        .size_limit(COMPILED_MAX)
        .dfa_size_limit(COMPILED_MAX)
        .build()
    {
        Err(regex::Error::CompiledTooBig(_)) => Err(Error::TooComplex),
        result => Ok(result.ok()),
    }
}
