//! Asks the other site for its state: first the counterpart's primary, and if that cannot tell, another node.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use almandine_cluster::site::foreign::Fence;
use almandine_cluster::site::{Mismatch, PollResult, Report};
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{ExternalPrimary, PeerKind, PeerNode, Site};
use almandine_engine::cluster::{ClusterView, DrainState};
use almandine_engine::node::Node;
use almandine_protocol::Value;
use tokio::time::timeout;
use tracing::warn;

use super::foreign::{self, PollTarget};
use crate::actors::handshake::Handshakes;
use crate::actors::site_link::{self, Client, LOGIN_ADVICE, accept};

/// The limit for connecting, and again for a reply.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for a reply that may have all cluster-wide settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the users of a foreign source are read.
const USERS_INTERVAL_MS: u64 = 1000;

pub(super) struct Poller<'a> {
    node: &'a Node,
    handshakes: &'a Handshakes,
    /// The connections that this poll has used, and those of the previous one.
    used: BTreeMap<ExternalPrimary, Client>,
    idle: BTreeMap<ExternalPrimary, Client>,
    /// Selects the other node. It advances when that fails.
    turn: usize,
    users_due_ms: u64,
    /// The slotless nodes of a foreign cluster, and the result of the last change of its fence.
    idle_nodes: Vec<PeerNode>,
    fence: Option<Result<Fence, String>>,
    /// The nodes that this result covers. One that had failed then may return with its fence.
    fenced: Vec<PeerNode>,
    /// The node that has last rejected this one's login.
    denied_by: Option<ExternalPrimary>,
}

pub(super) fn mismatch(reason: Mismatch) -> io::Error {
    io::Error::other(reason.to_string())
}

impl<'a> Poller<'a> {
    pub(super) fn new(node: &'a Node, handshakes: &'a Handshakes) -> Poller<'a> {
        Poller {
            node,
            handshakes,
            used: BTreeMap::new(),
            idle: BTreeMap::new(),
            turn: 0,
            users_due_ms: 0,
            idle_nodes: Vec::new(),
            fence: None,
            fenced: Vec::new(),
            denied_by: None,
        }
    }

    pub(super) async fn poll(
        &mut self,
        view: &ClusterView,
        site: &Site,
    ) -> Result<PollResult, String> {
        self.idle = std::mem::take(&mut self.used);
        let counterpart = view
            .shard_id()
            .map_or(&[][..], |shard| site.counterpart(shard));
        let is_acting = self.node.is_acting_primary(view);
        if site.peer.is_foreign() && is_acting && !counterpart.is_empty() {
            self.update_fence(view, site, counterpart).await;
        }
        let mut poll_result = PollResult {
            at_ms: self.node.uptime_ms(),
            claim_version: site.next_claim_version(),
            fence: self.fence.clone(),
            ..PollResult::default()
        };
        let primary = counterpart.first().map(|node| &node.address);
        let mut result = Err("no address is known".to_owned());
        if let Some(primary) = primary {
            result = self
                .ask(view, site, (primary, PollTarget::Primary), &mut poll_result)
                .await;
        }
        let others: Vec<&ExternalPrimary> = match site.peer {
            PeerKind::Sentinel(_) => site.seeds.iter().collect(),
            _ => site
                .addresses()
                .filter(|&address| Some(address) != primary)
                .collect(),
        };
        if poll_result.shards.is_none() && !others.is_empty() {
            let other = others[self.turn % others.len()];
            result = result.or(self
                .ask(view, site, (other, PollTarget::Other), &mut poll_result)
                .await);
            self.turn += usize::from(poll_result.shards.is_none());
        }
        if poll_result.shards.is_some() {
            self.idle_nodes.clone_from(&poll_result.idle_nodes);
        }
        result.map(|()| poll_result)
    }

    async fn ask(
        &mut self,
        view: &ClusterView,
        site: &Site,
        (to, poll_target): (&ExternalPrimary, PollTarget),
        poll_result: &mut PollResult,
    ) -> Result<(), String> {
        let node = self.node;
        let params = node.params();
        if let (PeerKind::Sentinel(name), PollTarget::Other) = (&site.peer, poll_target) {
            return self.ask_sentinel(to, name, poll_result).await;
        }
        // Each node of Redis has its own users. Those of the first slot's owner count, and are copied before that slot.
        let has_first = |slots: &SlotSet| Slot::all().take(1).all(|first| slots.contains(first));
        let are_users_due = site.peer.is_foreign()
            && poll_target == PollTarget::Primary
            && node.is_acting_primary(view)
            && (poll_result.at_ms >= self.users_due_ms
                || site.switch.is_running()
                || !has_first(&site.synced_slots()));
        if are_users_due {
            self.users_due_ms = poll_result.at_ms + USERS_INTERVAL_MS;
        }
        let awaits_settings = site.is_standby()
            && site.copied_revision.is_none()
            && matches!(site.peer, PeerKind::Almandine(_));
        let read = async |client: &mut Client| {
            if site.peer.is_foreign() {
                foreign::read_server(client, site, (to, poll_target), poll_result).await?;
                let sample = poll_result.sample.as_ref();
                if are_users_due && sample.is_some_and(|sample| has_first(&sample.slots)) {
                    poll_result.users = Some(foreign::read_users(client).await?);
                }
                return Ok(());
            }
            let own = node.site_report(view).encode();
            let [reply] = client
                .pipeline([&[b"CLUSTER", b"SITELINK", b"REPORT", &own]])
                .await?;
            if site.peer == PeerKind::Unknown && is_foreign_reply(client, &reply).await {
                poll_result.kind = Some(foreign::identify(client, node.mode().is_cluster()).await?);
                return Ok(());
            }
            let report = accept(reply)?
                .bytes()
                .and_then(|bytes| Report::decode(bytes, &to.host, params.standby_tls));
            let report = report.ok_or_else(|| io::Error::other("its report is invalid"))?;
            report
                .check(&view.topology, node.mode().is_cluster())
                .map_err(mismatch)?;
            report.into_poll_result(site, view.counterpart(), poll_result);
            Ok(())
        };
        let limit = if awaits_settings {
            SETTINGS_TIMEOUT
        } else {
            TIMEOUT
        };
        self.exchange(to, &site_link::login(&params), limit, read)
            .await
    }

    async fn ask_sentinel(
        &mut self,
        to: &ExternalPrimary,
        name: &str,
        poll_result: &mut PollResult,
    ) -> Result<(), String> {
        let (node, params) = (self.node, self.node.params());
        let login = site_link::auth(
            params.standby_sentinel_user.as_bytes(),
            params.standby_sentinel_password.as_bytes(),
        );
        let read = async |client: &mut Client| match node.mode().is_cluster() {
            true => Err(mismatch(Mismatch::Mode)),
            false => foreign::read_sentinel(client, name, poll_result).await,
        };
        let advice = "(check standby-sentinel-user and standby-sentinel-password)";
        let result = self.exchange(to, &login, TIMEOUT, read).await;
        result.map_err(|error| error.replace(LOGIN_ADVICE, advice))
    }

    /// Returns the epoch of an active site that has just rejected this node's login. The password may have changed
    /// there after a promotion.
    pub(super) async fn ask_epoch(&mut self, view: &ClusterView, site: &Site) -> Option<u64> {
        let to = self.denied_by.take().filter(|_| !site.is_standby())?;
        let (cluster, paired) = (view.topology.cluster.to_hex(), site.paired_ms.to_string());
        let request = ["CLUSTER", "SITEEPOCH", &cluster, &paired].map(str::as_bytes);
        let ask = async {
            let mut client = Client::open(self.node, self.handshakes, &to, &[]).await?;
            client.call(&request).await
        };
        let reply = timeout(TIMEOUT, ask).await.ok()?.ok()?;
        reply.integer()?.try_into().ok()
    }

    /// Brings the counterpart's nodes, and those that could receive its slots, into the state that the switch needs.
    async fn update_fence(&mut self, view: &ClusterView, site: &Site, counterpart: &[PeerNode]) {
        // A node that restarts loses its fence, so that is renewed until the shard has confirmed.
        let nodes = [counterpart, &self.idle_nodes].concat();
        let renews = view.drain_state() == Some(DrainState::Unconfirmed) || nodes != self.fenced;
        if let Some(fence) =
            Fence::needed(site).filter(|&fence| renews || self.fence != Some(Ok(fence)))
        {
            self.set_fence(fence, counterpart).await;
        }
    }

    /// Undoes an aborted switch of a pairing that has ended since, and returns whether that is done.
    pub(super) async fn lift_fence(&mut self, number: u64, counterpart: &[PeerNode]) -> bool {
        let lifted = Fence::Lifted(number);
        if self.fence != Some(Ok(lifted)) {
            self.set_fence(lifted, counterpart).await;
        }
        self.fence == Some(Ok(lifted))
    }

    async fn set_fence(&mut self, fence: Fence, counterpart: &[PeerNode]) {
        let nodes = [counterpart, &self.idle_nodes].concat();
        let params = self.node.params();
        let mut result = Ok(fence);
        for (at, peer) in nodes.iter().enumerate().filter(|(_, peer)| !peer.is_failed) {
            let is_replica = (1..counterpart.len()).contains(&at);
            let set =
                async |client: &mut Client| foreign::set_fence(client, fence, is_replica).await;
            let set = self
                .exchange(&peer.address, &site_link::login(&params), TIMEOUT, set)
                .await;
            result = set.and(result);
        }
        if let (Fence::Lifted(_), Err(reason), false) =
            (fence, &result, self.fence.as_ref() == Some(&result))
        {
            warn!(
                reason,
                "Cannot restore min-replicas-to-write on a node of the source"
            );
        }
        self.fence = Some(result);
        self.fenced = nodes;
    }

    /// Runs `work` on a connection to `to`, which stays open unless it fails.
    async fn exchange(
        &mut self,
        to: &ExternalPrimary,
        login: &[&[u8]],
        limit: Duration,
        work: impl AsyncFnOnce(&mut Client) -> io::Result<()>,
    ) -> Result<(), String> {
        let attempt = async {
            let mut client = match self.used.remove(to).or_else(|| self.idle.remove(to)) {
                Some(client) => client,
                None => {
                    let open = Client::open(self.node, self.handshakes, to, login);
                    let opened = timeout(TIMEOUT, open).await;
                    if opened.is_err() && self.node.params().standby_tls {
                        return Err(io::Error::other(
                            "timed out; check that this port accepts TLS",
                        ));
                    }
                    opened??
                }
            };
            timeout(limit, work(&mut client)).await??;
            self.used.insert(to.clone(), client);
            Ok(())
        };
        let result: io::Result<()> = attempt.await;
        result.map_err(|error| {
            if error.kind() == io::ErrorKind::PermissionDenied {
                self.denied_by = Some(to.clone());
            }
            format!("{to}: {error}")
        })
    }
}

/// Whether the reply to CLUSTER SITELINK comes from another product. Redis 6 checks the permission first.
async fn is_foreign_reply(client: &mut Client, reply: &Value) -> bool {
    let text = reply
        .text()
        .filter(|_| reply.is_error())
        .unwrap_or_default()
        .to_lowercase();
    if text.starts_with("noperm") {
        let info = client.call(&[b"INFO", b"server"]).await.ok();
        return (info.and_then(|it| it.text()))
            .is_some_and(|it| !it.contains("almandine_version:"));
    }
    text.starts_with("err unknown") || text.contains("cluster support disabled")
}
