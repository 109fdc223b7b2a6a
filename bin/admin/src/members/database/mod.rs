//! `almandine database`: lists the databases of a cluster, changes their kinds, and moves whole ones.

use std::collections::{BTreeMap, BTreeSet};

use almandine_protocol::Value;
use anyhow::{Context, Result, bail, ensure};

use crate::client::{Connector, Fields, Target};
use crate::deployment::{DatabaseRow, Deployment, Mode, Node};
use crate::loader::change_kind;
use crate::members::operation::{CommonFlags, Operation};
use crate::{interrupt, output};

const SAMPLE_KEYS: u64 = 200;

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show the kind, shard, keys and request rate of each database
    List(ListFlags),
    /// Keep all keys of empty databases on one shard, so that commands can combine any of them
    Whole(WholeFlags),
    /// Spread the keys of empty databases over all shards again
    Sharded(ChangeFlags),
    /// Move a whole database to another shard
    Move(MoveFlags),
}

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct ChangeFlags {
    /// The numbers of the databases
    #[arg(value_name = "DATABASE", required = true)]
    databases: Vec<usize>,
    /// Do nothing at a standby, which takes the kinds from the active site
    #[arg(long)]
    unless_standby: bool,
    /// Wait for nodes that are restarting with a higher cluster-databases
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, clap::Args)]
pub struct WholeFlags {
    /// A node of the shard to use, by address or ID [default: the shard with the most free memory]
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    #[command(flatten)]
    change: ChangeFlags,
}

#[derive(Debug, clap::Args)]
pub struct MoveFlags {
    /// The number of the database
    database: usize,
    /// A node of the new shard, by address or ID
    #[arg(long, value_name = "NODE")]
    to: String,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Clone, Copy)]
enum Kind<'a> {
    Whole(Option<&'a str>),
    Sharded,
}

pub(crate) fn run(action: &Action) -> Result<()> {
    match action {
        Action::List(flags) => list(flags),
        Action::Whole(WholeFlags { on, change: flags }) => flags
            .common
            .guard(|| change(flags, Kind::Whole(on.as_deref()))),
        Action::Sharded(flags) => flags.common.guard(|| change(flags, Kind::Sharded)),
        Action::Move(flags) => flags.common.guard(|| move_database(flags)),
    }
}

fn require_cluster(deployment: &Deployment) -> Result<()> {
    ensure!(
        deployment.mode == Mode::Cluster,
        "this is not a cluster, so each of its databases is whole already"
    );
    Ok(())
}

fn list(flags: &ListFlags) -> Result<()> {
    let connector = flags.target.connector()?;
    let deployment = Deployment::survey(&connector, &connector.seed)?;
    require_cluster(&deployment)?;
    let rows = Vec::from_iter(deployment.databases());
    match flags.json {
        true => output::json(&rows),
        false => output::line(DatabaseRow::table(&rows)),
    }
    let unreachable = Vec::from_iter(deployment.primaries().filter(|it| it.info.is_err()));
    ensure!(
        unreachable.is_empty(),
        "the keys of {} are not counted; see `almandine status`",
        output::list(&unreachable)
    );
    Ok(())
}

/// Returns the primary of the shard that has the named node.
fn shard_of<'a>(deployment: &'a Deployment, name: &str) -> Result<&'a Node> {
    let node = deployment.find(name)?;
    let primary = deployment.primary_of(node).unwrap_or(node);
    ensure!(
        !primary.slots.is_empty(),
        "{node} is in no shard with slots"
    );
    ensure!(
        !deployment.is_draining(primary),
        "{primary} is being drained"
    );
    Ok(primary)
}

fn change(flags: &ChangeFlags, kind: Kind<'_>) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    require_cluster(&operation.deployment)?;
    if flags.unless_standby && operation.deployment.standby().is_some() {
        output::line("Nothing to do: a standby takes the kinds from the active site.");
        return Ok(());
    }
    if flags.wait {
        operation.wait_for("the databases", |now| {
            let is_up = |node: &Node| node.info.is_ok() || !node.is_in_shard();
            Ok(flags.databases.iter().all(|&db| db < now.database_count())
                && now.nodes.iter().all(is_up))
        })?;
    }
    let (is_whole, name) = match kind {
        Kind::Whole(_) => (true, "whole"),
        Kind::Sharded => (false, "sharded"),
    };
    for &db in &flags.databases {
        let deployment = &operation.deployment;
        let is_changing = deployment
            .nodes
            .iter()
            .any(|it| it.changing_database() == Some(db));
        let has_kind = deployment.homes().get(db).is_some() == is_whole;
        if has_kind && !is_changing && db < deployment.database_count() {
            output::line(format_args!("Nothing to do: database {db} is {name}."));
            continue;
        } else if !has_kind {
            deployment.check_all_slots_served()?;
            let keys = deployment.keys_in(db);
            let advice = if is_whole { "" } else { " --sharded N" };
            ensure!(
                keys == 0,
                "database {db} has {}, and only an empty one can change its kind; copy it to an empty {name} one with `almandine import --from NODE --db {db} --into-db N{advice}`",
                output::count(keys, "key")
            );
        }
        deployment.check_kind_can_change(db)?;
        let primary = match kind {
            Kind::Whole(Some(name)) => Some(shard_of(deployment, name)?),
            Kind::Whole(None) => Some(deployment.roomiest(&[]).context("no shard can take it")?),
            Kind::Sharded => None,
        };
        let place = primary
            .map(|it| format!(", on the shard of {it}"))
            .unwrap_or_default();
        output::line(format_args!("Plan: make database {db} {name}{place}."));
        if !flags.common.stops_after_plan() {
            interrupt::explain(
                "The cluster finishes the change by itself; see `almandine database list`.",
            );
            operation.deployment = change_kind(&operation.connector, deployment, db, primary)?;
            output::line(format_args!("Database {db} is {name}."));
        }
    }
    Ok(())
}

/// Returns the migrations of one slot that `node` knows, the newest first.
fn migrations(connector: &Connector, node: &Node, slot: &str) -> Result<Vec<Fields>> {
    let reply = connector
        .connect(&node.address)?
        .call(&["CLUSTER", "GETSLOTMIGRATIONS"])?;
    let all = Value::elements(reply)
        .unwrap_or_default()
        .into_iter()
        .map(Fields::from_pairs);
    let range = format!("{slot}-{slot}");
    Ok(all
        .filter(|it| it.get("slot_ranges") == Some(&range))
        .collect())
}

/// Takes the keys outside a sample to have its median size, so that one large key inflates nothing. If the estimate is too
/// low, the migration fails.
fn estimate_size(connector: &Connector, owner: &Node, db: usize, keys: u64) -> Result<u64> {
    let mut connection = connector.connect(&owner.address)?;
    connection.call(&["SELECT", &db.to_string()])?;
    let mut sizes = BTreeMap::new();
    for _ in 0..keys.min(SAMPLE_KEYS) {
        if let Some(key) = connection.call(&["RANDOMKEY"])?.bytes() {
            let size = connection.call(&[b"MEMORY", &b"USAGE"[..], key])?.integer();
            sizes.insert(key.to_vec(), size.unwrap_or(0).unsigned_abs());
        }
    }
    let mut sizes = Vec::from_iter(sizes.into_values());
    sizes.sort_unstable();
    let median = sizes.get(sizes.len().saturating_sub(1) / 2).unwrap_or(&0);
    Ok(sizes.iter().sum::<u64>() + median * keys.saturating_sub(sizes.len() as u64))
}

fn move_database(flags: &MoveFlags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    let (deployment, db) = (operation.deployment.clone(), flags.database);
    require_cluster(&deployment)?;
    deployment.check_all_slots_served()?;
    let home = deployment.homes().get(db);
    let (home, source) = home
        .zip(deployment.owner_of_database(db))
        .with_context(|| format!("database {db} is not whole"))?;
    let target = shard_of(&deployment, &flags.to)?;
    if source == target {
        output::line(format_args!(
            "Nothing to do: database {db} is on the shard of {target}."
        ));
        return Ok(());
    }
    let bytes = estimate_size(&operation.connector, source, db, deployment.keys_in(db))?;
    ensure!(
        bytes <= target.room_for_import(),
        "database {db} has about {}, which does not fit the {} of {target}",
        output::bytes(bytes),
        target.capacity_name()
    );
    let keys = output::count(deployment.keys_in(db), "key");
    output::line(format_args!(
        "Plan: move database {db}, with {keys}, from {source} to {target}."
    ));
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    let (connector, slot) = (operation.connector.clone(), home.to_string());
    let name = |it: &Fields| it.get("name").map(str::to_owned);
    let earlier = BTreeSet::from_iter(migrations(&connector, source, &slot)?.iter().map(name));
    operation.call(
        source,
        &[
            "CLUSTER",
            "MIGRATESLOTS",
            "SLOTSRANGE",
            &slot,
            &slot,
            "NODE",
            &target.id,
        ],
    )?;
    operation.wait_for("the database to arrive", |now| {
        // Either shard can fail over meanwhile.
        let Some(owner) = now.owner_of_database(db).filter(|it| it.info.is_ok()) else {
            return Ok(false);
        };
        let known = migrations(&connector, owner, &slot).unwrap_or_default();
        let Some(migration) = known.iter().find(|it| !earlier.contains(&name(it))) else {
            return Ok(false);
        };
        match migration.get("state").unwrap_or_default() {
            state @ ("failed" | "cancelled") => bail!(
                "the database stays on {owner}, because its migration has {}: {}",
                if state == "failed" {
                    "failed"
                } else {
                    "been cancelled"
                },
                output::printable(migration.get("message").unwrap_or_default())
            ),
            state => Ok(state == "success"),
        }
    })?;
    output::line(format_args!("Moved database {db}."));
    Ok(())
}
