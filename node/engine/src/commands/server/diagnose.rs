//! DIAGNOSE: hot keys, big keys and slow clients. `almandine top` uses it, and the console shows the same data.

use almandine_catalog::{CommandError, Flags, Group};
use almandine_protocol::Reply;

use crate::commands::help;
use crate::commands::{ADMIN_FLAGS, Command, CommandResult, NodeCall, Run};
use crate::report::diagnosis::SlowClient;

fn text(reply: &mut Reply<'_>, field: &str, value: &[u8]) {
    reply.bulk(field.as_bytes());
    reply.bulk(value);
}

fn number(reply: &mut Reply<'_>, field: &str, value: usize) {
    reply.bulk(field.as_bytes());
    reply.length(value);
}

fn big_keys(call: &mut NodeCall<'_>) -> CommandResult {
    let (mut keys, percent) = call.stats.big_keys(call.dbs, call.now_ms);
    let (login, reply) = (&call.session.login, &mut call.reply);
    keys.retain(|key| login.user().may_read_in(key.db, &key.name));
    reply.map(2);
    number(reply, "scanned-percent", percent);
    reply.bulk(b"keys");
    reply.array(keys.len());
    for key in keys {
        reply.map(6);
        text(reply, "key", &key.name);
        number(reply, "db", key.db);
        text(reply, "type", key.size.kind.name().as_bytes());
        number(reply, "bytes", key.size.bytes);
        reply.bulk(b"elements");
        match key.size.elements {
            Some(elements) => reply.length(elements),
            None => reply.null(),
        }
        number(reply, "cold", key.size.is_cold.into());
    }
    Ok(())
}

fn hot_keys(call: &mut NodeCall<'_>) -> CommandResult {
    let mut keys = call.stats.sampled_keys(call.dbs);
    let (login, reply) = (&call.session.login, &mut call.reply);
    keys.retain(|key| login.user().may_read_in(key.db, &key.name));
    reply.array(keys.len());
    for key in keys {
        reply.map(5);
        text(reply, "key", &key.name);
        number(reply, "db", key.db);
        for (field, rate) in [
            ("calls-per-second", key.per_second.calls),
            ("cpu-us-per-second", key.per_second.micros),
            ("bytes-per-second", key.per_second.bytes),
        ] {
            number(reply, field, rate.ceil() as usize);
        }
    }
    Ok(())
}

fn clients(call: &mut NodeCall<'_>) -> CommandResult {
    if !call.session.login.user().may_call(&[b"client", b"list"]) {
        return Err(CommandError::new(
            "NOPERM DIAGNOSE CLIENTS also needs permission to run CLIENT LIST",
        ));
    }
    let (clients, reply) = (
        SlowClient::collect(call.services.clients()),
        &mut call.reply,
    );
    reply.array(clients.len());
    for client in clients {
        reply.map(7);
        number(reply, "id", client.id as usize);
        text(reply, "addr", client.address.as_bytes());
        text(reply, "name", &client.name);
        text(reply, "user", &client.user);
        text(reply, "type", client.kind.as_bytes());
        number(reply, "output-bytes", client.output_bytes as usize);
        number(reply, "input-bytes", client.input_bytes as usize);
    }
    Ok(())
}

const DEFAULTS: Command = Command {
    arity: 2,
    flags: ADMIN_FLAGS,
    group: Group::Server,
    since: "8.8.0",
    complexity: "O(1)",
    tips: &["nondeterministic_output"],
    ..Command::DEFAULTS
};

pub(super) const DIAGNOSE: Command = Command {
    name: "diagnose",
    arity: -2,
    group: Group::Server,
    since: "8.8.0",
    summary: "Groups the subcommands that find the causes of slowness.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "diagnose|bigkeys",
            summary: "Returns the largest keys found so far, and scans for them during the next 30 seconds.",
            run: Run::Node(big_keys),
            ..DEFAULTS
        },
        Command {
            name: "diagnose|clients",
            summary: "Returns the clients with the most unsent replies and unexecuted requests.",
            complexity: "O(N) with N clients",
            run: Run::Node(clients),
            ..DEFAULTS
        },
        Command {
            name: "diagnose|help",
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            tips: &[],
            run: Run::Node(help::reply),
            ..DEFAULTS
        },
        Command {
            name: "diagnose|hotkeys",
            summary: "Returns the keys with the most execution time, and samples commands during the next 30 seconds.",
            run: Run::Node(hot_keys),
            ..DEFAULTS
        },
    ]),
    ..Command::DEFAULTS
};
