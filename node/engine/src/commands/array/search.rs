//! ARGREP: searches a range of an array.

use std::borrow::Cow;

use almandine_catalog::{Args, CommandError};
use almandine_storage::array::MAX_INDEX;
use almandine_storage::glob::Glob;
use memchr::memmem::Finder;
use regex::bytes::Regex;

use super::{Call, CommandResult, IndexRange, index, limit, pattern, write_index};

/// Maximum number of conditions per request.
const CONDITIONS_MAX: usize = 250;

const TOO_MANY: CommandError = CommandError::new("ERR too many predicates, maximum is 250");

/// A predicate on an element.
enum Condition<'a> {
    Exact(Cow<'a, [u8]>),
    Contains(Box<Finder<'a>>),
    Glob(Glob<'a>),
    Regex(Regex),
}

struct Options<'a> {
    conditions: Vec<Condition<'a>>,
    needs_all: bool,
    ignores_case: bool,
    limit: usize,
    with_values: bool,
}

pub(super) fn argrep(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let range = IndexRange::new(parse_bound(args, 2)?, parse_bound(args, 3)?);
    let options = Options::parse(args, 4)?;
    let array = call.keys.array(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    if let Some(array) = array {
        range.visit_while(array.range(range.indexes.clone()), |index, text| {
            if !options.accept(text) {
                return true;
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
    Ok(())
}

/// Parses a range bound: an index, `-` for the lowest or `+` for the highest.
fn parse_bound(args: Args<'_>, i: usize) -> Result<u64, CommandError> {
    match args.at(i) {
        b"-" => Ok(0),
        b"+" => Ok(MAX_INDEX),
        _ => index(args, i),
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
            let condition = Condition::new(&word, text, options.ignores_case)?;
            options.conditions.push(condition);
        }
        Ok(options)
    }

    fn accept(&self, text: &[u8]) -> bool {
        let lower = self.ignores_case.then(|| text.to_ascii_lowercase());
        let folded = lower.as_deref().unwrap_or(text);
        let mut conditions = self.conditions.iter();
        match self.needs_all {
            true => conditions.all(|condition| condition.matches(text, folded)),
            false => conditions.any(|condition| condition.matches(text, folded)),
        }
    }
}

impl<'a> Condition<'a> {
    fn new(word: &[u8], text: &'a [u8], ignores_case: bool) -> Result<Self, CommandError> {
        let folded = match ignores_case {
            true => Cow::Owned(text.to_ascii_lowercase()),
            false => Cow::Borrowed(text),
        };
        Ok(match word {
            b"exact" => Condition::Exact(folded),
            b"match" => Condition::Contains(Box::new(Finder::new(&folded).into_owned())),
            b"glob" => Condition::Glob(Glob::new(folded)),
            _ => Condition::Regex(pattern::compile(text, ignores_case)?),
        })
    }

    /// Tests an element. `folded` is `text` in lowercase under NOCASE, and `text` itself otherwise.
    fn matches(&self, text: &[u8], folded: &[u8]) -> bool {
        match self {
            Condition::Exact(needle) => folded == needle.as_ref(),
            Condition::Contains(needle) => needle.find(folded).is_some(),
            Condition::Glob(pattern) => pattern.matches(folded),
            Condition::Regex(expression) => expression.is_match(text),
        }
    }
}
