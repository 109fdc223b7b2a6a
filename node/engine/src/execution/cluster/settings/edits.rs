//! Makes the edits of users cluster-wide that an operator has made in the configuration while the node was stopped.
//!
//! This concerns only users that are cluster-wide already, and would otherwise override the edit.

use almandine_acl::{AclSnapshot, Defaults, Definitions};
use almandine_cluster::topology::{Change, SettingKey, Settings, SettingsUpdate};
use tracing::{info, warn};

use crate::commands::settings::accounts::define;
use crate::commands::table;
use crate::execution::Core;
use crate::node::Node;
use crate::node::configured_users::{self, Record};

const PROPOSAL_INTERVAL_MS: u64 = 1000;

#[derive(Default)]
pub(super) struct StartupEdits {
    next_proposal_ms: u64,
}

impl StartupEdits {
    pub(super) fn tick(&mut self, core: &Core) {
        let node = &core.node;
        let (Some(cluster), Some(view)) = (&node.cluster, core.cluster.cluster_view()) else {
            return;
        };
        let Some(configured) = cluster.settings.get().configured_users.clone() else {
            return;
        };
        // An outdated log could hide a command that is newer than the edit.
        if !view.is_current || node.uptime_ms() < self.next_proposal_ms {
            return;
        }
        self.next_proposal_ms = node.uptime_ms() + PROPOSAL_INTERVAL_MS;
        let stored = view.topology.settings();
        let settle = || configured_users::update(node, |it| it.clone_from(&configured));
        let record = match configured_users::read(&core.params) {
            Ok(Some(record)) => record,
            // Nothing is known to be an edit, but a password must close a deployment that is open.
            Ok(None) => Record {
                latest: configured.without_default_password(),
                ..Record::default()
            },
            Err(error) => {
                warn!(%error, "Cannot tell which users were edited; the cluster-wide ones stay in effect");
                return settle();
            }
        };
        let mut current = Definitions::clone(&configured);
        for earlier in &record.earlier {
            current = current.superseded(earlier, &record.latest);
        }
        let mut edited = configured.edited_since(&record.latest);
        edited.retain(|key| stored.get(key).is_some());
        let update = merge(node, &current, &record.latest, stored, edited.iter());
        if !update.entries.is_empty() {
            for setting in update.entries.keys() {
                info!(%setting, "Applying an edit of the configuration to all nodes");
            }
            return node.propose(Change::Settings(update));
        }
        for setting in edited {
            // ACL LOAD would change nothing if the edit is in effect.
            let is_in_effect = |value| {
                let loaded = configured.load(&record.latest, &setting, value);
                loaded.is_some_and(|it| Definitions::are_equivalent(&it, value))
            };
            if !stored.get(&setting).is_some_and(is_in_effect) {
                warn!(
                    %setting,
                    "A cluster-wide setting overrides the edited configuration; change it with ACL SETUSER, ACL DELUSER or CONFIG SET requirepass"
                );
            }
        }
        settle();
    }
}

/// Returns the update for the edits that change a stored value. It is empty if they conflict with other users or roles.
fn merge<'a>(
    node: &Node,
    configured: &Definitions,
    before: &Definitions,
    stored: &Settings,
    edited: impl Iterator<Item = &'a SettingKey>,
) -> SettingsUpdate {
    let merged = Vec::from_iter(edited.filter_map(|key| {
        let current = stored.get(key)?;
        let merged = configured.merge(before, key, current);
        (!Definitions::are_equivalent(&merged, current)).then_some((key, merged))
    }));
    let defaults = Defaults::from_params(&node.params(), table::index());
    let mut acl = AclSnapshot::clone(&node.accounts.acl());
    let failures = acl.overlay(merged.iter().map(|(key, value)| (*key, value)), defaults);
    if !failures.is_empty() {
        return SettingsUpdate::default();
    }
    let keys = merged.iter().map(|(key, _)| SettingKey::clone(key));
    define(&acl, keys, stored, defaults).unwrap_or_default()
}
