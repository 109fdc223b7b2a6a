//! ARGREP: searches a range of an array.

use std::borrow::Cow;

use almandine_catalog::{Args, CommandError};
use almandine_storage::Array;
use almandine_storage::primitives::glob::Glob;
use almandine_storage::primitives::regex::{Extent, Regex};
use almandine_storage::primitives::work::{Budget, ELEMENT, Exhausted};
use memchr::memmem::Finder;

use super::{Call, CommandResult, IndexRange, index, limit, pattern, write_index};

/// Maximum number of conditions per request.
const CONDITIONS_MAX: usize = 250;

const TOO_MANY: CommandError = CommandError::new("ERR too many predicates, maximum is 250");

/// A predicate on an element.
enum Condition<'a> {
    Exact(Cow<'a, [u8]>),
    Contains(Box<Finder<'a>>),
    Glob(Glob<'a>),
    Regex(Box<Regex>),
}

struct Options<'a> {
    conditions: Vec<Condition<'a>>,
    needs_all: bool,
    ignores_case: bool,
    limit: usize,
    with_values: bool,
    budget: Budget,
}

pub(super) fn argrep(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let bounds = [parse_bound(args, 2)?, parse_bound(args, 3)?];
    let mut options = Options::parse(args, 4)?;
    let array = call.keys.get_as::<Array>(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    if let Some(array) = array {
        let [from, to] = bounds.map(|bound| bound.unwrap_or(array.end().saturating_sub(1)));
        let range = IndexRange::new(from, to);
        range.visit_while(array.range(range.indexes.clone()), |index, text| {
            let verdict = options.accept(text);
            if verdict != Ok(true) {
                return verdict.is_ok();
            }
            if options.with_values {
                reply.array(2);
            }
            write_index(reply, index);
            if options.with_values {
                reply.bulk(text);
            }
            count += 1;
            count < options.limit
        });
    }
    reply.fill_array(header, count);
    Ok(options.budget.check()?)
}

/// Parses a range bound: an index, `-` for 0, or `+` for the index of the last element, which is returned as `None`.
fn parse_bound(args: Args<'_>, i: usize) -> Result<Option<u64>, CommandError> {
    match args.at(i) {
        b"-" => Ok(Some(0)),
        b"+" => Ok(None),
        _ => index(args, i).map(Some),
    }
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, first: usize) -> Result<Self, CommandError> {
        let (mut predicates, mut i) = (Vec::new(), first);
        let mut options = Options {
            conditions: Vec::new(),
            needs_all: false,
            ignores_case: false,
            limit: usize::MAX,
            with_values: false,
            budget: Budget::default(),
        };
        while i < args.len() {
            let word = args.at(i).to_ascii_lowercase();
            i += 1;
            match word.as_slice() {
                b"and" => options.needs_all = true,
                b"or" => options.needs_all = false,
                b"nocase" => options.ignores_case = true,
                b"withvalues" => options.with_values = true,
                b"limit" if i < args.len() => {
                    options.limit = limit(args, i)?;
                    i += 1;
                }
                b"exact" | b"match" | b"glob" | b"re" if i < args.len() => {
                    if predicates.len() == CONDITIONS_MAX {
                        return Err(TOO_MANY);
                    }
                    predicates.push((word, args.at(i)));
                    i += 1;
                }
                _ => return Err(CommandError::SYNTAX),
            }
        }
        if predicates.is_empty() {
            return Err(CommandError::SYNTAX);
        }
        for (word, text) in predicates {
            let condition = Condition::new(&word, text, options.ignores_case, &mut options.budget)?;
            options.conditions.push(condition);
        }
        Ok(options)
    }

    fn accept(&mut self, text: &[u8]) -> Result<bool, Exhausted> {
        let lower = self.ignores_case.then(|| text.to_ascii_lowercase());
        let folded = lower.as_deref().unwrap_or(text);
        self.budget.earn(ELEMENT + text.len());
        for condition in &mut self.conditions {
            if condition.matches(text, folded, &mut self.budget)? != self.needs_all {
                return Ok(!self.needs_all);
            }
        }
        Ok(self.needs_all)
    }
}

impl<'a> Condition<'a> {
    fn new(
        word: &[u8],
        text: &'a [u8],
        ignores_case: bool,
        budget: &mut Budget,
    ) -> Result<Self, CommandError> {
        let folded = match ignores_case {
            true => Cow::Owned(text.to_ascii_lowercase()),
            false => Cow::Borrowed(text),
        };
        Ok(match word {
            b"exact" => Condition::Exact(folded),
            b"match" => Condition::Contains(Box::new(Finder::new(&folded).into_owned())),
            b"glob" => Condition::Glob(Glob::new(folded)),
            _ => Condition::Regex(pattern::compile(text, ignores_case, budget)?.into()),
        })
    }

    /// Tests an element. `folded` is `text` in lowercase under NOCASE, and `text` itself otherwise.
    fn matches(
        &mut self,
        text: &[u8],
        folded: &[u8],
        budget: &mut Budget,
    ) -> Result<bool, Exhausted> {
        // Literal text is compared a vector at a time.
        budget.spend(2 + text.len() / 16)?;
        match self {
            Condition::Exact(needle) => Ok(folded == &needle[..]),
            Condition::Contains(needle) => Ok(needle.find(folded).is_some()),
            Condition::Glob(pattern) => pattern.matches_within(folded, budget),
            Condition::Regex(expression) => {
                expression.is_match(text, Extent::Anywhere, &mut |steps| budget.spend(steps))
            }
        }
    }
}
