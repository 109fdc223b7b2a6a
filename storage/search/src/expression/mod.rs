//! The expressions of APPLY and FILTER. A computation on a missing value yields a missing value.

mod functions;
mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;

use self::functions::Function;
use crate::error::{Result, error};
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct Expression(Node);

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

impl Expression {
    pub(crate) fn evaluate(&self, row: &[Value]) -> Result<Value> {
        self.0.evaluate(row).map(Cow::into_owned)
    }
}

impl Node {
    fn evaluate<'a>(&'a self, row: &'a [Value]) -> Result<Cow<'a, Value>> {
        match self {
            Node::Literal(value) => Ok(Cow::Borrowed(value)),
            Node::Column(column) => Ok(Cow::Borrowed(&row[*column])),
            Node::Chain(first, rest) => rest
                .iter()
                .try_fold(first.evaluate(row)?, |left, (operator, right)| {
                    operator.apply(&left, right, row).map(Cow::Owned)
                }),
            Node::Call(function, arguments) => {
                let values = arguments
                    .iter()
                    .map(|it| it.evaluate(row))
                    .collect::<Result<Vec<_>>>()?;
                function.call(&values).map(Cow::Owned)
            }
        }
    }
}

impl Operator {
    fn apply(self, left: &Value, right: &Node, row: &[Value]) -> Result<Value> {
        let right = || right.evaluate(row);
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
