//! The Sentinel port: reports the group's primary and replicas and publishes changes.
//!
//! ```text
//!   requests ──▶ lib.rs ──▶ table.rs ─┬─▶ group.rs, control.rs, general.rs ──▶ replies, records.rs
//!                                     └─▶ an empty keyspace (`Engine`): AUTH, HELLO, CLIENT, PING, subscriptions
//!   ClusterView ──▶ group_view.rs ── old and new ──▶ events.rs ──▶ subscribers
//! ```
//!
//! The port acts as a separate server, with separate connections, password and counters. Its commands are not available
//! on the data port.
//!
//! Architecture invariant: this crate has no socket or thread. The Sentinel actor owns those.

mod audit;
mod auth;
mod control;
mod events;
mod general;
mod group;
mod group_view;
mod records;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use almandine_acl::Login;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError, Run, Traits, index};
use almandine_engine::clients::Client;
use almandine_engine::clients::session::Session;
use almandine_engine::cluster::{Cluster, ClusterView};
use almandine_engine::commands;
use almandine_engine::execution::requests::dispatch::apply_reply_mode;
use almandine_engine::execution::{Engine, Requests, Stop};
use almandine_engine::node::Node;
use almandine_engine::registries::Delivery;
use almandine_protocol::Reply;
use almandine_resources::moment::{Moment, now_ms};

use self::group::{PortContext, ip_of};
use self::group_view::{GroupView, LocalState};
use self::records::RecordBuilder;
use self::table::{Entry, Found};

/// With at least this many voters, the port closes when the node cannot reach a quorum. A smaller group loses its
/// quorum with any failure, so its ports stay open.
const QUORUM_MIN_VOTERS: usize = 3;
/// Time after startup that a lone node waits for the peers listed in `cluster-seeds`. Otherwise it would report itself
/// as primary just before it becomes a replica.
const SEED_WAIT_MS: u64 = 3000;

/// The server behind a Sentinel port.
pub struct Port {
    /// The data node and its parameters as of the last refresh.
    data_node: Arc<Node>,
    params: Arc<Params>,
    /// The keyless node that serves the port.
    node: Arc<Node>,
    engine: Engine,
    /// The view last published to subscribers; `None` before the first refresh or without a group.
    group_view: Option<GroupView>,
    /// Whether clients use TLS and are therefore given TLS ports.
    over_tls: bool,
}

/// A connection to the Sentinel port.
pub struct PortClient {
    session: Session,
    /// Whether the client may run admin commands: it has authenticated, or no password is set.
    is_trusted: bool,
    /// The user of the data node as which it has logged in. The Sentinel password counts as the default user's.
    user: Option<String>,
}

/// Placeholder entry that represents Sentinel-only commands in a [`NodeCall`].
static SENTINEL_COMMAND: commands::Command = commands::Command {
    name: "sentinel",
    ..commands::Command::DEFAULTS
};

impl Port {
    /// Creates the Sentinel port of `data_node`, seeding its RNGs with `seed`.
    pub fn new(data_node: Arc<Node>, seed: u64) -> Port {
        let params = data_node.params();
        let cluster_view = data_node.cluster.as_ref().map(Cluster::cluster_view);
        // Clients identify a Sentinel by its run ID, so use the node ID.
        let id = cluster_view.map_or_else(
            || data_node.run_id.clone(),
            |cluster_view| cluster_view.myself.to_hex(),
        );
        let node = Arc::new(Node::for_sentinel_port(
            auth::port_params(&params),
            commands::table::index(),
            seed,
            id,
        ));
        Port {
            engine: Engine::new(node.clone(), Default::default(), seed),
            data_node,
            params,
            node,
            group_view: None,
            over_tls: false,
        }
    }

    /// Configures the port for TLS clients.
    #[must_use]
    pub fn over_tls(self) -> Port {
        Port {
            over_tls: true,
            ..self
        }
    }

    /// Returns the keyless node that holds the port's clients, ACL and counters.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns whether the Sentinel port or the data port requires a password.
    pub fn has_password(&self) -> bool {
        !self.data_node.accounts.acl().allows_anonymous()
            || !self.node.accounts.acl().allows_anonymous()
    }

    /// Refreshes the group view and queues events for subscribers; see [`Port::take_deliveries`].
    ///
    /// Returns whether the port should be open: the node is in a group and can reach a quorum. Clients move to another
    /// node only when a port is closed.
    pub fn refresh(&mut self) -> bool {
        self.refresh_params();
        let (group_view, cluster_view) = self.current_view().unzip();
        let is_authoritative =
            cluster_view.is_some_and(|cluster_view| self.is_authoritative(&cluster_view));
        let before = std::mem::replace(&mut self.group_view, group_view);
        if let (Some(before), Some(after)) = (&before, &self.group_view) {
            self.engine.start_batch(Moment::now());
            for event in events::between(before, after) {
                let (channel, message) = (event.channel.as_bytes(), event.message.as_bytes());
                self.engine.core.publish_locally(channel, message);
            }
        }
        is_authoritative
    }

    /// Builds the current view of the group.
    fn current_view(&self) -> Option<(GroupView, Arc<ClusterView>)> {
        let cluster = self.data_node.cluster.as_ref()?;
        let cluster_view = cluster.cluster_view();
        let local = LocalState {
            offset: self.data_node.journal.offset(),
            is_primary_link_up: self.data_node.replication.is_linked(),
            priority: self.params.replica_priority,
            over_tls: self.over_tls,
        };
        let group_view = GroupView::new(
            &self.params.replication_group,
            &cluster_view,
            &cluster.observations(),
            local,
            now_ms(),
        );
        let mut group_view = group_view?;
        if let Some(before) = &self.group_view {
            group_view.inherit_timestamps(before);
        }
        Some((group_view, cluster_view))
    }

    /// Returns whether this node's view of the group is known to be current, or was very recently.
    fn is_authoritative(&self, cluster_view: &ClusterView) -> bool {
        let Some(cluster) = &self.data_node.cluster else {
            return false;
        };
        let has_quorum = cluster_view.voters.voters.len() < QUORUM_MIN_VOTERS
            || cluster.detector.get().has_quorum;
        let uptime_ms = self.data_node.uptime_ms();
        let is_alone = cluster_view.topology.members().len() == 1;
        let awaits_seeds =
            is_alone && !self.params.cluster_seeds.is_empty() && uptime_ms < SEED_WAIT_MS;
        has_quorum
            && !awaits_seeds
            && (cluster_view.is_current || cluster.may_act_as_primary(uptime_ms))
    }

    /// Registers a new connection.
    pub fn add_client(&self, client: Arc<Client>) -> PortClient {
        self.node.clients.add(client.clone());
        PortClient {
            session: Session::new(client, Login::new(&self.node.accounts)),
            is_trusted: !self.has_password(),
            user: None,
        }
    }

    /// Unregisters a closed connection.
    pub fn remove_client(&mut self, client: &PortClient) {
        let id = client.session.id();
        self.engine.core.remove_client(id);
        self.node.clients.remove(id);
    }

    /// Takes the queued push messages.
    pub fn take_deliveries(&mut self) -> Vec<Delivery> {
        self.engine.core.take_deliveries()
    }

    /// Runs the single request in `requests`. Returns `false` if the connection must be closed.
    pub fn run(
        &mut self,
        requests: Requests<'_>,
        client: &mut PortClient,
        out: &mut Vec<u8>,
    ) -> bool {
        debug_assert_eq!(requests.len(), 1);
        let args = requests.args(0);
        self.refresh_params();
        let (start, mut stays_open) = (out.len(), true);
        // A reply says whether a login has succeeded, so CLIENT REPLY may discard it only at the end.
        let sets_mode =
            commands::table::resolve_entry(args).is_ok_and(|(_, it)| it.name == "client|reply");
        let mode = (!sets_mode).then(|| std::mem::take(&mut client.session.replies));
        match table::find(args) {
            Ok(Found::SentinelOnly(entry)) => {
                self.run_sentinel(entry, args, client, out);
                audit::report(&self.data_node, (entry, args), client, &out[start..]);
            }
            Ok(Found::Shared) if auth::has_credentials(args) => {
                self.authenticate(requests, client, out)
            }
            Ok(Found::Shared) => {
                let entry = commands::table::resolve_entry(args).ok().map(|it| it.1);
                // Libraries try commands that the port lacks, and continue only after the usual error.
                if entry.is_some_and(|it| !client.may_run(it)) {
                    self.reply_error(&NOAUTH, client, out);
                } else {
                    stays_open = self.run_shared(requests, &mut client.session, out);
                }
                if let Some(entry) = entry {
                    audit::report(&self.data_node, (entry, args), client, &out[start..]);
                }
            }
            Err(error) => self.reply_error(&error, client, out),
        }
        if let Some(mode) = mode {
            client.session.replies = mode;
            apply_reply_mode(&mut client.session, out, start);
        }
        stays_open
    }

    /// Runs a command that the data port also has.
    fn run_shared(
        &mut self,
        requests: Requests<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> bool {
        let now = Moment::now();
        self.engine.start_batch(now);
        let progress = self.engine.run(now.at, requests, 0, session, out);
        progress.stop != Stop::Closing
    }

    fn run_sentinel(
        &mut self,
        entry: &'static Entry,
        args: Args<'_>,
        client: &mut PortClient,
        out: &mut Vec<u8>,
    ) {
        if let Err(error) = check_allowed(entry, args, client) {
            return self.reply_error(&error, client, out);
        }
        let (Some((group_view, _)), Run::Node(handler) | Run::ContainerOr(handler, _)) =
            (self.current_view(), entry.run)
        else {
            return self.reply_error(&NO_GROUP, client, out);
        };
        let now = Moment::now();
        self.engine.start_batch(now);
        let local_ip = ip_of(&client.session.client.local);
        let local_ip = local_ip.map_or_else(String::new, |ip| ip.to_string());
        let context = PortContext {
            records: RecordBuilder {
                group_view: &group_view,
                local_ip: &local_ip,
                now_ms: now.ms,
                down_after_ms: self.params.cluster_node_timeout.max_ms(),
            },
            data_node: &self.data_node,
            params: &self.params,
            is_anonymous: client.is_anonymous(),
        };
        self.engine
            .core
            .run_unlisted(&SENTINEL_COMMAND, args, &mut client.session, out, |call| {
                handler(&context, call)
            });
    }

    fn reply_error(&mut self, error: &CommandError, client: &PortClient, out: &mut Vec<u8>) {
        Reply::new(out, client.session.version).error(error.text_bytes());
        self.engine.core.count_error(error);
    }
}

impl PortClient {
    /// Returns the client's registry entry.
    pub fn client(&self) -> &Arc<Client> {
        &self.session.client
    }

    pub fn is_authenticated(&self) -> bool {
        self.session.login.is_authenticated()
    }
}

const NOAUTH: CommandError = CommandError::new("NOAUTH Authentication required.");
/// Returned only for requests that were in flight when the port closed.
const NO_GROUP: CommandError = CommandError::new("ERR This node belongs to no group");

/// Checks arity, authentication and subscriber mode, in the same order as the data port.
fn check_allowed(entry: &Entry, args: Args<'_>, client: &PortClient) -> Result<(), CommandError> {
    index::check_arity(entry, args.len())?;
    let session = &client.session;
    if !session.login.is_authenticated() || !client.may_run(entry) {
        return Err(NOAUTH);
    }
    match session.is_subscriber() && !entry.traits.contains(Traits::FOR_SUBSCRIBERS) {
        true => Err(index::not_for_subscribers(entry.name)),
        false => Ok(()),
    }
}
