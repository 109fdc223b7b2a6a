//! SORTBY.

use std::cmp::Ordering;
use std::collections::BTreeMap;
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
        match (&self.0, &other.0, self.1) {
            (Value::Missing, ..) | (_, Value::Missing, _) | (.., Direction::Ascending) => {
                self.0.cmp(&other.0)
            }
            _ => other.0.cmp(&self.0),
        }
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The ranks of a row, and its number among the arrivals.
type Position = (Vec<Rank>, u64);

/// Keeps the first rows in an order.
pub(super) struct Sorter<'a> {
    order: &'a [(usize, Direction)],
    capacity: usize,
    arrivals: u64,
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
            rows: Held::new(pool),
        }
    }

    pub(super) fn push(&mut self, row: Row, allowance: &mut Allowance) -> Result<()> {
        allowance.spend(self.order.iter().map(|it| row[it.0].size()).sum())?;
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

    pub(super) fn pop(&mut self) -> Option<Row> {
        let (position, row) = self.rows.pop_first()?;
        self.rows.refund(size(&position, &row));
        Some(row)
    }
}
