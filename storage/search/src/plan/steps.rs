//! The steps of FT.AGGREGATE and FT.HYBRID.

use super::PAGE;
use super::columns::{Columns, KEY, Origin, bare};
use crate::error::{Result, ensure, error, shown};
use crate::expression::{Expression, Operand};
use crate::words::Words;

const STEPS_MAX: usize = 128;
const SAMPLE_MAX: usize = 1000;
const KEYS_MAX: usize = 64;

pub(crate) enum Step {
    Apply(usize, Expression),
    Filter(Expression),
    Arrange(Arrangement),
    Group(Group),
}

/// SORTBY and LIMIT. Rows that compare equal are in the order of their keys.
pub(crate) struct Arrangement {
    /// `None` keeps the order.
    pub(crate) order: Option<Vec<(usize, Direction)>>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

pub(crate) struct Group {
    pub(crate) keys: Vec<usize>,
    /// Each with the column of its result.
    pub(crate) reducers: Vec<(Reducer, usize)>,
}

/// The first member of each variant is the column that it reads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reducer {
    /// COUNT reads no column.
    Statistic(Option<usize>, Statistic),
    Quantile(usize, f64),
    CountDistinct(usize),
    ToList(usize),
    /// With the size of the sample.
    Sample(usize, usize),
    First(usize, FirstBy),
}

/// The order in which FIRST_VALUE takes the rows.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FirstBy {
    Column(usize, Direction),
    /// That of an earlier step.
    Arrival,
}

impl Reducer {
    pub(crate) fn inputs(self) -> impl Iterator<Item = usize> {
        let columns = match self {
            Reducer::Statistic(input, _) => [input, None, None],
            Reducer::Quantile(input, _)
            | Reducer::CountDistinct(input)
            | Reducer::ToList(input)
            | Reducer::Sample(input, _) => [Some(input), None, None],
            Reducer::First(input, FirstBy::Column(by, _)) => [input, KEY, by].map(Some),
            Reducer::First(input, FirstBy::Arrival) => [Some(input), Some(KEY), None],
        };
        columns.into_iter().flatten()
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Statistic {
    Count,
    Sum,
    Min,
    Max,
    Mean,
    Deviation,
}

/// A step whose properties have not been resolved, which needs options that may come later.
pub(super) enum Clause<'a> {
    LoadEverything,
    Load(Words<'a>),
    Apply(&'a [u8], Option<&'a [u8]>),
    Filter(&'a [u8]),
    Sort(Words<'a>, Option<usize>),
    Limit(usize, usize),
    Group(Words<'a>, Vec<Reduction<'a>>),
}

pub(super) struct Reduction<'a> {
    function: &'a [u8],
    arguments: Words<'a>,
    name: Option<&'a [u8]>,
}

impl Direction {
    pub(super) fn parse(words: &mut Words<'_>) -> Direction {
        if !words.take("ASC") && words.take("DESC") {
            Direction::Descending
        } else {
            Direction::Ascending
        }
    }
}

impl Step {
    /// Returns the columns that the step reads.
    pub(crate) fn inputs(&self) -> Vec<usize> {
        match self {
            Step::Apply(_, expression) | Step::Filter(expression) => expression.columns(),
            Step::Arrange(arrangement) => arrangement
                .order
                .iter()
                .flatten()
                .map(|(column, _)| *column)
                .collect(),
            Step::Group(group) => group
                .reducers
                .iter()
                .flat_map(|(reducer, _)| reducer.inputs())
                .chain(group.keys.iter().copied())
                .collect(),
        }
    }

    pub(super) fn top(column: usize, direction: Direction, count: usize) -> Step {
        Step::Arrange(Arrangement {
            order: Some(vec![(column, direction)]),
            offset: 0,
            count,
        })
    }
}

impl<'a> Clause<'a> {
    /// Returns `None` if `option` does not start a step.
    pub(super) fn parse(option: &str, words: &mut Words<'a>) -> Result<Option<Clause<'a>>> {
        Ok(Some(match option {
            "LOAD" if words.take("*") => Clause::LoadEverything,
            "LOAD" => Clause::Load(words.list(option)?),
            "APPLY" => Clause::Apply(words.value(option)?, words.optional("AS")?),
            "FILTER" => Clause::Filter(words.value(option)?),
            "SORTBY" => Clause::Sort(
                words.list(option)?,
                words.take("MAX").then(|| words.count("MAX")).transpose()?,
            ),
            "LIMIT" => Clause::Limit(words.count(option)?, words.count(option)?),
            "GROUPBY" => {
                let (keys, mut reductions) = (words.list(option)?, Vec::new());
                while let Some(function) = words.optional("REDUCE")? {
                    reductions.push(Reduction {
                        function,
                        arguments: words.list("REDUCE")?,
                        name: words.optional("AS")?,
                    });
                }
                Clause::Group(keys, reductions)
            }
            _ => return Ok(None),
        }))
    }
}

/// Returns the arrangement after the last GROUPBY. As in RediSearch, SORTBY and LIMIT share it.
pub(super) fn arrangement(steps: &mut Vec<Step>) -> &mut Arrangement {
    let last = steps
        .iter()
        .rposition(|it| matches!(it, Step::Arrange(_) | Step::Group(_)));
    let at = last
        .filter(|at| matches!(steps[*at], Step::Arrange(_)))
        .unwrap_or_else(|| {
            steps.push(Step::Arrange(Arrangement {
                order: None,
                offset: 0,
                count: PAGE,
            }));
            steps.len() - 1
        });
    let Step::Arrange(arrangement) = &mut steps[at] else {
        unreachable!("the step was just found or added")
    };
    arrangement
}

pub(super) fn resolve(clauses: Vec<Clause<'_>>, columns: &mut Columns<'_>) -> Result<Vec<Step>> {
    ensure!(
        clauses.len() <= STEPS_MAX,
        "A query is limited to {STEPS_MAX} steps"
    );
    let mut steps = Vec::new();
    for clause in clauses {
        let mut expression = |text| {
            Expression::parse(text, &mut |operand| match operand {
                Operand::Property(name) => columns.resolve(name),
                Operand::MatchedTerms => columns.add(Origin::MatchedTerms),
            })
        };
        match clause {
            Clause::Apply(text, name) => {
                let expression = expression(text)?;
                steps.push(Step::Apply(
                    columns.show(name.unwrap_or(text), Origin::Computed)?,
                    expression,
                ));
            }
            Clause::Filter(text) => steps.push(Step::Filter(expression(text)?)),
            Clause::LoadEverything | Clause::Load(_) if columns.is_grouped => {
                return Err(error!("LOAD cannot be applied after GROUPBY"));
            }
            Clause::LoadEverything => columns.load_everything()?,
            Clause::Load(fields) => drop(columns.load_list(fields)?),
            Clause::Sort(words, max) => sort(words, max, &mut steps, columns)?,
            Clause::Limit(offset, count) => {
                let it = arrangement(&mut steps);
                (it.offset, it.count) = (offset, count);
            }
            Clause::Group(keys, reductions) => {
                steps.push(Step::Group(group(keys, &reductions, columns)?))
            }
        }
    }
    Ok(steps)
}

fn sort(
    mut words: Words<'_>,
    max: Option<usize>,
    steps: &mut Vec<Step>,
    columns: &mut Columns<'_>,
) -> Result<()> {
    let mut order = Vec::new();
    while !words.is_empty() {
        ensure!(
            order.len() < KEYS_MAX,
            "SORTBY is limited to {KEYS_MAX} properties"
        );
        order.push((
            columns.resolve(words.value("SORTBY")?)?,
            Direction::parse(&mut words),
        ));
    }
    let shared = arrangement(steps);
    ensure!(
        shared.order.is_none(),
        "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
    );
    let count = max.filter(|max| *max > 0).unwrap_or(shared.count);
    // The step of an earlier LIMIT cannot sort by a value that is computed after it.
    let mut later = steps
        .iter()
        .rev()
        .take_while(|step| !matches!(step, Step::Arrange(_)));
    if later.any(
        |step| matches!(step, Step::Apply(output, _) if order.iter().any(|key| key.0 == *output)),
    ) {
        steps.push(Step::Arrange(Arrangement {
            order: None,
            offset: 0,
            count,
        }));
    }
    let own = arrangement(steps);
    own.order = Some(order);
    own.count = count;
    columns.are_rows_sorted = true;
    Ok(())
}

fn group(
    names: Words<'_>,
    reductions: &[Reduction<'_>],
    columns: &mut Columns<'_>,
) -> Result<Group> {
    ensure!(
        names.0.len() <= KEYS_MAX,
        "GROUPBY is limited to {KEYS_MAX} properties"
    );
    let mut keys = names
        .0
        .iter()
        .map(|name| columns.resolve_shown(name))
        .collect::<Result<Vec<_>>>()?;
    let mut properties =
        Vec::from_iter(names.0.iter().map(|it| bare(it).to_vec()).zip(keys.clone()));
    for (_, shown) in &properties {
        keys.extend(columns.first_value(*shown)?);
    }
    let mut reducers = Vec::new();
    for reduction in reductions {
        let (name, column) = (reduction.name(), columns.add(Origin::Computed)?);
        ensure!(
            properties.iter().all(|it| it.0 != name),
            "Property `{}` specified more than once",
            shown(&name)
        );
        properties.push((name, column));
        let reducer = reduction.reducer(columns)?;
        reducers.push((reducer, column));
        if let Reducer::First(shown, order) = reducer
            && let Some(first) = columns.first_value(shown)?
        {
            reducers.push((
                Reducer::First(first, order),
                columns.add_first_value(column, Origin::Computed)?,
            ));
        }
    }
    columns.start_group(properties);
    Ok(Group { keys, reducers })
}

impl Reduction<'_> {
    fn name(&self) -> Vec<u8> {
        let arguments = Vec::from_iter(self.arguments.0.iter().map(|it| bare(it))).join(&b',');
        self.name.map_or_else(
            || {
                [b"__generated_alias", self.function, &arguments]
                    .concat()
                    .to_ascii_lowercase()
            },
            Vec::from,
        )
    }

    fn reducer(&self, columns: &mut Columns<'_>) -> Result<Reducer> {
        let (function, mut words) = (shown(self.function).to_ascii_uppercase(), self.arguments);
        let mut input = || match function.as_str() {
            "TOLIST" | "FIRST_VALUE" | "RANDOM_SAMPLE" => {
                columns.resolve_shown(words.value(&function)?)
            }
            _ => columns.resolve(words.value(&function)?),
        };
        let reducer = match function.as_str() {
            "COUNT" => Reducer::Statistic(None, Statistic::Count),
            "SUM" => Reducer::Statistic(Some(input()?), Statistic::Sum),
            "MIN" => Reducer::Statistic(Some(input()?), Statistic::Min),
            "MAX" => Reducer::Statistic(Some(input()?), Statistic::Max),
            "AVG" => Reducer::Statistic(Some(input()?), Statistic::Mean),
            "STDDEV" => Reducer::Statistic(Some(input()?), Statistic::Deviation),
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Reducer::CountDistinct(input()?),
            "TOLIST" => Reducer::ToList(input()?),
            "QUANTILE" => {
                let (input, share) = (input()?, words.amount(&function)?);
                ensure!(share <= 1.0, "Percentage must be between 0.0 and 1.0");
                Reducer::Quantile(input, share)
            }
            "RANDOM_SAMPLE" => {
                let input = input()?;
                let size = words.count(&function)?;
                ensure!(size <= SAMPLE_MAX, "Sample size too large");
                Reducer::Sample(input, size)
            }
            "FIRST_VALUE" => {
                let input = input()?;
                let order = match words.optional("BY")? {
                    Some(name) => {
                        FirstBy::Column(columns.resolve(name)?, Direction::parse(&mut words))
                    }
                    None if columns.are_rows_sorted => FirstBy::Arrival,
                    None => FirstBy::Column(KEY, Direction::Ascending),
                };
                Reducer::First(input, order)
            }
            _ => return Err(error!("No such reducer: {function}")),
        };
        words.finish().map(|()| reducer)
    }
}
