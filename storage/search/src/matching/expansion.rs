//! Walks the ordered parts of an index: the terms that fit a pattern, and the numbers in a range.

use std::ops::RangeInclusive;

use super::Reader;
use crate::error::Result;
use crate::id::{DocSet, FieldId, TermId};
use crate::index::{Contents, Terms, Union};
use crate::query::Pattern;

/// Numbers per step.
const STEP: usize = 4096;
/// The work of testing a term, and that of using one.
const TEST_WORK: usize = 200;
const VISIT_WORK: usize = 2000;

type TermVisitor<'v> = dyn FnMut(&Contents, &Terms, TermId) -> Result<()> + 'v;

impl Reader<'_> {
    pub(crate) async fn visit_terms(
        &self,
        field: FieldId,
        pattern: &Pattern,
        visitor: &mut TermVisitor<'_>,
    ) -> Result<()> {
        if !matches!(pattern, Pattern::Exact(_)) {
            self.order_terms(field).await;
        }
        let prefix = match pattern {
            Pattern::Exact(word) => return self.look_up(field, pattern, &[word], None, visitor),
            Pattern::Stemmed { word, stem } => {
                return self.look_up(field, pattern, &[word, stem], Some(stem), visitor);
            }
            Pattern::Sound(code) => return self.look_up(field, pattern, &[], Some(code), visitor),
            Pattern::Prefix(prefix) => &prefix[..],
            _ => &[],
        };
        let mut next = Some(prefix.to_vec());
        while let Some(first) = next.take() {
            self.with(|contents| {
                let terms = contents.fields[field].terms();
                for term in terms
                    .starting_at(&first)
                    .take_while(|it| terms.text(*it).starts_with(prefix))
                {
                    let (text, mut work) = (terms.text(term), TEST_WORK);
                    if pattern.matches(text, terms.analysis) {
                        visitor(contents, terms, term)?;
                        work += VISIT_WORK;
                    }
                    if self.space.pace.is_over_after(work + text.len()) {
                        next = Some([text, b"\0"].concat());
                        break;
                    }
                }
                Result::<_>::Ok(())
            })?;
            self.pause().await;
        }
        Ok(())
    }

    /// Visits the matches among the `words` and the terms with a stem or sound.
    fn look_up(
        &self,
        field: FieldId,
        pattern: &Pattern,
        words: &[&[u8]],
        form: Option<&[u8]>,
        visitor: &mut TermVisitor<'_>,
    ) -> Result<()> {
        self.with(|contents| {
            let terms = contents.fields[field].terms();
            let mut found =
                Vec::from_iter(words.iter().filter_map(|word| terms.dictionary.find(word)));
            found.dedup();
            found.extend(form.into_iter().flat_map(|form| terms.with_form(form)));
            found
                .into_iter()
                .filter(|term| terms.can_match(*term, pattern))
                .try_for_each(|term| visitor(contents, terms, term))
        })
    }

    pub(super) fn count_in_range(&self, field: FieldId, range: &RangeInclusive<f64>) -> u64 {
        self.with(|contents| {
            let numbers = contents.fields[field].numbers();
            numbers
                .rank(|it| it.0 <= *range.end())
                .saturating_sub(numbers.rank(|it| it.0 < *range.start())) as u64
        })
    }

    pub(super) async fn in_range(&self, field: FieldId, range: &RangeInclusive<f64>) -> DocSet {
        let (mut union, mut last) = (Union::default(), None);
        loop {
            last = self.with(|contents| {
                let numbers = contents.fields[field].numbers();
                let start =
                    numbers.rank(|it| last.map_or(it.0 < *range.start(), |last| *it <= last));
                let count = numbers
                    .rank(|it| it.0 <= *range.end())
                    .saturating_sub(start);
                union.extend(
                    numbers
                        .iter_from(start)
                        .take(count.min(STEP))
                        .map(|it| it.1),
                );
                numbers.get(start + STEP - 1).filter(|_| count > STEP)
            });
            if last.is_none() {
                return union.finish();
            }
            self.pause().await;
        }
    }
}
