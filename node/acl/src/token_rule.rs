//! The rules that let a user log in with a token.

use super::RuleError;
use super::rules::has_blanks;

/// The rule for a token whose user claim is the user's name.
pub(super) const BY_NAME: &str = "token";

/// `token`, or `token:CLAIM=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenRule(String);

impl TokenRule {
    /// Parses a rule that starts with `token` in any case.
    pub(super) fn parse(rule: &[u8]) -> Result<TokenRule, RuleError> {
        let rest = std::str::from_utf8(&rule[BY_NAME.len()..]).map_err(|_| RuleError::Syntax)?;
        let parsed = TokenRule(format!("{BY_NAME}{rest}"));
        let is_complete = |(claim, value): (&str, &str)| !claim.is_empty() && !value.is_empty();
        let is_valid = rest.is_empty() || parsed.condition().is_some_and(is_complete);
        (is_valid && !has_blanks(rule))
            .then_some(parsed)
            .ok_or(RuleError::Syntax)
    }

    /// Returns the claim and the value that it must have, or `None` if the token must name the user.
    pub fn condition(&self) -> Option<(&str, &str)> {
        self.0[BY_NAME.len()..].strip_prefix(':')?.split_once('=')
    }

    pub fn text(&self) -> &str {
        &self.0
    }
}
