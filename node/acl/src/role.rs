//! A role: rules that several users share.

use std::sync::Arc;

use super::rules::is_selector;
use super::selector::{RuleFormat, Selector};
use super::{Defaults, RuleError};

/// A named set of selectors. Each role adds to the permissions of its users.
#[derive(Debug, Clone)]
pub struct Role {
    /// The name used in `role=`.
    pub name: Vec<u8>,
    /// The root selector, followed by those given in parentheses.
    pub selectors: Vec<Arc<Selector>>,
}

impl Role {
    pub(super) fn new(name: &[u8], defaults: Defaults) -> Self {
        Role {
            name: name.to_vec(),
            selectors: vec![Arc::new(Selector::new(defaults))],
        }
    }

    /// Applies one rule.
    ///
    /// # Errors
    /// Fails if the rule is invalid. Authentication rules are not valid for roles.
    pub(super) fn apply(&mut self, rule: &[u8], defaults: Defaults) -> Result<(), RuleError> {
        apply(&mut self.selectors, rule, defaults)
    }

    pub(super) fn line(&self, format: RuleFormat) -> Vec<u8> {
        let mut line = [b"role ", self.name.as_slice()].concat();
        write_selectors(&self.selectors, format, &mut line);
        line
    }
}

/// Applies a rule that is valid for both users and roles.
pub(super) fn apply(
    selectors: &mut Vec<Arc<Selector>>,
    rule: &[u8],
    defaults: Defaults,
) -> Result<(), RuleError> {
    if is_selector(rule) {
        selectors.push(Arc::new(Selector::parse(rule, defaults)?));
        return Ok(());
    }
    if rule.eq_ignore_ascii_case(b"clearselectors") {
        selectors.truncate(1);
        return Ok(());
    }
    match selectors.first_mut() {
        Some(root) => Arc::make_mut(root).apply(rule),
        None => Err(RuleError::Syntax),
    }
}

/// Appends ` rule... (rule...)`.
pub(super) fn write_selectors(selectors: &[Arc<Selector>], format: RuleFormat, line: &mut Vec<u8>) {
    for (index, selector) in selectors.iter().enumerate() {
        line.push(b' ');
        line.extend(match index {
            0 => selector.line(),
            _ => selector.line_in_parentheses(format),
        });
    }
}
