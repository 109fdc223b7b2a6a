//! Decides which nodes the bus admits, from the parameters, the users and the members' keys.
//!
//! A password protects the bus of a node that has no `cluster-secret`. The node then creates a key, stores it, and registers
//! it in the Raft log, in that order: a key that a crash could lose must not be the one that its peers expect.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_rt::task::spawn_blocking;
use almandine_acl::Protection;
use almandine_catalog::params::{Params, PasswordHash};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Change, MemberKey, Topology};
use almandine_engine::node::Node;
use tokio::sync::oneshot;
use tracing::warn;

use super::key_file::{self, KeyFile};
use crate::actors::bus::access::{Access, is_local};
use crate::actors::state_files;

const PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// A rolling restart rarely takes longer than this.
const EXEMPTION_WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// The inputs of the current rules.
struct Basis {
    params: Arc<Params>,
    acl_version: u64,
    topology: Arc<Topology>,
}

/// A write of the key file on another thread. It returns what the file then holds.
type Write = oneshot::Receiver<io::Result<Option<KeyFile>>>;

pub(super) struct BusGuard {
    access: Access,
    basis: Option<Basis>,
    /// Whether the cluster had members on other hosts at startup.
    has_remote_peers: bool,
    /// Present while a password protects the bus.
    key: Option<KeyFile>,
    /// The contents of the file.
    stored: Option<KeyFile>,
    write: Option<Write>,
    /// The secret that `key` shares with each public key. One costs as much as dozens of frames.
    shared_secrets: BTreeMap<[u8; 32], [u8; 32]>,
    next_write: Instant,
    next_proposal: Instant,
    next_warning: Instant,
}

impl BusGuard {
    /// `stored` is the key file that the node has started with.
    pub(super) fn new(
        node: &Node,
        myself: NodeId,
        topology: &Arc<Topology>,
        stored: Option<KeyFile>,
    ) -> BusGuard {
        let peers = topology
            .members()
            .iter()
            .filter(|(node, _)| **node != myself);
        let mut ips = peers.filter_map(|(_, member)| member.address.ip);
        let now = Instant::now();
        let mut guard = BusGuard {
            access: Access::default(),
            basis: None,
            has_remote_peers: ips.any(|ip| !is_local(ip)),
            key: stored.clone(),
            stored,
            write: None,
            shared_secrets: BTreeMap::new(),
            next_write: now,
            next_proposal: now,
            next_warning: now + EXEMPTION_WARNING_INTERVAL,
        };
        let params = node.params();
        let passwords = node.accounts.acl().member_passwords(&params);
        // The members that a new node imports from a nodes.conf have never been its peers on an open bus.
        if passwords.is_some() && node.cluster.as_ref().is_some_and(|it| it.is_new) {
            guard.key = Some(KeyFile::generate(BTreeSet::new()));
        }
        if passwords.as_ref().is_some_and(Vec::is_empty) && topology.members().len() == 1 {
            warn!(
                "No node can join this one, because no administrator has a password; set the same cluster-secret on all nodes"
            );
        }
        if passwords.is_none()
            && guard.has_remote_peers
            && Access::from_params(&params, false).is_protected
        {
            warn!(
                "Any host that reaches the cluster bus port ({}) can join this cluster. Set a password or a cluster-secret, which needs no restart (see docs/guides/change-secrets.md), or pass --cluster-secret '' if this is intended",
                params.bus_port()
            );
        }
        guard.refresh(node, myself, topology);
        guard
    }

    pub(super) fn access(&self) -> &Access {
        &self.access
    }

    /// Updates the rules and publishes them. Returns them if they have changed.
    pub(super) fn refresh(
        &mut self,
        node: &Node,
        myself: NodeId,
        topology: &Arc<Topology>,
    ) -> Option<Access> {
        let (params, acl_version) = (node.params(), node.accounts.version());
        let is_current = |it: &Basis| {
            Arc::ptr_eq(&it.params, &params)
                && it.acl_version == acl_version
                && Arc::ptr_eq(&it.topology, topology)
        };
        if self.basis.as_ref().is_some_and(is_current) {
            return None;
        }
        let passwords = node.accounts.acl().member_passwords(&params);
        if passwords.is_none() {
            self.key = None;
            self.shared_secrets.clear();
        }
        let access = Access {
            protection: passwords.map(|it| Arc::new(self.protection(it, myself, topology))),
            ..Access::from_params(&params, self.has_remote_peers)
        };
        self.basis = Some(Basis {
            params,
            acl_version,
            topology: topology.clone(),
        });
        if access == self.access {
            return None;
        }
        if let Some(cluster) = &node.cluster {
            cluster
                .config
                .update(|it| it.protection.clone_from(&access.protection));
        }
        self.access = access.clone();
        Some(access)
    }

    fn protection(
        &mut self,
        passwords: Vec<PasswordHash>,
        myself: NodeId,
        topology: &Topology,
    ) -> Protection {
        let peers = topology
            .members()
            .keys()
            .copied()
            .filter(|&it| it != myself);
        let key = self
            .key
            .get_or_insert_with(|| KeyFile::generate(peers.clone().collect()));
        let keys = topology.member_keys();
        let members = BTreeSet::from_iter(peers);
        let is_registered = keys.get(&myself) == Some(&key.public);
        // An exemption ends for good, or it would return when the member withdraws its key or joins again.
        key.earlier_members
            .retain(|it| members.contains(it) && !(is_registered && keys.contains_key(it)));
        let known = std::mem::take(&mut self.shared_secrets);
        let mut shared_secrets = BTreeMap::new();
        for (&peer, &public) in keys.iter().filter(|(peer, _)| **peer != myself) {
            let secret = known.get(&public.0).copied();
            if let Some(secret) = secret.or_else(|| key.shared_secret(public)) {
                self.shared_secrets.insert(public.0, secret);
                shared_secrets.insert(peer, secret);
            }
        }
        Protection {
            passwords,
            shared_secrets,
            exempt: key.earlier_members.clone(),
            members,
        }
    }

    /// Brings the key file up to date, off this thread.
    pub(super) fn store_key(&mut self, node: &Node) {
        if let Some(write) = &mut self.write {
            match write.try_recv() {
                Err(_) => return,
                Ok(Ok(stored)) => self.stored = stored,
                Ok(Err(error)) => {
                    warn!(%error, "Cannot store this node's key for the cluster bus; retrying");
                    self.next_write = Instant::now() + WRITE_INTERVAL;
                }
            }
            self.write = None;
        }
        if self.stored == self.key || Instant::now() < self.next_write {
            return;
        }
        let (path, key) = (key_file::path(&node.params()), self.key.clone());
        let (done, write) = oneshot::channel();
        self.write = Some(write);
        spawn_blocking(move || {
            let result = match &key {
                Some(key) => key.write(&path),
                None => state_files::remove(&path),
            };
            // The node may be shutting down.
            let _ = done.send(result.map(|()| key));
        });
    }

    /// Returns the change that puts this node's key into the log, or withdraws it, if one is due.
    pub(super) fn registration(&mut self, myself: NodeId, topology: &Topology) -> Option<Change> {
        let key: Option<MemberKey> = self.key.as_ref().map(|it| it.public);
        // A node that is alone leaves its log at the version of any cluster that it may join.
        let is_due = self.stored == self.key
            && topology.members().len() > 1
            && topology.member_keys().get(&myself) != key.as_ref();
        if !is_due || Instant::now() < self.next_proposal {
            return None;
        }
        self.next_proposal = Instant::now() + PROPOSAL_INTERVAL;
        Some(Change::SetMemberKey { node: myself, key })
    }

    pub(super) fn warn_of_exemptions(&mut self, topology: &Topology) {
        let exempt = self.access.protection.iter().flat_map(|it| &it.exempt);
        if exempt.clone().next().is_none() {
            self.next_warning = Instant::now() + EXEMPTION_WARNING_INTERVAL;
        }
        if Instant::now() < self.next_warning {
            return;
        }
        self.next_warning = Instant::now() + EXEMPTION_WARNING_INTERVAL;
        let members = Vec::from_iter(exempt.map(|&it| topology.label(it).to_string()));
        warn!(
            members = members.join(", "),
            "The cluster bus still admits these members without a password; start and upgrade all members with the same password, or remove them"
        );
    }
}
