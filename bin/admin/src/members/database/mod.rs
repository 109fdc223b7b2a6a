//! `almandine database`: lists the databases, changes their settings and kinds, and moves whole ones.

mod list;
mod moves;
mod settings;

use anyhow::{Context, Result, ensure};

use self::list::{ListFlags, list};
pub(crate) use self::moves::Move;
use self::settings::SetFlags;
use crate::deployment::{Deployment, Mode, Node, Usages};
use crate::loader::change_kind;
use crate::members::operation::{CommonFlags, Operation};
use crate::{interrupt, output};

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show the kind, shard, size, settings and counters of each database
    List(ListFlags),
    /// Give a database an eviction policy or a memory limit
    Set(SetFlags),
    /// Keep all keys of empty databases on one shard, so that commands can combine any of them
    Whole(WholeFlags),
    /// Spread the keys of empty databases over all shards again
    Sharded(ChangeFlags),
    /// Move a whole database to another shard
    Move(MoveFlags),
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
        Action::Set(flags) => flags.common.guard(|| settings::set(flags)),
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

fn move_database(flags: &MoveFlags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    let (deployment, db) = (&operation.deployment, flags.database);
    require_cluster(deployment)?;
    deployment.check_all_slots_served()?;
    let source = deployment.owner_of_database(db);
    let source = source.with_context(|| format!("database {db} is not whole"))?;
    let target = shard_of(deployment, &flags.to)?;
    if source == target {
        output::line(format_args!(
            "Nothing to do: database {db} is on the shard of {target}."
        ));
        return Ok(());
    }
    let bytes = Usages::read(&operation.connector, deployment)?
        .get(db)
        .bytes;
    ensure!(
        bytes < target.room_for_move(),
        "database {db} has about {}, which does not fit the {} of {target}; {} are free there, and it evicts nothing for a move; raise that limit, or lower that of a cache with `almandine database set`",
        output::bytes(bytes),
        target.capacity_name(),
        output::bytes(target.room_for_move())
    );
    let (source, target) = (source.clone(), target.clone());
    let plan = Move {
        db,
        bytes,
        source,
        target,
    };
    output::line(format_args!("Plan: move {plan}."));
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    plan.run(&mut operation)
}
