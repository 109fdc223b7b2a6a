//! The actors of an Almandine node: every socket, timer and thread around the engine.
//!
//! ```text
//!              run()
//!                │
//!  control   NodeActor ─── ConfigActor, ListenerActor
//!                │                          │ accepted sockets
//!  worker 0  ShardActor, ConnectionActor ...
//!  worker k              ConnectionActor ...   ── ExecuteBatches ──▶ ShardActor
//! ```
//!
//! Actors move messages and bytes. Commands are implemented in the engine, which the actors call on the command
//! thread. `actors/node/effects.rs` routes the engine's effects (requests for I/O or background work) to the actors
//! that carry them out.

pub mod actors;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::{Actor, System};
use almandine_acl::AclSnapshot;
use almandine_catalog::VERSION;
use almandine_catalog::params::{Fsync, Params};
use almandine_cluster::planted::Bug;
use almandine_engine::commands::{settings, table};
use almandine_engine::node::Node;
use almandine_tls::Credentials;
use tracing::{error, info};

use crate::actors::config::membership::Membership;
use crate::actors::listener::Sockets;
use crate::actors::node::NodeActor;
use crate::actors::node::transport::Transport;
use crate::actors::task;
use crate::actors::{http, sentinel, token};

/// Creates the node. Cluster-wide settings override `params` and `users`.
pub fn build_node(
    mut params: Params,
    mut users: AclSnapshot,
    seed: u64,
    membership: Option<&Membership>,
) -> Node {
    if Bug::UnsyncedDefault.is_planted() && !params.explicit.contains("appendfsync") {
        params.appendfsync = Fsync::EverySecond;
    }
    let configured_users = Arc::new(users.definitions());
    if let Some(membership) = membership {
        settings::apply_at_startup(membership.settings(), &mut params, &mut users);
    }
    let cluster_state = membership.map(|member| (member.cluster_view(&params), member.is_new()));
    let is_in_group = params.is_in_group();
    let node = Node::new(params, table::index(), seed);
    // A replication group is a single shard that clients use like a standalone server.
    let node = match cluster_state {
        Some((cluster_view, is_new)) if is_in_group => node.in_group(cluster_view, is_new),
        Some((cluster_view, is_new)) => node.in_cluster(cluster_view, is_new),
        None => node,
    };
    if let Some(cluster) = &node.cluster {
        cluster
            .settings
            .update(|it| it.configured_users = Some(configured_users));
    }
    node.with_users(users)
}

/// Runs a node until it shuts down.
///
/// `signals` is called on the control thread after the sockets are bound and before any client is served. The future it
/// returns runs concurrently with the node and may shut it down with [`Node::request_shutdown`].
///
/// # Errors
/// Fails if a certificate is invalid, a socket cannot be bound, another node has locked the data files, or the kernel
/// does not support the configured I/O backend.
pub fn run<S: Future<Output = ()> + 'static>(
    node: Arc<Node>,
    membership: Option<Membership>,
    signals: impl FnOnce() -> S,
) -> Result<ExitCode, String> {
    info!(
        "Almandine {VERSION} is starting, PID: {}, Redis version={}, mode={}, port={}",
        std::process::id(),
        node.params().redis_version,
        if node.mode().is_in_group() {
            "replication-group"
        } else {
            node.mode().name()
        },
        node.params().port,
    );
    load_certificates(&node)?;
    let token_source = load_token_keys(&node)?;
    let transport = Transport::choose(&node.params())?;
    node.uses_io_uring
        .store(transport.is_io_uring(), Ordering::Relaxed);
    let sockets = Sockets::bind(&node.params())?;
    sentinel::check(&node.params())?;
    let http = http::Sockets::bind(&node.params())?;
    let locked = node.file_locks.acquire_configured(&node.params());
    locked.map_err(|error| error.to_string())?;
    let runner = System::new();
    runner.block_on(async move {
        let signals = signals();
        NodeActor::new(node, (sockets, http), membership, token_source, transport).start();
        task::spawn(signals);
    });
    Ok(match runner.run_with_code() {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(1)),
        Err(error) => {
            error!(%error, "The control thread failed");
            ExitCode::FAILURE
        }
    })
}

/// Checks the TLS parameters without reading the files that they name.
///
/// # Errors
/// Fails if no file could make them work.
pub fn check_tls_parameters(params: &Params) -> Result<(), String> {
    Credentials::check_parameters(params)
        .map_err(|reason| format!("Failed to configure TLS. {reason}"))
}

/// Loads the TLS certificates and keys, if the node uses any.
///
/// # Errors
/// Fails if a file is unreadable or invalid.
pub fn load_certificates(node: &Node) -> Result<(), String> {
    let credentials = Credentials::load(&node.params());
    let credentials = credentials.map_err(|reason| format!("Failed to configure TLS. {reason}"))?;
    node.tls.replace(credentials);
    Ok(())
}

/// Loads the token issuer's keys as far as they are in a file, and returns where later ones come from.
///
/// # Errors
/// Fails if a file is unreadable or invalid.
pub fn load_token_keys(node: &Node) -> Result<Option<token::Source>, String> {
    let params = node.params();
    if !params.accepts_tokens() {
        return Ok(None);
    }
    let (source, keys) = token::Source::open(&params)?;
    node.tokens.replace_keys(keys);
    Ok(Some(source))
}
