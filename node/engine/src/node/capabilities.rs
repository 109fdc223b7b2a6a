//! Describes this node for the comparison of a primary with its possible successors, and states its promise.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use almandine_catalog::params::{self, AofDurability, Params, PasswordHash};
use almandine_cluster::topology::{AckMode, MirrorState, Site};
use almandine_cluster::view::Verdict;
use almandine_health::{Capabilities, Files, Promise, TierVitals, UserLogins};
use almandine_journal::replication::requirements;
use almandine_resources::moment::now_ms;

use super::Node;
use crate::cluster::Cluster;

impl Node {
    /// Returns the bytes that will count toward `maxmemory` once the backlog, which a full resync empties, has filled.
    pub(super) fn needed_memory(&self) -> u64 {
        let (used, exempt) = self.journal.used_and_exempt();
        let buffers = self.tier.as_ref().map_or(0, |it| it.store.buffer_memory());
        let (_, backlog) = self.journal.backlog();
        let unfilled = (self.params().repl_backlog_size).saturating_sub(backlog as u64);
        (used.saturating_sub(exempt + buffers) as u64).saturating_add(unfilled)
    }

    /// Returns the mode that the shard has or would have with this node as its primary.
    fn mode_as_primary(&self, params: &Params) -> params::AckMode {
        let Some(view) = self.cluster.as_ref().map(Cluster::cluster_view) else {
            return params.ack_mode;
        };
        // A durable shard stays durable under a primary that has not been told so.
        if view
            .own_shard()
            .is_some_and(|it| it.ack_mode == AckMode::Durable)
        {
            return params::AckMode::Durable;
        }
        match view.topology.has_chosen_async() && !params.has_explicit_ack_mode() {
            true => params::AckMode::Async,
            false => params.ack_mode,
        }
    }

    /// Returns what becomes of the writes that this node acknowledges.
    pub fn promise(&self) -> Promise {
        let params = self.params();
        let files = match params.durability() {
            AofDurability::Synced => Files::SyncedAof,
            AofDurability::Written => Files::Aof,
            AofDurability::Nothing if params.save.is_empty() => Files::Nothing,
            AofDurability::Nothing => Files::Snapshots,
        };
        match self.mode_as_primary(&params) {
            _ if self.cluster.is_none() => Promise::Standalone(files),
            _ if params.witness => Promise::Witness,
            params::AckMode::Durable => Promise::Durable(files),
            params::AckMode::Async => Promise::Async(files),
        }
    }

    /// Returns the capabilities without the users, whose digests depend on the receiver.
    pub fn capabilities(&self) -> Capabilities {
        let view = self.cluster.as_ref().map(Cluster::cluster_view);
        let mut params = Params::clone(&self.params());
        params.ack_mode = self.mode_as_primary(&params);
        let mut own = requirements::configured(&params);
        own.memory = (self.needed_memory(), self.memory_limit(&params));
        own.tier = self.tier.as_ref().map(|tier| TierVitals {
            usage: (tier.store.counters.live.get(), tier.store.capacity()),
            is_exhausted: tier.is_exhausted(),
            has_damage: self.has_damaged_values(),
        });
        own.clients.0 = self.clients.direct().len() as u64;
        own.forwarded_clients = params
            .has_endpoint()
            .then(|| (self.clients.count() as u64).saturating_sub(own.clients.0));
        own.time_ms = Some(now_ms());
        own.disk = self.rehearsals.disk();
        own.indexes = self.indexes.count.load(Relaxed);
        // A rebuild after loading is reported without a comparison.
        own.builds_indexes =
            self.indexes.is_building.load(Relaxed) && !self.indexes.is_rebuilding.load(Relaxed);
        let linked = self.replication.replicas().len() as u32;
        own.replicas = (linked, linked);
        if let Some((cluster, view)) = self.cluster.as_ref().zip(view) {
            let (settings, detector) = (cluster.settings.get(), cluster.detector.get());
            own.libraries = settings.own.and_then(|it| it.libraries);
            let unapplied = settings.unapplied.iter();
            own.unapplied = unapplied
                .map(|(key, it)| (key.to_string(), it.clone()))
                .collect();
            let shard = view.shard_id().into_iter();
            let members = shard.flat_map(|it| view.topology.replicas(it));
            let verdicts =
                Vec::from_iter(members.map(|(id, _)| Some(detector.peers.get(&id)?.verdict)));
            let up = verdicts
                .iter()
                .filter(|it| **it == Some(Verdict::Reachable));
            own.replicas = (linked.min(up.count() as u32), verdicts.len() as u32);
        }
        own
    }

    /// Returns the logins of this node's users, for a node that uses the same `salt`.
    pub fn logins(&self, salt: &[u8]) -> Vec<UserLogins> {
        let mut in_use: BTreeMap<Vec<u8>, Vec<PasswordHash>> = BTreeMap::new();
        for client in self.clients.all() {
            let profile = client.profile();
            let passwords = in_use.entry(profile.user.clone()).or_default();
            let unknown = profile.password.filter(|it| !passwords.contains(it));
            passwords.extend(unknown);
        }
        self.accounts.acl().logins(salt, |user, password| {
            (in_use.get(&user.name)).is_some_and(|it| it.contains(&password))
        })
    }

    /// Returns the capabilities for the other site, with the results of the last rehearsal.
    pub fn site_capabilities(&self, site: &Site) -> Capabilities {
        let latest = self.rehearsals.latest();
        let impairments = latest.defects.iter().filter(|it| it.kind.impairs_standby());
        let is_rebuilding = self.indexes.is_rebuilding.load(Relaxed);
        let poll_error = (self.cluster.as_ref()).and_then(|it| it.site.get().error.clone());
        let own = self.capabilities();
        Capabilities {
            users: self.logins(&site.login_salt()),
            builds_indexes: own.builds_indexes || is_rebuilding,
            impairments: impairments.map(|it| it.text.clone()).collect(),
            link_error: poll_error.or_else(|| latest.link_error.clone()),
            rehearsal: latest.number,
            lacks_data: !self.is_primary_with_data(site),
            ..own
        }
    }

    fn is_primary_with_data(&self, site: &Site) -> bool {
        let Some(view) = self.cluster.as_ref().map(Cluster::cluster_view) else {
            return false;
        };
        let pair = view.shard_id().and_then(|it| site.pairs.get(&it));
        let is_syncing = pair.is_none_or(|it| it.state == MirrorState::Syncing);
        view.topology.is_primary(view.myself)
            && !self.lacks_dataset()
            && !(site.is_standby() && is_syncing)
    }
}
