//! Log lines for changes in reachability and for the steps of a failover.

use almandine_cluster::failover::{Stage, Step};
use almandine_cluster::topology::NodeLabel;
use almandine_cluster::view::Verdict;
use almandine_engine::node::Node;
use tracing::{info, warn};

pub(super) fn verdict(node: NodeLabel, verdict: Verdict) {
    match verdict {
        Verdict::Reachable => info!(%node, "Node is reachable"),
        Verdict::Suspected => info!(%node, "Node is unreachable"),
        Verdict::Failed => info!(%node, "A quorum considers the node failed"),
    }
}

pub(super) fn failover_step(local: &Node, step: Step) {
    let Step {
        stage,
        shard,
        epoch,
        node,
        reason,
    } = step;
    let (node, shard) = (local.label(node), shard.short());
    match stage {
        Stage::Waiting => warn!(
            %shard, epoch, primary = %node, reason,
            "The shard waits for the node that has its data. If that node is gone for good, run `almandine recover`, which \
             shows what may be lost and asks first"
        ),
        Stage::SteppingDown => {
            warn!(%shard, epoch, successor = %node, reason, "This primary cannot serve; stepping down")
        }
        Stage::ReadmissionDelayed => {
            info!(%shard, replica = %node, reason, "Delaying a replica's return to the in-sync set")
        }
        _ => info!(stage = %stage.name(), %shard, epoch, %node, reason, "Failover"),
    }
}
