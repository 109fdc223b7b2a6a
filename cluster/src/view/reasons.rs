//! Reasons that the failover code gives to operators, in health reports and in `almandine history`.

use serde::{Deserialize, Serialize};

/// The reason of a failover that ends the wait for a primary.
pub const OVERDUE_PRIMARY: &str = "the primary did not return within cluster-return-timeout; writes that only it has are missing, and it quarantines them when it returns";

/// What a primary outside the home region waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "for")]
pub enum HomeWait {
    /// No replica there is in sync and fit. An ordered move starts as soon as one is.
    Replica {
        is_ordered: bool,
    },
    /// The rest of `cluster-region-return-delay`.
    Delay {
        seconds: u64,
    },
    Switchover,
    /// The return is turned off. A reader also takes the values of later releases for this.
    #[serde(other)]
    Operator,
}
