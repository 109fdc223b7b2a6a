//! Evaluates the expressions of filters and projections.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::comparison::{self, ValueSet};
use super::evaluator::{KEEP_STEPS, VISIT_STEPS};
use super::select::Walk;
use super::{Dialect, Expression, Match, Operator, Selector, Target, functions, target};
use crate::types::json::{Error, Json, JsonRef, Number, Type};

/// The result of an expression.
#[derive(Debug, Clone, Default)]
pub(super) enum Operand<'a> {
    /// A path selected no value, or an operation does not apply.
    #[default]
    Nothing,
    Node(JsonRef<'a>),
    /// The values of a path that can select several. Never empty.
    Nodes(Rc<Vec<JsonRef<'a>>>),
    Computed(Rc<Json>),
    /// The result of `keys` or `append`: an array whose elements count as separate results.
    List(Rc<Json>),
    Logical(bool),
}

/// What has been derived from constant expressions, by their addresses.
#[derive(Default)]
pub(super) struct Memo<'a> {
    values: BTreeMap<*const Expression, Operand<'a>>,
    sets: BTreeMap<*const Expression, Rc<ValueSet>>,
    /// The work that it took.
    steps: usize,
}

impl From<Option<Number>> for Operand<'_> {
    fn from(number: Option<Number>) -> Self {
        number.map_or(Operand::Nothing, |it| Operand::Computed(Rc::new(it.into())))
    }
}

impl Operand<'_> {
    /// Returns the value, unless there is none or several were selected.
    pub(super) fn single(&self) -> Option<JsonRef<'_>> {
        match self {
            Operand::Nodes(nodes) if nodes.len() == 1 => Some(nodes[0]),
            Operand::Nothing | Operand::Nodes(_) => None,
            Operand::Node(value) => Some(*value),
            Operand::Computed(value) | Operand::List(value) => Some(value.view()),
            Operand::Logical(it) => Some(JsonRef::packed(if *it { b"true" } else { b"false" })),
        }
    }

    /// Returns the bytes that the operand holds outside the document.
    fn own_size(&self) -> usize {
        match self {
            Operand::Nodes(nodes) => size_of_val::<[JsonRef<'_>]>(nodes),
            Operand::Computed(value) | Operand::List(value) => value.view().text_len(),
            _ => 0,
        }
    }

    pub(super) fn number(&self) -> Option<Number> {
        self.single()?.number()
    }

    pub(super) fn each(&self) -> impl Iterator<Item = JsonRef<'_>> {
        let nodes = match self {
            Operand::Nodes(nodes) if nodes.len() > 1 => &nodes[..],
            _ => &[],
        };
        self.single().into_iter().chain(nodes.iter().copied())
    }
}

impl Expression {
    pub(super) fn is_constant(&self) -> bool {
        matches!(self, Expression::Literal(_) | Expression::Constant(_))
    }
}

impl<'a> Walk<'a, '_, '_> {
    /// Returns the results of a projection as an array.
    pub(super) fn project(mut self, expression: &Expression) -> Result<Json, Error> {
        match self.evaluate(expression, self.query.document.view())? {
            Operand::List(array) => {
                drop(self.memo);
                Ok(Rc::unwrap_or_clone(array))
            }
            other => functions::array(self.query, other.each()),
        }
    }

    /// Returns the steps so far, without those for constant expressions.
    pub(super) fn varying_steps(&self) -> usize {
        self.query.evaluator.spent() - self.memo.steps
    }

    pub(super) fn test(
        &mut self,
        filter: &Expression,
        current: JsonRef<'a>,
    ) -> Result<bool, Error> {
        Ok(match self.evaluate(filter, current)? {
            Operand::Logical(holds) => holds,
            Operand::Nothing => false,
            Operand::List(array) => !array.view().is_empty_container(),
            Operand::Node(_) | Operand::Nodes(_) | Operand::Computed(_) => true,
        })
    }

    fn evaluate(
        &mut self,
        expression: &Expression,
        current: JsonRef<'a>,
    ) -> Result<Operand<'a>, Error> {
        self.query.spend(VISIT_STEPS)?;
        Ok(match expression {
            Expression::Literal(value) => Operand::Computed(value.clone()),
            Expression::Relative(selectors) => self.nodes(current, selectors)?,
            Expression::Absolute(selectors) => self.nodes(self.query.document.view(), selectors)?,
            Expression::Constant(inner) => match self.memo.values.get(&&raw const *expression) {
                Some(known) => known.clone(),
                None => {
                    let before = self.varying_steps();
                    let value = self.evaluate(inner, current)?;
                    self.memo.steps += self.varying_steps() - before;
                    if let Operand::Nodes(nodes) = &value {
                        self.query.keep(nodes.len())?;
                    }
                    self.memo.values.entry(expression).or_insert(value).clone()
                }
            },
            Expression::Any(filters) | Expression::All(filters) => {
                let decisive = matches!(expression, Expression::Any(_));
                let is_decided =
                    comparison::any(filters, |it| Ok(self.test(it, current)? == decisive))?;
                Operand::Logical(is_decided == decisive)
            }
            Expression::Not(filter) => Operand::Logical(!self.test(filter, current)?),
            Expression::Compare(operator, sides) => {
                Operand::Logical(self.compare(*operator, sides, current)?)
            }
            Expression::Arithmetic(first, rest) => {
                self.query
                    .spend(KEEP_STEPS / 2 + VISIT_STEPS * rest.len())?;
                let mut result = self.evaluate(first, current)?.number();
                for (operator, right) in rest {
                    let both = result.zip(self.evaluate(right, current)?.number());
                    result = both.and_then(|(left, right)| operator.apply(left, right));
                }
                result.into()
            }
            Expression::Call(function, arguments) => {
                self.query.spend(KEEP_STEPS)?;
                let (mut values, mut bytes) = (Vec::with_capacity(arguments.len()), 0);
                for argument in arguments {
                    let value = self.evaluate(argument, current)?;
                    bytes += value.own_size();
                    self.query.check_size(bytes)?;
                    values.push(value);
                }
                function.call(self.query, &values)?
            }
        })
    }

    fn nodes(&mut self, start: JsonRef<'a>, selectors: &[Selector]) -> Result<Operand<'a>, Error> {
        let (mut last, mut earlier, dialect) = (None, Vec::new(), self.dialect);
        self.visit(Match::root(start), selectors, &mut |query, found| {
            // The journal's dialect only needs to know whether there are several.
            match last.replace(found.value) {
                Some(value) if dialect == Dialect::Client || earlier.is_empty() => {
                    query.keep(1)?;
                    earlier.push(value);
                    query.spend(KEEP_STEPS / 2)
                }
                _ => Ok(()),
            }
        })?;
        self.query.kept -= earlier.len();
        // What a wildcard selects is a list even if it has one value. As in Redis, one array stands for itself.
        let is_list = |only: JsonRef<'_>| {
            dialect == Dialect::Client
                && only.kind() != Type::Array
                && matches!(target(selectors), Target::Several)
        };
        Ok(match last {
            Some(only) if earlier.is_empty() && !is_list(only) => Operand::Node(only),
            Some(last) if dialect == Dialect::Client => {
                earlier.push(last);
                Operand::Nodes(earlier.into())
            }
            _ => Operand::Nothing,
        })
    }

    fn compare(
        &mut self,
        operator: Operator,
        [left, right]: &[Expression; 2],
        current: JsonRef<'a>,
    ) -> Result<bool, Error> {
        use Operator::{AnyOf, In, NoneOf, NotIn, SubsetOf};
        let left = self.evaluate(left, current)?;
        if let In | NotIn | SubsetOf | AnyOf | NoneOf = operator {
            let set = self.set(right, current)?;
            return comparison::relate(self.query, &left, operator, &set);
        }
        let right = self.evaluate(right, current)?;
        comparison::compare(self.query, self.dialect, &left, operator, &right)
    }

    fn set(
        &mut self,
        expression: &Expression,
        current: JsonRef<'a>,
    ) -> Result<Rc<ValueSet>, Error> {
        if let Some(known) = self.memo.sets.get(&&raw const *expression) {
            return Ok(known.clone());
        }
        let operand = self.evaluate(expression, current)?;
        let before = self.varying_steps();
        let set = Rc::new(ValueSet::new(self.query, &operand)?);
        if expression.is_constant() {
            self.memo.steps += self.varying_steps() - before;
            self.memo.sets.insert(expression, set.clone());
        }
        Ok(set)
    }
}
