//! The values of the time series parameters.

use almandine_protocol::number;
use almandine_storage::types::time_series::{Aggregation, Buckets, DuplicatePolicy};

use crate::params::ParamError;
use crate::params::kind::{Keywords, Kind, append, single};

impl Keywords for DuplicatePolicy {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("block", Self::Block),
        ("first", Self::First),
        ("last", Self::Last),
        ("min", Self::Min),
        ("max", Self::Max),
        ("sum", Self::Sum),
    ];
}

/// A finite number that is not negative.
pub(super) struct Difference;

impl Kind for Difference {
    type Value = f64;

    fn read(&self, words: &[&[u8]], parsed: &mut f64) -> Result<(), ParamError> {
        let number =
            number::parse_double(single(words)?).filter(|number| (0.0..=f64::MAX).contains(number));
        *parsed = number.ok_or(ParamError::new("argument must be a non-negative number"))?;
        Ok(())
    }

    fn print(&self, value: &f64, out: &mut Vec<u8>) {
        append(out, value);
    }

    fn synopsis(&self) -> String {
        "0 or more".into()
    }
}

/// The rules that a series gets when its first sample creates it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CompactionPolicy {
    text: Vec<u8>,
    pub rules: Vec<AutomaticRule>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AutomaticRule {
    pub aggregation: Aggregation,
    pub buckets: Buckets,
    /// That of the destination.
    pub retention: u64,
}

/// Parses a number and Redis's unit for it into milliseconds.
fn duration(text: &[u8]) -> Option<u64> {
    let (unit, digits) = match text.split_last()? {
        (b'm', digits) => (1, digits),
        (b's', digits) => (1000, digits),
        (b'M', digits) => (60_000, digits),
        (b'h', digits) => (3_600_000, digits),
        (b'd', digits) => (86_400_000, digits),
        _ => return (text == b"0").then_some(0),
    };
    number::parse_i64(digits)?
        .checked_mul(unit)?
        .try_into()
        .ok()
}

impl AutomaticRule {
    fn parse(text: &[u8]) -> Option<AutomaticRule> {
        let mut parts = text.split(|byte| *byte == b':');
        let aggregation = Aggregation::from_name(parts.next()?)?;
        let length = duration(parts.next()?).filter(|length| *length > 0)?;
        let retention = duration(parts.next()?)?;
        let alignment = parts.next().map_or(Some(0), duration)?;
        parts.next().is_none().then_some(AutomaticRule {
            aggregation,
            buckets: Buckets {
                duration: length,
                alignment,
            },
            retention,
        })
    }
}

/// Rules of the form `aggregation:bucket:retention[:alignment]`, separated by semicolons.
pub(super) struct Rules;

impl Rules {
    const MAX: usize = 64;
}

impl Kind for Rules {
    type Value = CompactionPolicy;

    fn read(&self, words: &[&[u8]], parsed: &mut CompactionPolicy) -> Result<(), ParamError> {
        const INVALID: &str =
            "argument must be at most 64 rules such as avg:1M:7d, separated by semicolons";
        let text = single(words)?;
        let rules = text.split(|byte| *byte == b';');
        let rules = rules
            .filter(|rule| !rule.is_empty())
            .map(AutomaticRule::parse);
        let rules = Option::<Vec<_>>::from_iter(rules).filter(|rules| rules.len() <= Rules::MAX);
        *parsed = CompactionPolicy {
            text: text.to_vec(),
            rules: rules.ok_or(ParamError::new(INVALID))?,
        };
        Ok(())
    }

    fn print(&self, value: &CompactionPolicy, out: &mut Vec<u8>) {
        out.extend_from_slice(&value.text);
    }

    fn synopsis(&self) -> String {
        "kind:bucket:retention[:alignment];...".into()
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    fn parse(text: &str) -> Option<Vec<AutomaticRule>> {
        let mut policy = CompactionPolicy::default();
        Rules.read(&[text.as_bytes()], &mut policy).ok()?;
        Some(policy.rules)
    }

    #[test]
    fn a_policy_has_the_units_of_redis() {
        let rules = parse("max:1m:1d;std.p:2M:0:5s;").unwrap();
        let numbers =
            |it: &AutomaticRule| (it.buckets.duration, it.retention, it.buckets.alignment);
        assert_eq!(
            Vec::from_iter(rules.iter().map(numbers)),
            [(1, 86_400_000, 0), (120_000, 0, 5000)]
        );
        for invalid in [
            "max",
            "max:1s",
            "max:0:1s",
            "max:1:1s",
            "top:1s:1s",
            "max:-1s:0",
            "max:1s:0:0:0",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn any_accepted_policy_has_valid_buckets() {
        let pieces = [
            "avg:",
            "1s:",
            "0",
            ":",
            ";",
            "-",
            "d",
            "9223372036854775807",
            "m",
        ];
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let text =
                String::from_iter((0..rng.below(8)).map(|_| pieces[rng.below(pieces.len())]));
            for rule in parse(&text).unwrap_or_default() {
                assert!(
                    (1..=i64::MAX as u64).contains(&rule.buckets.duration),
                    "{text}"
                );
            }
        }
    }
}
