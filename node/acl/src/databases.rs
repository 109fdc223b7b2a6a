//! Database permissions of a selector.

use almandine_protocol::number;

use super::RuleError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Databases {
    /// `alldbs`
    All,
    /// Sorted database numbers.
    Only(Vec<u32>),
}

impl Databases {
    /// Parses the comma-separated numbers after `db=`.
    pub(super) fn parse(text: &[u8]) -> Result<Self, RuleError> {
        let numbers = text.split(|byte| *byte == b',').map(|digits| {
            let digits = digits.strip_prefix(b"+").unwrap_or(digits);
            let is_number =
                |digits: &[u8]| !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
            if !is_number(digits.strip_prefix(b"-").unwrap_or(digits)) {
                return Err(RuleError::Syntax);
            }
            let significant = digits.iter().position(|digit| *digit != b'0');
            let digits = &digits[significant.unwrap_or(digits.len() - 1)..];
            let number = number::parse_i64(digits).and_then(|number| i32::try_from(number).ok());
            let number = number.and_then(|number| u32::try_from(number).ok());
            number.ok_or(RuleError::DatabaseOutOfRange)
        });
        let mut numbers = numbers.collect::<Result<Vec<u32>, _>>()?;
        numbers.sort_unstable();
        numbers.dedup();
        Ok(Databases::Only(numbers))
    }

    pub(super) fn allows(&self, number: u32) -> bool {
        match self {
            Databases::All => true,
            Databases::Only(numbers) => numbers.binary_search(&number).is_ok(),
        }
    }

    /// Returns a list such as `db=0,1`, an empty string if no database is allowed, or `None` if all are.
    pub(super) fn list(&self) -> Option<String> {
        let rule = self.rule()?;
        Some(if rule == "resetdbs" {
            String::new()
        } else {
            rule
        })
    }

    /// Returns the equivalent rule, or `None` if all databases are allowed, which is the default for new users.
    pub(super) fn rule(&self) -> Option<String> {
        match self {
            Databases::All => None,
            Databases::Only(numbers) if numbers.is_empty() => Some("resetdbs".to_owned()),
            Databases::Only(numbers) => {
                let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
                Some(format!("db={}", numbers.join(",")))
            }
        }
    }
}
