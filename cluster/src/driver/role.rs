//! Decides when a node takes the replication role that the Raft log assigns to it.

use super::{Host, Output};
use crate::machine::{DataRole, Machine};

#[derive(Debug, Default)]
pub(super) struct Roles {
    pub(super) current: Option<DataRole>,
    /// Whether clients no longer wait for the first role.
    has_started: bool,
}

impl Roles {
    pub(super) fn update(
        &mut self,
        machine: &Machine,
        host: &dyn Host,
        awaits_seeds: bool,
        outputs: &mut Vec<Output>,
    ) {
        // An expired lease does not revoke the role; clients are just not served until it is renewed.
        let may_be_primary = self.current.as_ref().is_some_and(DataRole::is_primary)
            || (host.has_lease_and_data() && !awaits_seeds);
        let assigned = machine.assigned_role(host.replicates_over_tls());
        // Clients must not see a node as a replica that is about to become primary without any peer.
        let is_sole_primary = assigned.is_primary() && machine.is_unattached() && !awaits_seeds;
        let role = match assigned.is_primary() && !may_be_primary {
            true => DataRole::Unassigned,
            false => assigned,
        };
        // The cluster-wide settings may have changed while this node was down.
        let has_settings = machine.topology().settings().revision == 0 || machine.is_current();
        let may_start = has_settings && (role != DataRole::Unassigned || !is_sole_primary);
        // In cluster mode the epoch also rises when the shard receives slots. A new epoch alone is therefore not sent
        // as a role change, which would abort a running script.
        let is_cluster = machine.identity().group.is_none();
        let is_same =
            |it: &DataRole| *it == role || (is_cluster && it.differs_only_in_epoch(&role));
        if !self.current.as_ref().is_some_and(is_same) {
            let before = self.current.replace(role.clone());
            outputs.push(Output::Role { before, role });
        }
        if may_start && !std::mem::replace(&mut self.has_started, true) {
            outputs.push(Output::EndStartup);
        }
    }
}
