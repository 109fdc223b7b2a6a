//! The arguments of FT.HYBRID.

use almandine_storage::types::vector::Metric;

use super::columns::{Columns, Origin};
use super::steps::{self, Clause};
use super::{Branch, Common, Direction, Format, Fusion, KEY, Method, PAGE, Plan, SCORE, Step};
use crate::error::{Result, ensure, error, unsupported};
use crate::query::{Dialect, Node, Options, Query, Target};
use crate::schema::{Definition, Synonyms};
use crate::words::{self, Words};

const YIELD: &str = "YIELD_SCORE_AS";
const RRF: Method = Method::ReciprocalRank { constant: 60.0 };
const LINEAR: Method = Method::Linear {
    weights: [0.3, 0.7],
};
const WINDOW: usize = 20;

/// The VSIM clause.
struct Similarity<'a> {
    field: &'a [u8],
    vector: &'a [u8],
    is_range: bool,
    options: Vec<Vec<u8>>,
    filter: &'a [u8],
}

/// The COMBINE clause.
struct Combination<'a> {
    method: Method,
    /// How many results of each branch count.
    window: usize,
    name: Option<&'a [u8]>,
}

impl<'a> Similarity<'a> {
    fn parse(words: &mut Words<'a>) -> Result<Self> {
        words.require("VSIM")?;
        let mut it = Similarity {
            field: words.value("VSIM")?,
            vector: words.value("VSIM")?,
            is_range: words.take("RANGE"),
            options: Vec::new(),
            filter: b"*",
        };
        if it.is_range || words.take("KNN") {
            it.options.extend_from_slice(words.list("VSIM")?.0);
        }
        if words.take("FILTER") {
            // The count is optional.
            match words
                .0
                .first()
                .is_some_and(|it| words::count(it, "FILTER").is_ok())
            {
                true => {
                    let mut list = words.list("FILTER")?;
                    it.filter = list.value("FILTER")?;
                    it.options.extend_from_slice(list.0);
                }
                false => it.filter = words.value("FILTER")?,
            }
        }
        if let Some(name) = words.optional(YIELD)? {
            it.options.extend([YIELD.into(), name.to_vec()]);
        }
        Ok(it)
    }

    /// Returns a query whose only target is named like the score.
    fn query(
        &self,
        definition: &Definition,
        options: &Options<'a>,
        window: usize,
    ) -> Result<Query> {
        let mut query = without_vectors(self.filter, definition, options)?;
        let mut target = Target::new(definition, self.field, options.substitute(self.vector)?)?;
        let (mut words, mut count, mut radius) = (Words(&self.options), PAGE, None);
        while let Some(option) = words.keyword() {
            match option.as_str() {
                "K" if !self.is_range => count = words.count(&option)?,
                "RADIUS" if self.is_range => radius = Some(words.amount(&option)? as f32),
                YIELD => target.configure("AS", &mut words)?,
                _ => target.configure(&option, &mut words)?,
            }
        }
        query.targets.push(target);
        match self.is_range {
            true => query.restrict(vec![Node::Within(
                0,
                radius.ok_or_else(|| error!("Missing required argument RADIUS"))?,
            )]),
            false => query.nearest = Some((0, count.min(window))),
        }
        Ok(query)
    }
}

/// Returns what turns a distance into a score.
fn similarity_of(metric: Metric) -> fn(f64) -> f64 {
    match metric {
        Metric::SquaredEuclidean => |distance| 1.0 / (1.0 + distance),
        Metric::Cosine | Metric::InnerProduct => |distance| 1.0 - distance / 2.0,
    }
}

fn without_vectors(text: &[u8], definition: &Definition, options: &Options<'_>) -> Result<Query> {
    let query = Query::parse(text, definition, options)?;
    ensure!(
        query.targets.is_empty(),
        "Vector expressions are not allowed in the SEARCH or FILTER of FT.HYBRID"
    );
    Ok(query)
}

impl<'a> Combination<'a> {
    fn parse(&mut self, words: &mut Words<'a>) -> Result<()> {
        self.method = words.choice("COMBINE", &[("RRF", RRF), ("LINEAR", LINEAR)])?;
        let mut list = words.list("COMBINE")?;
        self.name = words.optional(YIELD)?;
        while let Some(option) = list.keyword() {
            match (option.as_str(), &mut self.method) {
                ("CONSTANT", Method::ReciprocalRank { constant }) => {
                    *constant = list.amount(&option)?
                }
                ("ALPHA", Method::Linear { weights }) => weights[0] = list.amount(&option)?,
                ("BETA", Method::Linear { weights }) => weights[1] = list.amount(&option)?,
                ("WINDOW", _) => self.window = list.count(&option)?,
                (YIELD, _) => self.name = Some(list.value(&option)?),
                _ => return Err(unsupported(option)),
            }
        }
        Ok(())
    }
}

struct Arguments<'a> {
    common: Common<'a>,
    text: &'a [u8],
    text_name: Option<&'a [u8]>,
    similarity: Similarity<'a>,
    combination: Combination<'a>,
    clauses: Vec<Clause<'a>>,
}

impl<'a> Arguments<'a> {
    fn parse(mut words: Words<'a>, synonyms: Option<&'a Synonyms>) -> Result<Self> {
        let (mut common, mut text_name, mut clauses) = (Common::new(synonyms), None, Vec::new());
        common.options.dialect = Dialect::Two;
        words.require("SEARCH")?;
        let text = words.value("SEARCH")?;
        while !words.is(0, "VSIM")
            && let Some(option) = words.keyword()
        {
            match option.as_str() {
                YIELD => text_name = Some(words.value(YIELD)?),
                _ => common.parse(&option, &mut words)?,
            }
        }
        let (similarity, mut combination) = (
            Similarity::parse(&mut words)?,
            Combination {
                method: RRF,
                window: WINDOW,
                name: None,
            },
        );
        while let Some(option) = words.keyword() {
            match (Clause::parse(&option, &mut words)?, option.as_str()) {
                (Some(clause), _) => clauses.push(clause),
                (None, "COMBINE") => combination.parse(&mut words)?,
                (None, "NOSORT") => clauses.push(Clause::Sort(Words(&[]), None)),
                (None, _) => common.parse(&option, &mut words)?,
            }
        }
        Ok(Arguments {
            common,
            text,
            text_name,
            similarity,
            combination,
            clauses,
        })
    }
}

impl Plan {
    /// `words` start with SEARCH.
    pub(crate) fn hybrid(
        words: Words<'_>,
        definition: &Definition,
        synonyms: Option<&Synonyms>,
    ) -> Result<Plan> {
        let Arguments {
            common,
            text,
            text_name,
            similarity,
            combination,
            clauses,
        } = Arguments::parse(words, synonyms)?;
        let (method, window, name) = (combination.method, combination.window, combination.name);
        let (text, vector) = (
            without_vectors(text, definition, &common.options)?,
            similarity.query(definition, &common.options, window)?,
        );

        let mut columns = Columns::new(definition, common.options.dialect);
        let own = [
            columns.add(Origin::Score)?,
            columns.add(Origin::Distance {
                branch: 1,
                target: 0,
            })?,
        ];
        if !clauses
            .iter()
            .any(|it| matches!(it, Clause::Load(_) | Clause::LoadEverything))
        {
            columns.name(b"__key", KEY)?;
            columns.name(b"__score", SCORE)?;
        }
        for (name, column) in [
            (text_name, own[0]),
            (vector.targets[0].name.as_deref(), own[1]),
            (name, SCORE),
        ] {
            name.map(|name| columns.name(name, column)).transpose()?;
        }
        let mut steps = steps::resolve(clauses, &mut columns)?;
        steps::arrangement(&mut steps)
            .order
            .get_or_insert_with(|| vec![(SCORE, Direction::Descending)]);
        let similarity = similarity_of(vector.targets[0].settings.metric);
        let nearest = Step::top(
            own[1],
            Direction::Ascending,
            vector.nearest.map_or(window, |it| it.1),
        );
        let branches = vec![
            Branch {
                query: text,
                keys: None,
                scoring: Some(common.scoring),
                steps: vec![Step::top(SCORE, Direction::Descending, window)],
            },
            Branch {
                query: vector,
                keys: None,
                scoring: None,
                steps: vec![nearest],
            },
        ];
        Ok(Plan {
            fusion: Some(Fusion {
                method,
                columns: own,
                similarity,
                steps,
            }),
            ..common.plan(branches, columns, Format::Hybrid)
        })
    }
}
