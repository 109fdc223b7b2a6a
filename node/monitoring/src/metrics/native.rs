//! Metrics specific to Almandine: failovers, acknowledgements and cluster members. See `docs/reference/monitoring.md`.

use std::time::Duration;

use almandine_catalog::VERSION;
use almandine_cluster::defect::DefectKind;
use almandine_cluster::failover::Cause;
use almandine_cluster::health::{self, DiskVitals, WriteRefusal};
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::announced;
use almandine_engine::node::persistence::State;
use almandine_engine::report::NodeReport;
use almandine_engine::report::fields::Figure;
use almandine_engine::report::health::Health;
use almandine_engine::report::members::{self, Members, ShardMembers};
use almandine_engine::report::progress::Progress;
use almandine_platform::process;

use super::exposition::{Exposition, Kind};

/// `age` is the age of the command thread's latest report, if there is one.
pub(super) fn write(node: &NodeReport, age: Option<Duration>, out: &mut Exposition) {
    identity(node, out);
    if let Some(age) = age {
        let help = "Age of the metrics collected on the command thread.";
        let name = "almandine_report_age_seconds";
        out.single(name, Kind::Gauge, help, age.as_secs_f64());
    }
    progress(&node.progress, out);
    backups(&node.persistence.state, out);
    container(out);
    health(&node.health, out);
    verdict_inputs(node, out);
    if let Some(tier) = &node.tier {
        figures(&tier.gauges, &tier.counters, out);
    }
    let differs = f64::from(u8::from(
        node.replication.mismatch.is_some() || node.replication.healed.is_some(),
    ));
    let help = "Whether this replica is known to differ from its primary, or has healed and is not dismissed.";
    out.single("almandine_replica_mismatch", Kind::Gauge, help, differs);
    if let Some(shard) = node.replication.shard {
        let is_durable = f64::from(u8::from(shard.mode == "durable"));
        let help = "Whether writes are acknowledged only after all in-sync replicas have them.";
        out.single("almandine_ack_durable", Kind::Gauge, help, is_durable);
        let help = "Number of replicas that have every acknowledged write.";
        let in_sync = shard.in_sync as f64;
        out.single("almandine_insync_replicas", Kind::Gauge, help, in_sync);
    }
    if let Some(members) = &node.members {
        failovers(node, members, out);
        if let Some(shard) = members.own_shard() {
            lags(shard, out);
            acting_primary(members, shard, out);
        }
        reachable(members, out);
        availability(members, out);
    }
    if let Some(settings) = node.settings {
        let help = "Nodes whose users or function libraries differ from this node's.";
        out.single(
            "almandine_settings_differing_nodes",
            Kind::Gauge,
            help,
            settings.differing_nodes as f64,
        );
        let help = "Cluster-wide settings that this node has failed to apply.";
        out.single(
            "almandine_settings_unapplied",
            Kind::Gauge,
            help,
            settings.unapplied as f64,
        );
    }
    if let Some(bus) = &node.bus {
        let name = "almandine_bus_dropped_total";
        let help = "Cluster bus frames and connections dropped, by reason.";
        out.family(name, Kind::Counter, help);
        for (drop_reason, count) in bus.dropped {
            let reason = members::drop_reason_name(drop_reason);
            out.series(name, &[("reason", reason)], count as f64);
        }
    }
}

fn disk(disk: DiskVitals, out: &mut Exposition) {
    for (name, help, bytes) in [
        (
            "almandine_disk_total_bytes",
            "Size of the volume of dir.",
            disk.total,
        ),
        (
            "almandine_disk_free_bytes",
            "Free space on the volume of dir.",
            disk.free,
        ),
        (
            "almandine_disk_needed_bytes",
            "Free space that the next AOF rewrite, snapshot or full resync needs.",
            disk.needed,
        ),
        (
            "almandine_disk_shortfall_bytes",
            "Space to add so that it fits with a reserve; 0 if there is enough.",
            disk.shortfall,
        ),
    ] {
        out.single(name, Kind::Gauge, help, bytes as f64);
    }
}

fn health(health: &Health, out: &mut Exposition) {
    figures(&health.token_gauges, &health.audit_counters, out);
    if let Some(vitals) = health.disk {
        disk(vitals, out);
    }
    let help = "Defects that would spoil the next failover, by kind.";
    out.family("almandine_defects", Kind::Gauge, help);
    for kind in DefectKind::KNOWN {
        let count = health.defects.iter().filter(|it| it.kind == kind).count();
        out.series("almandine_defects", &[("kind", kind.name())], count as f64);
    }
    let name = "almandine_certificate_expiry_timestamp_seconds";
    let help = "When the first of the node's TLS certificates expires; 0 without TLS.";
    let expiry = health.certificate_expiry.unwrap_or_default();
    out.single(name, Kind::Gauge, help, expiry.as_secs() as f64);
}

fn identity(node: &NodeReport, out: &mut Exposition) {
    out.family(
        "almandine_build_info",
        Kind::Gauge,
        "Version of the running server.",
    );
    out.series("almandine_build_info", &[("version", VERSION)], 1.0);
    if let Some(group) = &node.server.group {
        let name = "almandine_group_info";
        out.family(name, Kind::Gauge, "The replication group of the node.");
        out.series(name, &[("group", group)], 1.0);
    }
}

/// Writes the parts of the node's report that the alerts need to agree with `almandine status`.
fn verdict_inputs(node: &NodeReport, out: &mut Exposition) {
    let (own, members) = (&node.own, node.members.as_ref());
    let is_primary = own.write_refusal != Some(WriteRefusal::NotPrimary);
    // A replica knows only what the heartbeats of its primary say.
    let is_serving = match members.filter(|it| it.own_shard().is_some_and(|it| it.slots > 0)) {
        // The alerts about the sites cover a standby that is syncing.
        _ if own.write_refusal == Some(WriteRefusal::Following) => Some(matches!(
            own.state,
            health::State::Up | health::State::Syncing
        )),
        _ if is_primary => Some(own.serves()),
        members => members.map(|it| !it.availability.lacks_primary),
    };
    if let Some(is_serving) = is_serving {
        let help = "Whether this node's shard has a primary that accepts writes.";
        let is_serving = f64::from(u8::from(is_serving));
        out.single("almandine_shard_serving", Kind::Gauge, help, is_serving);
    }
    let help = "Whether the node has used 90 % of maxmemory, and can neither evict nor spill.";
    let is_short = f64::from(u8::from(own.vitals.is_short_of_memory()));
    out.single("almandine_memory_short", Kind::Gauge, help, is_short);
    let help = "Age of the oldest write that this replica, or a replica of this standalone primary, lacks.";
    let lag = own.vitals.lag_ms as f64 / 1000.0;
    out.single("almandine_replica_lag_seconds", Kind::Gauge, help, lag);
    if let Some(group) = &node.replication.group {
        let wanted = own.wanted_nodes.unwrap_or(0) as u64;
        let help = "Members that the group has removed because they stayed down, and that no node has replaced.";
        let missing = wanted.saturating_sub(group.nodes) as f64;
        out.single("almandine_members_missing", Kind::Gauge, help, missing);
    }
}

fn acting_primary(members: &Members, shard: &ShardMembers, out: &mut Exposition) {
    let name = "almandine_acting_primary";
    out.family(
        name,
        Kind::Gauge,
        "Whether this node serves its shard as the primary.",
    );
    let acts = members.may_act_as_primary && members.topology.is_primary(members.myself);
    out.series(
        name,
        &[("shard", &shard.id.to_hex())],
        f64::from(u8::from(acts)),
    );
}

fn container(out: &mut Exposition) {
    let limit = process::memory_limit().unwrap_or(0) as f64;
    let help = "Memory limit of the container; 0 if there is none.";
    out.single(
        "almandine_cgroup_memory_limit_bytes",
        Kind::Gauge,
        help,
        limit,
    );
}

fn backups(state: &State, out: &mut Exposition) {
    for (name, help, time_ms) in [
        (
            "almandine_last_backup_timestamp_seconds",
            "When a backup was last completed; 0 if not since startup.",
            state.backed_up_ms,
        ),
        (
            "almandine_last_recording_timestamp_seconds",
            "When a continuous backup was last up to date; 0 if not since startup.",
            state.recorded_ms,
        ),
    ] {
        out.single(
            name,
            Kind::Gauge,
            help,
            (time_ms.unwrap_or(0) / 1000) as f64,
        );
    }
}

/// Writes the offset that each stage has reached in the journal, the stream of writes. `confirmed` is what the required
/// replicas have acknowledged, and replies may be sent up to `safe`.
fn progress(progress: &Progress, out: &mut Exposition) {
    let name = "almandine_journal_offset_bytes";
    let help = "Journal offset reached by each stage.";
    out.family(name, Kind::Gauge, help);
    let mut offset = |reached: &str, offset: Option<u64>| {
        if let Some(offset) = offset {
            out.series(name, &[("reached", reached)], offset as f64);
        }
    };
    offset("appended", Some(progress.appended));
    offset("written", progress.aof.map(|(written, _)| written));
    offset("synced", progress.aof.map(|(_, synced)| synced));
    offset("confirmed", progress.confirmed);
    offset("safe", Some(progress.safe));
    let refuses = f64::from(u8::from(progress.refuses_writes));
    let help = "Whether writes are refused because files cannot be written.";
    out.single("almandine_writes_refused", Kind::Gauge, help, refuses);
}

fn failovers(node: &NodeReport, members: &Members, out: &mut Exposition) {
    let may_act_as_primary = f64::from(u8::from(members.may_act_as_primary));
    let help = "Whether the node may act as primary if it has that role.";
    for name in ["almandine_has_lease", "almandine_may_lead"] {
        out.single(name, Kind::Gauge, help, may_act_as_primary);
    }
    let name = "almandine_failovers_total";
    let help = "Failovers observed by this node, by cause.";
    out.family(name, Kind::Counter, help);
    for cause in Cause::ALL {
        let count = members.failovers.counts.get(cause.name());
        let count = count.copied().unwrap_or(0);
        out.series(name, &[("cause", cause.name())], count as f64);
    }
    let Some(last) = node.replication.last_failover else {
        return;
    };
    let (at, took) = (last.at_ms as f64 / 1000.0, last.took_ms as f64 / 1000.0);
    let name = "almandine_last_failover_timestamp_seconds";
    let help = "Time of the last failover in this node's shard, in Unix seconds.";
    out.single(name, Kind::Gauge, help, at);
    let name = "almandine_last_failover_duration_seconds";
    let help = "Duration of the last failover in this node's shard.";
    out.single(name, Kind::Gauge, help, took);
}

/// Writes the lag of each replica in this node's shard.
fn lags(shard: &ShardMembers, out: &mut Exposition) {
    let name = "almandine_replica_lag_bytes";
    // The first member is the primary.
    let lags = shard.members.iter().skip(1);
    let lags = lags.filter_map(|member| Some((member, shard.lag(member)?)));
    let lags: Vec<_> = lags.collect();
    if lags.is_empty() {
        return;
    }
    let help = "Replication lag of each replica in this node's shard.";
    out.family(name, Kind::Gauge, help);
    for (member, lag) in lags {
        let (node, address) = (member.id.to_hex(), announced::display(&member.address));
        let labels = [("node", node.as_str()), ("address", &address)];
        out.series(name, &labels, lag as f64);
    }
}

fn reachable(members: &Members, out: &mut Exposition) {
    let name = "almandine_member_reachable";
    let help = "Whether a cluster member is reachable from this node.";
    out.family(name, Kind::Gauge, help);
    // Witnesses vote but hold no data, so they belong to no shard.
    let data = members.shards.iter().flat_map(|shard| &shard.members);
    for member in data.chain(&members.witnesses) {
        let (node, address) = (member.id.to_hex(), announced::display(&member.address));
        let is_reachable = f64::from(u8::from(member.verdict == Verdict::Reachable));
        let labels = [("node", node.as_str()), ("address", &address)];
        out.series(name, &labels, is_reachable);
    }
}

fn availability(members: &Members, out: &mut Exposition) {
    let has_quorum = f64::from(u8::from(members.has_quorum));
    let help = "Whether this node reaches a majority of the voters.";
    out.single("almandine_quorum_reachable", Kind::Gauge, help, has_quorum);
    let active = members.topology.migrations().active().len() as f64;
    let help = "Slot migrations that are queued or running in the cluster.";
    out.single("almandine_slot_migrations", Kind::Gauge, help, active);
}

pub(super) fn figures(gauges: &[Figure], counters: &[Figure], out: &mut Exposition) {
    for (figures, kind, suffix) in [
        (gauges, Kind::Gauge, ""),
        (counters, Kind::Counter, "_total"),
    ] {
        for it in figures {
            out.single(
                &format!("almandine_{}{suffix}", it.name),
                kind,
                it.help,
                it.value as f64,
            );
        }
    }
}
