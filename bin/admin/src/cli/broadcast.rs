//! `almandine cli --all`: runs one command on every node.

use anyhow::{Error, Result, ensure};

use super::format::Format;
use super::session::{Routing, Session};
use super::{STREAMING, Words, is_success, print};
use crate::client::Connector;
use crate::deployment::{Deployment, Role};
use crate::output;

/// Runs the command on one node after another, and returns whether it succeeded on all of them.
pub(super) fn run(
    connector: &Connector,
    db: Option<u32>,
    words: &Words,
    (only_primaries, format): (bool, Format),
) -> Result<bool> {
    words.check_supported()?;
    ensure!(
        !words.is_any(STREAMING),
        "this command never ends, so it cannot run with --all"
    );
    let deployment = Deployment::survey(connector, &connector.seed)?;
    let mut nodes = deployment.nodes;
    // The primary of a standalone replica may be the source of a migration.
    nodes.retain(|node| !node.is_foreign());
    nodes.retain(|node| !only_primaries || node.role == Role::Primary);
    ensure!(!nodes.is_empty(), "the deployment has no primary");
    let mut has_succeeded = true;
    for node in nodes {
        // The survey also notices if another node has taken the address of a member.
        let reply = node.info.map_err(Error::msg).and_then(|_| {
            let routing = Routing::Only(node.address.clone());
            Session::open(connector.clone(), db, routing)?.call(words.clone())
        });
        has_succeeded &= reply.as_ref().is_ok_and(is_success);
        match reply {
            Ok(reply) => print(&format.render_for(&node.address, &reply))?,
            Err(error) => output::error(&error),
        }
    }
    Ok(has_succeeded)
}
