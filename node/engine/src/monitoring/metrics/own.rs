//! Metrics specific to Almandine: failovers, acknowledgements and cluster members. Documented in `docs/monitoring.md`.

use std::time::Duration;

use almandine_catalog::VERSION;
use almandine_cluster::failover::Cause;
use almandine_cluster::view::Verdict;

use super::exposition::{Exposition, Kind};
use crate::monitoring::health;
use crate::report::NodeReport;
use crate::report::members::{self, Group, Members};
use crate::report::progress::Progress;

pub(super) fn write(node: &NodeReport, age: Option<Duration>, to: &mut Exposition) {
    to.family("almandine_build_info", Kind::Gauge, "Which version runs.");
    to.series("almandine_build_info", &[("version", VERSION)], 1.0);
    if let Some(group) = &node.server.group {
        let name = "almandine_group_info";
        to.family(name, Kind::Gauge, "The replication group of the node.");
        to.series(name, &[("group", group)], 1.0);
    }
    if let Some(age) = age {
        let help = "How old the figures are that only the thread of the keys knows.";
        let name = "almandine_report_age_seconds";
        to.single(name, Kind::Gauge, help, age.as_secs_f64());
    }
    progress(&node.progress, to);
    if let Some(shard) = node.replication.shard {
        let is_durable = f64::from(u8::from(shard.mode == "durable"));
        let help = "Whether writes are answered when all replicas in sync have them.";
        to.single("almandine_ack_durable", Kind::Gauge, help, is_durable);
        let help = "Replicas that have everything that was ever acknowledged.";
        let in_sync = shard.in_sync as f64;
        to.single("almandine_insync_replicas", Kind::Gauge, help, in_sync);
    }
    if let Some(members) = &node.members {
        failovers(node, members, to);
        if let Some(shard) = members.own_shard() {
            lags(shard, to);
        }
        reachable(members, to);
    }
    if let Some(bus) = &node.bus {
        let name = "almandine_bus_dropped_total";
        let help = "What was dropped of what nodes say to each other.";
        to.family(name, Kind::Counter, help);
        for (fault, count) in bus.dropped {
            let reason = members::name(fault);
            to.series(name, &[("reason", &reason)], count as f64);
        }
    }
}

/// Writes the journal watermarks. The gaps between them show what replies are waiting for.
fn progress(progress: &Progress, to: &mut Exposition) {
    let name = "almandine_journal_offset_bytes";
    let help = "How far the stream of effects has come.";
    to.family(name, Kind::Gauge, help);
    let mut offset = |reached: &str, offset: Option<u64>| {
        if let Some(offset) = offset {
            to.series(name, &[("reached", reached)], offset as f64);
        }
    };
    offset("appended", Some(progress.appended));
    offset("written", progress.log.map(|(written, _)| written));
    offset("synced", progress.log.map(|(_, synced)| synced));
    offset("confirmed", progress.confirmed);
    offset("safe", Some(progress.safe));
    let refuses = f64::from(u8::from(progress.refuses_writes));
    let help = "Whether writes are refused because files cannot be written.";
    to.single("almandine_writes_refused", Kind::Gauge, help, refuses);
}

fn failovers(node: &NodeReport, members: &Members, to: &mut Exposition) {
    let may_lead = f64::from(u8::from(members.may_lead));
    let help = "Whether the node may act as a primary, should it be one.";
    to.single("almandine_may_lead", Kind::Gauge, help, may_lead);
    let name = "almandine_failovers_total";
    let help = "Changes of a primary that this node has heard of, by cause.";
    to.family(name, Kind::Counter, help);
    for cause in Cause::ALL {
        let count = members.failovers.counts.get(cause.name());
        let count = count.copied().unwrap_or(0);
        to.series(name, &[("cause", cause.name())], count as f64);
    }
    let Some(last) = node.replication.last_failover else {
        return;
    };
    let (at, took) = (last.at_ms as f64 / 1000.0, last.took_ms as f64 / 1000.0);
    let name = "almandine_last_failover_timestamp_seconds";
    let help = "When this node's shard got its primary, Unix time.";
    to.single(name, Kind::Gauge, help, at);
    let name = "almandine_last_failover_duration_seconds";
    let help = "How long that took.";
    to.single(name, Kind::Gauge, help, took);
}

/// Writes the lag of each replica in this node's shard.
fn lags(shard: &Group, to: &mut Exposition) {
    let name = "almandine_replica_lag_bytes";
    let lags = shard.members.iter().skip(1);
    let lags = lags.filter_map(|member| Some((member, shard.lag(member)?)));
    let lags: Vec<_> = lags.collect();
    if lags.is_empty() {
        return;
    }
    let help = "What a replica of this node's shard lacks of its primary's stream.";
    to.family(name, Kind::Gauge, help);
    for (member, lag) in lags {
        let (node, address) = (member.id.to_hex(), health::address(&member.address));
        let labels = [("node", node.as_str()), ("address", &address)];
        to.series(name, &labels, lag as f64);
    }
}

fn reachable(members: &Members, to: &mut Exposition) {
    let name = "almandine_member_reachable";
    let help = "Whether this node hears a member of the cluster.";
    to.family(name, Kind::Gauge, help);
    let data = members.shards.iter().flat_map(|shard| &shard.members);
    for member in data.chain(&members.witnesses) {
        let (node, address) = (member.id.to_hex(), health::address(&member.address));
        let is_reachable = f64::from(u8::from(member.verdict == Verdict::Reachable));
        let labels = [("node", node.as_str()), ("address", &address)];
        to.series(name, &labels, is_reachable);
    }
}
