//! `REPLCONF rehearse CLUSTER:NODE [logins DIGESTS]`, with which a member checks that it could replicate from this
//! node, and take its place.

use std::sync::atomic::Ordering;

use almandine_acl::{User, member};
use almandine_catalog::CommandError;

use crate::commands::{CommandResult, NodeCall};
use crate::replication::demands::Demands;

pub(super) fn answer(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view().ok_or(CommandError::SYNTAX)?;
    let identity = format!("{}:{}", view.topology.cluster, view.myself);
    if call.args.at(2) != identity.as_bytes() {
        return Err(CommandError::new("WRONGNODE Another node has this address"));
    }
    let user = call.session.login.user();
    if !user.is_unrestricted() && !user.may_call(&[b"psync", b"?", b"-1"]) {
        return Err(CommandError::new("NOPERM The user may not run PSYNC"));
    }
    let mut demands = Demands::of(call.params);
    demands.clients = call.services.clients().direct().len();
    demands.builds_indexes = call.services.indexes().is_building.load(Ordering::Relaxed);
    if call.args.is(3, "logins") {
        let acl = call.services.accounts().acl();
        let clients = call.services.clients().all();
        let is_in_use = |user: &User, password| {
            let mut profiles = clients.iter().map(|client| client.profile());
            profiles.any(|it| it.password == Some(password) && it.user == user.name)
        };
        // While the secret is being changed, the other node may use either value.
        let [own, accepted] = [
            call.params.cluster_secret.as_bytes(),
            member::accepted_secret(call.params),
        ]
        .map(|salt| acl.count_lacking(call.args.at(4), salt, is_in_use));
        demands.lacking_users = own.min(accepted);
    }
    call.reply.simple(&demands.to_string());
    Ok(())
}
