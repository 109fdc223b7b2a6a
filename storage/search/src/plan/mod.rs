//! Turns FT.SEARCH, FT.AGGREGATE and FT.HYBRID into one form: queries whose matches become rows, and steps on those.

mod aggregate;
mod columns;
mod hybrid;
mod search;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use self::columns::Columns;
pub(crate) use self::columns::{KEY, Origin, SCORE};
pub(crate) use self::steps::{Arrangement, Direction, FirstBy, Group, Reducer, Statistic, Step};
use crate::error::{Result, ensure, shown, unsupported};
use crate::id::FieldId;
use crate::markup::Markup;
use crate::query::{Dialect, Expander, Options, Query};
use crate::schema::{Definition, Synonyms};
use crate::text::LANGUAGES;
use crate::words::Words;

/// The number of results without LIMIT.
const PAGE: usize = 10;
pub(crate) const DIALECTS: [(&str, Dialect); 4] = [
    ("1", Dialect::One),
    ("2", Dialect::Two),
    ("3", Dialect::Three),
    ("4", Dialect::Four),
];
const EXPANDERS: [(&str, Option<Expander>); 4] = [
    ("DEFAULT", None),
    ("SBSTEM", Some(Expander::Stems)),
    ("SYNONYM", Some(Expander::Synonyms)),
    ("PHONETIC", Some(Expander::Sounds)),
];
const SCORERS: [(&str, Scoring); 8] = [
    ("BM25STD", Scoring::Bm25),
    ("BM25", Scoring::Bm25),
    ("BM25STD.TANH", Scoring::Bm25Tanh),
    ("BM25STD.NORM", Scoring::Bm25Relative),
    ("TFIDF", Scoring::TfIdf),
    ("TFIDF.DOCNORM", Scoring::TfIdfByLength),
    ("DISMAX", Scoring::DisMax),
    ("DOCSCORE", Scoring::Constant),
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
    pub(crate) dialect: Dialect,
    pub(crate) markup: BTreeMap<FieldId, Markup>,
    /// The columns that the steps of any branch read.
    pub(crate) inputs: BTreeSet<usize>,
}

impl Plan {
    /// Returns the last field of the schema that the index must have for this plan.
    pub(crate) fn last_field(&self) -> Option<FieldId> {
        let named = self.branches.iter().flat_map(|Branch { query, .. }| {
            query
                .targets
                .iter()
                .map(|target| target.field)
                .chain(query.last_named)
        });
        let read = self.origins.iter().filter_map(|origin| match origin {
            Origin::Number(field) | Origin::Copy(field) => Some(*field),
            _ => None,
        });
        named.chain(read).max()
    }

    /// Whether each row stands for a key and has some of its value, which can then be loaded for the wanted rows alone.
    pub(crate) fn can_load_late(&self) -> bool {
        let is_grouped = self.branches[0]
            .steps
            .iter()
            .any(|step| matches!(step, Step::Group(_)));
        self.fusion.is_none()
            && !is_grouped
            && self
                .origins
                .iter()
                .any(|origin| origin.needs_value() || matches!(origin, Origin::Copy(_)))
    }

    /// Returns the number of rows that LIMIT skips.
    pub(crate) fn offset(&self) -> usize {
        let offsets = self.branches[0].steps.iter().map(|step| match step {
            Step::Arrange(arrangement) => arrangement.offset,
            _ => 0,
        });
        offsets.max().unwrap_or(0)
    }
}

pub(crate) struct Branch {
    pub(crate) query: Query,
    /// INKEYS.
    pub(crate) keys: Option<Vec<Vec<u8>>>,
    /// `None` if nothing depends on scores.
    pub(crate) scoring: Option<Scoring>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scoring {
    #[default]
    Bm25,
    Bm25Tanh,
    /// Divided by the best score.
    Bm25Relative,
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
    /// The columns with the index's version of a field. If `everything` has the field, the reply shows that instead.
    pub(crate) stand_ins: Vec<usize>,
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
    scoring: Scoring,
    timeout: Option<Duration>,
}

impl<'a> Common<'a> {
    fn new(synonyms: Option<&'a Synonyms>) -> Self {
        Common {
            options: Options {
                synonyms,
                ..Options::default()
            },
            ..Common::default()
        }
    }

    fn parse(&mut self, option: &str, words: &mut Words<'a>) -> Result<()> {
        let options = &mut self.options;
        match option {
            "DIALECT" => options.dialect = words.choice(option, &DIALECTS)?,
            "EXPANDER" => options.expander = words.choice(option, &EXPANDERS)?,
            "NOSTOPWORDS" => options.keeps_stop_words = true,
            "VERBATIM" => options.is_verbatim = true,
            "LANGUAGE" => options.language = Some(words.choice(option, &LANGUAGES)?),
            "SLOP" => options.proximity.slop = Some(words.count(option)?),
            "INORDER" => options.proximity.is_ordered = true,
            "INFIELDS" => {
                options.fields = words.list(option)?.0.iter().map(Vec::as_slice).collect()
            }
            "SCORER" => self.scoring = words.choice(option, &SCORERS)?,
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
        columns.are_rows_sorted = !steps.is_empty();
        Ok((
            Branch {
                query,
                keys: None,
                scoring: None,
                steps,
            },
            columns,
        ))
    }

    fn plan(&self, branches: Vec<Branch>, columns: Columns<'_>, format: Format) -> Plan {
        let (origins, layout) = columns.finish(format);
        Plan {
            inputs: branches
                .iter()
                .flat_map(|branch| &branch.steps)
                .flat_map(Step::inputs)
                .collect(),
            dialect: self.options.dialect,
            markup: BTreeMap::new(),
            origins,
            branches,
            fusion: None,
            layout: Rc::new(layout),
            timeout: self.timeout,
            paging: None,
        }
    }
}
