//! The ACL command. The rules themselves are implemented in `crate::acl`.

mod ask;
mod entries;
mod roles;
mod store;
mod users;

use almandine_catalog::Fault;

pub use self::entries::COMMANDS;
use super::{Call, client};
use crate::acl::{AclSnapshot, ChangeError, User};
use crate::clients::Peer;

/// Builds the error reply for a failed ACL SETUSER or ACL SETROLE.
fn refusal(command: &str, error: ChangeError) -> Fault {
    match error {
        ChangeError::Name(reason) => Fault::text(format!("ERR {reason}")),
        ChangeError::Open(word) => Fault::quoting(
            "ERR Unmatched parenthesis in acl selector starting at '",
            &word,
            "'.",
        ),
        ChangeError::Rule(rule, error) => Fault::quoting(
            &format!("ERR Error in ACL {command} modifier '"),
            &rule,
            &format!("': {error}"),
        ),
    }
}

/// Disconnects clients whose user was deleted or no longer permits their subscriptions or MONITOR.
fn end_the_forbidden(call: &mut Call<'_>, users: &AclSnapshot) {
    for client in call.services.clients().all() {
        let profile = client.profile().clone();
        // The link to the primary is exempt from ACL checks.
        if profile.peer == Peer::Primary {
            continue;
        }
        let user = users.user(&profile.user);
        let is_allowed = user.is_some_and(|user| !profile.monitors || user.may_call(&[b"monitor"]));
        let may_hear = |user: &User, kind, name: &[u8]| {
            let user = users.same(user);
            user.is_some_and(|user| user.may_hear(kind, name))
        };
        if !is_allowed || !call.others.pubsub.borrow().all(client.id, may_hear) {
            client::end(call, &client);
        }
    }
}
