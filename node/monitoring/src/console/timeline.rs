//! The events of the deployment. Incidents and migrations have records; the rest is found by comparing observations.

use std::collections::{BTreeMap, VecDeque};

use almandine_cluster::failover::Cause;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Migration, MigrationPhase, SiteCause};
use almandine_engine::report::NodeReport;
use almandine_engine::report::members::Members;
use almandine_health::incident::{self, Incident};
use serde::Serialize;

use super::NodeStatus;
use super::assessment::{Assessment, Health, slots};
use crate::console::shards::{MemberState, name};

/// Maximum number of events that are kept and shown.
pub(super) const EVENTS_MAX: usize = 100;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Event {
    /// Unix time.
    at_ms: u64,
    severity: Severity,
    pub(super) text: String,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Info,
    Good,
    Warn,
    Bad,
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Newest first.
    events: VecDeque<Event>,
    /// `None` before the first observation.
    health: Option<Health>,
    /// By node ID or, outside a cluster or group, by address.
    nodes: BTreeMap<String, Observed>,
}

#[derive(Debug)]
struct Observed {
    address: String,
    state: MemberState,
}

impl Timeline {
    /// Records what has changed since the previous call.
    pub(super) fn observe(&mut self, at_ms: u64, nodes: &[NodeStatus], assessment: &Assessment) {
        let observed = nodes.iter().map(|NodeStatus { member, .. }| {
            let (address, state) = (member.address.clone(), member.state);
            let key = member.id.map_or_else(|| address.clone(), NodeId::to_hex);
            (key, Observed { address, state })
        });
        let mut before = std::mem::replace(&mut self.nodes, observed.collect());
        let Some(health) = self.health.replace(assessment.health) else {
            return;
        };
        let mut record = |severity, text| {
            self.events.push_front(Event {
                at_ms,
                severity,
                text,
            })
        };
        for (key, node) in &self.nodes {
            let old = before.remove(key).map(|old| old.state);
            if let Some((severity, change)) = transition(old, node.state) {
                record(severity, format!("{} {change}", node.address));
            }
        }
        for node in before.into_values() {
            record(Severity::Info, format!("{} left", node.address));
        }
        let cause = assessment.problems.first().map_or("", |it| &it.text);
        match assessment.health {
            same if same == health => {}
            Health::Healthy => record(Severity::Good, "Healthy".to_owned()),
            Health::Degraded => record(Severity::Warn, format!("Degraded. {cause}")),
            Health::Unavailable => record(Severity::Bad, format!("Unavailable. {cause}")),
        }
        self.events.truncate(EVENTS_MAX);
    }

    /// Returns the latest events, newest first.
    pub(super) fn events(&self, report: &NodeReport) -> Vec<Event> {
        let mut events = Vec::from(self.events.clone());
        events.extend(report.incidents.iter().map(recorded));
        if let Some(members) = &report.members {
            let migrations = members.topology.migrations().all();
            events.extend(migrations.flat_map(|it| migration(it, members)));
        }
        events.sort_by_key(|event| std::cmp::Reverse(event.at_ms));
        events.truncate(EVENTS_MAX);
        events
    }
}

fn transition(old: Option<MemberState>, new: MemberState) -> Option<(Severity, &'static str)> {
    let Some(old) = old else {
        return Some((Severity::Info, "joined"));
    };
    Some(match (old, new) {
        (MemberState::Syncing, MemberState::Up) => (Severity::Good, "ended its full resync"),
        (_, MemberState::Syncing) if old != new => (Severity::Warn, "started a full resync"),
        _ if old.is_reachable() == new.is_reachable() => return None,
        (_, MemberState::Up) => (Severity::Good, "is connected again"),
        _ => (Severity::Bad, "lost its connection"),
    })
}

fn recorded(incident: &Incident) -> Event {
    Event {
        at_ms: incident.at_ms,
        severity: match incident.event {
            incident::Event::Failover {
                cause: Cause::Planned | Cause::Shutdown,
                reason: None,
                ..
            } => Severity::Info,
            incident::Event::Site { cause, .. } if cause != SiteCause::Promote => Severity::Info,
            incident::Event::Order(_)
            | incident::Event::Setting(_)
            | incident::Event::Move { .. }
            | incident::Event::Kind { .. } => Severity::Info,
            _ => Severity::Warn,
        },
        text: incident.event.to_string(),
    }
}

/// Returns the end and the start of a migration, as far as they have happened.
fn migration(migration: &Migration, members: &Members) -> impl Iterator<Item = Event> {
    let [from, to] = [migration.source, migration.target].map(|it| name(members, it.primary));
    let slots = slots(migration.slots.len() as u64);
    let event = |at_ms, severity, step: &str| Event {
        at_ms,
        severity,
        text: format!("Migration of {slots} from {from} to {to} {step}"),
    };
    let ended = |severity, step: &str| Some(event(migration.updated_ms, severity, step));
    let error = migration.last_error.as_deref().unwrap_or("unknown error");
    let end = match migration.phase {
        MigrationPhase::Pending if migration.attempts > 0 => {
            ended(Severity::Warn, &format!("was interrupted: {error}"))
        }
        MigrationPhase::Pending | MigrationPhase::Running { .. } => None,
        MigrationPhase::Completed { .. } => ended(Severity::Good, "completed"),
        MigrationPhase::Failed => ended(Severity::Bad, &format!("failed: {error}")),
        MigrationPhase::Cancelled => ended(Severity::Info, "was cancelled"),
    };
    let start = migration
        .started_ms
        .map(|at_ms| event(at_ms, Severity::Info, "started"));
    end.into_iter().chain(start)
}
