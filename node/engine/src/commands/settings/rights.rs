//! ACL checks for a command that does the work of another, as CLUSTER SETTINGS does for CONFIG SET. The client must
//! also be allowed to run that command directly.

use almandine_acl::{Access, Context, Denial, Event, Permissions, Reason, Request};
use almandine_catalog::{Args, CommandError, CommandId, OwnedRequest, index};

use super::UNSUPPORTED;
use crate::commands::client::describe;
use crate::commands::{Command, CommandResult, NodeCall, table};

/// Resolves a nested request, subject to `rename-command`, and checks that the client may run it.
pub(super) fn admit(call: &NodeCall<'_>, args: Args<'_>) -> Result<&'static Command, CommandError> {
    let (id, command) = table::resolve_entry(args).map_err(|_| UNSUPPORTED)?;
    index::check_arity(command, args.len())?;
    check(call, id, args)?;
    Ok(command)
}

/// Checks that the client may run all of these keyless subcommands.
pub(in crate::commands) fn require(call: &NodeCall<'_>, names: &[&str]) -> CommandResult {
    names.iter().try_for_each(|name| {
        let id = table::index()
            .find_canonical(name.as_bytes())
            .ok_or(UNSUPPORTED)?;
        let words: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
        check(call, id, OwnedRequest::new(words.into_iter()).args())
    })
}

/// Whether the running command may use all keys of database 0 with these prefixes.
pub(in crate::commands) fn allows_prefixes(
    call: &NodeCall<'_>,
    prefixes: &[Vec<u8>],
    needed: Permissions,
) -> bool {
    let id = || table::index().find_canonical(call.command.name.as_bytes());
    call.session.login.access() == Access::Full
        || id().is_some_and(|id| {
            call.session.login.user().may_access_prefixes(
                &request(call, id, call.args),
                prefixes,
                needed,
            )
        })
}

pub(in crate::commands) fn require_prefixes(
    call: &NodeCall<'_>,
    prefixes: &[Vec<u8>],
    needed: Permissions,
) -> CommandResult {
    let denial = Denial {
        reason: Reason::Key,
        arg_index: 0,
    };
    allows_prefixes(call, prefixes, needed)
        .then_some(())
        .ok_or_else(|| deny(call, call.command, denial))
}

fn request<'a>(call: &NodeCall<'_>, id: CommandId, args: Args<'a>) -> Request<'a> {
    Request {
        id,
        args,
        db: call.db,
        db_count: call.dbs.count(),
    }
}

fn check(call: &NodeCall<'_>, id: CommandId, args: Args<'_>) -> CommandResult {
    call.session
        .login
        .user()
        .check(&request(call, id, args))
        .map_err(|denial| deny(call, table::entry(id), denial))
}

/// Records a denial in the ACL log, and returns the reply.
fn deny(call: &NodeCall<'_>, command: &Command, denial: Denial) -> CommandError {
    let (user, client) = (call.session.login.user(), &call.session.client);
    let bytes = call.args.from(0).map(<[u8]>::len).sum();
    let event = Event {
        reason: Some(denial.reason),
        context: if call.in_exec {
            Context::Multi
        } else {
            Context::TopLevel
        },
        object: command.name.into(),
        user: user.name.clone(),
        client: describe(client, &client.profile(), call.now_ms, bytes),
        at_ms: call.now_ms,
    };
    call.services
        .record_denial(event, (command.name, call.session.db), client);
    user.denial_error(denial, command)
}
