//! Minimizes the command sequence that reproduces a difference.
//!
//! A difference is a mismatch between Almandine and Redis or Valkey, and a step is one request sent to both.
//! Differences with the same signature probably have the same cause.

use std::time::{Duration, Instant};

use super::difference::Difference;
use super::generate::Step;
use super::runner::{BATCH_STEPS, Runner};
use crate::process::StartError;

/// The time budget, after which the best result so far is returned.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Returns the minimized steps and their difference, or `None` if a replay does not reproduce it.
pub(super) fn shrink(
    runner: &mut Runner,
    steps: &[Step],
    found: &Difference,
) -> Result<Option<(Vec<Step>, Difference)>, StartError> {
    let mut shrinker = Shrinker {
        runner,
        signature: found.signature(),
        batch_size: 1,
        deadline: Instant::now() + TIME_MAX,
    };
    if matches!(found, Difference::Disconnected { .. }) {
        shrinker.batch_size = BATCH_STEPS;
    }
    let mut reproduced = shrinker.shortest_suffix(steps)?;
    if reproduced.is_none() {
        shrinker.batch_size = BATCH_STEPS;
        reproduced = shrinker.shortest_suffix(steps)?;
    }
    let Some((mut left, mut difference)) = reproduced else {
        return Ok(None);
    };
    let mut chunk = left.len().div_ceil(2);
    while chunk > 0 && !shrinker.is_past_deadline() {
        let mut at = 0;
        while at < left.len() && !shrinker.is_past_deadline() {
            let mut fewer = left.clone();
            fewer.drain(at..(at + chunk).min(left.len()));
            match shrinker.reproduce(&fewer)? {
                Some((shorter, still)) => (left, difference) = (shorter, still),
                None => at += chunk,
            }
        }
        chunk /= 2;
    }
    while let Some((shorter, still)) = shrinker.shorter_request(&left)? {
        (left, difference) = (shorter, still);
    }
    Ok(Some((left, difference)))
}

struct Shrinker<'a> {
    runner: &'a mut Runner,
    signature: String,
    /// 1, unless the difference depends on pipelining.
    batch_size: usize,
    deadline: Instant,
}

impl Shrinker<'_> {
    fn is_past_deadline(&self) -> bool {
        Instant::now() > self.deadline
    }

    /// Finds a suffix that reproduces the difference, trying lengths in powers of four.
    fn shortest_suffix(
        &mut self,
        steps: &[Step],
    ) -> Result<Option<(Vec<Step>, Difference)>, StartError> {
        let mut length = 4;
        loop {
            length = (length * 4).min(steps.len());
            if let Some(reproduced) = self.reproduce(&steps[steps.len() - length..])? {
                return Ok(Some(reproduced));
            }
            if length == steps.len() {
                return Ok(None);
            }
        }
    }

    /// Tries to remove arguments from one of the steps.
    fn shorter_request(
        &mut self,
        steps: &[Step],
    ) -> Result<Option<(Vec<Step>, Difference)>, StartError> {
        for (i, step) in steps.iter().enumerate() {
            let mut chunk = step.request.len() / 2;
            while chunk > 0 && step.request.len() > 6 {
                for at in (2..step.request.len().saturating_sub(chunk)).step_by(chunk) {
                    if self.is_past_deadline() {
                        return Ok(None);
                    }
                    let mut fewer = steps.to_vec();
                    fewer[i].request.drain(at..at + chunk);
                    if let Some(reproduced) = self.reproduce(&fewer)? {
                        return Ok(Some(reproduced));
                    }
                }
                chunk /= 2;
            }
        }
        Ok(None)
    }

    /// Replays `steps` on reset servers. If the same difference occurs, returns it with the steps up to that point.
    fn reproduce(&mut self, steps: &[Step]) -> Result<Option<(Vec<Step>, Difference)>, StartError> {
        self.runner.reset()?;
        let reproduced = match self.runner.run(steps, self.batch_size) {
            Err(found) => Some((steps[..found.steps].to_vec(), *found.difference)),
            Ok(()) => {
                let compared = self.runner.compare_state();
                compared
                    .err()
                    .map(|difference| (steps.to_vec(), difference))
            }
        };
        Ok(reproduced.filter(|(_, difference)| difference.signature() == self.signature))
    }
}
