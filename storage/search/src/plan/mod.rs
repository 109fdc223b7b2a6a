//! Turns FT.SEARCH, FT.AGGREGATE and FT.HYBRID into one form: queries whose matches become rows, and steps on those.

mod aggregate;
mod columns;
mod hybrid;
mod search;
mod steps;

use std::rc::Rc;
use std::time::Duration;

use self::columns::Columns;
pub(crate) use self::columns::{KEY, Origin, SCORE};
pub(crate) use self::steps::{Arrangement, Direction, Group, Reducer, Statistic, Step};
use crate::error::{Result, ensure, shown, unsupported};
use crate::query::{Dialect, Options, Query};
use crate::schema::Definition;
use crate::text::LANGUAGES;
use crate::words::Words;

/// The number of results without LIMIT.
const PAGE: usize = 10;
const DIALECTS: [(&str, Dialect); 3] = [
    ("1", Dialect::One),
    ("2", Dialect::Two),
    ("3", Dialect::Three),
];
const SCORERS: [(&str, Scorer); 7] = [
    ("BM25STD", Scorer::Bm25),
    ("BM25", Scorer::Bm25),
    ("BM25STD.TANH", Scorer::Bm25Tanh),
    ("TFIDF", Scorer::TfIdf),
    ("TFIDF.DOCNORM", Scorer::TfIdfByLength),
    ("DISMAX", Scorer::DisMax),
    ("DOCSCORE", Scorer::Constant),
];

pub(crate) struct Plan {
    /// Where each column of a row comes from.
    pub(crate) origins: Vec<Origin>,
    /// One, or for FT.HYBRID the text and the vector search.
    pub(crate) branches: Vec<Branch>,
    pub(crate) fusion: Option<Fusion>,
    pub(crate) layout: Rc<Layout>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) paging: Option<Paging>,
}

pub(crate) struct Branch {
    pub(crate) query: Query,
    /// INKEYS.
    pub(crate) keys: Option<Vec<Vec<u8>>>,
    /// `None` if nothing depends on scores.
    pub(crate) scorer: Option<Scorer>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scorer {
    #[default]
    Bm25,
    Bm25Tanh,
    TfIdf,
    TfIdfByLength,
    DisMax,
    Constant,
}

/// How FT.HYBRID combines its branches.
pub(crate) struct Fusion {
    pub(crate) method: Method,
    /// The column of each branch's own score.
    pub(crate) columns: [usize; 2],
    pub(crate) similarity: fn(f64) -> f64,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Method {
    ReciprocalRank { constant: f64 },
    Linear { weights: [f64; 2] },
}

/// What a reply shows of a row.
pub(crate) struct Layout {
    pub(crate) format: Format,
    /// Names and their columns.
    pub(crate) properties: Vec<(Vec<u8>, usize)>,
    /// The column that lists all fields of the key.
    pub(crate) everything: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Format {
    Search {
        has_scores: bool,
        has_content: bool,
        sort_key: Option<usize>,
    },
    Aggregate,
    Hybrid,
}

/// WITHCURSOR.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Paging {
    pub(crate) count: usize,
    pub(crate) idle: Duration,
}

/// The options that all three commands have.
#[derive(Default)]
struct Common<'a> {
    options: Options<'a>,
    scorer: Scorer,
    timeout: Option<Duration>,
}

impl<'a> Common<'a> {
    fn parse(&mut self, option: &str, words: &mut Words<'a>) -> Result<()> {
        let options = &mut self.options;
        match option {
            "DIALECT" => options.dialect = words.choice(option, &DIALECTS)?,
            "VERBATIM" => options.is_verbatim = true,
            "LANGUAGE" => options.language = Some(words.choice(option, &LANGUAGES)?),
            "SLOP" => options.proximity.slop = Some(words.count(option)?),
            "INORDER" => options.proximity.is_ordered = true,
            "INFIELDS" => options.fields = words.list(option)?.0,
            "SCORER" => self.scorer = words.choice(option, &SCORERS)?,
            "TIMEOUT" => self.timeout = Some(Duration::from_millis(words.count(option)? as u64)),
            // Totals are always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "PARAMS" => {
                let (pairs, rest) = words.list(option)?.0.as_chunks();
                ensure!(
                    rest.is_empty(),
                    "Parameters must be specified in PARAM VALUE pairs"
                );
                for [name, value] in pairs {
                    ensure!(
                        options.parameters.insert(name, value).is_none(),
                        "Duplicate parameter `{}`",
                        shown(name)
                    );
                }
            }
            _ => return Err(unsupported(option)),
        }
        Ok(())
    }

    /// Parses the only query of a command. Its distances become the first properties.
    fn branch<'d>(&self, text: &[u8], definition: &'d Definition) -> Result<(Branch, Columns<'d>)> {
        let query = Query::parse(text, definition, &self.options)?;
        let (mut columns, mut steps) = (Columns::new(definition, self.options.dialect), Vec::new());
        for (target, name) in query
            .targets
            .iter()
            .enumerate()
            .filter_map(|(at, it)| Some((at, it.name.as_ref()?)))
        {
            ensure!(
                definition.field(name).is_none(),
                "Property `{}` already exists in schema",
                shown(name)
            );
            let column = columns.show(name, Origin::Distance { branch: 0, target })?;
            let count = query.nearest.filter(|it| it.0 == target).map(|it| it.1);
            steps.extend(count.map(|count| Step::top(column, Direction::Ascending, count)));
        }
        Ok((
            Branch {
                query,
                keys: None,
                scorer: None,
                steps,
            },
            columns,
        ))
    }

    fn plan(&self, branches: Vec<Branch>, columns: Columns<'_>, format: Format) -> Plan {
        let (origins, layout) = columns.finish(format);
        Plan {
            origins,
            branches,
            fusion: None,
            layout: Rc::new(layout),
            timeout: self.timeout,
            paging: None,
        }
    }
}
