//! The state of the cluster-wide settings (users, function libraries and parameters in the Raft log), in INFO cluster.

use super::Shared;
use super::fields::Fields;

#[derive(Debug, Clone, Copy)]
pub struct SharedSettings {
    /// Number of committed updates.
    pub revision: u64,
    /// Number of settings that this node has failed to apply.
    pub unapplied: u64,
    /// Number of nodes that have other users or function libraries, or cannot apply a setting.
    pub differing_nodes: u64,
    /// Number of members that have registered a key for a bus that a password protects.
    pub members_with_key: u64,
}

impl SharedSettings {
    /// Collects the section, or returns `None` on a standalone node.
    pub fn collect(shared: Shared<'_>) -> Option<SharedSettings> {
        let view = shared.cluster_view?;
        let cluster = shared.node.cluster.as_ref()?;
        let members = view.topology.members().keys();
        let differences = members.filter_map(|&node| cluster.differences(view.myself, node));
        // Nodes may differ in many parameters. The rehearsal compares those that clients would notice.
        let differing = differences.filter(|names| names.iter().any(|it| *it != "parameters"));
        Some(SharedSettings {
            revision: view.topology.settings().revision,
            unapplied: cluster.settings.get().unapplied.len() as u64,
            differing_nodes: differing.count() as u64,
            members_with_key: view.topology.member_keys().len() as u64,
        })
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.number("settings_revision", self.revision);
        out.number("settings_unapplied", self.unapplied);
        out.number("settings_differing_nodes", self.differing_nodes);
        out.number("members_with_key", self.members_with_key);
    }
}
