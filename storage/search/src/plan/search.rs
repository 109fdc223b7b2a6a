//! The arguments of FT.SEARCH.

use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_storage::Kind;

use super::columns::bare;
use super::{Arrangement, Common, Direction, Format, PAGE, Plan, SCORE, Step};
use crate::error::{Result, ensure, error, shown};
use crate::id::FieldId;
use crate::markup::{self, Markup, Summary, Tags};
use crate::place::Circle;
use crate::query::{self, Dialect, Node};
use crate::schema::{Definition, Synonyms, Type};
use crate::words::Words;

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
    markup: BTreeMap<FieldId, Markup>,
}

impl<'a> Arguments<'a> {
    fn parse(
        mut words: Words<'a>,
        definition: &Definition,
        synonyms: Option<&'a Synonyms>,
    ) -> Result<Self> {
        let mut it = Arguments {
            common: Common::new(synonyms),
            ..Arguments::default()
        };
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
                "HIGHLIGHT" => {
                    let fields = markup::parse_fields(&mut words, definition)?;
                    let tags = Rc::new(Tags::parse(&mut words)?);
                    for field in fields {
                        it.markup.entry(field).or_default().tags = Some(tags.clone());
                    }
                }
                "SUMMARIZE" => {
                    let fields = markup::parse_fields(&mut words, definition)?;
                    let summary = Rc::new(Summary::parse(&mut words)?);
                    for field in fields {
                        it.markup.entry(field).or_default().summary = Some(summary.clone());
                    }
                }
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
        ensure!(
            it.markup.is_empty()
                || definition.kind == Kind::Hash
                || it.common.options.dialect < Dialect::Three,
            "HIGHLIGHT and SUMMARIZE on JSON need dialect 1 or 2"
        );
        Ok(it)
    }
}

impl Plan {
    /// `words` start with the query. `results_max` bounds each number of LIMIT.
    pub(crate) fn search(
        mut words: Words<'_>,
        definition: &Definition,
        synonyms: Option<&Synonyms>,
        results_max: usize,
    ) -> Result<Plan> {
        let text = words.value("the query")?;
        let it = Arguments::parse(words, definition, synonyms)?;
        let (offset, count) = it.limit.unwrap_or((0, PAGE));
        ensure!(
            it.limit.is_none() || count <= results_max,
            "LIMIT exceeds maximum of {results_max}"
        );
        ensure!(
            offset <= results_max,
            "OFFSET exceeds maximum of {results_max}"
        );
        let (mut branch, mut columns) = it.common.branch(text, definition)?;
        branch.keys = it.keys.map(|keys| keys.0.to_vec());
        branch.query.restrict(it.filters);

        let mut order = Vec::new();
        match it.sort {
            Some((name, direction)) => order.push((columns.resolve(name)?, direction)),
            None if branch.query.ranks(&branch.query.root) || definition.score_field.is_some() => {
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
        branch.scoring =
            ((is_scored || columns.uses_score) && count > 0).then_some(it.common.scoring);
        let format = Format::Search {
            has_scores: it.has_scores,
            has_content,
            sort_key,
        };
        Ok(Plan {
            markup: it.markup,
            ..it.common.plan(vec![branch], columns, format)
        })
    }
}
