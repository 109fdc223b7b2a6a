//! Grows a cluster in three zones with CLUSTER LAYOUT SET, measures its bus traffic, and stops one zone.
//!
//! Every node runs the real state machines. The main simulator, `World`, checks too much after each event for a
//! thousand nodes, so this scenario has a separate network without faults. Times are simulated: they assume that no
//! node runs out of CPU.

mod network;
mod node;

use std::fmt;

use almandine_cluster::topology::{Change, GoalChange, Layout, PlanState};

use self::network::Network;
use super::runtime::unix_ms;

/// The number of zones, and of nodes in a shard.
const ZONES: usize = 3;
const START_INTERVAL_MS: u64 = 10;
const TIMEOUT_MS: u64 = 120_000;
/// How long traffic is measured; a multiple of the heartbeat intervals.
const SAMPLE_MS: u64 = 1_500;
/// Time for the Raft voter set to settle and replicas to reconnect.
const REST_MS: u64 = 2_000;
const ROLES: [&str; 4] = ["leader", "voter", "primary", "replica"];

/// The frames and bytes that a node sends. It receives about as many frames.
#[derive(Debug, Clone, Copy, Default)]
pub struct Traffic {
    pub frames: u64,
    pub bytes: u64,
}

/// The result of [`grow_and_lose_zone`].
#[derive(Debug)]
pub struct ScaleReport {
    nodes: usize,
    /// From the start of the first node until the final layout has converged.
    growth_ms: u64,
    migrations: u64,
    snapshot_bytes: usize,
    /// The mean per second for the Raft leader, the other voters, and the primaries and replicas without a vote.
    pub at_rest: [Traffic; 4],
    without_zone: [Traffic; 4],
    pub failovers: usize,
    /// From the loss of the zone until every shard serves.
    pub recovery_ms: u64,
}

/// Runs the scenario with `nodes` nodes. The zone that is lost has the Raft leader.
pub fn grow_and_lose_zone(nodes: usize, seed: u64) -> Result<ScaleReport, String> {
    if !(3 * ZONES..=10_000).contains(&nodes) {
        return Err("the number of nodes must be from 9 to 10000".to_owned());
    }
    let mut network = Network::new(seed);
    for size in [nodes / 100, nodes / 10, nodes] {
        grow(&mut network, size.max(2 * ZONES))?;
    }
    let growth_ms = network.now;
    let at_rest = sample(&mut network)?;
    let leader = network.leader()?;
    let machine = &network.nodes[leader].machine;
    let (migrations, snapshot_bytes) = (
        machine.topology().migrations().completed(),
        machine.snapshot_bytes(),
    );
    let lost_at = network.now;
    network
        .nodes
        .iter_mut()
        .skip(leader % ZONES)
        .step_by(ZONES)
        .for_each(|node| node.is_running = false);
    let failovers = nodes / ZONES - network.served_shards()?;
    wait_for(&mut network, "every shard to serve", |it| {
        Ok(it.served_shards()? == nodes / ZONES)
    })?;
    let recovery_ms = network.now - lost_at;
    // The dead voters are replaced in this time, which must not interrupt any shard.
    while network.now < lost_at + recovery_ms + 3 * REST_MS {
        network.run_for(20)?;
        if network.served_shards()? < nodes / ZONES {
            return Err(format!(
                "a shard stopped serving {} ms after the zone was lost",
                network.now - lost_at
            ));
        }
    }
    let without_zone = sample(&mut network)?;
    Ok(ScaleReport {
        nodes,
        growth_ms,
        migrations,
        snapshot_bytes,
        at_rest,
        without_zone,
        failovers,
        recovery_ms,
    })
}

fn grow(network: &mut Network, nodes: usize) -> Result<(), String> {
    while network.nodes.len() < nodes {
        network.start_node()?;
        network.run_for(START_INTERVAL_MS)?;
        // Either of the first two nodes may end up joining the other, so let them finish before a third starts.
        if network.nodes.len() == 2 {
            network.run_for(500)?;
        }
    }
    wait_for(network, "the nodes to join", |it| {
        Ok(it
            .nodes
            .iter()
            .all(|node| node.machine.topology().members().len() == nodes))
    })?;
    let layout = Layout {
        primaries: (nodes / ZONES) as u16,
        replicas: ZONES as u16 - 1,
    };
    let change = GoalChange::Declare {
        layout,
        grace_ms: TIMEOUT_MS,
        is_paused: false,
    };
    network.propose(
        0,
        Change::Goal {
            change,
            at_ms: unix_ms(network.now),
        },
    )?;
    wait_for(network, "the layout to converge", |it| {
        let goal = it.nodes[0].machine.topology().goal();
        Ok(goal
            .is_some_and(|goal| (goal.layout, goal.report.state) == (layout, PlanState::Converged))
            && it.served_shards()? == nodes / ZONES)
    })
}

fn wait_for(
    network: &mut Network,
    description: &str,
    is_done: impl Fn(&Network) -> Result<bool, String>,
) -> Result<(), String> {
    let end = network.now + TIMEOUT_MS;
    while !is_done(network)? {
        if network.now >= end {
            let goal = network.nodes[network.leader()?].machine.topology().goal();
            return Err(format!("timed out waiting for {description}: {goal:?}"));
        }
        network.run_for(20)?;
    }
    Ok(())
}

/// Measures the traffic of each of the [`ROLES`].
fn sample(network: &mut Network) -> Result<[Traffic; 4], String> {
    network.run_for(REST_MS)?;
    network.traffic = vec![Traffic::default(); network.nodes.len()];
    network.run_for(SAMPLE_MS)?;
    let traffic = std::mem::take(&mut network.traffic);
    let leader = &network.nodes[network.leader()?].machine;
    let (voters, mut sums) = (leader.voter_sets(), [(0, Traffic::default()); 4]);
    for (node, sent) in network
        .nodes
        .iter()
        .zip(traffic)
        .filter(|(node, _)| node.is_running)
    {
        let has_role = [
            node.machine.is_leader(),
            voters.contains(node.id),
            node.served_shard(network.now).is_some(),
            !leader.topology().is_primary(node.id),
        ];
        if let Some(role) = has_role.iter().position(|&it| it) {
            let (count, sum) = &mut sums[role];
            (*count, sum.frames, sum.bytes) =
                (*count + 1, sum.frames + sent.frames, sum.bytes + sent.bytes);
        }
    }
    Ok(sums.map(|(count, sum)| {
        let rate = |total: u64| total * 1000 / SAMPLE_MS / count.max(1);
        Traffic {
            frames: rate(sum.frames),
            bytes: rate(sum.bytes),
        }
    }))
}

impl fmt::Display for ScaleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} nodes converged after {} ms and {} migrations; the Raft snapshot has {} bytes",
            self.nodes, self.growth_ms, self.migrations, self.snapshot_bytes
        )?;
        for (title, traffic) in [
            ("at rest", self.at_rest),
            ("without a zone", self.without_zone),
        ] {
            let rates: Vec<_> = ROLES
                .iter()
                .zip(traffic)
                .filter(|(_, it)| it.frames > 0)
                .map(|(role, it)| format!("{role} {} ({} kB)", it.frames, it.bytes / 1000))
                .collect();
            writeln!(f, "messages sent per second {title}: {}", rates.join(", "))?;
        }
        write!(
            f,
            "every shard served {} ms after the loss of a zone, with {} failovers",
            self.recovery_ms, self.failovers
        )
    }
}
