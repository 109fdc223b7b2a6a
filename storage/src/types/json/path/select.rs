//! Follows selectors through a document.

use std::ops::Range;

use super::evaluator::{KEEP_STEPS, VISIT_STEPS, data_size};
use super::expression::Memo;
use super::{Dialect, Expression, Lookup, Match, Path, Query, Selector, Values};
use crate::primitives::work::{BASE, FACTOR};
use crate::types::json::{DEPTH_MAX, Error, Type};

/// Bounds the stack. A path without filters needs at most two calls per level of the document.
const RECURSION_MAX: usize = 3 * DEPTH_MAX;
/// Elements of a slice that are collected at a time, so that they can be reversed.
const SLICE_BLOCK: usize = 1024;

/// The evaluation of one path on one document.
pub(super) struct Walk<'a, 'e, 'q> {
    pub(super) query: &'q mut Query<'a, 'e>,
    pub(super) dialect: Dialect,
    pub(super) memo: Memo<'a>,
    recursion: usize,
}

/// Receives the selected values.
type Output<'f, 'a, 'e> = dyn FnMut(&mut Query<'a, 'e>, Match<'a>) -> Result<(), Error> + 'f;

impl<'a, 'e> Query<'a, 'e> {
    /// Returns the selected values. A value may be selected more than once.
    pub fn select(&mut self, path: &Path) -> Result<Vec<Match<'a>>, Error> {
        self.matches(path, &path.selectors)
    }

    /// Like [`Query::select`], without the path's last step.
    pub fn select_parents(&mut self, path: &Path) -> Result<Vec<Match<'a>>, Error> {
        self.matches(
            path,
            &path.selectors[..path.selectors.len().saturating_sub(1)],
        )
    }

    pub fn read(&mut self, lookup: &Lookup) -> Result<Values<'a>, Error> {
        let (selected, computed) = match lookup {
            Lookup::Path(path) => (self.select(path)?, None),
            Lookup::Projection(it) => {
                (Vec::new(), Some(self.walk(Dialect::Client).project(&it.0)?))
            }
        };
        Ok(Values { selected, computed })
    }

    fn matches(&mut self, path: &Path, selectors: &[Selector]) -> Result<Vec<Match<'a>>, Error> {
        self.evaluator.has_portable_paths &= path.is_portable;
        let (root, mut matches) = (Match::root(self.document.view()), Vec::new());
        self.walk(path.dialect)
            .visit(root, selectors, &mut |query, found| {
                query.evaluator.levels += usize::from(found.depth);
                query.keep(1)?;
                matches.push(found);
                query.spend(KEEP_STEPS)
            })?;
        Ok(matches)
    }

    fn walk(&mut self, dialect: Dialect) -> Walk<'a, 'e, '_> {
        Walk {
            query: self,
            dialect,
            memo: Memo::default(),
            recursion: 0,
        }
    }
}

/// Converts an index that may count from the end. As in Redis, one before the start selects the first element.
fn position(index: i64, len: impl FnOnce() -> usize) -> usize {
    usize::try_from(index).unwrap_or_else(|_| len().saturating_sub(index.unsigned_abs() as usize))
}

/// Returns the positions that a slice covers. With a negative step, it runs from the last of them to the first.
fn slice_range(start: Option<i64>, end: Option<i64>, step: i64, len: usize) -> Range<usize> {
    let bound = |index: i64| {
        let position = if index < 0 { index + len as i64 } else { index };
        position
            .saturating_add((step < 0).into())
            .clamp(0, len as i64) as usize
    };
    let (low, high) = if step < 0 { (end, start) } else { (start, end) };
    low.map_or(0, bound)..high.map_or(len, bound)
}

impl<'a, 'e> Walk<'a, 'e, '_> {
    pub(super) fn visit(
        &mut self,
        at: Match<'a>,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'e>,
    ) -> Result<(), Error> {
        let Some(first) = selectors.first() else {
            return output(self.query, at);
        };
        if self.recursion == RECURSION_MAX {
            return Err(Error::PathTooDeep);
        }
        self.recursion += 1;
        self.apply(at, first, selectors, output)?;
        self.recursion -= 1;
        Ok(())
    }

    fn visit_all(
        &mut self,
        children: impl IntoIterator<Item = Match<'a>>,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'e>,
    ) -> Result<(), Error> {
        for child in children {
            self.query.touch(child.value)?;
            self.visit(child, selectors, output)?;
        }
        Ok(())
    }

    /// Applies `selector` in place of the first of `selectors`, and the rest to each result.
    fn apply(
        &mut self,
        at: Match<'a>,
        selector: &Selector,
        selectors: &[Selector],
        output: &mut Output<'_, 'a, 'e>,
    ) -> Result<(), Error> {
        let (value, rest) = (at.value, &selectors[1..]);
        match (selector, value.kind()) {
            (Selector::Name(name), Type::Object) => {
                self.query.spend(name.len())?;
                self.query.touch(value)?;
                let member = value.member(name).map(|it| at.child(it.offset, it.value));
                self.visit_all(member, rest, output)
            }
            (Selector::Index(index), Type::Array) => {
                self.query.touch(value)?;
                let element = at.children_from(position(*index, || value.count())).next();
                self.visit_all(element, rest, output)
            }
            (&Selector::Slice { start, end, step }, Type::Array) => {
                let mut range = slice_range(start, end, step, value.count());
                let span = SLICE_BLOCK.saturating_mul(step.unsigned_abs() as usize);
                self.query.touch(value)?;
                while !range.is_empty() {
                    let (len, block) = (range.len().min(span), range.clone());
                    let block = if step < 0 {
                        range.end -= len;
                        range.end..block.end
                    } else {
                        range.start += len;
                        block.start..range.start
                    };
                    for element in self.slice(at, block, step)? {
                        self.visit(element, rest, output)?;
                    }
                }
                Ok(())
            }
            (Selector::Name(_) | Selector::Index(_) | Selector::Slice { .. }, _) => Ok(()),
            (Selector::Children, _) => self.visit_all(at.children_from(0), rest, output),
            (Selector::Descendants, _) => {
                self.visit(at, rest, output)?;
                self.visit_all(at.children_from(0), selectors, output)
            }
            (Selector::Filter(filter), Type::Array | Type::Object) => {
                self.filter(at, filter, rest, output)
            }
            // As in Redis, a filter on a scalar tests the scalar itself.
            (Selector::Filter(filter), _) => match self.test(filter, value)? {
                true => self.visit(at, rest, output),
                false => Ok(()),
            },
            (Selector::Union(all), _) => all.iter().try_for_each(|selector| {
                self.query.spend(VISIT_STEPS)?;
                self.apply(at, selector, selectors, output)
            }),
        }
    }

    /// Only the children tested so far pay for a client's filter, so that one that is far too costly for a large
    /// document ends early.
    fn filter(
        &mut self,
        at: Match<'a>,
        filter: &Expression,
        rest: &[Selector],
        output: &mut Output<'_, 'a, 'e>,
    ) -> Result<(), Error> {
        let (mut limit, mut credited) = (self.varying_steps().saturating_add(BASE), 0);
        for (tested, child) in at.children_from(0).enumerate() {
            if self.varying_steps() > limit && self.query.evaluator.dialect == Dialect::Client {
                let passed = at.value.children_from(credited).take(tested - credited);
                limit += FACTOR
                    * passed
                        .map(|it| it.name.len() + 1 + data_size(it.value))
                        .sum::<usize>();
                credited = tested;
                if self.varying_steps() > limit {
                    return Err(Error::Exhausted);
                }
            }
            self.query.touch(child.value)?;
            if self.test(filter, child.value)? {
                self.visit(child, rest, output)?;
            }
        }
        Ok(())
    }

    /// Returns the elements of a slice, in its order.
    fn slice(
        &mut self,
        array: Match<'a>,
        range: Range<usize>,
        step: i64,
    ) -> Result<Vec<Match<'a>>, Error> {
        /// From this step on, seeking to each element is cheaper than scanning those in between.
        const SEEK_STEP: usize = 32;
        let (stride, mut elements) = (step.unsigned_abs() as usize, Vec::new());
        let skipped = if step < 0 {
            range.len().saturating_sub(1) % stride
        } else {
            0
        };
        let range = range.start + skipped..range.end;
        self.query.touch(array.value)?;
        if stride < SEEK_STEP {
            for (index, element) in array
                .children_from(range.start)
                .take(range.len())
                .enumerate()
            {
                self.query.touch(element.value)?;
                elements.extend(index.is_multiple_of(stride).then_some(element));
            }
        } else {
            for position in range.step_by(stride) {
                self.query.touch(array.value)?;
                elements.extend(array.children_from(position).next());
            }
        }
        if step < 0 {
            elements.reverse();
        }
        Ok(elements)
    }
}
