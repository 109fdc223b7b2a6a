//! FILTER expressions such as `.year > 1980 and "action" in .genres`, evaluated against an element's JSON attributes.
//!
//! Syntax errors, their positions and quirks match Redis. For example, a reference to a missing field rejects the
//! element regardless of the rest of the expression.

mod json;
#[cfg(test)]
mod tests;
mod tokens;
mod value;

use std::borrow::Cow;
use std::collections::HashMap;

use almandine_catalog::CommandError;

use self::tokens::{Lexer, Operator, Token};
use self::value::Value;

/// Maximum length of a number, in characters.
const NUMBER_MAX: usize = 255;
/// Maximum number of bytes and list items compared per element. An element that needs more is rejected.
const COMPARED_MAX: usize = 64 << 20;
/// Costs of parsing an attribute byte and of running a step, relative to comparing one byte.
const BYTE_COST: usize = 8;
const STEP_COST: usize = 64;

/// A compiled FILTER expression.
#[derive(Debug)]
pub struct Filter<'f> {
    steps: Vec<Step<'f>>,
    /// Maps each referenced field name to its index.
    fields: HashMap<&'f [u8], usize>,
}

#[derive(Debug)]
enum Step<'f> {
    Push(Value<'f>),
    /// Pushes the value of the field with this index.
    Field(usize),
    Apply(Operator),
}

/// The result of evaluating a filter for one element.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verdict {
    pub accepted: bool,
    /// The cost of the evaluation, in byte comparisons.
    pub work: usize,
}

/// State of the conversion from infix to postfix form: the operator stack and the depth of the value stack so far.
struct Compiler<'f> {
    filter: Filter<'f>,
    operators: Vec<Operator>,
    values: usize,
}

impl<'f> Filter<'f> {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Returns Redis's syntax error if the text is invalid.
    pub fn parse(text: &'f [u8]) -> Result<Self, CommandError> {
        compile(text).map_err(|at| {
            let near = text.get(at).map_or(text, |_| &text[at..]);
            CommandError::quoting("ERR syntax error in FILTER expression near: ", near, "")
        })
    }

    /// Evaluates the filter against an element's attributes.
    pub fn evaluate(&self, attributes: &[u8]) -> Verdict {
        let mut compared = 0;
        let result = self.result(attributes, &mut compared);
        Verdict {
            accepted: result.is_some_and(|value| value.is_true()),
            work: attributes.len() * BYTE_COST + self.steps.len() * STEP_COST + compared,
        }
    }

    /// Runs the steps. Returns `None` if a field is missing or the work limit is exceeded.
    fn result(&self, attributes: &[u8], compared: &mut usize) -> Option<Value<'_>> {
        let mut offsets = vec![None; self.fields.len()];
        json::find(attributes, &self.fields, &mut offsets);
        let fields = offsets
            .into_iter()
            .map(|offset| json::value(&attributes[offset?..]));
        let fields: Vec<Value<'_>> = fields.collect::<Option<_>>()?;
        let mut values: Vec<Value<'_>> = Vec::new();
        for step in &self.steps {
            let value = match step {
                Step::Push(value) => value.borrowed(),
                Step::Field(number) => fields[*number].borrowed(),
                Step::Apply(Operator::Not) => Value::from(!values.pop()?.is_true()),
                Step::Apply(operator) => {
                    let (right, left) = (values.pop()?, values.pop()?);
                    *compared += left.size() + right.size();
                    if *compared > COMPARED_MAX {
                        return None;
                    }
                    operator.apply(&left, &right)
                }
            };
            values.push(value);
        }
        let last = values.pop()?;
        Some(Value::from(last.is_true()))
    }
}

/// Compiles `text`, or returns the offset of the syntax error.
fn compile(text: &[u8]) -> Result<Filter<'_>, usize> {
    let filter = Filter {
        steps: Vec::new(),
        fields: HashMap::new(),
    };
    let mut compiler = Compiler {
        filter,
        operators: Vec::new(),
        values: 0,
    };
    for token in Lexer::read(text)? {
        compiler.feed(token).ok_or(0_usize)?;
    }
    while let Some(operator) = compiler.operators.pop() {
        compiler.apply(operator).ok_or(0_usize)?;
    }
    match compiler.values {
        1 => Ok(compiler.filter),
        _ => Err(0),
    }
}

impl<'f> Compiler<'f> {
    /// Consumes a token. Returns `None` on a syntax error.
    fn feed(&mut self, token: Token<'f>) -> Option<()> {
        match token {
            Token::Value(value) => self.push(Step::Push(value)),
            Token::Field(name) => {
                let next = self.filter.fields.len();
                let number = *self.filter.fields.entry(name).or_insert(next);
                self.push(Step::Field(number));
            }
            Token::Operator(Operator::Open) => self.operators.push(Operator::Open),
            Token::Operator(Operator::Close) => loop {
                match self.operators.pop()? {
                    Operator::Open => break,
                    operator => self.apply(operator)?,
                }
            },
            Token::Operator(operator) => {
                while let Some(before) = self
                    .operators
                    .pop_if(|before| before.binds_before(operator))
                {
                    self.apply(before)?;
                }
                self.operators.push(operator);
            }
        }
        Some(())
    }

    fn push(&mut self, step: Step<'f>) {
        self.filter.steps.push(step);
        self.values += 1;
    }

    fn apply(&mut self, operator: Operator) -> Option<()> {
        let operands = match operator {
            Operator::Open => return None,
            Operator::Not => 1,
            _ => 2,
        };
        self.values = self.values.checked_sub(operands)? + 1;
        self.filter.steps.push(Step::Apply(operator));
        Some(())
    }
}

type Text<'a> = Cow<'a, [u8]>;
