//! The arguments of FT.AGGREGATE.

use std::time::Duration;

use super::steps::{self, Clause};
use super::{Common, Format, Paging, Plan, SCORE};
use crate::error::Result;
use crate::schema::{Definition, Synonyms};
use crate::words::Words;

/// The defaults. The idle time is also the limit.
const PAGING: Paging = Paging {
    count: 1000,
    idle: Duration::from_secs(300),
};

impl Plan {
    /// `words` start with the query.
    pub(crate) fn aggregate<'a>(
        mut words: Words<'a>,
        definition: &Definition,
        synonyms: Option<&'a Synonyms>,
    ) -> Result<Plan> {
        let text = words.value("the query")?;
        let (mut common, mut clauses, mut paging, mut adds_scores) =
            (Common::new(synonyms), Vec::new(), None, false);
        while let Some(option) = words.keyword() {
            match (option.as_str(), &mut paging) {
                ("ADDSCORES", _) => adds_scores = true,
                ("WITHCURSOR", _) => paging = Some(PAGING),
                ("COUNT", Some(paging)) => paging.count = words.count(&option)?.max(1),
                ("MAXIDLE", Some(paging)) => {
                    paging.idle = PAGING
                        .idle
                        .min(Duration::from_millis(words.count(&option)? as u64))
                }
                _ => match Clause::parse(&option, &mut words)? {
                    Some(clause) => clauses.push(clause),
                    None => common.parse(&option, &mut words)?,
                },
            }
        }
        let (mut branch, mut columns) = common.branch(text, definition)?;
        if adds_scores {
            columns.name(b"__score", SCORE)?;
        }
        branch.steps.extend(steps::resolve(clauses, &mut columns)?);
        branch.scoring = (adds_scores || columns.uses_score).then_some(common.scoring);
        Ok(Plan {
            paging,
            ..common.plan(vec![branch], columns, Format::Aggregate)
        })
    }
}
