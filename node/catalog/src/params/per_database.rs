//! The parameters that give single databases a policy or a limit.

use std::collections::{BTreeMap, BTreeSet};

use almandine_protocol::number;

use crate::params::kind::{Kind, append};
use crate::params::{ParamError, Params, Policy};

pub const DATABASE_POLICIES: &str = "database-maxmemory-policy";
pub const DATABASE_LIMITS: &str = "database-maxmemory";

/// A value for some databases, by their numbers.
pub type ByDatabase<T> = BTreeMap<usize, T>;

/// Pairs of a database number and a value of the inner kind. After the word `change`, they leave the other databases as they
/// are, so that two operators do not undo each other's settings, and the value `default` removes an entry.
pub(super) struct PerDatabase<K>(pub(super) K);

impl<K: Kind> Kind for PerDatabase<K> {
    type Value = ByDatabase<K::Value>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Self::Value) -> Result<(), ParamError> {
        const RULE: &str = "expected pairs of a database number and a value, each number once";
        let (mut values, pairs) = match words {
            [b"change", pairs @ ..] => (std::mem::take(parsed), pairs),
            pairs => (ByDatabase::new(), pairs),
        };
        let mut named = BTreeSet::new();
        for pair in pairs.chunks(2) {
            let [db, text] = pair else {
                return Err(ParamError::new(RULE));
            };
            let db = number::parse_u64(db).and_then(|db| usize::try_from(db).ok());
            let db = db
                .filter(|db| !named.contains(db))
                .ok_or(ParamError::new(RULE))?;
            named.insert(db);
            values.remove(&db);
            if *text != b"default" {
                self.0.read(&[text], values.entry(db).or_default())?;
            }
        }
        *parsed = values;
        Ok(())
    }

    fn print(&self, values: &Self::Value, out: &mut Vec<u8>) {
        for (nth, (db, value)) in values.iter().enumerate() {
            let separator = if nth == 0 { "" } else { " " };
            append(out, format_args!("{separator}{db} "));
            self.0.print(value, out);
        }
    }

    fn synopsis(&self) -> String {
        "[change] [database value]...".into()
    }
}

impl Params {
    /// Returns the eviction policy of a database.
    #[inline]
    pub fn policy_of(&self, db: usize) -> Policy {
        let own = self.database_maxmemory_policy.get(&db);
        own.copied().unwrap_or(self.maxmemory_policy)
    }

    /// Returns the policies that may apply to a database. One can appear several times.
    pub fn policies(&self) -> impl Iterator<Item = Policy> {
        let own = self.database_maxmemory_policy.values().copied();
        std::iter::once(self.maxmemory_policy).chain(own)
    }

    /// Whether the policy of some database allows eviction.
    #[inline]
    pub fn allows_eviction(&self) -> bool {
        self.policies().any(|it| it != Policy::NoEviction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_normalised_and_malformed_ones_refused() {
        let (param, _) = Params::find(DATABASE_LIMITS.as_bytes()).unwrap();
        let mut params = Params::default();
        for (text, printed) in [
            ("7 1kb 2 5", "2 5 7 1024"),
            ("change 2 default 3 9", "3 9 7 1024"),
            ("", ""),
        ] {
            param.set(&mut params, &[text.as_bytes()]).unwrap();
            assert_eq!(param.get(&params), printed.as_bytes());
        }
        for text in ["1", "1 5 1 6", "-1 5", "x 5", "1 lots"] {
            assert!(
                param.set(&mut params, &[text.as_bytes()]).is_err(),
                "{text}"
            );
        }
    }
}
