//! The ACL command. The rules themselves are implemented in `almandine_acl`.

mod entries;
mod query;
mod roles;
mod store;
mod users;

use almandine_acl::member::MEMBER_USER;
use almandine_acl::{AclSnapshot, ChangeError, User};
use almandine_catalog::CommandError;

pub use self::entries::COMMANDS;
pub(super) use self::roles::remove_roles;
pub(super) use self::users::remove_users;
use super::{NodeCall, client};
use crate::clients::Peer;

/// Builds the error reply for a failed ACL SETUSER or ACL SETROLE.
pub(super) fn change_error(command: &str, error: ChangeError) -> CommandError {
    match error {
        ChangeError::Name(reason) => CommandError::text(format!("ERR {reason}")),
        ChangeError::UnclosedSelector(word) => CommandError::quoting(
            "ERR Unmatched parenthesis in acl selector starting at '",
            &word,
            "'.",
        ),
        ChangeError::Rule(rule, error) => CommandError::quoting(
            &format!("ERR Error in ACL {command} modifier '"),
            &rule,
            &format!("': {error}"),
        ),
    }
}

/// Disconnects clients whose user was deleted or no longer permits their subscriptions or MONITOR.
pub(super) fn disconnect_unauthorized(call: &mut NodeCall<'_>, acl: &AclSnapshot) {
    for client in call.services.clients().all() {
        let profile = client.profile().clone();
        // The link to the primary is exempt from ACL checks, and so are members. Unlike an ACL user of the same name, a
        // member can neither subscribe nor monitor.
        let is_member =
            profile.user == MEMBER_USER && !profile.is_subscribed() && !profile.is_monitor;
        if profile.peer == Peer::Primary || is_member {
            continue;
        }
        let user = acl.user(&profile.user);
        let is_allowed =
            user.is_some_and(|user| !profile.is_monitor || user.may_call(&[b"monitor"]));
        let may_subscribe = |user: &User, kind, name: &[u8]| {
            let user = acl.current_version_of(user);
            user.is_some_and(|user| user.may_access_channel(kind, name))
        };
        if !is_allowed
            || !call
                .registries
                .pubsub
                .borrow()
                .all(client.id, may_subscribe)
        {
            client::disconnect(call, &client);
        }
    }
}
