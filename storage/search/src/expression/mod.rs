//! The expressions of APPLY and FILTER. A computation on a missing value yields a missing value.

mod calendar;
mod functions;
mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;

use almandine_storage::primitives::work::Budget;

use self::functions::Function;
use crate::error::{Result, error};
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct Expression(Node);

/// What an expression can read of a row.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Operand<'a> {
    Property(&'a [u8]),
    MatchedTerms,
}

#[derive(Debug)]
enum Node {
    Literal(Value),
    Column(usize),
    /// Operators that apply from left to right.
    Chain(Box<Node>, Vec<(Operator, Node)>),
    Call(Function, Vec<Node>),
}

#[derive(Debug, Clone, Copy)]
enum Operator {
    Or,
    And,
    /// The ordering is `None` if the operands cannot be compared.
    Comparison(fn(Option<Ordering>) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

/// Bounds the bytes that all steps read for one row, because a query cannot yield within a row.
pub(crate) struct Allowance(Budget);

impl Allowance {
    const BASE: usize = 4 << 20;

    pub(crate) fn of(row: &[Value]) -> Allowance {
        Allowance(Budget::new(
            Allowance::BASE + 4 * row.iter().map(Value::size).max().unwrap_or(0),
        ))
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<()> {
        self.0.spend(bytes).map_err(|_| error!("The steps for one row are limited to reading {} bytes and four times its largest value", Allowance::BASE))
    }
}

impl Expression {
    pub(crate) fn columns(&self) -> Vec<usize> {
        let mut columns = Vec::new();
        self.0.visit(&mut |node| {
            if let Node::Column(column) = node {
                columns.push(*column);
            }
        });
        columns
    }

    pub(crate) fn evaluate(&self, row: &[Value], allowance: &mut Allowance) -> Result<Value> {
        self.0.evaluate(row, allowance).map(Cow::into_owned)
    }
}

impl Node {
    fn visit(&self, visitor: &mut dyn FnMut(&Node)) {
        visitor(self);
        match self {
            Node::Literal(_) | Node::Column(_) => {}
            Node::Chain(first, rest) => {
                first.visit(visitor);
                rest.iter().for_each(|(_, node)| node.visit(visitor));
            }
            Node::Call(_, arguments) => arguments.iter().for_each(|node| node.visit(visitor)),
        }
    }

    fn evaluate<'a>(
        &'a self,
        row: &'a [Value],
        allowance: &mut Allowance,
    ) -> Result<Cow<'a, Value>> {
        let value = match self {
            Node::Literal(value) => Cow::Borrowed(value),
            Node::Column(column) => Cow::Borrowed(&row[*column]),
            Node::Chain(first, rest) => rest.iter().try_fold(
                first.evaluate(row, allowance)?,
                |left, (operator, right)| {
                    operator
                        .apply(&left, || right.evaluate(row, allowance))
                        .map(Cow::Owned)
                },
            )?,
            Node::Call(function, arguments) => {
                let values = arguments.iter().map(|it| it.evaluate(row, allowance));
                Cow::Owned(function.call(&values.collect::<Result<Vec<_>>>()?)?)
            }
        };
        allowance.spend(value.size()).map(|()| value)
    }
}

impl Operator {
    fn apply<'a>(
        self,
        left: &Value,
        right: impl FnOnce() -> Result<Cow<'a, Value>>,
    ) -> Result<Value> {
        Ok(match self {
            Operator::Or => (left.is_true() || right()?.is_true()).into(),
            Operator::And => (left.is_true() && right()?.is_true()).into(),
            Operator::Comparison(holds) => holds(compare(left, &*right()?)).into(),
            Operator::Arithmetic(compute) => match right()? {
                right if left.exists() && right.exists() => {
                    Value::Number(compute(number(left)?, number(&right)?))
                }
                _ => Value::Missing,
            },
        })
    }
}

fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        _ if !left.exists() || !right.exists() => {
            (left.exists() == right.exists()).then_some(Ordering::Equal)
        }
        (Value::Number(_), _) | (_, Value::Number(_)) => {
            left.number()?.partial_cmp(&right.number()?)
        }
        _ => Some(left.cmp(right)),
    }
}

fn number(value: &Value) -> Result<f64> {
    value
        .number()
        .ok_or_else(|| error!("Could not convert value to a number"))
}
