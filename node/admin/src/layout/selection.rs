//! Selects the nodes that leave by naming those that stay, as a deployment tool knows them.

use anyhow::{Result, ensure};

use crate::deployment::{Deployment, Node, Role};

#[derive(Debug, clap::Args)]
pub(crate) struct Keep {
    /// Keep these nodes and the witnesses; all others leave
    #[arg(long, value_name = "NODE", num_args = 1..)]
    keep: Vec<String>,
    /// Allow names in --keep that are not members
    #[arg(long, requires = "keep")]
    ignore_missing: bool,
}

impl Keep {
    /// Returns the data nodes that stay and those that leave. Both are empty without `--keep`.
    pub(crate) fn split(&self, deployment: &Deployment) -> Result<(Vec<Node>, Vec<Node>)> {
        if self.keep.is_empty() {
            return Ok(Default::default());
        }
        let mut kept = Vec::new();
        for name in &self.keep {
            kept.extend(match self.ignore_missing {
                true => deployment.try_find(name)?,
                false => Some(deployment.find(name)?),
            });
        }
        ensure!(!kept.is_empty(), "--keep names no member");
        Ok(deployment
            .nodes
            .iter()
            .filter(|node| node.role != Role::Witness)
            .cloned()
            .partition(|node| kept.contains(&node)))
    }
}
