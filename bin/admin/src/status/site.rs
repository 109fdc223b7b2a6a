//! The part of `status` about the other site.

use std::fmt;

use serde::Serialize;

use crate::client::Address;
use crate::deployment::{Node, Site};
use crate::output;

#[derive(Debug, Serialize)]
pub(crate) struct SiteReport {
    role: String,
    epoch: u64,
    peer: String,
    peer_kind: String,
    peer_error: Option<String>,
    /// The time since the other site last answered any node.
    silent_seconds: Option<f64>,
    missing_slots: usize,
    unpaired_shards: usize,
    switch: String,
    switch_problem: Option<String>,
    shards: Vec<ShardRow>,
}

#[derive(Debug, Serialize)]
struct ShardRow {
    primary: Address,
    peer: Option<String>,
    link: Option<String>,
    link_problem: Option<String>,
    lag_seconds: Option<f64>,
}

impl SiteReport {
    pub(super) fn new(site: Site<'_>) -> SiteReport {
        let in_seconds = |ms: u64| ms as f64 / 1000.0;
        let row = |node: &Node| ShardRow {
            primary: node.address.clone(),
            peer: node.get("site_peer").map(str::to_owned),
            link: node.site_link().map(str::to_owned),
            link_problem: node.site_link_problem().map(str::to_owned),
            lag_seconds: node.number("site_lag_ms").map(in_seconds),
        };
        SiteReport {
            role: site.role.to_owned(),
            epoch: site.epoch,
            peer: site.peer().to_owned(),
            peer_kind: site.peer_kind().to_owned(),
            peer_error: site.peer_error().map(str::to_owned),
            silent_seconds: site.silence_ms().map(in_seconds),
            missing_slots: site.missing_slots(),
            unpaired_shards: site.unpaired_shards(),
            switch: site.switch_stage().to_owned(),
            switch_problem: site.switch_problem().map(str::to_owned),
            shards: site.shards().map(row).collect(),
        }
    }
}

impl fmt::Display for SiteReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SiteReport {
            role, peer, epoch, ..
        } = self;
        writeln!(
            f,
            "This is the {role} site, paired with {peer} (site epoch {epoch})."
        )?;
        let rows = self.shards.iter().map(|row| {
            let lag = row.lag_seconds.map(|lag| format!("{lag:.1} s"));
            let cells = [
                Some(row.primary.to_string()),
                row.peer.clone(),
                row.link.clone(),
                lag,
            ];
            cells
                .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
                .into()
        });
        f.write_str(&output::table(
            &["SHARD OF", "OTHER SITE", "LINK", "LAG"],
            rows,
        ))
    }
}

/// Describes a running switch.
pub(super) fn activity(site: Site<'_>) -> Option<String> {
    let mut text = format!("switch the sites ({})", site.switch_stage());
    text.extend(site.switch_problem().map(|it| format!(": {it}")));
    site.is_switching().then_some(text)
}
