//! ARGREP: searches a range of an array.

use std::borrow::Cow;

use almandine_catalog::{Args, Fault};
use almandine_storage::array::LAST;
use almandine_storage::glob::Glob;
use memchr::memmem::Finder;
use regex::bytes::Regex;

use super::{Call, IndexRange, Outcome, limit, pattern, place, write_place};

/// Maximum number of conditions per request.
const CONDITIONS_MAX: usize = 250;

const TOO_MANY: Fault = Fault::new("ERR too many predicates, maximum is 250");

/// A predicate on an element.
enum Condition<'a> {
    Exact(Cow<'a, [u8]>),
    Holds(Box<Finder<'a>>),
    Glob(Glob<'a>),
    Expression(Regex),
}

struct Options<'a> {
    conditions: Vec<Condition<'a>>,
    needs_all: bool,
    ignores_case: bool,
    most: usize,
    with_texts: bool,
}

pub(super) fn argrep(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let wanted = IndexRange::new(end(args, 2)?, end(args, 3)?);
    let options = Options::parse(args, 4)?;
    let array = call.dbs[call.db].array(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    if let Some(array) = array {
        wanted.each(array.range(wanted.places.clone()), |place, text| {
            if !options.accept(text) {
                return true;
            }
            if options.with_texts {
                reply.array(2);
            }
            write_place(reply, place);
            if options.with_texts {
                reply.bulk(text);
            }
            count += 1;
            count < options.most
        });
    }
    reply.fill_array(header, count);
    Ok(())
}

/// Parses a range bound: an index, `-` for the lowest or `+` for the highest.
fn end(args: Args<'_>, i: usize) -> Result<u64, Fault> {
    match args.at(i) {
        b"-" => Ok(0),
        b"+" => Ok(LAST),
        _ => place(args, i),
    }
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, first: usize) -> Result<Self, Fault> {
        let (mut asked, mut i) = (Vec::new(), first);
        let mut options = Options {
            conditions: Vec::new(),
            needs_all: false,
            ignores_case: false,
            most: usize::MAX,
            with_texts: false,
        };
        while i < args.len() {
            let word = args.at(i).to_ascii_lowercase();
            i += 1;
            match word.as_slice() {
                b"and" => options.needs_all = true,
                b"or" => options.needs_all = false,
                b"nocase" => options.ignores_case = true,
                b"withvalues" => options.with_texts = true,
                b"limit" if i < args.len() => {
                    options.most = limit(args, i)?;
                    i += 1;
                }
                b"exact" | b"match" | b"glob" | b"re" if i < args.len() => {
                    if asked.len() == CONDITIONS_MAX {
                        return Err(TOO_MANY);
                    }
                    asked.push((word, args.at(i)));
                    i += 1;
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        if asked.is_empty() {
            return Err(Fault::SYNTAX);
        }
        for (word, text) in asked {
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
            true => conditions.all(|condition| condition.holds(text, folded)),
            false => conditions.any(|condition| condition.holds(text, folded)),
        }
    }
}

impl<'a> Condition<'a> {
    fn new(word: &[u8], text: &'a [u8], ignores_case: bool) -> Result<Self, Fault> {
        let folded = match ignores_case {
            true => Cow::Owned(text.to_ascii_lowercase()),
            false => Cow::Borrowed(text),
        };
        Ok(match word {
            b"exact" => Condition::Exact(folded),
            b"match" => Condition::Holds(Box::new(Finder::new(&folded).into_owned())),
            b"glob" => Condition::Glob(Glob::new(folded)),
            _ => Condition::Expression(pattern::compile(text, ignores_case)?),
        })
    }

    /// `folded` is the text in lower case, if case does not matter.
    fn holds(&self, text: &[u8], folded: &[u8]) -> bool {
        match self {
            Condition::Exact(wanted) => folded == wanted.as_ref(),
            Condition::Holds(wanted) => wanted.find(folded).is_some(),
            Condition::Glob(pattern) => pattern.matches(folded),
            Condition::Expression(expression) => expression.is_match(text),
        }
    }
}
