//! Compares the target with what a restore brings, before the first write and after the last.

use std::thread;

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::Homes;
use anyhow::{Result, bail, ensure};

use super::inventory::Inventory;
use super::limits::Evictions;
use super::{Contents, Flags};
use crate::client::Connector;
use crate::deployment::{Deployment, Node, POLL_INTERVAL, Usage, Usages};
use crate::output;

/// The primaries are not counted at the same instant, so one count can miss slots that are changing owner.
const COUNT_ATTEMPTS: usize = 10;

/// Returns the number of keys in `db`, or in all databases.
pub(super) fn keys_in(target: &Deployment, db: Option<u32>) -> u64 {
    db.map_or_else(|| target.keys(), |db| target.keys_in(db as usize))
}

/// Fails if the target, or its database `db`, has keys, and no flag says what to do with them.
pub(super) fn check_existing_keys(
    flags: &Flags,
    target: &Deployment,
    db: Option<u32>,
) -> Result<()> {
    let keys = keys_in(target, db);
    ensure!(
        keys == 0 || !flags.needs_empty_target(),
        not_empty(flags, db, &output::count(keys, "key"))
    );
    Ok(())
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
/// `read_usages` can take seconds, and is called only if other databases compete for the memory.
pub(super) fn check_capacity(
    flags: &Flags,
    target: &Deployment,
    inventory: &Inventory,
    homes: &Homes,
    db: Option<u32>,
    read_usages: impl FnOnce() -> Result<Usages>,
) -> Result<Vec<String>> {
    let restored = inventory.databases.keys();
    let replaceable: u64 = restored.map(|&db| target.keys_in(db)).sum();
    let has_bystanders = target.keys() > replaceable && (db.is_some() || !flags.flush);
    let has_limit = target.primaries().any(|it| it.capacity().is_some());
    let usages = (has_bystanders && has_limit).then(read_usages);
    let usages = usages.transpose()?.unwrap_or_default();
    let mut warnings = Vec::new();
    for primary in target.primaries() {
        let needed = inventory.bytes_on(primary, homes);
        let Some(limit) = primary.capacity().filter(|_| needed > 0) else {
            continue;
        };
        let others = share_of_others(&usages, inventory, homes, primary);
        let evicts = others.unevictable_bytes < others.bytes;
        let in_use = ["used_memory", "tier_used_bytes"].map(|name| primary.number(name));
        let present = in_use.iter().flatten().filter(|_| has_bystanders).sum();
        let startup = primary
            .number("used_memory_startup")
            .filter(|_| has_bystanders);
        let kept = others.unevictable_bytes + startup.unwrap_or(0);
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

/// Returns the part of `bytes` in database `db` that falls to the slots of `primary`.
pub(super) fn share(bytes: u64, db: usize, homes: &Homes, primary: &Node) -> u64 {
    match homes.get(db) {
        Some(home) => bytes * u64::from(primary.slots.contains(home)),
        None => (u128::from(bytes) * primary.slots.len() as u128 / SLOTS as u128) as u64,
    }
}

/// Estimates what `primary` holds of the databases that the restore leaves alone.
fn share_of_others(usages: &Usages, inventory: &Inventory, homes: &Homes, primary: &Node) -> Usage {
    let mut others = Usage::default();
    for (db, usage) in usages
        .iter()
        .filter(|it| !inventory.databases.contains_key(&it.0))
    {
        others.bytes += share(usage.bytes, db, homes, primary);
        others.unevictable_bytes += share(usage.unevictable_bytes, db, homes, primary);
    }
    others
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

/// What a restore has written, as far as that decides which evictions matter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Written {
    /// The only database, if there is one.
    pub(super) db: Option<u32>,
    pub(super) has_ttls: bool,
    /// Whether it has replayed a recording.
    pub(super) is_replay: bool,
}

/// Fails if the target has dropped keys that it acknowledged. `evictions` are those before the restore.
pub(super) fn check_result(
    connector: &Connector,
    (before, evictions): (&Deployment, Evictions),
    contents: &Contents,
) -> Result<()> {
    let inventory = &contents.inventory;
    let is_replay = contents.history.is_some();
    let written = Written {
        db: contents.source.target_db(),
        has_ttls: is_replay || inventory.permanent < inventory.live,
        is_replay,
    };
    let mut found = 0;
    for _ in 0..COUNT_ATTEMPTS {
        let after = before.refresh(connector)?;
        let evicted = Evictions::read(connector, &after, contents)?.since(evictions);
        check_evictions(before, &after, evicted, written)?;
        found = keys_in(&after, written.db) + evicted.from_full_caches;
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

/// Fails if a node may have evicted restored keys. `evicted` has the evictions between the two surveys.
pub(super) fn check_evictions(
    before: &Deployment,
    after: &Deployment,
    evicted: Evictions,
    written: Written,
) -> Result<()> {
    // The replay into one database locks it against eviction. What it evicts afterwards is up to its policy.
    let was_locked = written.is_replay && written.db.is_some();
    let has_lost_keys = evicted.from_others > 0 && !was_locked;
    // Only the primaries were asked about single databases.
    let is_suspect =
        |node: &&Node| has_lost_keys || (node.primary.is_some() && written.db.is_none());
    // A cache beside the restored keys evicts all the time.
    let may_evict_them = |node: &&Node| {
        let policy = node.get("maxmemory_policy").unwrap_or_default();
        written.has_ttls || !policy.starts_with("volatile-")
    };
    let evicted_keys = |node: &Node| node.number("evicted_keys").unwrap_or(0);
    for node in after.nodes.iter().filter(is_suspect).filter(may_evict_them) {
        let earlier = before.by_id(&node.id).map_or(0, evicted_keys);
        ensure!(
            evicted_keys(node) <= earlier,
            "{} has evicted keys; raise its maxmemory, or the limit of the database",
            node.address
        );
    }
    Ok(())
}
