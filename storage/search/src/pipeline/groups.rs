//! GROUPBY and its reducers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;

use almandine_storage::Rng;

use super::Role;
use super::sorter::Rank;
use crate::error::Result;
use crate::expression::Allowance;
use crate::memory::{Held, Pool};
use crate::plan::{Direction, FirstBy, Group, KEY, Reducer, Statistic};
use crate::value::{Row, Value, size_of_row};

pub(super) struct Groups<'a> {
    step: &'a Group,
    /// A shard yields [`Moments`] instead of results, and a merge reads them.
    role: Role,
    width: usize,
    groups: Held<BTreeMap<Row, Vec<State>>>,
    pool: Rc<Pool>,
}

/// What a reducer has seen. Each uses one member.
#[derive(Default)]
struct State {
    moments: Moments,
    numbers: Vec<f64>,
    sample: Option<Box<Sample>>,
    distinct: BTreeSet<Value>,
    first: Option<Box<(Rank, Value, Value)>>,
}

/// Reservoir sampling.
struct Sample {
    values: Vec<Value>,
    seen: usize,
    rng: Rng,
}

impl Default for Sample {
    fn default() -> Self {
        Sample {
            values: Vec::new(),
            seen: 0,
            rng: Rng::new(RandomState::new().hash_one(0)),
        }
    }
}

impl Sample {
    /// Returns the bytes by which the sample has grown.
    fn add(&mut self, value: &Value, size: usize) -> usize {
        self.seen += 1;
        if self.values.len() < size {
            self.values.push(value.clone());
            return value.size();
        }
        let replaced = self.values.get_mut(self.rng.below(self.seen));
        replaced.map_or(0, |old| {
            value
                .size()
                .saturating_sub(std::mem::replace(old, value.clone()).size())
        })
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Moments {
    count: f64,
    sum: f64,
    min: f64,
    max: f64,
    /// The sum of the squared differences from the mean.
    squares: f64,
}

impl Moments {
    fn of(number: f64) -> Moments {
        Moments {
            count: 1.0,
            sum: number,
            min: number,
            max: number,
            squares: 0.0,
        }
    }

    fn merge(&mut self, other: Moments) {
        if self.count == 0.0 {
            *self = other;
        } else if other.count > 0.0 {
            let (count, gap) = (
                self.count + other.count,
                self.sum / self.count - other.sum / other.count,
            );
            self.squares += other.squares + gap * gap * self.count * other.count / count;
            (self.count, self.sum) = (count, self.sum + other.sum);
            (self.min, self.max) = (self.min.min(other.min), self.max.max(other.max));
        }
    }

    fn get(self, statistic: Statistic) -> f64 {
        match statistic {
            Statistic::Count => self.count,
            Statistic::Sum | Statistic::Mean if self.count == 0.0 => f64::NAN,
            Statistic::Min if self.count == 0.0 => f64::INFINITY,
            Statistic::Max if self.count == 0.0 => f64::NEG_INFINITY,
            Statistic::Sum => self.sum,
            Statistic::Min => self.min,
            Statistic::Max => self.max,
            Statistic::Mean => self.sum / self.count,
            Statistic::Deviation => (self.squares / (self.count - 1.0).max(1.0)).sqrt(),
        }
    }

    fn encode(self) -> Value {
        Value::List(
            [self.count, self.sum, self.min, self.max, self.squares]
                .map(Value::Number)
                .into(),
        )
    }

    fn decode(value: &Value) -> Moments {
        let [count, sum, min, max, squares] =
            std::array::from_fn(|at| value.items().get(at).and_then(Value::number).unwrap_or(0.0));
        Moments {
            count,
            sum,
            min,
            max,
            squares,
        }
    }
}

fn numbers(value: &Value) -> impl Iterator<Item = f64> {
    value.items().iter().filter_map(Value::number)
}

impl State {
    /// Returns the bytes by which the state has grown.
    fn add(&mut self, reducer: Reducer, row: &[Value]) -> usize {
        match reducer {
            Reducer::Statistic(Some(input), Statistic::Deviation) => {
                numbers(&row[input]).for_each(|number| self.moments.merge(Moments::of(number)));
                0
            }
            Reducer::Sample(input, _) if !row[input].exists() => 0,
            Reducer::Sample(input, size) => {
                self.sample.get_or_insert_default().add(&row[input], size)
            }
            Reducer::First(_, FirstBy::Arrival) if self.first.is_some() => 0,
            Reducer::Statistic(input, _) => {
                self.moments.merge(
                    input
                        .map_or(Some(0.0), |it| row[it].number())
                        .map(Moments::of)
                        .unwrap_or_default(),
                );
                0
            }
            Reducer::Quantile(input, _) => {
                self.numbers.extend(numbers(&row[input]));
                row[input].items().len() * size_of::<f64>()
            }
            Reducer::CountDistinct(input) | Reducer::ToList(input) => {
                let keeps_null = matches!(reducer, Reducer::ToList(_));
                let items = row[input].items().iter();
                items
                    .filter(|it| {
                        (it.exists() || (keeps_null && **it == Value::Null))
                            && self.distinct.insert(Value::clone(it))
                    })
                    .map(|it| 2 * it.size())
                    .sum()
            }
            Reducer::First(input, by) => {
                let (column, direction) = match by {
                    FirstBy::Column(column, direction) => (column, direction),
                    FirstBy::Arrival => (KEY, Direction::Ascending),
                };
                let new = (
                    Rank(row[column].clone(), direction),
                    row[KEY].clone(),
                    row[input].clone(),
                );
                let size = |it: &(Rank, Value, Value)| it.0.0.size() + it.1.size() + it.2.size();
                let before = self.first.as_deref().map_or(0, size);
                if self.first.as_ref().is_some_and(|it| **it <= new) {
                    return 0;
                }
                size(self.first.insert(Box::new(new))).saturating_sub(before)
            }
        }
    }

    fn finish(mut self, reducer: Reducer, pool: &Pool) -> Value {
        match reducer {
            Reducer::Statistic(_, statistic) => Value::Number(self.moments.get(statistic)),
            Reducer::Quantile(..) if self.numbers.is_empty() => Value::Number(f64::NAN),
            Reducer::Quantile(_, share) => {
                let rank = (share * self.numbers.len() as f64).ceil() as usize;
                Value::Number(
                    *self
                        .numbers
                        .select_nth_unstable_by(rank.saturating_sub(1), f64::total_cmp)
                        .1,
                )
            }
            Reducer::CountDistinct(_) => {
                let count = self.distinct.len();
                pool.discard(self.distinct, count * size_of::<Value>());
                Value::Number(count as f64)
            }
            Reducer::Sample(..) => Value::List(self.sample.unwrap_or_default().values),
            Reducer::ToList(_) => Value::List(self.distinct.into_iter().collect()),
            Reducer::First(..) => self
                .first
                .map(|it| it.2)
                .filter(Value::exists)
                .unwrap_or(Value::Null),
        }
    }
}

impl<'a> Groups<'a> {
    /// Whether shards can reduce their own rows, instead of sending them all.
    pub(super) fn can_split(step: &Group) -> bool {
        step.reducers
            .iter()
            .all(|it| matches!(it.0, Reducer::Statistic(..)))
    }

    pub(super) fn new(step: &'a Group, role: Role, pool: &Rc<Pool>) -> Self {
        Groups {
            step,
            role,
            width: 0,
            groups: Held::new(pool),
            pool: pool.clone(),
        }
    }

    fn size(&self, key: &[Value]) -> usize {
        size_of_row(key) + (1 + self.step.reducers.len()) * size_of::<State>()
    }

    /// Lists in the keys put a row in one group for each combination of their items.
    pub(super) fn push(&mut self, row: &[Value], allowance: &mut Allowance) -> Result<()> {
        self.width = row.len();
        let lists = self.step.keys.iter().map(|it| row[*it].items());
        let combinations = lists
            .clone()
            .fold(1, |count, it| it.len().max(1).saturating_mul(count));
        let inputs: usize = self
            .step
            .reducers
            .iter()
            .flat_map(|(reducer, _)| reducer.inputs())
            .map(|column| row[column].size())
            .sum();
        for mut combination in 0..combinations {
            let key = Vec::from_iter(lists.clone().map(|items| {
                let item = items.get(combination % items.len().max(1));
                combination /= items.len().max(1);
                item.filter(|it| it.exists())
                    .cloned()
                    .unwrap_or(Value::Null)
            }));
            let (size, mut growth) = (self.size(&key), 0);
            allowance.spend(size + inputs)?;
            let states = self.groups.entry(key).or_insert_with(|| {
                growth = size;
                self.step
                    .reducers
                    .iter()
                    .map(|_| State::default())
                    .collect()
            });
            for (state, &(reducer, output)) in states.iter_mut().zip(&self.step.reducers) {
                match self.role {
                    Role::Merge => state.moments.merge(Moments::decode(&row[output])),
                    Role::Shard | Role::Whole => growth += state.add(reducer, row),
                }
            }
            self.groups.charge(growth)?;
        }
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Row> {
        let ((key, states), mut row) = (self.groups.pop_first()?, vec![Value::Missing; self.width]);
        let size = self.size(&key);
        self.groups.refund(size);
        for (value, column) in key.into_iter().zip(&self.step.keys) {
            row[*column] = value;
        }
        for (state, &(reducer, output)) in states.into_iter().zip(&self.step.reducers) {
            row[output] = if self.role == Role::Shard {
                state.moments.encode()
            } else {
                state.finish(reducer, &self.pool)
            };
        }
        Some(row)
    }
}
