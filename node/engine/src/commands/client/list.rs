//! CLIENT LIST and CLIENT INFO.

use std::sync::atomic::Ordering;

use super::filter::Filter;
use crate::clients::{Client, Peer, Profile};
use crate::commands::{CommandResult, NodeCall, table};

pub(in crate::commands) fn info(call: &mut NodeCall<'_>) -> CommandResult {
    let client = &call.session.client;
    let argv_bytes = call.args.from(0).map(<[u8]>::len).sum();
    let line = describe(client, &client.profile(), call.now_ms, argv_bytes) + "\n";
    call.reply.verbatim(b"txt", line.as_bytes());
    Ok(())
}

pub(in crate::commands) fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let filter = Filter::for_list(call)?;
    let mut text = String::new();
    for client in call.services.clients().all() {
        let profile = client.profile();
        let is_skipped = filter.skips_caller == Some(true) && client.id == call.session.id();
        if !is_skipped && filter.matches(&client, &profile, call.now_ms) {
            let argv_bytes = match client.id == call.session.id() {
                true => call.args.from(0).map(<[u8]>::len).sum(),
                false => profile.blocked_memory,
            };
            text.push_str(&describe(&client, &profile, call.now_ms, argv_bytes));
            text.push('\n');
        }
    }
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

/// Formats a CLIENT LIST line without the newline. `argv_bytes` is the size of the client's current request.
pub(crate) fn describe(
    client: &Client,
    profile: &Profile,
    now_ms: i64,
    argv_bytes: usize,
) -> String {
    let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let last = client.last_command.load(Ordering::Relaxed);
    let command = table::index()
        .id_at(last as usize)
        .map_or("NULL", |id| table::entry(id).name);
    let (query, output) = (load(&client.query_buffer), load(&client.output_buffer));
    let total = client.memory(profile);
    let redirect = profile
        .tracking
        .map_or(-1, |tracking| tracking.redirect as i64);
    let [channels, patterns, shards] = profile.subscriptions;
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} ssub={shards} \
         multi={} watch={} qbuf={query} qbuf-free=0 argv-mem={argv_bytes} multi-mem={} rbs=0 rbp=0 obl={output} oll=0 omem={output} \
         tot-mem={total} events={} cmd={command} user={} redir={} resp={} lib-name={} lib-ver={} io-thread={} \
         tot-net-in={} tot-net-out={} tot-cmds={}",
        client.id,
        client.peer,
        client.local,
        client.fd.load(Ordering::Relaxed),
        String::from_utf8_lossy(&profile.name),
        (now_ms - client.created_ms).max(0) / 1000,
        (now_ms - client.active_ms.load(Ordering::Relaxed)).max(0) / 1000,
        flags(client, profile),
        profile.db,
        profile.multi.map_or(-1, |queued| queued as i64),
        profile.watched,
        profile.multi_memory,
        if output > 0 { "rw" } else { "r" },
        escape_control(&profile.user),
        redirect,
        profile.resp,
        String::from_utf8_lossy(&profile.lib_name),
        String::from_utf8_lossy(&profile.lib_ver),
        client.worker.load(Ordering::Relaxed),
        load(&client.bytes_in),
        load(&client.bytes_out),
        load(&client.commands),
    )
}

/// Escapes control characters in a user name, which could otherwise manipulate the operator's terminal.
fn escape_control(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(name);
    let escape = |ch: char| match ch.is_control() {
        true => ch.escape_default().collect(),
        false => String::from(ch),
    };
    text.chars().map(escape).collect()
}

/// Formats the `flags=` field; `N` means that no flag is set.
pub(super) fn flags(client: &Client, profile: &Profile) -> String {
    let letters = [
        (profile.is_monitor, 'O'),
        (profile.peer == Peer::Replica, 'S'),
        (profile.peer == Peer::Primary, 'M'),
        (profile.is_subscribed(), 'P'),
        (profile.multi.is_some(), 'x'),
        (profile.blocked, 'b'),
        (profile.tracking.is_some(), 't'),
        (
            profile
                .tracking
                .is_some_and(|tracking| tracking.is_redirect_broken),
            'R',
        ),
        (
            profile.tracking.is_some_and(|tracking| tracking.broadcast),
            'B',
        ),
        (client.is_unix(), 'U'),
        (profile.is_readonly, 'r'),
        (profile.no_evict, 'e'),
        (profile.no_touch, 'T'),
    ];
    let flags: String = letters
        .iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, letter)| *letter)
        .collect();
    if flags.is_empty() { "N".into() } else { flags }
}
