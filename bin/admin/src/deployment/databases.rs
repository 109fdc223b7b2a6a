//! The databases of a cluster, as INFO shows them.

use almandine_cluster::topology::Homes;
use anyhow::{Result, bail};
use serde::Serialize;

use super::site::Site;
use super::{Deployment, Mode, Node};
use crate::client::{Address, Fields};
use crate::output;

/// Shards whose free memory differs by less than this count as equally free.
const ROOM_NOISE: u64 = 16 << 20;

#[derive(Debug, Serialize)]
pub(crate) struct DatabaseRow {
    number: usize,
    kind: &'static str,
    /// Whether it refuses requests, because its kind is changing.
    changing: bool,
    slot: Option<usize>,
    primary: Option<Address>,
    keys: u64,
    requests_per_second: u64,
}

/// Returns the whole databases in a reply to INFO.
pub(crate) fn homes_in(info: &Fields) -> Homes {
    let text = info.get("cluster_whole_databases");
    text.and_then(|it| it.parse().ok()).unwrap_or_default()
}

impl Node {
    pub(crate) fn homes(&self) -> Homes {
        self.info.as_ref().map(homes_in).unwrap_or_default()
    }

    pub(crate) fn changing_database(&self) -> Option<usize> {
        self.get("cluster_changing_database")?.parse().ok()
    }

    fn keys_in(&self, db: usize) -> Option<u64> {
        Fields::parse_list(self.get(&format!("db{db}"))?).number("keys")
    }

    fn requests_in(&self, db: usize) -> Option<u64> {
        Fields::parse_list(self.get("cluster_database_requests_per_sec")?).number(&db.to_string())
    }

    fn room(&self) -> u64 {
        let used = self.dataset_bytes().unwrap_or(0);
        self.capacity().unwrap_or(u64::MAX).saturating_sub(used)
    }

    /// Returns the size of the dataset at which a migration stops, 5 % below the limit.
    pub(crate) fn migration_capacity(&self) -> Option<u64> {
        let limit = self.capacity()? / 100 * 95;
        Some(limit.saturating_sub(self.number("used_memory_startup").unwrap_or(0)))
    }

    /// Returns the bytes that a whole database can bring. No key is evicted for it.
    pub(crate) fn room_for_move(&self) -> u64 {
        let [used, uncounted, cold] = [
            "used_memory",
            "mem_not_counted_for_evict",
            "tier_used_bytes",
        ]
        .map(|name| self.number(name).unwrap_or(0));
        let limit = self.capacity().map_or(u64::MAX, |limit| limit / 100 * 95);
        let free = limit.saturating_sub(used.saturating_sub(uncounted) + cold);
        // The keys also pass through the replication backlog, which counts until it has its full size.
        let [backlog_max, backlog] = ["repl_backlog_size", "mem_replication_backlog"]
            .map(|name| self.number(name).unwrap_or(0));
        free.saturating_sub(backlog_max.saturating_sub(backlog))
            .max(free / 2)
    }

    /// A copy may evict keys, if the policy allows it, but should not take more than half of `maxmemory` that way.
    pub(crate) fn room_for_import(&self) -> u64 {
        match self.get("maxmemory_policy") {
            Some("noeviction") => self.room(),
            _ => self.room().max(self.number("maxmemory").unwrap_or(0) / 2),
        }
    }
}

impl Deployment {
    /// Returns a reachable node, a primary if there is one.
    pub(crate) fn informant(&self) -> Option<&Node> {
        let mut nodes = self.primaries().chain(&self.nodes);
        nodes.find(|node| node.info.is_ok())
    }

    pub(crate) fn homes(&self) -> Homes {
        self.informant().map(Node::homes).unwrap_or_default()
    }

    /// Returns the number of databases of a cluster.
    pub(crate) fn database_count(&self) -> usize {
        let count = self
            .informant()
            .and_then(|it| it.number("cluster_databases"));
        count.unwrap_or(1) as usize
    }

    pub(crate) fn keys_in(&self, db: usize) -> u64 {
        self.primaries().filter_map(|node| node.keys_in(db)).sum()
    }

    /// A database stays closed until every node with keys has learned its new kind, at both sites. So does the undoing.
    pub(crate) fn check_kind_can_change(&self, db: usize) -> Result<()> {
        let is_missing = |node: &&Node| node.is_in_shard() && node.info.is_err();
        if let Some(node) = self.nodes.iter().find(is_missing) {
            bail!(
                "{node} is unreachable, and would not learn the kind of database {db}; start or remove it"
            );
        }
        let active = self.site().filter(|it| !it.is_standby());
        if let Some(error) = active.and_then(Site::peer_error) {
            bail!(
                "the standby does not answer ({error}), and would not learn the kind of database {db}; start it, or run `almandine standby detach`"
            );
        }
        Ok(())
    }

    /// Returns the primary of a whole database.
    pub(crate) fn owner_of_database(&self, db: usize) -> Option<&Node> {
        let slot = self.homes().get(db)?;
        self.primaries().find(|node| node.slots.contains(slot))
    }

    /// Chooses the primary for a new whole database. `planned` has the bytes that others are about to bring to their primaries.
    pub(crate) fn roomiest(&self, planned: &[(&Node, u64)]) -> Option<&Node> {
        let homes = self.homes();
        let load = |node: &Node| {
            let coming = planned.iter().filter(|it| it.0 == node);
            let (count, bytes) = (coming.clone().count(), coming.map(|it| it.1).sum());
            let present = homes.iter().filter(|it| node.slots.contains(it.1)).count();
            (node.room().saturating_sub(bytes), present + count)
        };
        let candidates = || {
            self.primaries()
                .filter(|it| it.info.is_ok() && !self.is_draining(it))
        };
        let most = candidates().map(|it| load(it).0).max()?;
        let roomy = candidates().filter(|it| most - load(it).0 < ROOM_NOISE);
        roomy.min_by_key(|it| load(it).1)
    }

    /// Describes a database. Outside a cluster, each is whole.
    pub(crate) fn database(&self, db: usize) -> DatabaseRow {
        let (home, is_cluster) = (self.homes().get(db), self.mode == Mode::Cluster);
        let owner = if is_cluster {
            self.owner_of_database(db)
        } else {
            self.primaries().next()
        };
        DatabaseRow {
            number: db,
            kind: if is_cluster && home.is_none() {
                "sharded"
            } else {
                "whole"
            },
            changing: self.informant().and_then(Node::changing_database) == Some(db),
            slot: home.map(|slot| slot.index()),
            primary: owner.map(|it| it.address.clone()),
            keys: self.keys_in(db),
            requests_per_second: self.nodes.iter().filter_map(|it| it.requests_in(db)).sum(),
        }
    }

    /// Describes the databases that are whole or have keys, unless the cluster has only a sharded database 0.
    pub(crate) fn databases_in_use(&self) -> Vec<DatabaseRow> {
        let has_several = self
            .informant()
            .is_some_and(|it| it.get("cluster_databases").is_some());
        let is_used = |it: &DatabaseRow| it.keys > 0 || it.slot.is_some() || it.changing;
        let all = (0..self.database_count()).map(|db| self.database(db));
        Vec::from_iter(all.filter(|it| has_several && is_used(it)))
    }
}

impl DatabaseRow {
    pub(crate) const COLUMNS: [&str; 5] = ["DATABASE", "KIND", "SHARD", "KEYS", "REQUESTS/S"];

    pub(crate) fn cells(&self) -> Vec<String> {
        vec![
            self.number.to_string(),
            format!(
                "{}{}",
                self.kind,
                if self.changing { ", changing" } else { "" }
            ),
            match (&self.primary, self.slot) {
                (Some(primary), _) => primary.to_string(),
                (None, Some(_)) => "none".to_owned(),
                (None, None) => "all".to_owned(),
            },
            self.keys.to_string(),
            self.requests_per_second.to_string(),
        ]
    }

    pub(crate) fn table(rows: &[DatabaseRow]) -> String {
        output::table(&DatabaseRow::COLUMNS, rows.iter().map(DatabaseRow::cells))
    }
}
