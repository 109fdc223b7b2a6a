//! What `status` says about the failures that a deployment survives.

use std::fmt;

use almandine_health::{self as health, Facts};
use serde::Serialize;

use super::losses::{self, Loss};
use crate::deployment::Deployment;
use crate::output;

#[derive(Debug, Serialize)]
pub(crate) struct Tolerance {
    #[serde(flatten)]
    survived: health::Tolerance,
    fatal_losses: Vec<Loss>,
}

impl Tolerance {
    pub(super) fn of(deployment: &Deployment, facts: &Facts) -> Tolerance {
        let redundancy = facts.redundancy();
        Tolerance {
            survived: health::Tolerance::of(facts, &redundancy),
            fatal_losses: losses::of(deployment, &redundancy),
        }
    }

    pub(super) fn print_losses(&self) {
        /// Each shard can have its own.
        const SHOWN: usize = 4;
        if !self.fatal_losses.is_empty() {
            output::line("Writes stop until a node returns or an operator acts, if:");
        }
        for loss in self.fatal_losses.iter().take(SHOWN) {
            output::line(format_args!("  {loss}"));
        }
        if let more @ 1.. = self.fatal_losses.len().saturating_sub(SHOWN) {
            output::line(format_args!("  --json lists {more} more."));
        }
    }
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.survived.fmt(f)
    }
}
