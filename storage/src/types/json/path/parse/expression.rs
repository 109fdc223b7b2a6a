//! The syntax of filters and projections, from the loosest operator to the tightest.

use std::mem;

use super::{Novelty, Parser};
use crate::types::json::path::{
    Aggregate, Arithmetic, Expression, Function, Operator, Target, target,
};
use crate::types::json::{Error, Json, NESTING_MAX, Number};

/// An operator precedes those that are a prefix of it.
const OPERATORS: [(&str, Operator); 15] = [
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("=~", Operator::Matches),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("in", Operator::In),
    ("nin", Operator::NotIn),
    ("subsetof", Operator::SubsetOf),
    ("anyof", Operator::AnyOf),
    ("noneof", Operator::NoneOf),
    ("sizeof", Operator::Size),
    ("size", Operator::Size),
    ("empty", Operator::Empty),
];

const FUNCTIONS: [(&str, Function); 19] = [
    ("length(", Function::Length),
    ("count(", Function::Count),
    ("value(", Function::Value),
    ("keys(", Function::Keys),
    ("match(", Function::Match),
    ("search(", Function::Search),
    ("concat(", Function::Concat),
    ("abs(", Function::Abs),
    ("ceiling(", Function::Ceiling),
    ("floor(", Function::Floor),
    ("first(", Function::First),
    ("last(", Function::Last),
    ("index(", Function::Index),
    ("append(", Function::Append),
    ("min(", Function::Aggregate(Aggregate::Min)),
    ("max(", Function::Aggregate(Aggregate::Max)),
    ("sum(", Function::Aggregate(Aggregate::Sum)),
    ("avg(", Function::Aggregate(Aggregate::Average)),
    ("stddev(", Function::Aggregate(Aggregate::Deviation)),
];

const SUMS: &[(&str, Arithmetic)] = &[("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
const PRODUCTS: &[(&str, Arithmetic)] = &[
    ("*", Arithmetic::Multiply),
    ("/", Arithmetic::Divide),
    ("%", Arithmetic::Remainder),
];

type Parsed = Result<Expression, Error>;

impl Parser<'_> {
    pub(super) fn filter(&mut self) -> Parsed {
        self.nested(|parser| {
            parser.joined("||", Expression::Any, |parser| {
                parser.joined("&&", Expression::All, Self::condition)
            })
        })
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.nesting == NESTING_MAX {
            return Err(Error::PathTooDeep);
        }
        self.nesting += 1;
        let result = parse(self);
        self.nesting -= 1;
        result
    }

    /// Marks an expression as constant if all its operands are.
    fn mark_constant(&mut self, expression: Expression) -> Expression {
        let is_constant = match &expression {
            Expression::Absolute(_) => true,
            Expression::Call(_, arguments) => arguments.iter().all(Expression::is_constant),
            Expression::Compare(_, sides) => sides.iter().all(Expression::is_constant),
            Expression::Arithmetic(first, rest) => {
                first.is_constant() && rest.iter().all(|(_, it)| it.is_constant())
            }
            _ => false,
        };
        if is_constant {
            // A replay may evaluate it for each value, and refuse that for its cost.
            self.note(Novelty::Meaning);
            Expression::Constant(expression.into())
        } else {
            expression
        }
    }

    fn take_one<'t, T: Copy>(&mut self, table: &[(&'t str, T)]) -> Option<(&'t str, T)> {
        table.iter().copied().find(|(token, _)| self.take(token))
    }

    fn condition(&mut self) -> Parsed {
        if self.take("!") {
            self.note(Novelty::Syntax);
            return Ok(Expression::Not(self.nested(Self::condition)?.into()));
        }
        let is_grouped = self.rest().starts_with('(');
        let left = self.sum()?;
        let Some((token, operator)) = self.take_one(&OPERATORS) else {
            return Ok(left);
        };
        if is_grouped || self.rest().starts_with('(') || token.starts_with(char::is_alphabetic) {
            self.note(Novelty::Syntax);
        }
        let sides = [
            left,
            self.operand_of(operator == Operator::Matches, Self::sum)?,
        ];
        // Replicas may differ in their limits for regular expressions, and in how they compare two containers.
        if operator == Operator::Matches
            || !sides.iter().any(|it| matches!(it, Expression::Literal(_)))
        {
            self.note(Novelty::Meaning);
        }
        Ok(self.mark_constant(Expression::Compare(operator, sides.into())))
    }

    fn operand_of<T>(&mut self, takes_pattern: bool, parse: impl FnOnce(&mut Self) -> T) -> T {
        let outer = mem::replace(&mut self.is_in_pattern, takes_pattern);
        let result = parse(self);
        self.is_in_pattern = outer;
        result
    }

    pub(super) fn sum(&mut self) -> Parsed {
        self.chain(SUMS, |parser| parser.chain(PRODUCTS, Self::signed))
    }

    fn chain(
        &mut self,
        operators: &[(&str, Arithmetic)],
        operand: fn(&mut Self) -> Parsed,
    ) -> Parsed {
        let (first, mut rest) = (operand(self)?, Vec::new());
        while let Some((_, operator)) = self.take_one(operators) {
            rest.push((operator, operand(self)?));
        }
        Ok(if rest.is_empty() {
            first
        } else {
            self.arithmetic(first, rest)
        })
    }

    fn arithmetic(&mut self, first: Expression, rest: Vec<(Arithmetic, Expression)>) -> Expression {
        self.note(Novelty::Syntax);
        self.mark_constant(Expression::Arithmetic(first.into(), rest))
    }

    fn signed(&mut self) -> Parsed {
        if let Some(scalar) = self.unquoted_scalar() {
            return Ok(Expression::Literal(scalar.into()));
        }
        if let Some((_, sign)) = self.take_one(SUMS) {
            let zero = Expression::Literal(Json::from(Number::Integer(0)).into());
            let operand = self.nested(Self::signed)?;
            return Ok(self.arithmetic(zero, vec![(sign, operand)]));
        }
        let receiver = self.primary()?;
        if self.take("~") {
            self.note(Novelty::Syntax);
            return Ok(self.mark_constant(Expression::Call(Function::Keys, vec![receiver])));
        }
        self.methods(receiver)
    }

    fn methods(&mut self, receiver: Expression) -> Parsed {
        if !self.take(".") {
            return Ok(receiver);
        }
        let (_, function) = self.take_one(&FUNCTIONS).ok_or(self.error("a function"))?;
        let call = self.call(function, vec![receiver])?;
        self.nested(|parser| parser.methods(call))
    }

    /// Parses the arguments after the opening parenthesis.
    fn call(&mut self, function: Function, mut arguments: Vec<Expression>) -> Parsed {
        self.note(Novelty::Syntax);
        let takes_pattern = matches!(function, Function::Match | Function::Search);
        arguments.extend(self.operand_of(takes_pattern, |it| it.enclosed(")", Self::sum))?);
        Ok(self.mark_constant(Expression::Call(function, arguments)))
    }

    /// Parses comma-separated items, up to and including `close`.
    fn enclosed<T>(
        &mut self,
        close: &str,
        item: fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        while !self.take(close) {
            if !items.is_empty() && !self.take(",") {
                return Err(self.error("',' or the end of the list"));
            }
            items.push(self.nested(item)?);
        }
        Ok(items)
    }

    fn primary(&mut self) -> Parsed {
        if self.take("(") {
            let inner = self.filter()?;
            return self.take(")").then_some(inner).ok_or(self.error("')'"));
        }
        let starts: [(_, fn(_) -> _); 2] =
            [("@", Expression::Relative), ("$", Expression::Absolute)];
        if let Some((_, path)) = self.take_one(&starts) {
            let selectors = self.selectors(Vec::new())?;
            if matches!(target(&selectors), Target::Several) {
                self.note(Novelty::Meaning);
            }
            return Ok(self.mark_constant(path(selectors)));
        }
        match self.take_one(&FUNCTIONS) {
            Some((_, function)) => self.call(function, Vec::new()),
            None => Ok(Expression::Literal(Json::parse(&self.literal()?)?.into())),
        }
    }

    /// Parses a literal, and returns it as JSON text.
    fn literal(&mut self) -> Result<Vec<u8>, Error> {
        let ([open, close], entries) = if self.take("[") {
            (*b"[]", self.enclosed("]", Self::literal)?)
        } else if self.take("{") {
            (*b"{}", self.enclosed("}", Self::member)?)
        } else if self.rest().starts_with(['"', '\'']) {
            return Ok(self.string()?.into());
        } else {
            let scalar = self
                .unquoted_scalar()
                .ok_or(self.error("a path or a literal"))?;
            return Ok(scalar.view().text().into());
        };
        self.note(Novelty::Syntax);
        Ok([vec![open], entries.join(&b','), vec![close]].concat())
    }

    fn member(&mut self) -> Result<Vec<u8>, Error> {
        let name = self.string()?;
        self.take(":").then_some(()).ok_or(self.error("':'"))?;
        Ok([&name[..], b":", &self.literal()?].concat())
    }

    fn unquoted_scalar(&mut self) -> Option<Json> {
        // A sign belongs to the word only at its start or in an exponent.
        let mut previous = 'e';
        let is_part = move |c: char| {
            let may_be_sign = matches!(mem::replace(&mut previous, c), 'e' | 'E');
            c.is_ascii_alphanumeric() || c == '.' || (may_be_sign && matches!(c, '+' | '-'))
        };
        self.word(is_part, |word| match word {
            "true" | "false" | "null" => Some(Json::packed(word.as_bytes())),
            _ => Number::parse(word.as_bytes()).map(Json::from),
        })
    }
}
