//! HIGHLIGHT and SUMMARIZE: marks the matching words of a text, and shortens it around them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use crate::error::{Result, error, shown};
use crate::id::{FieldId, TermId};
use crate::memory::Pool;
use crate::schema::Definition;
use crate::words::Words;

/// What happens to the text of one field.
#[derive(Debug, Clone, Default)]
pub(crate) struct Markup {
    pub(crate) tags: Option<Rc<Tags>>,
    pub(crate) summary: Option<Rc<Summary>>,
}

#[derive(Debug)]
pub(crate) struct Tags {
    open: Vec<u8>,
    close: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Summary {
    fragments: usize,
    /// The words around the matches of a fragment.
    context: usize,
    separator: Vec<u8>,
}

/// A word of a text, with its term if it matches the query.
pub(crate) struct Token {
    pub(crate) place: Range<usize>,
    pub(crate) term: Option<TermId>,
}

/// Reads `[FIELDS n name...]`, and returns the TEXT fields among them. The default is all.
pub(crate) fn parse_fields(words: &mut Words<'_>, definition: &Definition) -> Result<Vec<FieldId>> {
    let names = if words.take("FIELDS") {
        words.list("FIELDS")?.0
    } else {
        &[]
    };
    let named = names.iter().map(|name| {
        definition
            .field(name)
            .ok_or_else(|| error!("No such property `{}`", shown(name)))
    });
    let named: BTreeSet<FieldId> = named.collect::<Result<_>>()?;
    Ok(definition
        .text_fields()
        .filter(|field| named.is_empty() || named.contains(field))
        .collect())
}

impl Tags {
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Tags> {
        Ok(match words.optional("TAGS")? {
            Some(open) => Tags {
                open: open.into(),
                close: words.value("TAGS")?.into(),
            },
            None => Tags {
                open: b"<b>".into(),
                close: b"</b>".into(),
            },
        })
    }
}

impl Summary {
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Summary> {
        let mut summary = Summary {
            fragments: 3,
            context: 20,
            separator: b"... ".into(),
        };
        loop {
            if words.take("FRAGS") {
                summary.fragments = words.count("FRAGS")?;
            } else if words.take("LEN") {
                summary.context = words.count("LEN")?;
            } else if let Some(separator) = words.optional("SEPARATOR")? {
                summary.separator = separator.into();
            } else {
                return Ok(summary);
            }
        }
    }

    /// Returns the runs of words with the most different matches, in the order of the text. They do not overlap.
    fn choose(&self, tokens: &[Token]) -> Vec<Range<usize>> {
        let mut runs: Vec<Range<usize>> = Vec::new();
        for at in (0..tokens.len()).filter(|at| tokens[*at].term.is_some()) {
            match runs.last_mut() {
                Some(run) if at - run.start <= self.context => run.end = at + 1,
                _ => runs.push(at..at + 1),
            }
        }
        runs.sort_by_cached_key(|run| {
            let terms = tokens[run.clone()].iter().filter_map(|token| token.term);
            Reverse((BTreeSet::from_iter(terms.clone()).len(), terms.count()))
        });
        runs.truncate(self.fragments);
        runs.sort_by_key(|run| run.start);
        let mut previous_end = 0;
        for at in 0..runs.len() {
            let next_start = runs.get(at + 1).map_or(tokens.len(), |next| next.start);
            let run = &mut runs[at];
            let margin = (self.context + 1 - run.len()).div_ceil(2);
            *run = run.start.saturating_sub(margin).max(previous_end)
                ..next_start.min(run.end + margin);
            previous_end = run.end;
        }
        runs
    }
}

impl Markup {
    pub(crate) fn apply(&self, text: &[u8], tokens: &[Token], pool: &Pool) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        match &self.summary {
            None => self.copy(text, 0..text.len(), tokens, &mut out, pool)?,
            Some(summary) if tokens.iter().all(|token| token.term.is_none()) => {
                let omitted = tokens.get(summary.context.saturating_mul(summary.fragments));
                out.extend(
                    text[..omitted.map_or(text.len(), |token| token.place.start)].trim_ascii_end(),
                );
            }
            Some(summary) => {
                for run in summary.choose(tokens) {
                    let place = tokens[run.start].place.start..tokens[run.end - 1].place.end;
                    self.copy(text, place, &tokens[run], &mut out, pool)?;
                    out.extend(&summary.separator);
                    pool.check(out.len())?;
                }
            }
        }
        Ok(out)
    }

    fn copy(
        &self,
        text: &[u8],
        mut rest: Range<usize>,
        tokens: &[Token],
        out: &mut Vec<u8>,
        pool: &Pool,
    ) -> Result<()> {
        if let Some(tags) = &self.tags {
            for Token { place, .. } in tokens.iter().filter(|token| token.term.is_some()) {
                for piece in [
                    &text[rest.start..place.start],
                    &tags.open,
                    &text[place.clone()],
                    &tags.close,
                ] {
                    out.extend(piece);
                }
                rest.start = place.end;
                pool.check(out.len())?;
            }
        }
        out.extend(&text[rest]);
        Ok(())
    }
}
