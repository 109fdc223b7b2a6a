//! The failovers, quarantined writes, pauses and operators' orders that a member has seen, for `almandine history` and the console.

use std::mem::discriminant;
use std::sync::Arc;

use almandine_audit::{Order, Record};
use almandine_cluster::failover::FailoverRecord;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Databases, MigrationPhase, Site};
use almandine_health::incident::{Author, Event, Incident, RegionMove};
use almandine_journal::quarantine::QuarantineFile;
use almandine_resources::moment::now_ms;
use arc_swap::ArcSwap;

use super::Node;
use super::effects::Effect;
use crate::cluster::{ClusterView, announced};

/// Each kind of event has this limit, so that a flood of one kind does not displace the others.
const PER_KIND_MAX: usize = 200;

/// Oldest first.
#[derive(Debug, Default)]
pub struct Incidents(ArcSwap<Vec<Incident>>);

impl Incidents {
    pub fn all(&self) -> Arc<Vec<Incident>> {
        self.0.load_full()
    }

    /// Returns whether the incident is new. A restarted node learns of its shard's last failover again.
    fn add(&self, incident: &Incident) -> bool {
        if self.0.load().iter().any(|it| it.is_same(incident)) {
            return false;
        }
        self.0.rcu(|known| {
            let mut all = Vec::clone(known);
            let is_alike = |it: &Incident| discriminant(&it.event) == discriminant(&incident.event);
            if all.iter().filter(|it| is_alike(it)).count() >= PER_KIND_MAX
                && let Some(oldest) = all.iter().position(is_alike)
            {
                all.remove(oldest);
            }
            all.push(incident.clone());
            all
        });
        true
    }

    /// Returns one line of JSON for each incident.
    pub fn encode(&self) -> Vec<String> {
        let encode = |it| serde_json::to_string(it).expect("an incident serializes to JSON");
        self.all().iter().map(encode).collect()
    }

    /// Adds stored incidents. Returns the number of lines that are not understood.
    pub fn load(&self, text: &[u8]) -> usize {
        let lines = text
            .split(|byte| *byte == b'\n')
            .filter(|it| !it.is_empty());
        let added = lines.map(|line| serde_json::from_slice(line).map(|it| self.add(&it)));
        added.filter(Result::is_err).count()
    }
}

impl Node {
    /// `reason` is what was wrong with the old primary.
    pub fn record_failover(&self, record: FailoverRecord, reason: Option<&str>) {
        let event = Event::Failover {
            epoch: record.epoch,
            from: self.address_of(record.from),
            to: self.address_of(record.to),
            cause: record.cause,
            reason: reason.map(str::to_owned),
            took_ms: record.took_ms,
            regions: self.region_move(record),
        };
        self.record(record.at_ms, event);
    }

    fn region_move(&self, record: FailoverRecord) -> Option<RegionMove> {
        let config = self.cluster.as_ref()?.config.get();
        let (from, to) = (
            config.regions.get(&record.from)?,
            config.regions.get(&record.to)?,
        );
        (from != to).then(|| RegionMove {
            from: from.clone(),
            to: to.clone(),
        })
    }

    pub fn record_quarantine(&self, file: &QuarantineFile, commands: Option<u64>) {
        self.record_own(|node| Event::Quarantine {
            node,
            file: file.name(),
            bytes: file.bytes,
            commands,
        });
    }

    pub fn record_pause(&self, took_ms: u64) {
        self.record_own(|node| Event::Pause { node, took_ms });
    }

    pub fn record_removal(&self, node: NodeId) {
        let node = self.address_of(node);
        self.record(now_ms().unsigned_abs(), Event::Removal { node });
    }

    pub fn record_site_role(&self, site: &Site) {
        let event = Event::Site {
            role: site.role,
            cause: site.cause,
        };
        if self.record(site.changed_ms, event.clone()) {
            tracing::info!(site_epoch = site.epoch, "{event}");
        }
    }

    /// Records the moves of whole databases and the changes of kind between two consecutive views.
    pub(crate) fn record_database_changes(&self, before: &ClusterView, view: &ClusterView) {
        // A node that joins or catches up would record old changes as new ones.
        if !before.is_current || before.topology.cluster != view.topology.cluster {
            return;
        }
        let [old, new] = [before, view].map(|it| it.topology.databases());
        let has_home = |it: &Databases, db| it.homes().get(db).is_some();
        for database in (0..new.count()).filter(|&db| has_home(old, db) != has_home(new, db)) {
            let event = Event::Kind {
                database,
                is_whole: has_home(new, database),
                revision: new.revision(),
            };
            self.record(now_ms().unsigned_abs(), event);
        }
        let was_active = before.topology.migrations().active().iter();
        let completed = was_active
            .filter_map(|it| view.topology.migrations().get(it.id))
            .filter(|it| matches!(it.phase, MigrationPhase::Completed { .. }));
        for migration in completed {
            let homes = new.homes().iter();
            for (database, _) in homes.filter(|it| migration.slots.contains(it.1)) {
                let [from, to] =
                    [migration.source, migration.target].map(|it| self.address_of(it.primary));
                self.record(migration.updated_ms, Event::Move { database, from, to });
            }
        }
    }

    pub(super) fn record_order(&self, order: Order, record: &Record, command: String) {
        self.record_own(|node| {
            let name = record.user.clone().unwrap_or_default();
            let author = Author {
                node,
                user: match &record.subject {
                    Some(subject) if *subject != name => format!("{name} ({subject})"),
                    _ => name,
                },
                client: record.client.clone().unwrap_or_default(),
                command,
            };
            match order {
                Order::Role => Event::Order(author),
                Order::Setting => Event::Setting(author),
            }
        });
    }

    fn record_own(&self, event: impl FnOnce(String) -> Event) {
        if let Some(cluster) = &self.cluster {
            let myself = self.address_of(cluster.cluster_view().myself);
            self.record(now_ms().unsigned_abs(), event(myself));
        }
    }

    /// Returns whether the incident is new.
    fn record(&self, at_ms: u64, event: Event) -> bool {
        let is_new = self.incidents.add(&Incident { at_ms, event });
        if is_new {
            self.effects.emit(Effect::SaveIncidents);
        }
        is_new
    }

    /// Names a member by its address, and a former one by its ID.
    pub fn address_of(&self, node: NodeId) -> String {
        let view = self.cluster.as_ref().map(|it| it.cluster_view());
        let member = view.as_ref().and_then(|it| it.topology.member(node));
        // A node that has never had a peer does not know its own address.
        member.filter(|it| it.address.ip.is_some()).map_or_else(
            || node.short().to_string(),
            |it| announced::display(&it.address),
        )
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    const GOLDEN: &str = include_str!("../../../../tests/data/golden/history-1.jsonl");

    #[test]
    fn a_stored_history_keeps_its_text() {
        let incidents = Incidents::default();
        assert_eq!(incidents.load(GOLDEN.as_bytes()), 0);
        assert_eq!(incidents.encode(), Vec::from_iter(GOLDEN.lines()));
    }

    #[test]
    fn a_promotion_that_is_reported_again_is_listed_once() {
        let incidents = Incidents::default();
        incidents.load(GOLDEN.as_bytes());
        incidents.load(GOLDEN.replace("1798700090000", "1798700094000").as_bytes());
        assert_eq!(incidents.encode(), Vec::from_iter(GOLDEN.lines()));
    }

    #[test]
    fn many_pauses_displace_only_pauses() {
        let incidents = Incidents::default();
        incidents.load(GOLDEN.as_bytes());
        let others = incidents.all().len() - 1;
        for at_ms in 0..1000 {
            let (node, took_ms) = ("a:1".to_owned(), 2000);
            let event = Event::Pause { node, took_ms };
            incidents.add(&Incident { at_ms, event });
        }
        assert_eq!(incidents.all().len(), others + PER_KIND_MAX);
        assert_eq!(incidents.all().last().map(|it| it.at_ms), Some(999));
    }

    #[test]
    fn a_damaged_byte_costs_at_most_two_lines() {
        for seed in 0..2000 {
            let (mut rng, mut text) = (Rng::new(seed), GOLDEN.as_bytes().to_vec());
            let at = rng.below(text.len());
            text[at] = rng.bits() as u8;
            let incidents = Incidents::default();
            incidents.load(&text);
            assert!(
                incidents.all().len() + 2 >= GOLDEN.lines().count(),
                "seed {seed}"
            );
        }
    }
}
