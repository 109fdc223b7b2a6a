//! Compares the target with what a restore brings, before the first write and after the last.

use std::thread;

use almandine_cluster::topology::Homes;
use anyhow::{Result, bail, ensure};

use super::inventory::{Database, Inventory};
use super::{Contents, Flags};
use crate::client::Connector;
use crate::deployment::{Deployment, Node, POLL_INTERVAL, Usages, optional};
use crate::members::database::read_settings;
use crate::output;

/// The primaries are not counted at the same instant, so one count can miss slots that are changing owner.
const COUNT_ATTEMPTS: usize = 10;

/// Returns the number of keys in `db`, or in all databases.
pub(super) fn keys_in(target: &Deployment, db: Option<u32>) -> u64 {
    db.map_or_else(|| target.keys(), |db| target.keys_in(db as usize))
}

/// Returns the refusal of a target, or of its database `db`, that has `contents`. The least destructive advice is first.
pub(super) fn not_empty(flags: &Flags, db: Option<u32>, contents: &str) -> String {
    let advice = match (db, flags.until) {
        _ if flags.slots.is_some() => {
            "pass --replace to overwrite keys of the same name in those slots"
        }
        (Some(_), Some(_)) => {
            "choose an empty one with --into-db, or pass --flush to empty it first"
        }
        (Some(_), None) => {
            "choose an empty one with --into-db, or pass --replace to merge, or --flush to empty it first"
        }
        (None, Some(_)) => {
            "pass --db NUMBER to restore one database and leave the others alone, or --flush to empty all first"
        }
        (None, None) => {
            "pass --db NUMBER to restore one database and leave the others alone, --replace to merge, or --flush to empty all first. To refill only a lost shard, pass --slots RANGES --replace"
        }
    };
    let place = db
        .map(|db| format!("database {db} of "))
        .unwrap_or_default();
    format!("{place}the target has {contents}; {advice}")
}

/// Fails if the keys clearly do not fit a primary. Returns a warning for each that they may fill, at the expense of
/// other databases. `homes` has the whole databases after the restore, and `db` is the only one that it writes.
pub(super) fn check_capacity(
    flags: &Flags,
    target: &Deployment,
    inventory: &Inventory,
    homes: &Homes,
    db: Option<u32>,
) -> Result<Vec<String>> {
    let restored = inventory.databases.keys();
    let replaceable: u64 = restored.map(|&db| target.keys_in(db)).sum();
    let has_bystanders = target.keys() > replaceable && (db.is_some() || !flags.flush);
    let mut warnings = Vec::new();
    for primary in target.primaries() {
        let needed = inventory.bytes_in(&primary.slots, homes);
        let Some(limit) = primary.capacity().filter(|_| needed > 0) else {
            continue;
        };
        let evicts = primary.get("maxmemory_policy") != Some("noeviction");
        let in_use = ["used_memory", "tier_used_bytes"].map(|name| primary.number(name));
        let present = in_use.iter().flatten().filter(|_| has_bystanders).sum();
        // The size of the keys that are deleted or overwritten is unknown, so with any of them all might make room.
        let kept = if evicts || replaceable > 0 {
            0
        } else {
            present
        };
        let sizes = |present| {
            let others = (present > 0).then(|| format!(" and uses {}", output::bytes(present)));
            format!(
                "{primary} would receive {}{}, but its {} is {}",
                output::bytes(needed),
                others.unwrap_or_default(),
                primary.capacity_name(),
                output::bytes(limit)
            )
        };
        ensure!(
            needed.saturating_add(kept) <= limit,
            "{}; raise that{}",
            sizes(kept),
            advise_sharding(target, homes, primary)
        );
        if needed.saturating_add(present) > limit {
            let harm = if evicts {
                "evict keys of other databases"
            } else {
                "make writes to other databases fail"
            };
            warnings.push(format!("{}, so the restore may {harm}", sizes(present)));
        }
    }
    Ok(warnings)
}

/// Fails if a database would exceed its limit in the target, and so refuse or evict some of the restored keys.
pub(super) fn check_database_limits(
    connector: &Connector,
    target: &Deployment,
    inventory: &Inventory,
) -> Result<()> {
    let settings = target
        .informant()
        .map(|node| optional(read_settings(connector, node)));
    let limits = settings
        .transpose()?
        .flatten()
        .map(|it| it.database_maxmemory);
    for (db, limit) in limits.unwrap_or_default() {
        let needed = inventory.databases.get(&db).map_or(0, Database::bytes);
        ensure!(
            limit == 0 || needed <= limit,
            "database {db} would receive {}, but its limit is {}; raise that with `almandine database set {db} --maxmemory SIZE`",
            output::bytes(needed),
            output::bytes(limit)
        );
    }
    Ok(())
}

/// Returns how many keys the primaries have evicted from `db`.
pub(super) fn evictions_in(
    connector: &Connector,
    target: &Deployment,
    db: Option<u32>,
) -> Result<Option<u64>> {
    let read = |db| {
        Ok(Usages::read(connector, target)?
            .get(db as usize)
            .evicted_keys)
    };
    db.map(read).transpose()
}

/// Names the databases that the restore would make whole on `primary`, if any.
fn advise_sharding(target: &Deployment, homes: &Homes, primary: &Node) -> String {
    let current = target.homes();
    let new = (homes.iter())
        .filter(|&(db, slot)| current.get(db).is_none() && primary.slots.contains(slot));
    let numbers = Vec::from_iter(new.map(|(db, _)| db.to_string())).join(",");
    if numbers.is_empty() {
        return numbers;
    }
    format!(", or pass --sharded {numbers} to distribute the keys over all shards")
}

/// Fails if the target has dropped keys that it acknowledged. `evictions` is the earlier result of [`evictions_in`].
pub(super) fn check_result(
    connector: &Connector,
    (before, evictions): (&Deployment, Option<u64>),
    contents: &Contents,
) -> Result<()> {
    let (inventory, db) = (&contents.inventory, contents.source.target_db());
    let has_ttls = contents.history.is_some() || inventory.permanent < inventory.live;
    // A cache beside the restored keys evicts all the time.
    let may_evict_them = |node: &&Node| {
        let policy = node.get("maxmemory_policy").unwrap_or_default();
        has_ttls || !policy.starts_with("volatile-")
    };
    let mut found = 0;
    for _ in 0..COUNT_ATTEMPTS {
        let after = before.refresh(connector)?;
        found = keys_in(&after, db);
        ensure!(
            contents.history.is_some() || evictions_in(connector, &after, db)? <= evictions,
            "the database has evicted keys; raise its limit, or maxmemory"
        );
        let nodes = after.nodes.iter().filter(|_| db.is_none());
        for node in nodes.filter(may_evict_them) {
            let earlier = before
                .by_id(&node.id)
                .and_then(|node| node.number("evicted_keys"));
            ensure!(
                node.number("evicted_keys") <= earlier.or(Some(0)),
                "{} has evicted keys; raise its maxmemory",
                node.address
            );
        }
        if found >= inventory.permanent {
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
    bail!(
        "the target has {found} keys instead of at least {}; a node failed, or a client deleted keys",
        inventory.permanent
    )
}
