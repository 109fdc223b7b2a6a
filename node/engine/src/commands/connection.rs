//! Connection commands: authentication, protocol negotiation, database selection, PING, RESET and QUIT.

use almandine_acl::{Context, DEFAULT_USER, Event, Login};
use almandine_audit::Record;
use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::params::PasswordHash;
use almandine_catalog::{Acl, ArgNote, CommandError, Deprecated, Flags, Group, Secrets, Traits};
use almandine_forwarding::state::SubscriptionChange;
use almandine_protocol::{Version, number};
use almandine_token::resembles_token;

use super::{Command, CommandResult, NodeCall, Run, client, table};
use crate::clients::Profile;
use crate::clients::session::{ReplyMode, TrackingMode};
use crate::node::login::Presented;

fn auth(call: &mut NodeCall<'_>) -> CommandResult {
    let presented = Presented::in_request("auth", call.args).ok_or(CommandError::SYNTAX)?;
    if presented.name.is_none()
        && !presented.is_token(call.params)
        && call.services.accounts().acl().is_nopass(DEFAULT_USER)
    {
        return Err(CommandError::new(
            "ERR AUTH <password> called without any password configured for the default user. \
             Are you sure your configuration is correct?",
        ));
    }
    authenticate(call, presented)?;
    call.reply.ok();
    Ok(())
}

/// Authenticates the session, for AUTH and HELLO AUTH.
fn authenticate(call: &mut NodeCall<'_>, presented: Presented<'_>) -> CommandResult {
    let check = call.session.token_check.take();
    let check = check.filter(|check| check.token() == presented.password);
    let verdict = check.as_ref().and_then(|check| check.verdict());
    let attempt = presented.decide(
        &call.services.accounts().acl(),
        call.params,
        verdict,
        call.services.token_logins(),
    );
    call.services.audit().add(|| Record {
        command: Some(call.command.name),
        ..attempt.describe(call.session.client.audit_record())
    });
    let Some(user) = attempt.user() else {
        let name = presented.name.unwrap_or(DEFAULT_USER);
        let is_swapped = call.params.accepts_tokens() && resembles_token(name);
        record_auth_failure(call, if is_swapped { b"(token)" } else { name });
        return Err(CommandError::new(
            match call.in_exec && presented.is_token(call.params) {
                true => "ERR A token cannot log in inside a transaction",
                false => "WRONGPASS invalid username-password pair or user is disabled.",
            },
        ));
    };
    call.session.login.set_user(user.clone());
    let mut profile = call.session.client.profile();
    profile.user.clone_from(&user.name);
    profile.token = attempt.token().cloned();
    profile.password = profile
        .token
        .is_none()
        .then(|| PasswordHash::of(presented.password));
    Ok(())
}

/// Counts a failed authentication and adds it to the ACL log, without the password.
#[cold]
pub(super) fn record_auth_failure(call: &NodeCall<'_>, name: &[u8]) {
    let bytes = call.args.from(0).map(<[u8]>::len).sum();
    let client = &call.session.client;
    if let Some(id) = table::index().find_canonical(call.command.name.as_bytes()) {
        client.set_last_command(id);
    }
    let event = Event {
        reason: None,
        context: match call.in_exec {
            true => Context::Multi,
            false => Context::TopLevel,
        },
        object: call.args.at(0).to_vec(),
        user: name.to_vec(),
        client: client::describe(client, &client.profile(), call.now_ms, bytes),
        at_ms: call.now_ms,
    };
    call.services
        .accounts()
        .record_denial(event, call.params.acllog_max_len);
}

/// Handles HELLO. Changes nothing unless all options are valid.
fn hello(call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let version = match args.get(1) {
        None => call.session.version,
        Some(version) => match number::parse_i64(version) {
            Some(2) => Version::Resp2,
            Some(3) => Version::Resp3,
            Some(_) => return Err(CommandError::new("NOPROTO unsupported protocol version")),
            None => {
                return Err(CommandError::new(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        },
    };
    let (mut name, mut i) = (None, 2);
    while i < args.len() {
        match (args.get(i + 1), args.get(i + 2)) {
            (Some(_), Some(_)) if args.is(i, "auth") => i += 3,
            (Some(new_name), _) if args.is(i, "setname") => {
                client::check_name(new_name)?;
                (name, i) = (Some(new_name), i + 2);
            }
            _ => {
                let option = args.at(i);
                return Err(CommandError::quoting(
                    "ERR Syntax error in HELLO option '",
                    option,
                    "'",
                ));
            }
        }
    }
    if let Some(presented) = Presented::in_request("hello", args) {
        authenticate(call, presented)?;
    }
    if !call.session.login.is_authenticated() {
        return Err(CommandError::new(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        client::rename(call, name)?;
    }
    set_protocol(call, version);
    write_hello(call);
    Ok(())
}

/// Switches the protocol version, starting with the current reply.
fn set_protocol(call: &mut NodeCall<'_>, version: Version) {
    call.session.version = version;
    call.session.client.profile().resp = version.number();
    call.registries
        .pubsub
        .borrow_mut()
        .set_version(call.session.id(), version);
    call.reply.set_version(version);
}

/// Writes the HELLO reply. It identifies the server as Redis because clients select features by these fields.
fn write_hello(call: &mut NodeCall<'_>) {
    let (id, version) = (call.session.id() as i64, call.session.version);
    // As in Redis, the reply has no `role` field in Sentinel mode.
    let has_role = call.services.mode().has_role();
    // The endpoint sends all reads to the primary, so it reports no zone.
    let zone = Some(&call.params.availability_zone);
    let zone = zone.filter(|zone| !zone.is_empty() && call.session.forwarded.is_none());
    call.reply
        .map(6 + usize::from(has_role) + usize::from(zone.is_some()));
    for (name, value) in [
        ("server", "redis"),
        ("version", &call.params.redis_version.to_string()),
    ] {
        call.reply.bulk(name.as_bytes());
        call.reply.bulk(value.as_bytes());
    }
    call.reply.bulk(b"proto");
    call.reply.integer(version.number().into());
    call.reply.bulk(b"id");
    call.reply.integer(id);
    let role = match call.services.replication().is_replica() {
        true => "replica",
        false => "master",
    };
    let fields = [("mode", call.visible_mode().name()), ("role", role)];
    for (name, value) in fields.iter().take(1 + usize::from(has_role)) {
        call.reply.bulk(name.as_bytes());
        call.reply.bulk(value.as_bytes());
    }
    call.reply.bulk(b"modules");
    match has_role {
        true => super::server::reply_modules(&mut call.reply),
        // The Sentinel port has no data commands.
        false => call.reply.array(0),
    }
    if let Some(zone) = zone {
        call.reply.bulk(b"availability_zone");
        call.reply.bulk(zone.as_bytes());
    }
}

fn ping(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > 2 {
        return Err(CommandError::arity("ping"));
    }
    let message = call.args.get(1);
    if call.session.is_subscriber() {
        call.reply.array(2);
        call.reply.bulk(b"pong");
        call.reply.bulk(message.unwrap_or_default());
    } else {
        match message {
            None => call.reply.simple("PONG"),
            Some(message) => call.reply.bulk(message),
        }
    }
    Ok(())
}

fn echo(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.bulk(call.args.at(1));
    Ok(())
}

fn quit(call: &mut NodeCall<'_>) -> CommandResult {
    call.session.closing = true;
    call.reply.ok();
    Ok(())
}

/// Restores the state of a new connection, keeping only the client ID and the library name and version.
fn reset(call: &mut NodeCall<'_>) -> CommandResult {
    call.session.transaction = None;
    super::transactions::unwatch_all(call);
    let id = call.session.id();
    call.registries.pubsub.borrow_mut().drop_client(id);
    call.registries.tracking.disable(id);
    call.registries.outgoing.monitors.remove(id);
    call.session.tracking = TrackingMode::Off;
    call.session.subscriptions = 0;
    call.session
        .report_subscription(|| SubscriptionChange::Cleared);
    call.session.field_sets = None;
    call.session.replies = ReplyMode::On;
    (call.session.no_touch, call.session.no_evict) = (false, false);
    (call.session.is_readonly, call.session.is_asking) = (false, false);
    call.dbs.set_updates_lru_lfu(true);
    call.session.login = Login::new(call.services.accounts());
    call.session.db = 0;
    {
        let mut profile = call.session.client.profile();
        let Profile {
            lib_name, lib_ver, ..
        } = std::mem::take(&mut *profile);
        *profile = Profile {
            lib_name,
            lib_ver,
            follows_redirects: call.session.follows_redirects,
            ..Profile::initial()
        };
    }
    set_protocol(call, Version::Resp2);
    call.reply.simple("RESET");
    Ok(())
}

fn select(call: &mut NodeCall<'_>) -> CommandResult {
    let index = call.args.integer(1)?;
    if i32::try_from(index).is_err() {
        return Err(CommandError::new(
            "ERR value is out of range, value must between -2147483648 and 2147483647",
        ));
    }
    if index != 0 && call.services.mode().is_cluster() && call.dbs.count() == 1 {
        return Err(CommandError::new(
            "ERR SELECT is not allowed in cluster mode",
        ));
    }
    call.session.db = call.database(1)?;
    call.session.client.profile().db = call.session.db;
    call.reply.ok();
    Ok(())
}

const FAMILY: Command = Command {
    acl: Acl::CONNECTION,
    group: Group::Connection,
    since: "1.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "auth",
        arity: -2,
        flags: Flags::ALLOW_BUSY
            .union(Flags::FAST)
            .union(Flags::LOADING)
            .union(Flags::NO_AUTH)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        summary: "Authenticates the connection.",
        complexity: "O(N) where N is the length of the password",
        args: "[username] password",
        secrets: Secrets::All,
        notes: &[ArgNote::on("username").since("6.0.0")],
        run: Run::Node(auth),
        ..FAMILY
    },
    client::CLIENT,
    Command {
        name: "echo",
        arity: 2,
        flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
        summary: "Returns its argument.",
        args: "message",
        run: Run::Node(echo),
        ..FAMILY
    },
    Command {
        name: "hello",
        arity: -1,
        flags: Flags::ALLOW_BUSY
            .union(Flags::FAST)
            .union(Flags::LOADING)
            .union(Flags::NO_AUTH)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        since: "6.0.0",
        summary: "Selects the protocol version and optionally authenticates and names the connection.",
        args: "[arguments=(protover:integer [AUTH auth=(username password)] [SETNAME clientname])]",
        secrets: Secrets::AfterAuth,
        run: Run::Node(hello),
        ..FAMILY
    },
    Command {
        name: "ping",
        arity: -1,
        flags: Flags::FAST,
        summary: "Checks that the server is responding.",
        args: "[message]",
        traits: Traits::FOR_SUBSCRIBERS.union(Traits::HEALTH_CHECK),
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        run: Run::Node(ping),
        ..FAMILY
    },
    Command {
        name: "quit",
        arity: -1,
        flags: Flags::ALLOW_BUSY
            .union(Flags::FAST)
            .union(Flags::LOADING)
            .union(Flags::NO_AUTH)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        summary: "Closes the connection.",
        traits: Traits::NEVER_QUEUED.union(Traits::FOR_SUBSCRIBERS),
        deprecated: Deprecated::since("7.2.0", "just closing the connection"),
        run: Run::Node(quit),
        ..FAMILY
    },
    Command {
        name: "reset",
        arity: 1,
        flags: Flags::ALLOW_BUSY
            .union(Flags::FAST)
            .union(Flags::LOADING)
            .union(Flags::NO_AUTH)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        since: "6.2.0",
        summary: "Resets the connection to its initial state.",
        traits: Traits::NEVER_QUEUED.union(Traits::FOR_SUBSCRIBERS),
        run: Run::Node(reset),
        ..FAMILY
    },
    Command {
        name: "select",
        arity: 2,
        flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
        databases: DatabaseSpec::Selects,
        summary: "Selects the database for the connection.",
        args: "index:integer",
        run: Run::Node(select),
        ..FAMILY
    },
];
