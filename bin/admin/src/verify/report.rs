//! The result of `almandine verify`.

use std::fmt;

use serde::Serialize;

use crate::client::Address;
use crate::deployment::{Deployment, Site};
use crate::output::{self, count, list};

const REMEDY: &str = "\
Either node may be the wrong one; nothing was changed. To keep the primary's data, run REPLCONF VERIFY RESYNC on the
replica, which quarantines its dataset first. To keep the replica's, set replica-read-only no on it, promote it
and resync the other nodes.";

const SITE_REMEDY: &str = "\
The sites differ; nothing was changed. To keep the active site's data, run REPLCONF VERIFY RESYNC on the standby's
primary, which quarantines its dataset first.";

/// The overall result, and the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Equal = 0,
    Differs = 1,
    /// 2 is the exit code of a usage error.
    Incomplete = 3,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) result: Outcome,
    summary: String,
    /// Includes those with a primary that has been replaced since.
    comparisons: Vec<Comparison>,
    unverified: Vec<Unverified>,
    primaries_without_replicas: Vec<Address>,
    /// Whether and how the other site is covered.
    #[serde(skip_serializing_if = "Option::is_none")]
    site_note: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    pub(super) replica: Address,
    pub(super) primary: Address,
    /// Whether `replica` is a primary of this standby, and `primary` is at the active site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) across_sites: bool,
    pub(super) keys: u64,
    pub(super) differing_keys: u64,
    pub(super) functions_differ: bool,
    /// The first and last slot of each range that has differing keys.
    pub(super) slots: Vec<[u16; 2]>,
    pub(super) samples: Vec<Sample>,
}

/// A key that differs.
#[derive(Debug, Serialize)]
pub(super) struct Sample {
    pub(super) db: i64,
    /// With escapes for bytes that are not printable ASCII.
    pub(super) key: String,
    pub(super) difference: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Unverified {
    pub(super) replica: Address,
    pub(super) reason: String,
}

impl Report {
    pub(super) fn new(
        deployment: &Deployment,
        mut comparisons: Vec<Comparison>,
        unverified: Vec<Unverified>,
    ) -> Report {
        comparisons.sort_by_key(|it| (it.primary.clone(), it.replica.clone()));
        let differing = comparisons.iter().filter(|it| it.differs()).count();
        let (result, summary) = if differing > 0 {
            let summary = format!("different data on {}", count(differing, "replica"));
            (Outcome::Differs, summary)
        } else if !unverified.is_empty() {
            let summary = format!(
                "{} could not be compared",
                count(unverified.len(), "replica")
            );
            (Outcome::Incomplete, summary)
        } else if deployment
            .standby()
            .is_some_and(|site| site.missing_slots() + site.unpaired_shards() > 0)
        {
            (
                Outcome::Incomplete,
                "the standby's copy is incomplete".to_owned(),
            )
        } else if comparisons.is_empty() {
            (Outcome::Incomplete, "there is no replica".to_owned())
        } else {
            let summary = format!("no difference on {}", count(comparisons.len(), "replica"));
            (Outcome::Equal, summary)
        };
        let primaries = deployment.primaries();
        let is_compared = |address| comparisons.iter().any(|it| it.replica == address);
        let alone = primaries.filter(|it| {
            deployment.replicas_of(it).next().is_none() && !is_compared(it.address.clone())
        });
        let primaries_without_replicas = alone.map(|it| it.address.clone()).collect();
        Report {
            result,
            summary,
            comparisons,
            unverified,
            primaries_without_replicas,
            site_note: deployment.site().map(site_note),
        }
    }

    pub(super) fn print(&self) {
        output::line(format_args!("{}: {}", self.result, self.summary));
        if !self.comparisons.is_empty() {
            let rows = self.comparisons.iter().map(|it| {
                let cells: [&dyn fmt::Display; 4] =
                    [&it.replica, &it.primary, &it.keys, &it.differing_keys];
                cells.map(|cell| cell.to_string()).into()
            });
            let table = output::table(&["REPLICA", "PRIMARY", "KEYS", "DIFFERING"], rows);
            output::line(format_args!("\n{table}"));
        }
        self.comparisons.iter().for_each(Comparison::print);
        for Unverified { replica, reason } in &self.unverified {
            output::line(format_args!("\n{replica} was not compared: {reason}"));
        }
        if !self.primaries_without_replicas.is_empty() {
            let primaries = list(&self.primaries_without_replicas);
            output::line(format_args!("\nNo replica to compare for {primaries}."));
        }
        if let Some(note) = &self.site_note {
            output::line(format_args!("\n{note}"));
        }
        for (across_sites, remedy) in [(true, SITE_REMEDY), (false, REMEDY)] {
            if self
                .comparisons
                .iter()
                .any(|it| it.differs() && it.across_sites == across_sites)
            {
                output::line(format_args!("\n{remedy}"));
            }
        }
    }
}

fn site_note(site: Site<'_>) -> String {
    if !site.is_standby() {
        format!(
            "To compare the two sites, run `almandine verify` at the standby, {}.",
            site.peer()
        )
    } else if site.is_foreign() {
        "The source was not compared: that needs an Almandine group or cluster.".to_owned()
    } else {
        "The primaries of this standby count as replicas of the active site.".to_owned()
    }
}

impl Comparison {
    fn differs(&self) -> bool {
        self.differing_keys > 0 || self.functions_differ
    }

    fn print(&self) {
        let replica = &self.replica;
        if self.functions_differ {
            output::line(format_args!(
                "\n{replica} has different function libraries."
            ));
        }
        if self.differing_keys == 0 {
            return;
        }
        let ranges = list(self.slots.iter().map(|[first, last]| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}-{last}")
            }
        }));
        output::line(format_args!("\n{replica} differs in these slots: {ranges}"));
        for Sample {
            db,
            key,
            difference,
        } in &self.samples
        {
            output::line(format_args!("  {difference:7}  db {db}  {key}"));
        }
    }
}
