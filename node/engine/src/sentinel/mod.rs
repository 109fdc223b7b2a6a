//! The Sentinel port: reports the group's primary and replicas and publishes changes.
//!
//! ```text
//!   requests ──▶ mod.rs ──▶ table.rs ─┬─▶ group.rs, control.rs, general.rs ──▶ replies, records.rs
//!                                     └─▶ a shard without keys: AUTH, HELLO, CLIENT, PING, subscriptions
//!   ClusterView ──▶ group_view.rs ── old and new ──▶ events.rs ──▶ subscribers
//! ```
//!
//! The port acts as a separate server, with separate connections, password and counters. Its commands are not available
//! on the data port.

mod control;
mod events;
mod general;
mod group;
mod group_view;
mod login;
mod records;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use almandine_catalog::channels::Kind;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, Fault, Flags, Traits, index};
use almandine_protocol::Reply;

use self::group::{PortContext, ip_of};
use self::group_view::{GroupView, Own};
use self::records::Reader;
use self::table::{Entry, Found};
use crate::acl::Login;
use crate::clients::Client;
use crate::clients::session::Session;
use crate::cluster::{Cluster, ClusterView};
use crate::commands::{self, Call};
use crate::node::Node;
use crate::others::Parcel;
use crate::process::moment::{Moment, now_ms};
use crate::replication::LinkState;
use crate::shard::{Requests, Shard, Stop};

/// Minimum number of voters at which the port is served only with a quorum.
const QUORUM_FROM: usize = 3;
/// Time after startup that a lone node waits for its seeds. Otherwise it would report itself as primary just before it
/// becomes a replica.
const LISTENS_MS: u64 = 3000;

/// The server behind a Sentinel port.
pub struct Port {
    /// The data node and its parameters as of the last refresh.
    data: Arc<Node>,
    params: Arc<Params>,
    /// The keyless node that serves the port.
    node: Arc<Node>,
    shard: Shard,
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
}

/// Placeholder entry that represents Sentinel-only commands in a [`Call`].
static OWN: commands::Command = commands::Command {
    name: "sentinel",
    ..commands::Command::PLAIN
};

impl Port {
    /// Creates the Sentinel port of `data_node`, seeding its RNGs with `seed`.
    pub fn new(data: Arc<Node>, seed: u64) -> Port {
        let params = data.params();
        let cluster_view = data.cluster.as_ref().map(Cluster::cluster_view);
        // Clients identify a Sentinel by its run ID, so use the node ID.
        let id = cluster_view.map_or_else(
            || data.run_id.clone(),
            |cluster_view| cluster_view.myself.to_hex(),
        );
        let node = Arc::new(Node::of_sentinel_port(
            login::params_of(&params),
            commands::table::index(),
            seed,
            id,
        ));
        Port {
            shard: Shard::new(node.clone(), Default::default(), seed),
            data,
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
        !self.data.accounts.acl().is_open() || !self.node.accounts.acl().is_open()
    }

    /// Refreshes the group view and queues events for subscribers; see [`Port::take_deliveries`].
    ///
    /// Returns whether the port should be open: the node is in a group and can reach a quorum. Clients move to another
    /// node only when a port is closed.
    pub fn look(&mut self) -> bool {
        self.follow_params();
        let (group_view, cluster_view) = self.see().unzip();
        let is_known = cluster_view.is_some_and(|cluster_view| self.may_tell(&cluster_view));
        let before = std::mem::replace(&mut self.group_view, group_view);
        if let (Some(before), Some(after)) = (&before, &self.group_view) {
            self.shard.begin(Moment::now());
            for event in events::between(before, after) {
                let (channel, message) = (event.channel.as_bytes(), event.message.as_bytes());
                self.shard.others.publish(Kind::Channel, channel, message);
            }
        }
        is_known
    }

    /// Builds the current view of the group.
    fn see(&self) -> Option<(GroupView, Arc<ClusterView>)> {
        let cluster = self.data.cluster.as_ref()?;
        let cluster_view = cluster.cluster_view();
        let own = Own {
            offset: self.data.journal.offset(),
            is_linked: {
                let upstream = self.data.replication.upstream();
                let state = upstream.as_ref().map(|upstream| upstream.state);
                state == Some(LinkState::Connected)
            },
            priority: self.params.replica_priority,
            over_tls: self.over_tls,
        };
        let group_view = GroupView::of(
            &self.params.replication_group,
            &cluster_view,
            &cluster.heard(),
            own,
            now_ms(),
        );
        let mut group_view = group_view?;
        if let Some(before) = &self.group_view {
            group_view.go_on_from(before);
        }
        Some((group_view, cluster_view))
    }

    /// Returns whether this node's view of the group is known to be current, or was very recently.
    fn may_tell(&self, cluster_view: &ClusterView) -> bool {
        let Some(cluster) = &self.data.cluster else {
            return false;
        };
        let may_decide =
            cluster_view.voters.voters.len() < QUORUM_FROM || cluster.heard().hears_majority;
        let uptime_ms = self.data.uptime_ms();
        let is_alone = cluster_view.topology.members().len() == 1;
        let listens = is_alone && !self.params.cluster_seeds.is_empty() && uptime_ms < LISTENS_MS;
        may_decide && !listens && (cluster_view.is_current || cluster.may_lead(uptime_ms))
    }

    /// Registers a new connection.
    pub fn admit(&self, client: Arc<Client>) -> PortClient {
        self.node.clients.add(client.clone());
        PortClient {
            session: Session::new(client, Login::new(&self.node.accounts)),
            is_trusted: !self.has_password(),
        }
    }

    /// Unregisters a closed connection.
    pub fn forget(&mut self, visitor: &PortClient) {
        let id = visitor.session.id();
        self.shard.forget(id);
        self.node.clients.remove(id);
    }

    /// Takes the queued push messages.
    pub fn take_parcels(&mut self) -> Vec<Parcel> {
        self.shard.take_parcels()
    }

    /// Runs the single request in `requests`. Returns `false` if the connection must be closed.
    pub fn run(
        &mut self,
        requests: Requests<'_>,
        visitor: &mut PortClient,
        out: &mut Vec<u8>,
    ) -> bool {
        debug_assert_eq!(requests.len(), 1);
        let args = requests.args(0);
        self.follow_params();
        match table::find(args) {
            Ok(Found::Own(entry)) => self.run_own(entry, args, visitor, out),
            Ok(Found::Shared) if login::names_user(args) => self.log_in(requests, visitor, out),
            Ok(Found::Shared) if changes(args) && !visitor.is_trusted => {
                self.refuse(&NO_PASSWORD, visitor, out);
            }
            Ok(Found::Shared) => return self.run_shared(requests, &mut visitor.session, out),
            Err(fault) => self.refuse(&fault, visitor, out),
        }
        true
    }

    /// Runs a command that the data port also has.
    fn run_shared(
        &mut self,
        requests: Requests<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> bool {
        let now = Moment::now();
        self.shard.begin(now);
        let progress = self.shard.run(now.at, requests, 0, session, out);
        progress.stop != Stop::Closing
    }

    fn run_own(
        &mut self,
        entry: &'static Entry,
        args: Args<'_>,
        visitor: &mut PortClient,
        out: &mut Vec<u8>,
    ) {
        if let Err(fault) = allow(entry, args, visitor) {
            return self.refuse(&fault, visitor, out);
        }
        let (Some((group_view, _)), Some(handler)) = (self.see(), entry.handler()) else {
            return self.refuse(&NO_GROUP, visitor, out);
        };
        let now = Moment::now();
        self.shard.begin(now);
        let here = ip_of(&visitor.session.client.local);
        let here = here.map_or_else(String::new, |ip| ip.to_string());
        let context = PortContext {
            reader: Reader {
                group_view: &group_view,
                here: &here,
                now_ms: now.ms,
                down_after_ms: self.params.cluster_node_timeout.max_ms(),
            },
            data: &self.data,
            params: &self.params,
        };
        let start = out.len();
        let mut call: Call<'_> = self.shard.call(&OWN, args, &mut visitor.session, out);
        if let Err(fault) = handler(&context, &mut call) {
            call.reply.rewind(start);
            call.reply.error(fault.text_bytes());
            call.stats.errors.count(fault.code());
        }
        self.shard.stats.commands.count_other();
        self.shard.silence(&mut visitor.session, out, start);
    }

    fn refuse(&mut self, fault: &Fault, visitor: &mut PortClient, out: &mut Vec<u8>) {
        let start = out.len();
        Reply::new(out, visitor.session.version).error(fault.text_bytes());
        self.shard.stats.errors.count(fault.code());
        self.shard.silence(&mut visitor.session, out, start);
    }
}

impl PortClient {
    /// Returns the client's registry entry.
    pub fn client(&self) -> &Arc<Client> {
        &self.session.client
    }

    pub fn is_authenticated(&self) -> bool {
        self.session.login.is_in()
    }
}

const NO_PASSWORD: Fault = Fault::new("NOAUTH Authentication required.");
/// Returned only for requests that were in flight when the port closed.
const NO_GROUP: Fault = Fault::new("ERR This node belongs to no group");

/// Returns whether a shared command is an admin command, which changes state or exposes other clients.
fn changes(args: Args<'_>) -> bool {
    let found = commands::table::index().resolve(args);
    found.is_ok_and(|id| commands::table::entry(id).flags.contains(Flags::ADMIN))
}

/// Checks arity, authentication and subscriber mode, in the same order as the data port.
fn allow(entry: &Entry, args: Args<'_>, visitor: &PortClient) -> Result<(), Fault> {
    index::check_arity(entry, args.len())?;
    let session = &visitor.session;
    if !session.login.is_in() || (entry.flags.contains(Flags::ADMIN) && !visitor.is_trusted) {
        return Err(NO_PASSWORD);
    }
    match session.is_subscriber() && !entry.traits.contains(Traits::FOR_SUBSCRIBERS) {
        true => Err(index::not_for_subscribers(entry.name)),
        false => Ok(()),
    }
}
