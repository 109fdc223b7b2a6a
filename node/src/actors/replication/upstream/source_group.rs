//! Lets a group that follows another with REPLICAOF find the next primary there.

use std::time::Duration;

use almandine_cluster::topology::{Change, ExternalPrimary};
use almandine_engine::node::Node;
use almandine_journal::replication::SourceGroup;
use tokio::time::timeout;
use tracing::info;

use super::connection::Connection;
use super::{Link, LinkError, login};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns `None` if the server is in no group.
async fn ask(connection: &mut Connection) -> Result<Option<SourceGroup>, LinkError> {
    let reply = connection.replconf("members", "1").await?;
    Ok(reply.strip_prefix('+').and_then(SourceGroup::parse))
}

/// Remembers the members of the source's group.
pub(super) async fn learn(connection: &mut Connection, node: &Node) -> Result<(), LinkError> {
    let group = ask(connection).await?;
    node.replication.set_source_group(group);
    Ok(())
}

/// Returns the source and its group. An address that is not a member's, such as a load balancer's, is never replaced.
fn current(node: &Node) -> Option<(ExternalPrimary, SourceGroup)> {
    let view = node.cluster.as_ref()?.cluster_view();
    let source = view.own_shard()?.external_primary.clone()?;
    let group = node.replication.source_group()?;
    let applies = view.replicates_external()
        && view.topology.site().is_none()
        && !node.replication.is_failing_over();
    (applies && group.members.contains(&source)).then_some((source, group))
}

/// Asks the other members of the source's group for its primary, after the link has failed.
pub(super) async fn relocate(link: &Link) {
    let node = &link.node;
    let (Some(cluster), Some((source, group))) = (&node.cluster, current(node)) else {
        return;
    };
    for member in group.members.iter().filter(|&member| *member != source) {
        let asked = async {
            let mut connection =
                Connection::dial(node, &link.handshakes, (&member.host, member.port)).await?;
            login::authenticate(&mut connection, node, None).await?;
            ask(&mut connection).await
        };
        // REPLICAOF forgets the group, so that this cannot undo an operator's later choice.
        if let Ok(Ok(Some(theirs))) = timeout(TIMEOUT, asked).await
            && theirs.cluster == group.cluster
            && theirs.members.first() == Some(member)
            && current(node).is_some_and(|(still, _)| still == source)
        {
            info!(primary = %member, "The source has failed over");
            return node.propose(Change::SetExternalPrimary {
                node: cluster.cluster_view().myself,
                external_primary: Some(member.clone()),
            });
        }
    }
}
