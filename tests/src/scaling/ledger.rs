//! Records the outcomes of one client's writes, and checks them against the stored data.
//!
//! Write `n` is `APPEND NAME:(n % KEYS) "n,"`. Its reply is the new length of the value, so it also shows whether the
//! node had every earlier write.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Router;
use crate::cluster::Cluster;

/// The number of keys of each client.
pub(super) const KEYS: usize = 256;

/// The result of a write, as its client saw it.
#[derive(Debug)]
pub(super) enum Outcome {
    Acknowledged {
        length: usize,
    },
    /// The write must not have been applied.
    Refused(String),
    /// The write may have been applied once.
    Unknown(String),
}

/// The outcomes of one client's writes, in order.
pub(super) struct Ledger {
    pub(super) name: String,
    outcomes: Mutex<Vec<Outcome>>,
}

/// Counts of verified writes.
#[derive(Debug, Default)]
pub struct Tally {
    pub acknowledged: usize,
    /// For each first word of an error, its count and the first full text.
    pub errors: BTreeMap<String, (usize, String)>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let errors: usize = self.errors.values().map(|(count, _)| count).sum();
        write!(
            f,
            "{} writes acknowledged, none lost or duplicated; {errors} errors",
            self.acknowledged
        )?;
        self.errors
            .values()
            .try_for_each(|(count, text)| write!(f, "\n  {count} like: {text}"))
    }
}

impl Ledger {
    pub(super) fn new(name: String) -> Ledger {
        Ledger {
            name,
            outcomes: Mutex::default(),
        }
    }

    pub(super) fn key(&self, number: usize) -> String {
        format!("{}:{}", self.name, number % KEYS)
    }

    pub(super) fn outcomes(&self) -> MutexGuard<'_, Vec<Outcome>> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until each client has had `count` more writes acknowledged.
    #[track_caller]
    pub(super) fn wait_for_writes<'a>(
        ledgers: impl Iterator<Item = &'a Ledger>,
        count: usize,
        cluster: &Cluster,
    ) {
        let starts: Vec<_> = ledgers.map(|it| (it, it.outcomes().len())).collect();
        for (ledger, start) in starts {
            cluster.retry(|| {
                let outcomes = ledger.outcomes();
                let acknowledged = outcomes[start..]
                    .iter()
                    .filter(|it| matches!(it, Outcome::Acknowledged { .. }));
                match acknowledged.count() >= count {
                    true => Ok(()),
                    false => Err(format!(
                        "{} makes no progress; last outcome: {:?}",
                        ledger.name,
                        outcomes.last()
                    )),
                }
            });
        }
    }

    /// Compares the outcomes with the stored values, and adds them to `tally`.
    ///
    /// # Panics
    /// If a write is lost, duplicated, out of place, or stored although it was refused.
    #[track_caller]
    pub(super) fn verify(&self, cluster: &Cluster, tally: &mut Tally) {
        // The lock keeps out writes that are acknowledged after their key was read.
        let outcomes = self.outcomes();
        let requests: Vec<_> = (0..KEYS)
            .map(|it| vec!["GET".to_owned(), self.key(it)])
            .collect();
        let replies = Router::for_checks(cluster).retry(cluster, &requests);
        let values: Vec<String> = replies
            .iter()
            .map(|it| it.text().unwrap_or_default())
            .collect();
        if let Err(error) = check(&outcomes, &values) {
            panic!("{}: {error}\n{}", self.name, cluster.logs());
        }
        for outcome in outcomes.iter() {
            match outcome {
                Outcome::Acknowledged { .. } => tally.acknowledged += 1,
                Outcome::Refused(text) | Outcome::Unknown(text) => {
                    let kind = text.split(' ').take(1).collect();
                    tally.errors.entry(kind).or_insert((0, text.clone())).0 += 1;
                }
            }
        }
    }
}

fn check(outcomes: &[Outcome], values: &[String]) -> Result<(), String> {
    let mut ends = BTreeMap::new();
    for value in values {
        let mut end = 0;
        for token in value.split_terminator(',') {
            end += token.len() + 1;
            let number: usize = token
                .parse()
                .map_err(|_| format!("corrupt value {value:?}"))?;
            if ends.insert(number, end).is_some() {
                return Err(format!("write {number} is duplicated in {value:?}"));
            }
        }
    }
    for (number, outcome) in outcomes.iter().enumerate() {
        match (outcome, ends.get(&number)) {
            (Outcome::Acknowledged { length }, Some(end)) if length == end => {}
            (Outcome::Refused(_), None) | (Outcome::Unknown(_), _) => {}
            _ => {
                let key = number % values.len();
                return Err(format!(
                    "write {number} was {outcome:?}, but key {key} is {:?}",
                    values[key]
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_duplicated_misplaced_and_refused_writes_are_detected() {
        let outcomes = [
            Outcome::Acknowledged { length: 2 },
            Outcome::Unknown(String::new()),
            Outcome::Refused(String::new()),
        ];
        let accepts = |value: &str| check(&outcomes, &[value.to_owned()]).is_ok();
        assert!(accepts("0,") && accepts("0,1,"));
        for value in ["1,", "0,0,", "0,1,1,", "1,0,", "0,2,", "0,x,"] {
            assert!(!accepts(value), "{value}");
        }
    }
}
