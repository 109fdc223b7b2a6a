//! CLIENT KILL.

use almandine_acl::AclSnapshot;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::number;
use almandine_storage::Databases;

use super::filter::{Filter, parse_kind};
use crate::clients::{Client, Clients};
use crate::commands::{CommandResult, NodeCall};
use crate::registries::ClientRegistries;

pub(in crate::commands) fn kill(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() == 3 {
        let filter = Filter {
            addr: Some(call.args.at(2).to_vec()),
            ..Filter::default()
        };
        // The old `CLIENT KILL addr` form does not skip the calling client.
        if kill_matching(call, &filter, false) == 0 {
            return Err(CommandError::new("ERR No such client"));
        }
        call.reply.ok();
        return Ok(());
    }
    let (filter, skip_me) = parse_kill(call.args, &call.services.accounts().acl())?;
    let killed = kill_matching(call, &filter, skip_me);
    call.reply.length(killed);
    Ok(())
}

fn parse_kill(args: Args<'_>, acl: &AclSnapshot) -> Result<(Filter, bool), CommandError> {
    let (mut filter, mut skip_me, mut i) = (Filter::default(), true, 2);
    while i < args.len() {
        let value = args.get(i + 1).ok_or(CommandError::SYNTAX)?;
        if args.is(i, "id") {
            let id = number::parse_i64(value).filter(|id| *id > 0);
            filter.ids =
                vec![id.ok_or(CommandError::new("ERR client-id should be greater than 0"))?];
            filter.has_ids = true;
        } else if args.is(i, "maxage") {
            let age = number::parse_i64(value).ok_or(CommandError::new(
                "ERR maxage is not an integer or out of range",
            ))?;
            if age <= 0 {
                return Err(CommandError::new("ERR maxage should be greater than 0"));
            }
            filter.min_age_s = Some(age);
        } else if args.is(i, "type") {
            filter.kind = Some(parse_kind(value)?);
        } else if args.is(i, "addr") {
            filter.addr = Some(value.to_vec());
        } else if args.is(i, "laddr") {
            filter.laddr = Some(value.to_vec());
        } else if args.is(i, "user") {
            if acl.user(value).is_none() {
                return Err(CommandError::quoting("ERR No such user '", value, "'"));
            }
            filter.user = Some(value.to_vec());
        } else if args.is(i, "skipme") {
            skip_me = match value {
                yes if yes.eq_ignore_ascii_case(b"yes") => true,
                no if no.eq_ignore_ascii_case(b"no") => false,
                _ => return Err(CommandError::SYNTAX),
            };
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 2;
    }
    Ok((filter, skip_me))
}

fn kill_matching(call: &mut NodeCall<'_>, filter: &Filter, skip_me: bool) -> usize {
    let mut killed = 0;
    for client in call.services.clients().all() {
        let is_me = client.id == call.session.id();
        if (is_me && skip_me) || !filter.matches(&client, &client.profile(), call.now_ms) {
            continue;
        }
        killed += 1;
        disconnect(call, &client);
    }
    killed
}

/// Closes a connection. The calling client receives its reply first.
pub(in crate::commands) fn disconnect(call: &mut NodeCall<'_>, client: &Client) {
    if client.id == call.session.id() {
        call.session.closing = true;
    } else {
        client.kill();
        unregister(
            call.services.clients(),
            call.registries,
            call.dbs,
            client.id,
        );
    }
}

/// Unregisters a killed client at once, so that later commands cannot reach it before its thread closes the connection.
/// Its keys stay watched, because an in-flight EXEC must still fail if they change.
pub(crate) fn unregister(
    clients: &Clients,
    registries: &mut ClientRegistries,
    dbs: &mut Databases,
    id: u64,
) {
    clients.remove(id);
    registries.pubsub.borrow_mut().drop_client(id);
    if let Some(waiter) = registries.blocked.remove(id) {
        waiter.stop_waiting(dbs);
    }
}
