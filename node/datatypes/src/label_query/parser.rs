//! The syntax of label queries. As in Redis, unknown words before FILTER are ignored.

use almandine_catalog::CommandError;
use almandine_storage::types::time_series::Aggregation;

use super::filter::Filter;
use super::{Grouping, Output, Query, Ranges, Shown};
use crate::time_series::RangeOptions;

const SELECTED_MAX: usize = 50;
/// The words that end the list of SELECTED_LABELS.
const KEYWORDS: &[&str] = &[
    "AGGREGATION",
    "COUNT",
    "EXCLUDEEMPTY",
    "FILTER",
    "FILTER_BY_TS",
    "FILTER_BY_VALUE",
    "GROUPBY",
    "LIMIT",
    "REDUCE",
];

type Words<'a> = &'a [&'a [u8]];

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

fn find(words: Words<'_>, keyword: &str) -> Option<usize> {
    words.iter().position(|word| is(word, keyword))
}

fn error(text: &str) -> CommandError {
    CommandError::text(format!("ERR TSDB: {text}"))
}

impl<'a> Query<'a> {
    /// Parses the arguments of the command with this lowercase name.
    pub fn parse(command: &str, words: Words<'a>) -> Result<Self, CommandError> {
        match command {
            "ts.queryindex" => Ok(Query {
                filter: Filter::parse(words)?,
                shown: Shown::Nothing,
                output: Output::Keys,
            }),
            "ts.querylabels" => query_labels(words),
            "ts.mget" => mget(words),
            "ts.mrange" | "ts.mrevrange" if words.len() >= 3 => mrange(command, words),
            _ => Err(CommandError::arity(command)),
        }
    }
}

fn query_labels(words: Words<'_>) -> Result<Query<'_>, CommandError> {
    let (output, rest) = match words {
        [word, rest @ ..] if is(word, "LABELS") => (Output::Names, rest),
        [word, name, rest @ ..] if is(word, "VALUES") => (Output::Values(name), rest),
        [word] if is(word, "VALUES") => return Err(CommandError::arity("ts.querylabels")),
        _ => return Err(error("unknown subtype, must be one of LABELS|VALUES")),
    };
    let filter = match rest {
        [] => Filter::default(),
        [word] if is(word, "FILTER") => {
            return Err(error("FILTER given with no filter expressions"));
        }
        [word, expressions @ ..] if is(word, "FILTER") => Filter::parse(expressions)?,
        _ => return Err(error("unknown argument, expected FILTER")),
    };
    Ok(Query {
        filter,
        shown: Shown::All,
        output,
    })
}

fn mget(words: Words<'_>) -> Result<Query<'_>, CommandError> {
    let filter_at = find(words, "FILTER").ok_or_else(|| CommandError::arity("ts.mget"))?;
    Ok(Query {
        shown: shown(words)?,
        filter: Filter::parse(&words[filter_at + 1..])?,
        output: Output::Newest {
            latest: find(words, "LATEST").is_some(),
        },
    })
}

fn mrange<'a>(command: &str, words: Words<'a>) -> Result<Query<'a>, CommandError> {
    let filter_at = find(words, "FILTER");
    let group_at = find(words, "GROUPBY");
    // The reducer `count` is not the option COUNT.
    let options_end = group_at.filter(|at| *at > 2).unwrap_or(words.len());
    let mut options = RangeOptions::parse(&words[..options_end], command)?;
    let filter_at = filter_at.ok_or_else(|| error("missing FILTER argument"))?;
    let shown = shown(words)?;
    let mut expressions = words
        .get(filter_at + 1..group_at.unwrap_or(words.len()))
        .ok_or_else(|| error("GROUPBY should always come after filter"))?
        .to_vec();
    expressions.retain(|word| !is(word, "EXCLUDEEMPTY"));
    if expressions.is_empty() {
        return Err(error("missing labels for filter argument"));
    }
    let filter = Filter::parse(&expressions)?;
    let excludes_empty = find(&words[..options_end], "EXCLUDEEMPTY").is_some();
    let grouping = match group_at {
        None => None,
        Some(_) if excludes_empty => return Err(error("EXCLUDEEMPTY is not allowed with GROUPBY")),
        Some(_) if options.aggregations().len() > 1 => {
            return Err(error(
                "GROUPBY is not allowed when multiple aggregators are specified",
            ));
        }
        Some(at) => Some(grouping(command, &words[at + 1..])?),
    };
    let is_reverse = command == "ts.mrevrange";
    let count = options.count.unwrap_or(usize::MAX);
    // As in Redis Stack, the members of a group are aggregated from the oldest sample on.
    let reads_in_reverse = is_reverse && (grouping.is_none() || options.aggregations().is_empty());
    if reads_in_reverse != is_reverse {
        options.count = None;
    }
    let reads_all = options.count.is_none();
    let ranges = Ranges {
        options,
        reads_in_reverse,
        reads_all,
        is_reverse,
        count,
        excludes_empty,
        grouping,
    };
    Ok(Query {
        filter,
        shown,
        output: Output::Ranges(Box::new(ranges)),
    })
}

fn grouping<'a>(command: &str, words: Words<'a>) -> Result<Grouping<'a>, CommandError> {
    match *words {
        [label, word, reducer] if is(word, "REDUCE") => match Aggregation::from_name(reducer) {
            None | Some(Aggregation::First | Aggregation::Last | Aggregation::Twa) => {
                Err(error("Invalid reducer type"))
            }
            Some(reducer) => Ok(Grouping { label, reducer }),
        },
        _ => Err(CommandError::arity(command)),
    }
}

fn shown(words: Words<'_>) -> Result<Shown<'_>, CommandError> {
    let rest = match (find(words, "WITHLABELS"), find(words, "SELECTED_LABELS")) {
        (None, None) => return Ok(Shown::Nothing),
        (Some(_), None) => return Ok(Shown::All),
        (None, Some(at)) => &words[at + 1..],
        (Some(_), Some(_)) => {
            return Err(error("cannot accept WITHLABELS and SELECT_LABELS together"));
        }
    };
    let names = rest
        .iter()
        .take_while(|word| !KEYWORDS.iter().any(|keyword| is(word, keyword)));
    match names.count() {
        0 => Err(error("SELECT_LABELS should have at least 1 parameter")),
        count @ 1..=SELECTED_MAX => Ok(Shown::Selected(&rest[..count])),
        _ => Err(error("reached max size for SELECT_LABELS")),
    }
}
