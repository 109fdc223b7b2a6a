//! Detects two live processes with one node ID, as when a copy of a node's directory is started for a test.
//!
//! Every process picks a random [`ProcessId`] and presents it on each bus connection. While a node is connected, other
//! processes with its ID are refused. The bus then dials the node's address in the topology: the process that responds
//! there is the member.

use std::collections::{BTreeMap, VecDeque};

use crate::id::NodeId;
use crate::planted::Bug;

/// Maximum number of tracked duplicates; the oldest is evicted first.
const KNOWN_MAX: usize = 256;

/// Identifies one run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessId(pub [u8; 8]);

/// How a connection was established.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// This node dialled the peer's address in the topology.
    Registered,
    /// The peer dialled this node, or was found at another address.
    Other,
}

/// The action to take on a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Accept,
    /// Close the node's other connections: their process is not the one at the node's address.
    Replace,
    /// Close the connection and dial the node's address to find out which process is the member.
    Challenge,
    /// Close the connection: it was dialled for an [`Admission::Challenge`] and reached the established process, so the
    /// challenger is a duplicate.
    Confirm,
    /// Close the connection: its process is a known duplicate.
    Refuse,
}

/// The processes that claim the IDs of connected nodes.
#[derive(Debug, Default)]
pub struct Duplicates {
    challengers: BTreeMap<NodeId, ProcessId>,
    /// Refused even while the member is disconnected, so that a restart does not let them in.
    known: VecDeque<(NodeId, ProcessId)>,
}

impl Duplicates {
    /// Decides whether to accept a connection from `process`; `established` is the process behind the node's open
    /// connections.
    pub fn admit(
        &mut self,
        node: NodeId,
        established: Option<ProcessId>,
        process: ProcessId,
        route: Route,
    ) -> Admission {
        if Bug::AdmittedDuplicate.is_planted() {
            return Admission::Accept;
        }
        if route == Route::Other && self.known.contains(&(node, process)) {
            return Admission::Refuse;
        }
        match (established.map(|known| known == process), route) {
            (Some(true), Route::Other) => Admission::Accept,
            (Some(true), Route::Registered) => self.confirm(node),
            (Some(false), Route::Other) => {
                self.challengers.insert(node, process);
                Admission::Challenge
            }
            (Some(false), Route::Registered) => {
                self.challengers.remove(&node);
                Admission::Replace
            }
            (None, _) => {
                self.challengers.remove(&node);
                Admission::Accept
            }
        }
    }

    /// Records that the node's last connection has closed.
    pub fn disconnected(&mut self, node: NodeId) {
        self.challengers.remove(&node);
    }

    fn confirm(&mut self, node: NodeId) -> Admission {
        let Some(challenger) = self.challengers.remove(&node) else {
            return Admission::Accept;
        };
        if self.known.len() == KNOWN_MAX {
            self.known.pop_front();
        }
        self.known.push_back((node, challenger));
        Admission::Confirm
    }
}

#[cfg(test)]
mod tests {
    use super::Admission::*;
    use super::Route::*;
    use super::*;

    const NODE: NodeId = NodeId::new([1; 20]);
    const MEMBER: ProcessId = ProcessId([1; 8]);
    const COPY: ProcessId = ProcessId([2; 8]);

    #[test]
    fn a_duplicate_stays_out_while_the_member_restarts() {
        let mut duplicates = Duplicates::default();
        let mut admit = |known, process, route| duplicates.admit(NODE, known, process, route);
        assert_eq!(admit(None, MEMBER, Other), Accept);
        assert_eq!(admit(Some(MEMBER), COPY, Other), Challenge);
        assert_eq!(admit(Some(MEMBER), MEMBER, Registered), Confirm);
        assert_eq!(admit(None, COPY, Other), Refuse);
        assert_eq!(admit(None, ProcessId([3; 8]), Other), Accept);
    }

    #[test]
    fn the_process_at_the_registered_address_replaces_one_that_connected_first() {
        let mut duplicates = Duplicates::default();
        let mut admit = |known, process, route| duplicates.admit(NODE, known, process, route);
        assert_eq!(admit(None, COPY, Other), Accept);
        assert_eq!(admit(Some(COPY), MEMBER, Other), Challenge);
        assert_eq!(admit(Some(COPY), MEMBER, Registered), Replace);
        assert_eq!(admit(Some(MEMBER), MEMBER, Other), Accept);
    }
}
