//! Decides where the data goes when a cluster loses shards. The planner counts only slots, so the whole databases are
//! moved before it starts.

use std::cmp::Reverse;

use almandine_cluster::slot::SLOTS;
use anyhow::{Context, Result, bail, ensure};

use crate::client::Connector;
use crate::deployment::{Deployment, Node, Usage, Usages};
use crate::members::database::Move;
use crate::output;

/// A shard that stays, and what it will hold.
struct Receiver<'a> {
    primary: &'a Node,
    /// Its whole databases, including those that it receives.
    whole: Usage,
    received_bytes: u64,
}

impl Receiver<'_> {
    /// Returns the bytes that a whole database may have, so that nothing is evicted for it.
    fn room(&self) -> u64 {
        let room = self.primary.room_for_move();
        room.saturating_sub(self.received_bytes)
    }
}

#[derive(Default)]
pub(super) struct Placement {
    pub(super) moves: Vec<Move>,
    /// The bytes of the sharded databases, or `None` if they were not measured.
    pub(super) sharded_bytes: Option<u64>,
    /// Whether a shard must evict keys for its new slots.
    pub(super) evicts: bool,
}

impl Placement {
    /// Fails if the data does not fit `shards` shards.
    pub(super) fn plan(
        connector: &Connector,
        deployment: &Deployment,
        shards: usize,
        leaving: &[Node],
    ) -> Result<Placement> {
        let mut primaries = by_removal_rank(deployment, leaving);
        let shrinks = primaries.len() > shards;
        if deployment.standby().is_some() || (!shrinks && deployment.homes().is_empty()) {
            return Ok(Placement::default());
        }
        let usages = Usages::read(connector, deployment)?;
        let sharded = sharded_usage(deployment, &usages);
        if !shrinks {
            let sharded_bytes = Some(sharded.bytes);
            return Ok(Placement {
                sharded_bytes,
                ..Placement::default()
            });
        }
        primaries.truncate(shards);
        let mut receivers = Vec::from_iter(primaries.into_iter().map(|primary| Receiver {
            primary,
            whole: Usage::default(),
            received_bytes: 0,
        }));
        let moves = place_whole_databases(deployment, &usages, &mut receivers)?;
        let mut evicts = false;
        for Receiver { primary, whole, .. } in &receivers {
            let fixed = whole.unevictable_bytes + sharded.unevictable_bytes / shards as u64;
            ensure!(
                fits(primary, fixed),
                "{primary} would hold about {} that cannot be evicted, which does not fit its {}",
                output::bytes(fixed),
                primary.capacity_name()
            );
            evicts |= !fits(primary, whole.bytes + sharded.bytes / shards as u64);
        }
        Ok(Placement {
            moves,
            sharded_bytes: Some(sharded.bytes),
            evicts: evicts && sharded.bytes > 0,
        })
    }
}

/// Returns the primaries in the order in which the planner keeps their shards; see its `removal_rank`.
fn by_removal_rank<'a>(deployment: &'a Deployment, leaving: &[Node]) -> Vec<&'a Node> {
    let mut primaries = Vec::from_iter(deployment.primaries());
    let even_share = SLOTS / primaries.len().max(1);
    primaries.sort_by_key(|primary| {
        let nodes = deployment.replicas_of(primary).chain([*primary]);
        let draining = nodes.filter(|it| leaving.contains(it) || deployment.is_draining(it));
        (
            draining.count(),
            even_share.saturating_sub(primary.slots.len()),
            primary.number("cluster_shard_seniority"),
        )
    });
    primaries
}

/// Gives each whole database of the other shards to the receiver with the most room, the largest first.
fn place_whole_databases(
    deployment: &Deployment,
    usages: &Usages,
    receivers: &mut [Receiver<'_>],
) -> Result<Vec<Move>> {
    let mut moving = Vec::new();
    for (db, _) in deployment.homes().iter() {
        let owner = deployment.owner_of_database(db);
        let owner = owner
            .with_context(|| format!("database {db} has no primary; see `almandine status`"))?;
        match receivers.iter_mut().find(|it| it.primary == owner) {
            Some(receiver) => receiver.whole.add(&usages.get(db)),
            None if owner.info.is_err() => {
                bail!("database {db} must move, but its primary {owner} is unreachable")
            }
            None => moving.push((db, owner, usages.get(db))),
        }
    }
    moving.sort_by_key(|(.., usage)| Reverse(usage.bytes));
    let mut moves = Vec::new();
    for (db, source, usage) in moving {
        let reachable = receivers.iter_mut().filter(|it| it.primary.info.is_ok());
        let receiver = reachable.max_by_key(|it| it.room());
        let receiver = receiver.context("no remaining primary is reachable")?;
        ensure!(
            usage.bytes < receiver.room(),
            "database {db} has about {}, which does not fit the {} of any remaining shard; {} has the most room, {}. Raise that limit, or free memory there",
            output::bytes(usage.bytes),
            receiver.primary.capacity_name(),
            receiver.primary,
            output::bytes(receiver.room())
        );
        receiver.whole.add(&usage);
        receiver.received_bytes += usage.bytes;
        moves.push(Move {
            db,
            bytes: usage.bytes,
            source: source.clone(),
            target: receiver.primary.clone(),
        });
    }
    Ok(moves)
}

/// Adds up the sharded databases. The allocator's count includes their tables and indexes, so it sets the total.
fn sharded_usage(deployment: &Deployment, usages: &Usages) -> Usage {
    let (homes, mut sharded, mut whole_bytes) = (deployment.homes(), Usage::default(), 0);
    for (db, usage) in usages.iter() {
        match homes.get(db) {
            Some(_) => whole_bytes += usage.bytes,
            None => sharded.add(usage),
        }
    }
    if sharded.bytes == 0 {
        return sharded;
    }
    let bytes = dataset_bytes(deployment)
        .saturating_sub(whole_bytes)
        .max(sharded.bytes);
    let fixed_share = sharded.unevictable_bytes as f64 / sharded.bytes as f64;
    Usage {
        bytes,
        unevictable_bytes: (bytes as f64 * fixed_share) as u64,
        ..sharded
    }
}

pub(super) fn dataset_bytes(deployment: &Deployment) -> u64 {
    deployment.primaries().filter_map(Node::dataset_bytes).sum()
}

fn fits(node: &Node, dataset: u64) -> bool {
    node.migration_capacity()
        .is_none_or(|limit| dataset < limit)
}
