//! Judges the health of a deployment. `almandine status`, the console, the HTTP checks, the metrics and the subcommands
//! only print these results, or act on them.
//!
//! ```text
//!   each node ──▶ NodeHealth ──┐                   ┌──▶ Assessment: the verdict, and findings with remedies
//!                              ├──▶ Facts ─────────┼──▶ Tolerance: the failures that the deployment survives
//!   the list of members ───────┘                   └──▶ Fitness: whether a replica can take over
//! ```
//!
//! Architecture invariant: `health` only computes. It uses no clock, file, socket or actor, so every tool and every node
//! reaches the same verdict from the same reports.

mod assessment;
pub mod defect;
mod disk;
mod facts;
pub mod incident;
mod lag;
mod losses;
mod promise;
mod regions;
mod report;
mod site;
mod successor;
#[cfg(test)]
mod tests;
mod text;
mod tolerance;

pub use self::assessment::{Assessment, Finding, Health};
pub use self::disk::{DiskUsage, DiskVitals};
pub use self::facts::{Facts, Mode, NodeFacts, Role, Vote};
pub use self::lag::{LAG_MAX_MS, PendingOffsets};
pub use self::losses::{Copies, FatalLoss, Redundancy, StopCause};
pub use self::promise::{Files, Promise};
pub use self::regions::{Region, RegionReport};
pub use self::report::{
    EndpointVitals, FailoverSettings, Fitness, NodeHealth, Recency, State, TierVitals, Vitals,
    WriteRefusal,
};
pub use self::site::{FENCE_REMEDY, LinkFacts, SiteFacts, SiteLink};
pub use self::successor::{
    Capabilities, Parameter, Relation, UserLogins, shortfalls, shortfalls_without_report,
};
pub use self::text::{count, list};
pub use self::tolerance::Tolerance;
pub use almandine_cluster::view::HomeWait;

/// The share of `maxmemory` or `maxclients`, in percent, above which a node is reported.
const NEARLY_FULL: u64 = 90;
/// Automatic failover needs this many voters.
pub const VOTERS_MIN: usize = 3;

pub fn is_nearly_full((used, limit): (u64, u64)) -> bool {
    used.saturating_mul(100).checked_div(limit) >= Some(NEARLY_FULL)
}
