//! Reports executed commands to MONITOR clients and to client-side caching.

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_catalog::{Flags, Traits, keys};
use almandine_journal::replication::Upstream;
use almandine_protocol::quoting;

use crate::clients::session::TrackingMode;
use crate::commands::NodeCall;
use crate::execution::Caller;
use crate::scripting::Compound;
use crate::stats::commandlog;

/// The origin of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum Source {
    Client,
    Script,
    /// The replication stream.
    Primary,
}

/// Reports a command whose handler has run. MONITOR shows a script before the commands that it calls.
#[cold]
pub(in crate::execution) fn report(call: &mut NodeCall<'_>, caller: Caller) {
    if call.session.tracking != TrackingMode::Off && call.compound.is_none() {
        track_reads(call);
    }
    match caller {
        _ if matches!(call.compound, Some(Compound::Transaction(_))) => {}
        Caller::Client | Caller::Transaction => feed_monitors(call, Source::Client),
        Caller::Script => feed_monitors(call, Source::Script),
        Caller::Internal => {}
    }
}

/// Completes [`report`] once a transaction or script has run.
pub(super) fn finish_compound(call: &mut NodeCall<'_>, is_transaction: bool) {
    call.session.tracking.reset_caching();
    if is_transaction {
        feed_monitors(call, Source::Client);
    }
}

/// Sends an executed command to MONITOR clients. Skips administrative commands and redacts passwords.
#[cold]
pub(in crate::execution) fn feed_monitors(call: &mut NodeCall<'_>, source: Source) {
    if call.registries.outgoing.monitors.is_empty() || call.command.flags.contains(Flags::ADMIN) {
        return;
    }
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let client = &call.session.client;
    let (prefix, peer) = match client.is_unix() {
        true => ("unix:", client.peer.trim_end_matches(":0")),
        false => ("", client.peer.as_str()),
    };
    let mut head = String::new();
    let (seconds, micros, db) = (since.as_secs(), since.subsec_micros(), call.session.db);
    // Writing to a String cannot fail.
    let _ = match source {
        Source::Client => write!(head, "+{seconds}.{micros:06} [{db} {prefix}{peer}]"),
        Source::Script => write!(head, "+{seconds}.{micros:06} [{db} lua]"),
        Source::Primary => {
            let upstream = call.services.replication().upstream();
            let (host, port) = upstream.as_ref().map_or((Upstream::UNKNOWN, 0), |primary| {
                (&primary.host, primary.port)
            });
            match host.contains(':') {
                true => write!(head, "+{seconds}.{micros:06} [{db} [{host}]:{port}]"),
                false => write!(head, "+{seconds}.{micros:06} [{db} {host}:{port}]"),
            }
        }
    };
    let mut line = head.into_bytes();
    for word in commandlog::without_secrets(call.command, call.args) {
        line.push(b' ');
        quoting::quote(&mut line, word);
    }
    line.extend_from_slice(b"\r\n");
    let monitors: Vec<_> = call
        .registries
        .outgoing
        .monitors
        .clients()
        .cloned()
        .collect();
    for monitor in monitors {
        call.registries.outgoing.push(&monitor, &line);
    }
}

/// Records the keys that a command has read, if its client has tracking enabled.
#[cold]
fn track_reads(call: &mut NodeCall<'_>) {
    let (client, command) = (call.session.id(), call.command);
    if command.flags.contains(Flags::READONLY) && call.session.tracking.tracks_reads() {
        // A change that precedes this read must not end the tracking that it starts.
        call.signal_touched_keys();
        let (args, tracking) = (call.args, &mut call.registries.tracking);
        // If the keys cannot be extracted, the handler has rejected the request.
        let _ = keys::for_each(command, args, |key| {
            if let Some(key) = args.get(key.at) {
                tracking.track(client, key);
            }
        });
    }
    let is_queueing = call.in_exec || call.session.transaction.is_some();
    if !is_queueing && !command.traits.contains(Traits::KEEPS_CLIENT_CACHING) {
        call.session.tracking.reset_caching();
    }
}
