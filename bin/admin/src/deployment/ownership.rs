//! The slots for which a node has every acknowledged write, according to the node itself.

use almandine_cluster::slot::{Slot, SlotSet};
use anyhow::{Context, Result, ensure};

use crate::client::{Address, Connector};
use crate::deployment::{Mode, has_latest_data};

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ownership {
    /// Excludes slots in a key-by-key migration, whose keys are spread over two nodes.
    pub(crate) slots: SlotSet,
    /// Changes when the node restarts, is promoted or gains slots. While it stays the same, `slots` can only shrink.
    pub(crate) incarnation: String,
}

impl Ownership {
    /// Fails unless the node is a primary that its peers cannot have replaced.
    pub(crate) fn read(connector: &Connector, address: &Address, mode: Mode) -> Result<Ownership> {
        let mut connection = connector.connect(address)?;
        let info = connection.fields(&["INFO"])?;
        let field = |name| info.get(name).unwrap_or_default();
        ensure!(has_latest_data(&info), "{address} is no longer a primary");
        let (slots, epoch) = match mode {
            Mode::Standalone | Mode::Group => {
                ensure!(
                    !matches!(field("group_state"), "no-majority" | "waiting"),
                    "{address} has no lease, so its data may be stale"
                );
                (SlotSet::full(), field("group_epoch").to_owned())
            }
            Mode::Cluster => {
                let state = connection.fields(&["CLUSTER", "INFO"])?;
                let own =
                    parse_myself(&connection.text(&["CLUSTER", "NODES"])?).with_context(|| {
                        format!("{address} sent an unexpected reply to CLUSTER NODES")
                    })?;
                ensure!(
                    own.0.is_empty() || state.get("cluster_state") == Some("ok"),
                    "{address} reports that the cluster is down"
                );
                own
            }
        };
        Ok(Ownership {
            slots,
            incarnation: format!("{} {epoch}", field("run_id")),
        })
    }
}

/// Returns the stable slots and the epoch in the node's own line of CLUSTER NODES.
fn parse_myself(nodes: &str) -> Option<(SlotSet, String)> {
    let words = nodes
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .find(|words| words.get(2).is_some_and(|flags| flags.contains("myself")))?;
    let ranges = words.get(8..)?;
    let mut slots: SlotSet = ranges
        .iter()
        .filter_map(|range| Slot::parse_range(range))
        .flatten()
        .collect();
    for migration in ranges.iter().filter_map(|range| range.strip_prefix('[')) {
        slots.remove(migration.split('-').next()?.parse().ok()?);
    }
    Some((slots, words[6].to_owned()))
}
