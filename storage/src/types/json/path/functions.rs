//! Functions and arithmetic. Arguments of the wrong number or type give [`Operand::Nothing`], not an error.

use std::rc::Rc;

use super::comparison::any;
use super::evaluator::VISIT_STEPS;
use super::expression::Operand;
use super::{Aggregate, Arithmetic, Function, Query};
use crate::primitives::regex::Extent;
use crate::types::json::{Error, Json, JsonRef, Number, TEXT_MAX, Type};

/// Steps per byte of a computed value, which is written and then split.
const BUILD_STEPS: usize = 4;

/// Returns the number of characters, elements or members.
pub(super) fn length(
    query: &mut Query<'_, '_>,
    value: JsonRef<'_>,
) -> Result<Option<usize>, Error> {
    query.touch(value)?;
    Ok(match query.string(value)? {
        Some(text) => Some(
            text.iter()
                .filter(|byte| !matches!(byte, 0x80..0xc0))
                .count(),
        ),
        None => value.is_container().then(|| value.count()),
    })
}

/// Iterates over the elements of an array, or over the values of a path that selected several.
fn elements<'v>(operand: &'v Operand<'_>) -> Option<impl Iterator<Item = JsonRef<'v>>> {
    let (array, nodes): (_, &[JsonRef<'v>]) = match operand {
        Operand::Nodes(nodes) => (None, nodes),
        _ => (
            Some(operand.single().filter(|it| it.kind() == Type::Array)?),
            &[],
        ),
    };
    Some(
        array
            .into_iter()
            .flat_map(JsonRef::values)
            .chain(nodes.iter().copied()),
    )
}

/// Appends the text of `value`, without `margin` bytes at either end.
fn copy(
    query: &mut Query<'_, '_>,
    value: JsonRef<'_>,
    margin: usize,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    query.spend(2 * VISIT_STEPS + BUILD_STEPS * value.text_len())?;
    if out.len() + value.text_len() > TEXT_MAX {
        return Err(Error::TooLarge);
    }
    query.check_size(out.len() + value.text_len())?;
    value.write(margin..value.text_len() - margin, out);
    Ok(())
}

pub(super) fn array<'v>(
    query: &mut Query<'_, '_>,
    values: impl Iterator<Item = JsonRef<'v>>,
) -> Result<Json, Error> {
    let mut text = vec![b'['];
    for value in values {
        text.extend((text.len() > 1).then_some(b','));
        copy(query, value, 0, &mut text)?;
    }
    text.push(b']');
    Ok(Json::from_canonical(&text))
}

fn integer(value: i128) -> Option<Number> {
    i64::try_from(value).ok().map(|_| Number::Integer(value))
}

impl Arithmetic {
    /// Integers stay integers, except in a division or on overflow.
    pub(super) fn apply(self, left: Number, right: Number) -> Option<Number> {
        let exact = match (left, right) {
            (Number::Integer(left), Number::Integer(right)) => match self {
                Arithmetic::Add => left.checked_add(right),
                Arithmetic::Subtract => left.checked_sub(right),
                Arithmetic::Multiply => left.checked_mul(right),
                Arithmetic::Remainder => left.checked_rem(right),
                Arithmetic::Divide => None,
            },
            _ => None,
        };
        let (left, right) = (left.to_f64(), right.to_f64());
        exact.and_then(Number::integer).or_else(|| {
            Number::float(match self {
                Arithmetic::Add => left + right,
                Arithmetic::Subtract => left - right,
                Arithmetic::Multiply => left * right,
                Arithmetic::Divide => left / right,
                Arithmetic::Remainder => left % right,
            })
        })
    }
}

impl Function {
    pub(super) fn call<'a>(
        self,
        query: &mut Query<'a, '_>,
        arguments: &[Operand<'a>],
    ) -> Result<Operand<'a>, Error> {
        let count = |count: Option<usize>| count.map(|it| Number::Integer(it as i128)).into();
        let round =
            |operand: &Operand<'_>, of_integer: fn(i128) -> i128, of_float: fn(f64) -> f64| {
                Operand::from(operand.number().and_then(|number| match number {
                    Number::Integer(value) => integer(of_integer(value)),
                    Number::Float(value) => Number::float(of_float(value)),
                }))
            };
        Ok(match (self, arguments) {
            (Function::Length, [operand]) | (Function::Count, [operand @ Operand::List(_)]) => {
                match operand.single() {
                    Some(value) => count(length(query, value)?),
                    None => Operand::Nothing,
                }
            }
            (Function::Count, [Operand::Nodes(nodes)]) => count(Some(nodes.len())),
            (Function::Count, [operand]) => count(Some(operand.each().count())),
            (Function::Value, [operand]) if operand.single().is_some() => operand.clone(),
            (Function::Keys, [operand]) => {
                operand
                    .each()
                    .try_for_each(|it| query.spend(VISIT_STEPS + it.text_len()))?;
                let mut objects = operand
                    .each()
                    .filter(|it| it.kind() == Type::Object)
                    .peekable();
                if objects.peek().is_none() {
                    return Ok(Operand::Nothing);
                }
                let names = objects
                    .flat_map(JsonRef::entries)
                    .map(|(name, _)| JsonRef::packed(name));
                Operand::List(array(query, names)?.into())
            }
            (Function::Match | Function::Search, [texts, pattern]) => {
                let extent = if self == Function::Match {
                    Extent::Whole
                } else {
                    Extent::Anywhere
                };
                Operand::Logical(any(texts.each(), |text| {
                    query.spend(VISIT_STEPS)?;
                    pattern
                        .single()
                        .map_or(Ok(false), |it| query.search(text, it, extent))
                })?)
            }
            (Function::Concat, [_, ..]) => concat(query, arguments)?,
            (Function::Abs, [operand]) => round(operand, i128::abs, f64::abs),
            (Function::Ceiling, [operand]) => round(operand, |it| it, f64::ceil),
            (Function::Floor, [operand]) => round(operand, |it| it, f64::floor),
            (Function::First, [operand]) => element(query, operand, 0)?,
            (Function::Last, [operand]) => element(query, operand, -1)?,
            (Function::Index, [operand, index]) => match index.number() {
                Some(index) => element(query, operand, index.to_f64() as i64)?,
                None => Operand::Nothing,
            },
            (Function::Append, [receiver, added @ ..]) if !added.is_empty() => {
                append(query, receiver, added)?
            }
            (Function::Aggregate(aggregate), [operand]) => aggregate.of(query, operand)?.into(),
            _ => Operand::Nothing,
        })
    }
}

fn concat<'a>(query: &mut Query<'_, '_>, arguments: &[Operand<'_>]) -> Result<Operand<'a>, Error> {
    let mut text = vec![b'"'];
    for argument in arguments {
        match argument.single().filter(|it| it.kind() == Type::String) {
            Some(string) => copy(query, string, 1, &mut text)?,
            None => return Ok(Operand::Nothing),
        }
    }
    text.push(b'"');
    Ok(Operand::Computed(Json::packed(&text).into()))
}

fn element<'a>(
    query: &mut Query<'_, '_>,
    operand: &Operand<'a>,
    index: i64,
) -> Result<Operand<'a>, Error> {
    fn position(index: i64, len: usize) -> Option<usize> {
        usize::try_from(if index < 0 { index + len as i64 } else { index }).ok()
    }
    fn at(array: JsonRef<'_>, index: i64) -> Option<JsonRef<'_>> {
        let position = position(index, array.count()).filter(|_| array.kind() == Type::Array)?;
        array.values_from(position).next()
    }
    operand
        .single()
        .map_or(Ok(()), |array| query.touch(array))?;
    let found = match operand {
        Operand::Node(array) => at(*array, index).map(Operand::Node),
        Operand::Nodes(nodes) => position(index, nodes.len())
            .and_then(|it| nodes.get(it))
            .copied()
            .map(Operand::Node),
        _ => {
            let found = operand.single().and_then(|array| at(array, index));
            query.spend(BUILD_STEPS * found.map_or(0, JsonRef::text_len))?;
            found.map(|it| Operand::Computed(Rc::new(it.into())))
        }
    };
    Ok(found.unwrap_or_default())
}

fn append<'a>(
    query: &mut Query<'_, '_>,
    receiver: &Operand<'_>,
    added: &[Operand<'_>],
) -> Result<Operand<'a>, Error> {
    let (mut values, mut bytes) = (Vec::new(), 0);
    for operand in added {
        bytes += operand.each().map(JsonRef::text_len).sum::<usize>();
        query.check_size(bytes)?;
        values.push(match operand {
            Operand::Nothing => return Ok(Operand::Nothing),
            Operand::Nodes(nodes) if nodes.len() > 1 => {
                Operand::Computed(array(query, operand.each())?.into())
            }
            _ => operand.clone(),
        });
    }
    let values = values.iter().filter_map(Operand::single);
    let list = match elements(receiver) {
        Some(elements) => array(query, elements.chain(values))?,
        None => array(query, receiver.each().chain(values))?,
    };
    Ok(Operand::List(list.into()))
}

impl Aggregate {
    /// Returns `None` unless the operand consists of one or more numbers.
    fn of(self, query: &mut Query<'_, '_>, operand: &Operand<'_>) -> Result<Option<Number>, Error> {
        let mut numbers = Vec::new();
        for value in elements(operand).into_iter().flatten() {
            query.spend(VISIT_STEPS)?;
            query.touch(value)?;
            match value.number() {
                Some(number) => numbers.push(number.to_f64()),
                None => return Ok(None),
            }
        }
        let (all, count) = (numbers.iter().copied(), numbers.len() as f64);
        let sum = all.clone().reduce(|sum, it| sum + it);
        let result = match self {
            Aggregate::Min => all.min_by(f64::total_cmp),
            Aggregate::Max => all.max_by(f64::total_cmp),
            Aggregate::Sum => sum,
            Aggregate::Average => sum.map(|sum| sum / count),
            Aggregate::Deviation => sum.map(|sum| {
                let squares = all.map(|it| (it - sum / count).powi(2));
                (squares.sum::<f64>() / count).sqrt()
            }),
        };
        Ok(result.and_then(Number::float))
    }
}
