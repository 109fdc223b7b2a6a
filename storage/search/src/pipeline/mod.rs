//! Runs the steps of a plan on a stream of rows.
//!
//! In a cluster, each shard runs the steps up to the first that needs all rows, and its own share of that one.

mod groups;
mod rows;
mod sorter;

use std::collections::BTreeSet;
use std::rc::Rc;

use self::groups::Groups;
pub use self::rows::Chunks;
pub(crate) use self::rows::{Rows, decode, encode};
pub(crate) use self::sorter::Rank;
use self::sorter::Sorter;
use crate::error::Result;
use crate::expression::{Allowance, Expression};
use crate::memory::Pool;
use crate::pace::{Pace, WORK_UNTIMED};
use crate::plan::{KEY, SCORE, Step};
use crate::value::{Row, Value, size_of_row};

/// Which part of the steps a pipeline runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Whole,
    Shard,
    Merge,
}

pub(crate) struct Pipeline<'a> {
    stages: Vec<Stage<'a>>,
    out: Rows,
    pool: Rc<Pool>,
    /// The steps that the merging node runs on the output.
    later: &'a [Step],
    /// The only columns of the output, if it is shortened.
    kept: Option<BTreeSet<usize>>,
}

enum Stage<'a> {
    Apply(usize, &'a Expression),
    Filter(&'a Expression),
    Sort(Sorter<'a>),
    Group(Groups<'a>),
    Limit {
        skip: usize,
        take: usize,
    },
    /// Follows each stage that changes the total.
    Count(u64),
}

impl<'a> Pipeline<'a> {
    pub(crate) fn new(steps: &'a [Step], role: Role, pool: &Rc<Pool>) -> Self {
        let mut pipeline = Pipeline {
            stages: Vec::new(),
            out: Rows::new(pool),
            pool: pool.clone(),
            later: &[],
            kept: None,
        };
        let split = steps
            .iter()
            .take_while(|it| matches!(it, Step::Apply(..) | Step::Filter(_)))
            .count();
        for (at, step) in steps.iter().enumerate() {
            let is_shared =
                at == split && !matches!(step, Step::Group(it) if !Groups::can_split(it));
            match role {
                _ if is_shared => pipeline.add(step, role),
                Role::Shard if at >= split => {}
                Role::Merge if at < split => {}
                _ => pipeline.add(step, Role::Whole),
            }
        }
        if role == Role::Shard {
            pipeline.later = &steps[split..];
        }
        pipeline
    }

    /// Runs only APPLY and FILTER.
    pub(crate) fn for_single_rows(steps: &'a [Step], pool: &Rc<Pool>) -> Self {
        let mut pipeline = Pipeline::new(&[], Role::Whole, pool);
        for step in steps
            .iter()
            .filter(|step| matches!(step, Step::Apply(..) | Step::Filter(_)))
        {
            pipeline.add(step, Role::Whole);
        }
        pipeline
    }

    /// Reduces the output to the key, the score and what the merging node reads.
    pub(crate) fn shorten_output(&mut self) {
        self.kept = Some(
            self.later
                .iter()
                .flat_map(Step::inputs)
                .chain([KEY, SCORE])
                .collect(),
        );
    }

    fn add(&mut self, step: &'a Step, role: Role) {
        match step {
            Step::Apply(column, expression) => self.stages.push(Stage::Apply(*column, expression)),
            Step::Filter(expression) => self
                .stages
                .extend([Stage::Filter(expression), Stage::Count(0)]),
            Step::Group(group) => self.stages.extend([
                Stage::Group(Groups::new(group, role, &self.pool)),
                Stage::Count(0),
            ]),
            Step::Arrange(it) => {
                let (end, skip) = (
                    it.offset + it.count,
                    if role == Role::Shard { 0 } else { it.offset },
                );
                self.stages.extend(
                    it.order
                        .as_ref()
                        .map(|order| Stage::Sort(Sorter::new(order, end, &self.pool))),
                );
                self.stages.push(Stage::Limit {
                    skip,
                    take: end - skip,
                });
            }
        }
    }

    /// Returns the offset of a leading sort. The caller must then leave out that many of the first rows.
    pub(crate) fn take_offset(&mut self) -> usize {
        match &mut self.stages[..] {
            [Stage::Sort(_), Stage::Limit { skip, .. }, ..] => std::mem::take(skip),
            _ => 0,
        }
    }

    /// Whether further rows would change nothing.
    pub(crate) fn is_saturated(&self) -> bool {
        let first = self
            .stages
            .iter()
            .find(|it| !matches!(it, Stage::Apply(..) | Stage::Sort(_)));
        matches!(first, Some(Stage::Limit { take: 0, .. }))
    }

    pub(crate) fn push(&mut self, row: Row) -> Result<()> {
        self.push_from(0, row)
    }

    fn push_from(&mut self, first: usize, mut row: Row) -> Result<()> {
        let allowance = &mut Allowance::of(&row);
        for stage in &mut self.stages[first..] {
            match stage {
                Stage::Apply(column, expression) => {
                    row[*column] = expression.evaluate(&row, allowance)?;
                }
                Stage::Filter(expression) if expression.evaluate(&row, allowance)?.is_true() => {}
                Stage::Filter(_) | Stage::Limit { take: 0, .. } => return Ok(()),
                Stage::Sort(sorter) => return sorter.push(row, allowance),
                Stage::Group(groups) => return groups.push(&row, allowance),
                Stage::Limit { skip: 0, take } => *take -= 1,
                Stage::Limit { skip, .. } => {
                    *skip -= 1;
                    return Ok(());
                }
                Stage::Count(count) => *count += 1,
            }
        }
        if let Some(kept) = &self.kept {
            for column in (0..row.len()).filter(|column| !kept.contains(column)) {
                row[column] = Value::Missing;
            }
        }
        self.out.push(row)
    }

    /// `total` counts the input before any limit.
    pub(crate) async fn finish(mut self, total: u64, pace: &Pace) -> Result<Rows> {
        self.out.total = total;
        for at in 0..self.stages.len() {
            while let Some(row) = self.stages[at].pop() {
                // Only a further step can take long.
                let is_output = matches!(self.stages[at + 1..], [Stage::Limit { .. }]);
                let work = if is_output {
                    4 * size_of_row(&row)
                } else {
                    WORK_UNTIMED
                };
                self.push_from(at + 1, row)?;
                pace.pause_after(work).await;
            }
            if let Stage::Count(count) = self.stages[at] {
                self.out.total = count;
            }
        }
        Ok(self.out)
    }
}

impl Stage<'_> {
    fn pop(&mut self) -> Option<Row> {
        match self {
            Stage::Sort(sorter) => sorter.pop(),
            Stage::Group(groups) => groups.pop(),
            _ => None,
        }
    }
}
