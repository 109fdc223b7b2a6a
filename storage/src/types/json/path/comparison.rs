//! The comparison and set operators. An operand that selects several values passes if any of them does.

use std::cmp::Ordering;
use std::collections::HashSet;

use super::evaluator::{KEEP_STEPS, VISIT_STEPS};
use super::expression::Operand;
use super::functions::length;
use super::{Dialect, Operator, Query};
use crate::primitives::regex::Extent;
use crate::types::json::{Error, JsonRef, Number, Type};

/// The right side of a set operator, as [`normal_form`]s. `None` if it is neither an array nor a list.
pub(super) struct ValueSet(Option<HashSet<Vec<u8>>>);

/// Like [`Iterator::any`], for a test that can fail.
pub(super) fn any<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, Error>,
) -> Result<bool, Error> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns bytes that are the same for equal values, whatever the order of members and the types of numbers.
fn normal_form(query: &mut Query<'_, '_>, value: JsonRef<'_>) -> Result<Vec<u8>, Error> {
    fn write(
        query: &mut Query<'_, '_>,
        value: JsonRef<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        query.spend(KEEP_STEPS / 2)?;
        if value.is_container() {
            query.touch(value)?;
            query.spend(KEEP_STEPS * value.count())?;
            let mut entries: Vec<_> = value.entries().collect();
            entries.sort_by_key(|(name, _)| *name);
            out.push(if value.kind() == Type::Object {
                b'{'
            } else {
                b'['
            });
            for (name, value) in entries {
                query.spend(2 * name.len())?;
                out.extend_from_slice(name);
                write(query, value, out)?;
                out.push(b',');
            }
            out.push(b']');
        } else if let Some(integer) = value.number().and_then(Number::to_integer) {
            integer.write(out);
        } else {
            query.spend(2 * value.text_len())?;
            out.extend_from_slice(&value.text());
        }
        Ok(())
    }
    let mut out = Vec::new();
    write(query, value, &mut out)?;
    Ok(out)
}

impl ValueSet {
    /// Collects the elements of an array. A path that can select several values adds those, and the elements of each
    /// that is an array.
    pub(super) fn new(query: &mut Query<'_, '_>, operand: &Operand<'_>) -> Result<Self, Error> {
        let (mut forms, is_list) = (HashSet::new(), matches!(operand, Operand::Nodes(_)));
        for node in operand.each() {
            let elements = node.values().take_while(|_| node.kind() == Type::Array);
            for value in elements.chain(is_list.then_some(node)) {
                query.spend(KEEP_STEPS)?;
                forms.insert(normal_form(query, value)?);
            }
        }
        let is_array = operand.single().is_some_and(|it| it.kind() == Type::Array);
        Ok(ValueSet((is_list || is_array).then_some(forms)))
    }
}

/// Applies a set operator.
pub(super) fn relate(
    query: &mut Query<'_, '_>,
    left: &Operand<'_>,
    operator: Operator,
    ValueSet(set): &ValueSet,
) -> Result<bool, Error> {
    let Some(set) = set else {
        return Ok(operator == Operator::NotIn);
    };
    let holds = any(left.each(), |left| {
        query.spend(VISIT_STEPS)?;
        let mut contains = |value| Ok(set.contains(&normal_form(query, value)?));
        match operator {
            Operator::In | Operator::NotIn => contains(left),
            _ if left.kind() != Type::Array => Ok(false),
            Operator::SubsetOf => Ok(!any(left.values(), |it| Ok(!contains(it)?))?),
            _ => Ok(any(left.values(), contains)? == (operator == Operator::AnyOf)),
        }
    })?;
    Ok(holds != (operator == Operator::NotIn))
}

/// Applies any other operator.
pub(super) fn compare(
    query: &mut Query<'_, '_>,
    dialect: Dialect,
    left: &Operand<'_>,
    operator: Operator,
    right: &Operand<'_>,
) -> Result<bool, Error> {
    if matches!(left, Operand::Nothing) || matches!(right, Operand::Nothing) {
        return Ok(operator == Operator::Unequal);
    }
    any(left.each(), |left| {
        any(right.each(), |right| {
            query.spend(2 * VISIT_STEPS)?;
            Ok(match operator {
                Operator::Equal => are_equal(query, dialect, left, right)?,
                Operator::Unequal => !are_equal(query, dialect, left, right)?,
                Operator::Less => order(query, left, right)?.is_some_and(Ordering::is_lt),
                Operator::LessOrEqual => order(query, left, right)?.is_some_and(Ordering::is_le),
                Operator::Greater => order(query, left, right)?.is_some_and(Ordering::is_gt),
                Operator::GreaterOrEqual => order(query, left, right)?.is_some_and(Ordering::is_ge),
                Operator::Matches => query.search(left, right, Extent::Anywhere)?,
                Operator::Size => length(query, left)?
                    .zip(right.number())
                    .is_some_and(|(len, size)| len as f64 == size.to_f64().trunc()),
                Operator::Empty => {
                    length(query, left)?.is_some_and(|len| Some(len == 0) == right.boolean())
                }
                _ => unreachable!("set operators are applied by `relate`"),
            })
        })
    })
}

fn order(
    query: &mut Query<'_, '_>,
    left: JsonRef<'_>,
    right: JsonRef<'_>,
) -> Result<Option<Ordering>, Error> {
    Ok(match (left.kind(), right.kind()) {
        (Type::Null, Type::Null) => Some(Ordering::Equal),
        (Type::Boolean, Type::Boolean) => Some(left.boolean().cmp(&right.boolean())),
        (Type::String, Type::String) => Some(query.string(left)?.cmp(&query.string(right)?)),
        _ => left
            .number()
            .zip(right.number())
            .and_then(|(left, right)| left.compare(right)),
    })
}

fn are_equal(
    query: &mut Query<'_, '_>,
    dialect: Dialect,
    left: JsonRef<'_>,
    right: JsonRef<'_>,
) -> Result<bool, Error> {
    /// Writing `1e19` as an integer makes it five times as long, and no equal value differs more.
    const STRETCH_MAX: usize = 5;
    let (shorter, longer) = (
        left.text_len().min(right.text_len()),
        left.text_len().max(right.text_len()),
    );
    match left.kind() {
        kind if kind != right.kind() => Ok(false),
        Type::Number => Ok(order(query, left, right)? == Some(Ordering::Equal)),
        Type::Array | Type::Object if dialect == Dialect::Client => Ok(longer
            <= STRETCH_MAX * shorter
            && normal_form(query, left)? == normal_form(query, right)?),
        Type::String => {
            // No less than any replica charges, or a portable write could exceed its limit.
            query.spend(longer / 8)?;
            query.are_equal(left, right)
        }
        _ => query.are_equal(left, right),
    }
}
