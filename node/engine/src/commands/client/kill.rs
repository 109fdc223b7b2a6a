//! CLIENT KILL.

use std::sync::Arc;

use almandine_catalog::CommandError;
use almandine_storage::Databases;

use super::filter::Filter;
use crate::clients::{Client, Clients};
use crate::cluster::databases::home;
use crate::commands::{CommandResult, NodeCall};
use crate::registries::ClientRegistries;

const IDLE_IS_UNKNOWN: CommandError = CommandError::new(
    "ERR IDLE matches a client of the endpoint, whose activity only its entry node knows. Set the timeout parameter instead, \
     or add LADDR to select the clients of another port",
);
const STATE_IS_UNKNOWN: CommandError = CommandError::new(
    "ERR The filters match a client of the endpoint, which may have changed its state on the shard of a whole database. \
     Select clients by ID, ADDR, IP or NAME instead",
);

pub(in crate::commands) fn kill(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() == 3 {
        // The old `CLIENT KILL addr` form does not skip the calling client.
        let clients = matching(call, &Filter::of_address(call.args.at(2)), false);
        if clients.is_empty() {
            return Err(CommandError::new("ERR No such client"));
        }
        for client in &clients {
            disconnect(call, client);
        }
        call.reply.ok();
        return Ok(());
    }
    let filter = Filter::for_kill(call)?;
    let clients = matching(call, &filter, filter.skips_caller.unwrap_or(true));
    if clients.iter().any(|client| client.is_forwarded) {
        check_forwarded(&filter, call.dbs)?;
    }
    for client in &clients {
        disconnect(call, client);
    }
    call.reply.length(clients.len());
    Ok(())
}

/// Fails if the filter may select a client of the endpoint by mistake, because a primary sees only some of its traffic.
fn check_forwarded(filter: &Filter<'_>, dbs: &Databases) -> CommandResult {
    if filter.has_idle_time() {
        return Err(IDLE_IS_UNKNOWN);
    }
    // From its SELECT on, a client of a whole database may send nothing to this shard.
    let has_whole_database = (0..dbs.count()).any(|db| home(&dbs[db]).is_some());
    if has_whole_database && filter.may_match_stale_state() {
        return Err(STATE_IS_UNKNOWN);
    }
    Ok(())
}

fn matching(call: &NodeCall<'_>, filter: &Filter<'_>, skips_caller: bool) -> Vec<Arc<Client>> {
    let mut clients = call.services.clients().all();
    clients.retain(|client| {
        let is_skipped = skips_caller && client.id == call.session.id();
        !is_skipped && filter.matches(client, &client.profile(), call.now_ms)
    });
    clients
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
