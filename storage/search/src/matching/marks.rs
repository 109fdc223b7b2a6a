//! Shows in a row which words have matched: HIGHLIGHT, SUMMARIZE and `matched_terms`.

use std::collections::BTreeSet;

use super::reader::Candidate;
use super::scorer::Scorer;
use crate::error::Result;
use crate::markup::Token;
use crate::memory::Pool;
use crate::plan::{Origin, Plan};
use crate::text::for_each_word;
use crate::value::Value;

pub(super) fn matched_terms(scorer: &Scorer<'_>, document: &Candidate<'_>) -> Value {
    let leaves = scorer.matched_leaves(document);
    let fields = BTreeSet::from_iter(
        leaves
            .iter()
            .flat_map(|leaf| &scorer.query.leaves[*leaf].fields),
    );
    let words = fields.into_iter().flat_map(|&field| {
        let terms = document.contents.fields[field].terms();
        scorer
            .matcher
            .terms(&leaves, field, document)
            .into_iter()
            .map(|term| terms.text(term))
    });
    Value::List(
        BTreeSet::from_iter(words)
            .into_iter()
            .map(Value::from)
            .collect(),
    )
}

/// Applies the plan's markup to the texts that a row shows.
pub(super) fn mark_up(
    plan: &Plan,
    scorer: &Scorer<'_>,
    document: &Candidate<'_>,
    row: &mut [Value],
    pool: &Pool,
) -> Result<()> {
    let leaves = scorer.matched_leaves(document);
    let mut marked = BTreeSet::new();
    for (&field, markup) in &plan.markup {
        let source = &scorer.definition.fields[field].selector.text;
        let dictionary = &document.contents.fields[field].terms().dictionary;
        let matched = scorer.matcher.terms(&leaves, field, document);
        // Two fields can have one source.
        if (matched.is_empty() && markup.summary.is_none()) || !marked.insert(source) {
            continue;
        }
        for (column, value) in row.iter_mut().enumerate() {
            let value = match (&plan.origins[column], value) {
                (Origin::Selected(selector, _), value)
                    if selector.text == *source && !plan.inputs.contains(&column) =>
                {
                    Some(value)
                }
                (Origin::Everything(_), Value::List(pairs)) => {
                    let mut pairs = pairs.as_chunks_mut().0.iter_mut();
                    pairs.find_map(|[name, value]| (name.text()? == *source).then_some(value))
                }
                _ => None,
            };
            if let Some(Value::Text(text)) = value {
                pool.check(text.len() / 2 * size_of::<Token>())?;
                let mut tokens = Vec::new();
                for_each_word(text, scorer.matcher.language(document), |word, place| {
                    let term = dictionary.find(word).filter(|term| matched.contains(term));
                    tokens.push(Token { place, term });
                });
                *text = markup.apply(text, &tokens, pool)?;
            }
        }
    }
    Ok(())
}
