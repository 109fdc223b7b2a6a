//! Records the replication ID of a full resync in the metadata store before the data files change. A member that crashes
//! would otherwise not recognise its files, and its shard could be left without a node that may serve.

use std::rc::Rc;
use std::time::Duration;

use almandine_cluster::driver::DetectorInput;
use almandine_cluster::planted::Bug;
use almandine_engine::node::Node;
use almandine_journal::journal::Id;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Link;

/// Without the record a crash loses no data, so a stalled metadata store does not hold up the resync for longer.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(2);

/// While this exists, the old and the new files both count as the member's data.
pub(super) struct Incoming(Rc<Link>);

impl Incoming {
    pub(super) async fn record(link: Rc<Link>, replid: Id) -> Incoming {
        if Bug::UnrecordedResync.is_planted() {
            return Incoming(link);
        }
        link.notify_detector(DetectorInput::ReplacementBegins(replid));
        let stored = async {
            while awaits_store(&link.node, replid) {
                sleep(POLL).await;
            }
        };
        if timeout(STORE_TIMEOUT, stored).await.is_err() {
            warn!("Continuing a full resync that the metadata store has not recorded yet");
        }
        Incoming(link)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.0.notify_detector(DetectorInput::ReplacementEnded);
    }
}

/// A node that has never had its shard's data records nothing.
fn awaits_store(node: &Node, replid: Id) -> bool {
    node.cluster.as_ref().is_some_and(|cluster| {
        let (view, stored) = (cluster.cluster_view(), cluster.config.get().provenance);
        let lineage = stored.in_shard_of(view.myself, &view.topology);
        lineage.is_some_and(|lineage| lineage.incoming != Some(replid))
    })
}
