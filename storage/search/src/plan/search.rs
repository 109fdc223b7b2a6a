//! The arguments of FT.SEARCH.

use super::columns::bare;
use super::{Arrangement, Common, Direction, Format, PAGE, Plan, SCORE, Step};
use crate::error::{Result, ensure, error, shown};
use crate::geo::Circle;
use crate::query::{self, Node};
use crate::schema::{Definition, Type};
use crate::words::Words;

const RESULTS_MAX: usize = 1_000_000;

#[derive(Default)]
struct Arguments<'a> {
    common: Common<'a>,
    omits_content: bool,
    has_scores: bool,
    has_sort_keys: bool,
    returned: Option<Words<'a>>,
    sort: Option<(&'a [u8], Direction)>,
    limit: Option<(usize, usize)>,
    keys: Option<Words<'a>>,
    filters: Vec<Node>,
}

impl<'a> Arguments<'a> {
    fn parse(mut words: Words<'a>, definition: &Definition) -> Result<Self> {
        let mut it = Arguments::default();
        let field = |name: &[u8], kind: Type| {
            let field = definition
                .field(name)
                .filter(|it| definition.fields[*it].kind.name() == kind.name());
            field.ok_or_else(|| error!("Expected a {} field `{}`", kind.name(), shown(name)))
        };
        while let Some(option) = words.keyword() {
            let mut next = || words.value(&option);
            match option.as_str() {
                "NOCONTENT" => it.omits_content = true,
                "WITHSCORES" => it.has_scores = true,
                "WITHSORTKEYS" => it.has_sort_keys = true,
                "RETURN" => it.returned = Some(words.list(&option)?),
                "INKEYS" => it.keys = Some(words.list(&option)?),
                "SORTBY" => it.sort = Some((bare(next()?), Direction::parse(&mut words))),
                "LIMIT" => it.limit = Some((words.count(&option)?, words.count(&option)?)),
                "FILTER" => it.filters.push(Node::Range(
                    field(next()?, Type::Numeric)?,
                    query::range(next()?, next()?)?,
                )),
                "GEOFILTER" => it.filters.push(Node::Circle(
                    field(next()?, Type::Geo)?,
                    Circle::parse([next()?, next()?, next()?, next()?])?,
                )),
                _ => it.common.parse(&option, &mut words)?,
            }
        }
        Ok(it)
    }
}

impl Plan {
    /// `words` start with the query.
    pub(crate) fn search(mut words: Words<'_>, definition: &Definition) -> Result<Plan> {
        let text = words.value("the query")?;
        let it = Arguments::parse(words, definition)?;
        let (offset, count) = it.limit.unwrap_or((0, PAGE));
        ensure!(
            count <= RESULTS_MAX,
            "LIMIT exceeds maximum of {RESULTS_MAX}"
        );
        ensure!(
            offset <= RESULTS_MAX,
            "OFFSET exceeds maximum of {RESULTS_MAX}"
        );
        let (mut branch, mut columns) = it.common.branch(text, definition)?;
        branch.keys = it.keys.map(|keys| keys.0.to_vec());
        if !it.filters.is_empty() {
            branch.query.restrict(Node::And(it.filters));
        }

        let mut order = Vec::new();
        match it.sort {
            Some((name, direction)) => order.push((columns.resolve(name)?, direction)),
            None if branch.query.ranks(&branch.query.root) => {
                order.push((SCORE, Direction::Descending))
            }
            None => {}
        }
        let is_scored = it.has_scores || order.iter().any(|it| it.0 == SCORE);
        let sort_key = it
            .has_sort_keys
            .then(|| order.first().map_or(SCORE, |it| it.0));
        if let Some(Step::Arrange(nearest)) = branch.steps.first() {
            order.extend(nearest.order.iter().flatten());
        }
        branch.steps.push(Step::Arrange(Arrangement {
            order: Some(order),
            offset,
            count,
        }));

        let has_content = !it.omits_content && !it.returned.is_some_and(Words::is_empty);
        match it.returned {
            _ if !has_content => {}
            Some(fields) => {
                let names = columns.load_list(fields)?;
                columns.properties.retain(|it| names.contains(&&it.0[..]));
            }
            None => columns.load_everything()?,
        }
        branch.scorer =
            ((is_scored || columns.uses_score) && count > 0).then_some(it.common.scorer);
        Ok(it.common.plan(
            vec![branch],
            columns,
            Format::Search {
                has_scores: it.has_scores,
                has_content,
                sort_key,
            },
        ))
    }
}
