//! Reports clients' requests to the audit log. Logins and ACL denials are reported where they are decided.

use almandine_acl::Context;
use almandine_audit::{Event, Outcome, Record};
use almandine_catalog::{Args, CommandError, CommandId, Flags};

use crate::clients::session::Session;
use crate::commands::table;
use crate::execution::Core;
use crate::node::audit::context_name;

/// How far a request has come.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stage<'a> {
    Replied(&'a [u8]),
    Blocked,
    Unblocked(&'a [u8]),
    Rejected(&'a CommandError),
}

#[inline]
pub(super) fn is_watched(core: &Core, id: CommandId) -> bool {
    core.node.audit.policy.watches(id)
}

/// Reports a command that has replied.
#[inline]
pub(in crate::execution) fn report_if_watched(
    core: &Core,
    request: (CommandId, Args<'_>),
    session: &Session,
    context: Context,
    reply: &[u8],
) {
    if is_watched(core, request.0) {
        report(core, request, session, context, Stage::Replied(reply));
    }
}

#[cold]
pub(super) fn report(
    core: &Core,
    (id, args): (CommandId, Args<'_>),
    session: &Session,
    context: Context,
    stage: Stage<'_>,
) {
    // The AOF and the replication stream have no client.
    if session.id() == 0 {
        return;
    }
    let (command, audit) = (&table::index()[id], &core.node.audit);
    let record = || Record {
        command: Some(command.name),
        db: Some(session.db),
        context: context_name(context),
        ..session.client.audit_record()
    };
    if let Stage::Rejected(error) = stage {
        if error.code() == "NOAUTH" {
            return audit.add(|| Record {
                event: Event::Denial,
                user: None,
                result: Outcome::Denied,
                reason: Some("noauth".to_owned()),
                ..record()
            });
        }
        // Some checks precede that of the login, and their records would not be merged.
        if !session.login.is_authenticated() {
            return;
        }
    }
    if !is_watched(core, id) {
        return;
    }
    let record = match stage {
        Stage::Replied(reply) | Stage::Unblocked(reply) => record().with_reply(reply),
        Stage::Rejected(error) => record().with_reply(&[b"-", error.code().as_bytes()].concat()),
        Stage::Blocked => Record {
            result: Outcome::Waiting,
            ..record()
        },
    };
    let event = audit
        .policy
        .event(command, args, &session.login.user().name);
    match stage {
        // The denial has a record already. A script that has run can return any error.
        Stage::Rejected(error) if error.code() == "NOPERM" => {}
        Stage::Replied(reply)
            if reply.starts_with(b"-NOPERM") && !command.flags.contains(Flags::SCRIPT_RUNNER) => {}
        // The history has listed the request when it blocked.
        Stage::Unblocked(_) => {
            if let Some(event) = event {
                audit.add(|| Record { event, ..record }.with_request(command, args));
            }
        }
        _ => core.node.record_request((command, args), event, record),
    }
}
