//! SORTBY.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::error::Result;
use crate::expression::Allowance;
use crate::memory::{Held, Pool};
use crate::plan::{Direction, KEY};
use crate::value::{Row, Value, size_of_row};

/// A value in the order of SORTBY. Missing values come last in both directions.
#[derive(PartialEq, Eq)]
pub(crate) struct Rank(pub(crate) Value, pub(crate) Direction);

impl Ord for Rank {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&self.0, &other.0, self.1)
    }
}

#[inline(always)]
fn compare(one: &Value, other: &Value, direction: Direction) -> Ordering {
    match (one, other, direction) {
        (Value::Missing, ..) | (_, Value::Missing, _) | (.., Direction::Ascending) => {
            one.cmp(other)
        }
        _ => other.cmp(one),
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The ranks of a row, and its number among the arrivals.
type Position = (Vec<Rank>, u64);

/// Up to this many rows are kept in a sorted list, which needs no copies of their ranks.
const FEW_ROWS: usize = 64;

/// Keeps the first rows in an order.
pub(super) struct Sorter<'a> {
    order: &'a [(usize, Direction)],
    capacity: usize,
    arrivals: u64,
    /// Used instead of `rows` if the capacity is at most [`FEW_ROWS`].
    few: Held<VecDeque<Row>>,
    rows: Held<BTreeMap<Position, Row>>,
}

fn size(position: &Position, row: &Row) -> usize {
    2 * size_of::<(Position, Row)>()
        + position.0.iter().map(|it| it.0.size()).sum::<usize>()
        + size_of_row(row)
}

impl<'a> Sorter<'a> {
    pub(super) fn new(order: &'a [(usize, Direction)], capacity: usize, pool: &Rc<Pool>) -> Self {
        Sorter {
            order,
            capacity,
            arrivals: 0,
            few: Held::new(pool),
            rows: Held::new(pool),
        }
    }

    pub(super) fn push(&mut self, row: Row, allowance: &mut Allowance) -> Result<()> {
        allowance.spend(self.order.iter().map(|it| row[it.0].size()).sum())?;
        if self.capacity <= FEW_ROWS {
            return self.insert_among_few(row);
        }
        let order = self.order.iter().chain(&[(KEY, Direction::Ascending)]);
        let position = (
            order.map(|it| Rank(row[it.0].clone(), it.1)).collect(),
            self.arrivals,
        );
        self.arrivals += 1;
        if self.rows.len() == self.capacity {
            let Some(last) = self.rows.last_entry().filter(|it| *it.key() > position) else {
                return Ok(());
            };
            let (position, row) = last.remove_entry();
            self.rows.refund(size(&position, &row));
        }
        self.rows.charge(size(&position, &row))?;
        self.rows.insert(position, row);
        Ok(())
    }

    fn insert_among_few(&mut self, row: Row) -> Result<()> {
        let precedes = |other: &Row| {
            let mut order = self
                .order
                .iter()
                .map(|&(column, direction)| compare(&other[column], &row[column], direction));
            order
                .find(|it| it.is_ne())
                .unwrap_or_else(|| other[KEY].cmp(&row[KEY]))
                .is_le()
        };
        // Rows usually arrive in order, or are too late to be kept.
        let at = match self.few.back().is_none_or(precedes) {
            true => self.few.len(),
            false => self.few.partition_point(precedes),
        };
        if at < self.capacity {
            self.few.charge(size_of_row(&row))?;
            self.few.insert(at, row);
        }
        if self.few.len() > self.capacity
            && let Some(last) = self.few.pop_back()
        {
            self.few.refund(size_of_row(&last));
        }
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Row> {
        if let Some(row) = self.few.pop_front() {
            self.few.refund(size_of_row(&row));
            return Some(row);
        }
        let (position, row) = self.rows.pop_first()?;
        self.rows.refund(size(&position, &row));
        Some(row)
    }
}
