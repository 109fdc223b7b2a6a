//! Log lines for changes in reachability and for the steps of a failover.

use almandine_cluster::failover::{Stage, Step};
use almandine_cluster::topology::NodeLabel;
use almandine_cluster::view::Verdict;
use almandine_engine::node::Node;
use almandine_health::list;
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
            %shard, epoch, primary = %node, reason, absent = absent_members(local),
            "The shard waits for the node that has its data. To continue without that node, run `almandine failover`, which \
             shows what may be lost and asks first"
        ),
        Stage::SteppingDown => {
            warn!(%shard, epoch, successor = %node, reason, "This primary cannot serve; stepping down")
        }
        Stage::MovingHome => {
            info!(%shard, epoch, successor = %node, reason, "Moving the primary to the home region")
        }
        Stage::ReadmissionDelayed => {
            info!(%shard, replica = %node, reason, "Delaying a replica's return to the in-sync set")
        }
        Stage::SlowReplica => {
            info!(%shard, replica = %node, reason, "Removing a slow replica from the in-sync set")
        }
        _ => info!(stage = %stage.name(), %shard, epoch, %node, reason, "Failover"),
    }
}

fn absent_members(local: &Node) -> Option<String> {
    let cluster = local.cluster.as_ref()?;
    let (view, detector) = (cluster.cluster_view(), cluster.detector.get());
    let members = view.topology.members().keys();
    let absent = members.filter(|&&it| detector.is_absent(it, &view));
    Some(list(absent.map(|&it| local.address_of(it))))
}
