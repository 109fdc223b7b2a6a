//! Inspects a set of running nodes. The failover drill (a self-test that kills nodes under load) and the failover tests
//! differ only in how they start and reach their nodes.

use std::time::Duration;

use crate::{Value, wait_until};

/// Time limit for a condition to become true; long enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The Raft configuration as one node sees it.
#[derive(Debug)]
pub struct RaftStatus {
    /// The leader's node ID.
    pub leader: Option<String>,
    pub voters: usize,
}

/// A set of running nodes, addressed by index.
pub trait Deployment {
    /// Sends a command and returns its reply, or `None` if the node is down.
    fn query(&self, node: usize, command: &str) -> Option<Value>;

    /// Polls `condition` until it holds.
    ///
    /// # Errors
    /// Fails on timeout, with `description` as the expected state.
    fn wait(
        &self,
        description: &str,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        match wait_until(TIMEOUT, || condition(self)) {
            true => Ok(()),
            false => Err(format!(
                "timed out after {} s waiting until {description}",
                TIMEOUT.as_secs()
            )),
        }
    }

    /// Returns the reply to ROLE, which is empty if the node is down.
    fn role(&self, node: usize) -> Vec<Value> {
        self.query(node, "ROLE")
            .and_then(Value::elements)
            .unwrap_or_default()
    }

    fn is_primary(&self, node: usize) -> bool {
        self.role(node).first() == Some(&Value::bulk("master"))
    }

    /// Whether the node is a replica whose link to its primary is up.
    fn is_replicating(&self, node: usize) -> bool {
        let role = self.role(node);
        role.first() == Some(&Value::bulk("slave"))
            && role.get(3) == Some(&Value::bulk("connected"))
    }

    /// Returns the only primary among `nodes`.
    ///
    /// # Errors
    /// Fails unless exactly one node reports the primary role.
    fn primary_among(&self, nodes: impl Iterator<Item = usize>) -> Result<usize, String> {
        let primaries: Vec<usize> = nodes.filter(|&node| self.is_primary(node)).collect();
        match primaries[..] {
            [primary] => Ok(primary),
            _ => Err(format!("expected one primary, found {}", primaries.len())),
        }
    }

    /// Returns a numeric field of CLUSTER INFO.
    fn cluster_info(&self, node: usize, field: &str) -> Option<u64> {
        let info = self.query(node, "CLUSTER INFO")?.text()?;
        almandine_protocol::info_field(&info, field)?.parse().ok()
    }

    /// Parses CLUSTER VOTERS, Almandine's command that lists the Raft leader and voters.
    fn raft_status(&self, node: usize) -> Option<RaftStatus> {
        let reply = self.query(node, "CLUSTER VOTERS")?.elements()?;
        let field = |name: &str| {
            reply
                .iter()
                .skip_while(|word| **word != Value::bulk(name))
                .nth(1)
                .cloned()
        };
        Some(RaftStatus {
            leader: field("leader")?.text(),
            voters: field("voters")?.elements()?.len(),
        })
    }

    /// Whether all `nodes` are up and have the same DEBUG DIGEST.
    fn have_same_data(&self, nodes: impl Iterator<Item = usize>) -> bool {
        let digests: Vec<_> = nodes.map(|node| self.query(node, "DEBUG DIGEST")).collect();
        digests
            .iter()
            .all(|digest| digest.is_some() && *digest == digests[0])
    }
}
