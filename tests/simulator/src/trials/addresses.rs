//! Nodes that restart at another address, as containers do. All hosts have one IP address, so their ports change.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::operations::{Operation, is_replicated};
use super::reshapes::MIGRATION;
use super::trial::{Done, Persistence, Trial};

/// The manual promises that members find a new address "within seconds".
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// A replica moves, then a primary, and then all nodes at once.
pub(super) const ADDRESS_CHANGE: Operation = Operation {
    name: "address-change",
    applies: |setting| is_replicated(setting) && setting.persistence == Persistence::Aof,
    prepare: MIGRATION.prepare,
    run: |trial| {
        let all = 0..trial.nodes.len();
        [1..2, 0..1, all]
            .into_iter()
            .try_for_each(|nodes| move_nodes(trial, nodes))
    },
    finish: await_addresses,
};

fn move_nodes(trial: &mut Trial, nodes: Range<usize>) -> Done {
    for node in &mut trial.nodes[nodes.clone()] {
        node.kill();
        node.change_address();
    }
    // One seed that leads to a member is enough.
    let seed = trial.nodes[trial.nodes.len() - 1].address().to_string();
    for node in &mut trial.nodes[nodes.clone()] {
        node.set_arg("--cluster-seeds", &seed);
        node.start();
    }
    let started = Instant::now();
    await_addresses(trial)?;
    trial.settle()?;
    let took = started.elapsed();
    if took > RECOVERY_MAX {
        return Err(format!(
            "the recovery from new addresses of nodes {nodes:?} has taken {took:?}"
        ));
    }
    Ok(())
}

fn await_addresses(trial: &mut Trial) -> Done {
    trial.wait("all nodes to show the new addresses", |trial| {
        trial.nodes.iter().all(|observer| {
            let shown = observer.text("CLUSTER NODES");
            (trial.nodes.iter()).all(|node| shown.contains(&format!("{}@", node.address())))
        })
    })
}
