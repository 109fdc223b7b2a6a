//! Walks the ordered parts of an index: the terms that fit a pattern, and the numbers in a range.

use std::ops::RangeInclusive;

use roaring::RoaringBitmap;

use super::Reader;
use crate::error::Result;
use crate::index::{Contents, Terms, Union};
use crate::query::Pattern;

/// Numbers per step.
const STEP: usize = 4096;
/// The work of testing a term, and that of using one.
const TEST_WORK: usize = 200;
const VISIT_WORK: usize = 2000;

type TermVisitor<'v> = dyn FnMut(&Contents, &Terms, u32) -> Result<()> + 'v;

impl Reader<'_> {
    pub(crate) async fn visit_terms(
        &self,
        field: usize,
        pattern: &Pattern,
        visitor: &mut TermVisitor<'_>,
    ) -> Result<()> {
        let prefix = match pattern {
            Pattern::Exact(word) => return self.look_up(field, pattern, (word, None), visitor),
            Pattern::Stemmed { word, stem } => {
                return self.look_up(field, pattern, (word, Some(stem)), visitor);
            }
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
                    if pattern.matches(text, None) {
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

    fn look_up(
        &self,
        field: usize,
        pattern: &Pattern,
        (word, stem): (&[u8], Option<&[u8]>),
        visitor: &mut TermVisitor<'_>,
    ) -> Result<()> {
        self.with(|contents| {
            let terms = contents.fields[field].terms();
            let (exact, related) = (
                terms.dictionary.find(word),
                stem.into_iter().flat_map(|it| terms.with_stem(it)),
            );
            let related = related.filter(|it| {
                Some(*it) != exact && pattern.matches(terms.text(*it), terms.language)
            });
            related
                .chain(exact)
                .try_for_each(|term| visitor(contents, terms, term))
        })
    }

    pub(super) fn count_in_range(&self, field: usize, range: &RangeInclusive<f64>) -> u64 {
        self.with(|contents| {
            let numbers = contents.fields[field].numbers();
            numbers
                .rank(|it| it.0 <= *range.end())
                .saturating_sub(numbers.rank(|it| it.0 < *range.start())) as u64
        })
    }

    pub(super) async fn in_range(
        &self,
        field: usize,
        range: &RangeInclusive<f64>,
    ) -> RoaringBitmap {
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
