//! `REPLCONF rehearse CLUSTER:NODE [logins DIGESTS] capabilities yes`, with which a replica checks that it could
//! replicate from this node, and take its place. A standalone node has the name `-`.

use std::collections::BTreeSet;

use almandine_acl::member;
use almandine_catalog::CommandError;
use almandine_health::UserLogins;

use crate::commands::{CommandResult, NodeCall};

/// Keeps the reply within the size that a replica reads.
const LACKING_USERS_MAX: usize = 1000;

pub(super) fn answer(call: &mut NodeCall<'_>) -> CommandResult {
    let identity = call.cluster.cluster_view().map_or("-".to_owned(), |view| {
        format!("{}:{}", view.topology.cluster, view.myself)
    });
    if call.args.at(2) != identity.as_bytes() {
        return Err(CommandError::new("WRONGNODE Another node has this address"));
    }
    let user = call.session.login.user();
    if !user.is_unrestricted() && !user.may_call(&[b"psync", b"?", b"-1"]) {
        return Err(CommandError::new("NOPERM The user may not run PSYNC"));
    }
    let mut own = call.services.capabilities();
    // The comparison shows whether a password is right. A member's digests are keyed with the cluster secret.
    let may_list_users = user.name == member::MEMBER_USER || user.may_call(&[b"acl", b"list"]);
    if call.args.is(3, "logins") && (may_list_users || call.services.cluster().is_some()) {
        own.users = lacking_users(call, call.args.at(4));
    }
    if !may_list_users {
        own.users.iter_mut().for_each(|it| it.name.clear());
    }
    call.reply.bulk(&own.encode());
    Ok(())
}

/// Returns the users that a replica with these digests lacks. Their own digests stay here, because a user that may only
/// replicate could guess passwords against them.
fn lacking_users(call: &NodeCall<'_>, digests: &[u8]) -> Vec<UserLogins> {
    let digests = digests.as_chunks().0.iter();
    let digests = BTreeSet::from_iter(digests.map(|it| u64::from_be_bytes(*it)));
    // While the secret is being changed, the other node may use either value.
    let [own, accepted] = [
        call.params.cluster_secret.as_bytes(),
        member::accepted_secret(call.params),
    ]
    .map(|salt| {
        let mut users = call.services.logins(salt);
        users.retain(|it| !it.is_met_by(&digests));
        users
    });
    let mut lacking = std::cmp::min_by_key(own, accepted, Vec::len);
    lacking.truncate(LACKING_USERS_MAX);
    lacking.iter_mut().for_each(|it| it.logins.clear());
    lacking
}
