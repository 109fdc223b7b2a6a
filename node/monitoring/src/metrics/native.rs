//! Writes the values of the metrics in `table.rs` that come from the node's report.

use std::time::Duration;

use almandine_catalog::VERSION;
use almandine_cluster::failover::Cause;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::announced;
use almandine_engine::node::persistence::State;
use almandine_engine::report::NodeReport;
use almandine_engine::report::fields::Figure;
use almandine_engine::report::health::Health;
use almandine_engine::report::members::{self, Members, ShardMembers};
use almandine_engine::report::progress::Progress;
use almandine_health::defect::DefectKind;
use almandine_health::{self as health, DiskVitals, WriteRefusal};
use almandine_platform::process;

use super::exposition::{Exposition, Kind};
use super::table;

/// `age` is the age of the command thread's latest report, if there is one.
pub(super) fn write(node: &NodeReport, age: Option<Duration>, out: &mut Exposition) {
    identity(node, out);
    if let Some(age) = age {
        table::REPORT_AGE_SECONDS.write(age.as_secs_f64(), out);
    }
    progress(&node.progress, out);
    backups(&node.persistence.state, out);
    let memory_limit = process::memory_limit().unwrap_or(0);
    table::CGROUP_MEMORY_LIMIT_BYTES.write(memory_limit as f64, out);
    health(&node.health, out);
    verdict_inputs(node, out);
    if let Some(tier) = &node.tier {
        figures(&tier.gauges, &tier.counters, out);
    }
    let differs = node.replication.mismatch.is_some() || node.replication.healed.is_some();
    table::REPLICA_MISMATCH.write_flag(differs, out);
    if let Some(shard) = node.replication.shard {
        table::ACK_DURABLE.write_flag(shard.mode == "durable", out);
        table::INSYNC_REPLICAS.write(shard.in_sync as f64, out);
    }
    if let Some(members) = &node.members {
        failovers(node, members, out);
        if let Some(shard) = members.own_shard() {
            lags(shard, out);
            acting_primary(members, shard, out);
        }
        reachable(members, out);
        table::QUORUM_REACHABLE.write_flag(members.has_quorum, out);
        let migrations = members.topology.migrations().active().len();
        table::SLOT_MIGRATIONS.write(migrations as f64, out);
    }
    if let Some(settings) = node.settings {
        table::SETTINGS_DIFFERING_NODES.write(settings.differing_nodes as f64, out);
        table::SETTINGS_UNAPPLIED.write(settings.unapplied as f64, out);
    }
    if let Some(bus) = &node.bus {
        table::BUS_DROPPED_TOTAL.start(out);
        for (drop_reason, count) in bus.dropped {
            let reason = members::drop_reason_name(drop_reason);
            table::BUS_DROPPED_TOTAL.write_series(&[reason], count as f64, out);
        }
    }
}

fn disk(disk: DiskVitals, out: &mut Exposition) {
    table::DISK_TOTAL_BYTES.write(disk.total as f64, out);
    table::DISK_FREE_BYTES.write(disk.free as f64, out);
    table::DISK_NEEDED_BYTES.write(disk.needed as f64, out);
    table::DISK_SHORTFALL_BYTES.write(disk.shortfall as f64, out);
}

fn health(health: &Health, out: &mut Exposition) {
    figures(&health.token_gauges, &health.audit_counters, out);
    if let Some(vitals) = health.disk {
        disk(vitals, out);
    }
    table::DEFECTS.start(out);
    for kind in DefectKind::KNOWN {
        let count = health.defects.iter().filter(|it| it.kind == kind).count();
        table::DEFECTS.write_series(&[kind.name()], count as f64, out);
    }
    let expiry = health.certificate_expiry.unwrap_or_default();
    table::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS.write(expiry.as_secs() as f64, out);
}

fn identity(node: &NodeReport, out: &mut Exposition) {
    table::BUILD_INFO.start(out);
    table::BUILD_INFO.write_series(&[VERSION], 1.0, out);
    if let Some(group) = &node.server.group {
        table::GROUP_INFO.start(out);
        table::GROUP_INFO.write_series(&[group], 1.0, out);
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
        table::SHARD_SERVING.write_flag(is_serving, out);
    }
    table::MEMORY_SHORT.write_flag(own.vitals.is_short_of_memory(), out);
    table::REPLICA_LAG_SECONDS.write(own.vitals.lag_ms as f64 / 1000.0, out);
    if let Some(group) = &node.replication.group {
        let wanted = own.wanted_nodes.unwrap_or(0) as u64;
        table::MEMBERS_MISSING.write(wanted.saturating_sub(group.nodes) as f64, out);
    }
}

fn acting_primary(members: &Members, shard: &ShardMembers, out: &mut Exposition) {
    let acts = members.may_act_as_primary && members.topology.is_primary(members.myself);
    table::ACTING_PRIMARY.start(out);
    table::ACTING_PRIMARY.write_series(&[&shard.id.to_hex()], f64::from(acts), out);
}

fn backups(state: &State, out: &mut Exposition) {
    let backed_up_s = state.backed_up_ms.unwrap_or(0) / 1000;
    table::LAST_BACKUP_TIMESTAMP_SECONDS.write(backed_up_s as f64, out);
    let recorded_s = state.recorded_ms.unwrap_or(0) / 1000;
    table::LAST_RECORDING_TIMESTAMP_SECONDS.write(recorded_s as f64, out);
}

/// Writes the offset that each stage has reached in the journal, the stream of writes.
fn progress(progress: &Progress, out: &mut Exposition) {
    table::JOURNAL_OFFSET_BYTES.start(out);
    let mut offset = |reached: &str, offset: Option<u64>| {
        if let Some(offset) = offset {
            table::JOURNAL_OFFSET_BYTES.write_series(&[reached], offset as f64, out);
        }
    };
    offset("appended", Some(progress.appended));
    offset("written", progress.aof.map(|(written, _)| written));
    offset("synced", progress.aof.map(|(_, synced)| synced));
    offset("confirmed", progress.confirmed);
    offset("safe", Some(progress.safe));
    table::WRITES_REFUSED.write_flag(progress.refuses_writes, out);
}

fn failovers(node: &NodeReport, members: &Members, out: &mut Exposition) {
    table::HAS_LEASE.write_flag(members.may_act_as_primary, out);
    table::MAY_LEAD.write_flag(members.may_act_as_primary, out);
    table::FAILOVERS_TOTAL.start(out);
    for cause in Cause::ALL {
        let count = members.failovers.counts.get(cause.name());
        let count = count.copied().unwrap_or(0);
        table::FAILOVERS_TOTAL.write_series(&[cause.name()], count as f64, out);
    }
    if let Some(last) = node.replication.last_failover {
        table::LAST_FAILOVER_TIMESTAMP_SECONDS.write(last.at_ms as f64 / 1000.0, out);
        table::LAST_FAILOVER_DURATION_SECONDS.write(last.took_ms as f64 / 1000.0, out);
    }
}

/// Writes the lag of each replica in this node's shard.
fn lags(shard: &ShardMembers, out: &mut Exposition) {
    // The first member is the primary.
    let lags = shard.members.iter().skip(1);
    let lags = lags.filter_map(|member| Some((member, shard.lag(member)?)));
    let lags: Vec<_> = lags.collect();
    if lags.is_empty() {
        return;
    }
    table::REPLICA_LAG_BYTES.start(out);
    for (member, lag) in lags {
        let node = member.id.to_hex();
        let address = announced::display(&member.address);
        table::REPLICA_LAG_BYTES.write_series(&[&node, &address], lag as f64, out);
    }
}

fn reachable(members: &Members, out: &mut Exposition) {
    table::MEMBER_REACHABLE.start(out);
    // Witnesses vote but hold no data, so they belong to no shard.
    let data = members.shards.iter().flat_map(|shard| &shard.members);
    for member in data.chain(&members.witnesses) {
        let node = member.id.to_hex();
        let address = announced::display(&member.address);
        let is_reachable = f64::from(member.verdict == Verdict::Reachable);
        table::MEMBER_REACHABLE.write_series(&[&node, &address], is_reachable, out);
    }
}

/// Writes INFO fields as metrics.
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
