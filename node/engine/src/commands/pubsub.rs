//! Publish and subscribe: channels, patterns, shard channels.

use almandine_catalog::channels::Kind;
use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Channels, Fault, Flags, Group, KeyFlags, KeySpec, Traits};
use almandine_cluster::frame::Publish;
use almandine_protocol::Reply;
use almandine_storage::glob::Glob;

use super::help::help;
use super::{Call, Command, Outcome, Run};
use crate::clients::session::Replies;

fn subscribe(call: &mut Call<'_>) -> Outcome {
    add(call, Kind::Channel);
    Ok(())
}

fn psubscribe(call: &mut Call<'_>) -> Outcome {
    add(call, Kind::Pattern);
    Ok(())
}

/// Rejected in a transaction. Redis allows plain SUBSCRIBE there only for backward compatibility.
fn ssubscribe(call: &mut Call<'_>) -> Outcome {
    if call.in_exec {
        return Err(Fault::new(
            "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client",
        ));
    }
    add(call, Kind::Shard);
    Ok(())
}

fn unsubscribe(call: &mut Call<'_>) -> Outcome {
    take_away(call, Kind::Channel);
    Ok(())
}

fn punsubscribe(call: &mut Call<'_>) -> Outcome {
    take_away(call, Kind::Pattern);
    Ok(())
}

fn sunsubscribe(call: &mut Call<'_>) -> Outcome {
    take_away(call, Kind::Shard);
    Ok(())
}

fn publish(call: &mut Call<'_>) -> Outcome {
    send(call, Kind::Channel)
}

fn spublish(call: &mut Call<'_>) -> Outcome {
    send(call, Kind::Shard)
}

fn send(call: &mut Call<'_>, kind: Kind) -> Outcome {
    let (channel, message) = (call.args.at(1), call.args.at(2));
    if call.cluster.cluster_view().is_some() && !call.cluster.shows_slots() {
        refuse_if_demoted(call)?;
    }
    let receivers = call.others.publish(kind, channel, message);
    let has_peers = call
        .cluster
        .cluster_view()
        .is_some_and(|view| view.topology.members().len() > 1);
    if has_peers && call.cluster.shows_slots() {
        // Session 0 is the replication stream of a primary on an older release, which has already broadcast the
        // message.
        if call.session.id() != 0 {
            call.session.has_published = true;
            call.others.outgoing.broadcast(Publish {
                is_shard: kind == Kind::Shard,
                channel: channel.to_vec(),
                message: message.to_vec(),
            });
        }
    } else if has_peers || call.services.replication().is_heard() {
        // The replicas of a group's new primary may not have connected yet.
        let words: Vec<&[u8]> = call.args.from(0).collect();
        call.changes.journal(&words);
    }
    call.reply.length(receivers);
    Ok(())
}

/// A replica of a group reaches only its own subscribers, so a client that has published while it was the primary must reconnect.
fn refuse_if_demoted(call: &mut Call<'_>) -> Outcome {
    if !call.services.replication().is_replica() {
        call.session.has_published = call.session.id() != 0;
    } else if call.session.has_published {
        call.session.closing = true;
        return Err(Fault::new("READONLY This node is no longer the primary."));
    }
    Ok(())
}

/// Subscribes to each name and confirms it with the updated subscription count.
fn add(call: &mut Call<'_>, kind: Kind) {
    for name in call.args.from(1) {
        let session = &mut *call.session;
        let (client, user) = (&session.client, session.login.user());
        let mut pubsub = call.others.pubsub.borrow_mut();
        pubsub.subscribe(client, user, session.version, kind, name);
        drop(pubsub);
        confirm(call, kind, true, Some(name));
    }
}

/// Unsubscribes from the given names, or from all of this kind if none are given. Always sends at least one
/// confirmation.
fn take_away(call: &mut Call<'_>, kind: Kind) {
    let id = call.session.id();
    if call.args.len() > 1 {
        for name in call.args.from(1) {
            call.others.pubsub.borrow_mut().unsubscribe(id, kind, name);
            confirm(call, kind, false, Some(name));
        }
        return;
    }
    let names = call.others.pubsub.borrow().names(id, kind);
    for name in &names {
        call.others.pubsub.borrow_mut().unsubscribe(id, kind, name);
        confirm(call, kind, false, Some(name));
    }
    if names.is_empty() {
        confirm(call, kind, false, None);
    }
}

fn confirm(call: &mut Call<'_>, kind: Kind, is_added: bool, name: Option<&[u8]>) {
    let counts = call.others.pubsub.borrow().counts(call.session.id());
    let [channels, patterns, shards] = counts;
    call.session.subscriptions = counts.iter().sum();
    call.session.client.profile().subscriptions = counts;
    let word = match (kind, is_added) {
        (Kind::Channel, true) => "subscribe",
        (Kind::Pattern, true) => "psubscribe",
        (Kind::Shard, true) => "ssubscribe",
        (Kind::Channel, false) => "unsubscribe",
        (Kind::Pattern, false) => "punsubscribe",
        (Kind::Shard, false) => "sunsubscribe",
    };
    let count = match kind {
        Kind::Shard => shards,
        Kind::Channel | Kind::Pattern => channels + patterns,
    };
    let write = |reply: &mut Reply<'_>| {
        reply.push(3);
        reply.bulk(word.as_bytes());
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.length(count);
    };
    // A confirmation is a message rather than a reply: CLIENT REPLY OFF and SKIP do not silence it.
    match call.session.replies {
        Replies::On | Replies::SkipNext => write(&mut call.reply),
        Replies::Off | Replies::SkipThis => {
            let version = call.session.version;
            write(&mut Reply::new(call.others.outgoing.own(), version));
        }
    }
}

fn pubsub_channels(call: &mut Call<'_>) -> Outcome {
    list_active(call, Kind::Channel)
}

fn pubsub_shardchannels(call: &mut Call<'_>) -> Outcome {
    list_active(call, Kind::Shard)
}

fn list_active(call: &mut Call<'_>, kind: Kind) -> Outcome {
    if call.args.len() > 3 {
        return Err(wrong_subcommand_syntax(call.args));
    }
    let (pattern, place, mut count) = (call.args.get(2).map(Glob::new), call.reply.reserve(), 0);
    for name in call.others.pubsub.borrow().active(kind) {
        if pattern.as_ref().is_none_or(|pattern| pattern.matches(name)) {
            call.reply.bulk(name);
            count += 1;
        }
    }
    call.reply.fill_array(place, count);
    Ok(())
}

fn pubsub_numsub(call: &mut Call<'_>) -> Outcome {
    count_listeners(call, Kind::Channel);
    Ok(())
}

fn pubsub_shardnumsub(call: &mut Call<'_>) -> Outcome {
    count_listeners(call, Kind::Shard);
    Ok(())
}

fn count_listeners(call: &mut Call<'_>, kind: Kind) {
    let names = call.args.from(2);
    call.reply.array(names.len() * 2);
    for name in names {
        call.reply.bulk(name);
        call.reply
            .length(call.others.pubsub.borrow().listener_count(kind, name));
    }
}

fn pubsub_numpat(call: &mut Call<'_>) -> Outcome {
    call.reply
        .length(call.others.pubsub.borrow().pattern_count());
    Ok(())
}

fn pubsub_help(call: &mut Call<'_>) -> Outcome {
    help(&mut call.reply, "PUBSUB", HELP);
    Ok(())
}

const HELP: &[(&str, &[&str])] = &[
    (
        "CHANNELS [<pattern>]",
        &["Return the currently active channels matching a <pattern> (default: '*')."],
    ),
    ("NUMPAT", &["Return number of subscriptions to patterns."]),
    (
        "NUMSUB [<channel> ...]",
        &[
            "Return the number of subscribers for the specified channels, excluding",
            "pattern subscriptions(default: no channels).",
        ],
    ),
    (
        "SHARDCHANNELS [<pattern>]",
        &["Return the currently active shard level channels matching a <pattern> (default: '*')."],
    ),
    (
        "SHARDNUMSUB [<shardchannel> ...]",
        &["Return the number of subscribers for the specified shard level channel(s)"],
    ),
];

pub static COMMANDS: &[Command] = &[
    Command {
        name: "psubscribe",
        arity: -2,
        flags: Flags::DENYOOM
            .union(Flags::LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        channels: Channels::Patterns,
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Listens to all channels that match patterns.",
        complexity: "O(N) where N is the number of patterns",
        args: "pattern:pattern...",
        traits: Traits::LIGHT.union(Traits::FOR_SUBSCRIBERS),
        run: Run::Shard(psubscribe),
        ..Command::PLAIN
    },
    Command {
        name: "publish",
        arity: 3,
        flags: Flags::FAST
            .union(Flags::LOADING)
            .union(Flags::MAY_REPLICATE)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        channels: Channels::First,
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Sends a message to a channel.",
        complexity: "O(N+M) where N is the number of subscribers and M the number of patterns",
        args: "channel message",
        traits: Traits::LIGHT,
        run: Run::Shard(publish),
        ..Command::PLAIN
    },
    Command {
        name: "pubsub",
        arity: -2,
        flags: Flags::empty(),
        group: Group::Pubsub,
        since: "2.8.0",
        summary: "Who listens to what.",
        complexity: "Depends on the subcommand.",
        run: Run::Container(&[
            Command {
                name: "pubsub|channels",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                group: Group::Pubsub,
                since: "2.8.0",
                summary: "Lists the channels with subscribers.",
                complexity: "O(N) where N is the number of channels",
                args: "[pattern:pattern]",
                run: Run::Shard(pubsub_channels),
                ..Command::PLAIN
            },
            Command {
                name: "pubsub|help",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                group: Group::Pubsub,
                since: "6.2.0",
                summary: "Lists the subcommands.",
                complexity: "O(1)",
                run: Run::Shard(pubsub_help),
                ..Command::PLAIN
            },
            Command {
                name: "pubsub|numpat",
                arity: 2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                group: Group::Pubsub,
                since: "2.8.0",
                summary: "Counts the subscribed patterns.",
                complexity: "O(1)",
                run: Run::Shard(pubsub_numpat),
                ..Command::PLAIN
            },
            Command {
                name: "pubsub|numsub",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                group: Group::Pubsub,
                since: "2.8.0",
                summary: "Counts the subscribers of channels.",
                complexity: "O(N) for N channels",
                args: "[channel...]",
                run: Run::Shard(pubsub_numsub),
                ..Command::PLAIN
            },
            Command {
                name: "pubsub|shardchannels",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                group: Group::Pubsub,
                since: "7.0.0",
                summary: "Lists the shard channels with subscribers.",
                complexity: "O(N) where N is the number of shard channels",
                args: "[pattern:pattern]",
                run: Run::Shard(pubsub_shardchannels),
                ..Command::PLAIN
            },
            Command {
                name: "pubsub|shardnumsub",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                group: Group::Pubsub,
                since: "7.0.0",
                summary: "Counts the subscribers of shard channels.",
                complexity: "O(N) for N shard channels",
                args: "[shardchannel...]",
                run: Run::Shard(pubsub_shardnumsub),
                ..Command::PLAIN
            },
        ]),
        ..Command::PLAIN
    },
    Command {
        name: "punsubscribe",
        arity: -1,
        flags: Flags::LOADING
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Stops listening to patterns.",
        complexity: "O(N) where N is the number of patterns",
        args: "[pattern:pattern...]",
        traits: Traits::LIGHT.union(Traits::FOR_SUBSCRIBERS),
        run: Run::Shard(punsubscribe),
        ..Command::PLAIN
    },
    Command {
        name: "spublish",
        arity: 3,
        flags: Flags::FAST
            .union(Flags::LOADING)
            .union(Flags::MAY_REPLICATE)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        keys: &[KeySpec::key(1, KeyFlags::NOT_KEY)],
        channels: Channels::First,
        group: Group::Pubsub,
        since: "7.0.0",
        summary: "Sends a message to a shard channel.",
        complexity: "O(N) where N is the number of subscribers",
        args: "shardchannel message",
        run: Run::Shard(spublish),
        ..Command::PLAIN
    },
    Command {
        name: "ssubscribe",
        arity: -2,
        flags: Flags::DENYOOM
            .union(Flags::LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        keys: &[KeySpec::keys(1, -1, KeyFlags::NOT_KEY)],
        channels: Channels::All,
        group: Group::Pubsub,
        since: "7.0.0",
        summary: "Listens to shard channels.",
        complexity: "O(N) where N is the number of channels",
        args: "shardchannel...",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Shard(ssubscribe),
        ..Command::PLAIN
    },
    Command {
        name: "subscribe",
        arity: -2,
        flags: Flags::DENYOOM
            .union(Flags::LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        channels: Channels::All,
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Listens to channels.",
        complexity: "O(N) where N is the number of channels",
        args: "channel...",
        traits: Traits::LIGHT.union(Traits::FOR_SUBSCRIBERS),
        run: Run::Shard(subscribe),
        ..Command::PLAIN
    },
    Command {
        name: "sunsubscribe",
        arity: -1,
        flags: Flags::LOADING
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        keys: &[KeySpec::keys(1, -1, KeyFlags::NOT_KEY)],
        group: Group::Pubsub,
        since: "7.0.0",
        summary: "Stops listening to shard channels.",
        complexity: "O(N) where N is the number of channels",
        args: "[shardchannel...]",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Shard(sunsubscribe),
        ..Command::PLAIN
    },
    Command {
        name: "unsubscribe",
        arity: -1,
        flags: Flags::LOADING
            .union(Flags::NOSCRIPT)
            .union(Flags::PUBSUB)
            .union(Flags::STALE),
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Stops listening to channels.",
        complexity: "O(N) where N is the number of channels",
        args: "[channel...]",
        traits: Traits::LIGHT.union(Traits::FOR_SUBSCRIBERS),
        run: Run::Shard(unsubscribe),
        ..Command::PLAIN
    },
];
