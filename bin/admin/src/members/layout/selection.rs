//! Selects the nodes that leave by naming those that stay, as a deployment tool knows them.

use anyhow::Result;

use crate::deployment::{Deployment, Node, Role, State};
use crate::members::operation::Operation;
use crate::output::{self, list};

#[derive(Debug, clap::Args)]
pub(crate) struct Keep {
    /// Keep these nodes and the witnesses; all others leave
    #[arg(long, value_name = "NODE", num_args = 1..)]
    keep: Vec<String>,
    /// Allow nodes in --keep to be down or not members yet, unless a running node would leave; then wait for them
    #[arg(long, requires = "keep")]
    pub(super) ignore_missing: bool,
    /// Wait until all nodes in --keep are running members
    #[arg(long, requires = "keep", conflicts_with = "ignore_missing")]
    wait_for_missing: bool,
}

/// The data nodes that stay and those that leave. Both are empty without `--keep`.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) kept: Vec<Node>,
    pub(crate) leaving: Vec<Node>,
}

impl Selection {
    fn new(deployment: &Deployment, named: &[Node]) -> Selection {
        let data_nodes = deployment
            .nodes
            .iter()
            .filter(|node| node.role != Role::Witness);
        let (kept, leaving) = data_nodes.cloned().partition(|node| named.contains(node));
        Selection { kept, leaving }
    }
}

impl Keep {
    /// No node leaves while a name is unmatched: a DNS cache may still have the previous address of that very node.
    pub(crate) fn select(&self, operation: &mut Operation) -> Result<Selection> {
        if self.keep.is_empty() {
            return Ok(Selection::default());
        }
        if !self.ignore_missing && !self.wait_for_missing {
            let deployment = &operation.deployment;
            return Ok(Selection::new(
                deployment,
                &deployment.find_all(&self.keep)?,
            ));
        }
        let (mut selection, mut reported) = (Selection::default(), Vec::new());
        operation.poll("the nodes in --keep", |deployment| {
            let (running, missing) = self.look_up(deployment)?;
            selection = Selection::new(deployment, &running);
            if missing.is_empty() {
                // A node that has just stopped cannot be removed until its peers have noticed.
                let is_undecided = |node| deployment.state(node) == State::Unreachable;
                return Ok(!selection.leaving.iter().any(is_undecided));
            }
            if self.ignore_missing
                && selection
                    .leaving
                    .iter()
                    .all(|node| deployment.state(node) == State::Down)
            {
                selection.leaving.clear();
                return Ok(true);
            }
            if reported != missing {
                output::line(format_args!("Waiting for {}.", list(&missing)));
                reported = missing;
            }
            Ok(false)
        })?;
        Ok(selection)
    }

    /// Returns the named members that are running, and the remaining names. Two names for one node are a sign of a
    /// reused address, so the second one does not match.
    fn look_up(&self, deployment: &Deployment) -> Result<(Vec<Node>, Vec<&String>)> {
        let (mut running, mut missing) = (Vec::new(), Vec::new());
        for name in &self.keep {
            match deployment.try_find(name)? {
                Some(node) if node.info.is_ok() && !running.contains(node) => {
                    running.push(node.clone())
                }
                _ => missing.push(name),
            }
        }
        Ok((running, missing))
    }
}
