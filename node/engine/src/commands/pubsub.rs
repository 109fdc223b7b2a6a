//! Publish and subscribe: channels, patterns, shard channels.

use crate::cluster::publish_queue::Publish;
use almandine_catalog::channels::Kind;
use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Cause, Channels, CommandError, Flags, Group, KeyFlags, KeySpec, Traits};
use almandine_forwarding::state::{Subscription, SubscriptionChange};
use almandine_protocol::Reply;
use almandine_resources::moment::steady_ms;
use almandine_storage::primitives::glob::{Glob, NameFilter};

use super::{Command, CommandResult, NodeCall, Run};
use crate::clients::session::ReplyMode;
use crate::cluster::ClusterView;
use crate::cluster::publish_queue::is_gap_notice;
use crate::commands::help;

fn subscribe(call: &mut NodeCall<'_>) -> CommandResult {
    add_subscriptions(call, Kind::Channel);
    Ok(())
}

fn psubscribe(call: &mut NodeCall<'_>) -> CommandResult {
    /// PUBLISH must not fail for another client's pattern, so the cost per byte of a channel is limited here.
    const RETRIED_MAX: usize = 256;
    if call
        .args
        .from(1)
        .any(|it| Glob::new(it).longest_retried_part() > RETRIED_MAX)
    {
        return Err(CommandError::text(format!(
            "ERR a pattern may have at most {RETRIED_MAX} bytes between a star and the next star or its end"
        )));
    }
    add_subscriptions(call, Kind::Pattern);
    Ok(())
}

/// Rejected in a transaction. Redis allows plain SUBSCRIBE there only for backward compatibility.
fn ssubscribe(call: &mut NodeCall<'_>) -> CommandResult {
    if call.in_exec {
        return Err(CommandError::new(
            "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client",
        ));
    }
    add_subscriptions(call, Kind::Shard);
    Ok(())
}

fn unsubscribe(call: &mut NodeCall<'_>) -> CommandResult {
    remove_subscriptions(call, Kind::Channel);
    Ok(())
}

fn punsubscribe(call: &mut NodeCall<'_>) -> CommandResult {
    remove_subscriptions(call, Kind::Pattern);
    Ok(())
}

fn sunsubscribe(call: &mut NodeCall<'_>) -> CommandResult {
    remove_subscriptions(call, Kind::Shard);
    Ok(())
}

fn publish(call: &mut NodeCall<'_>) -> CommandResult {
    send(call, Kind::Channel)
}

fn spublish(call: &mut NodeCall<'_>) -> CommandResult {
    send(call, Kind::Shard)
}

/// Returns the kind of channel if the command is PUBLISH or SPUBLISH.
#[inline]
pub(crate) fn published_kind(command: &Command) -> Option<Kind> {
    let kind = if command.keys.is_empty() {
        Kind::Channel
    } else {
        Kind::Shard
    };
    (command.channels == Channels::First).then_some(kind)
}

/// Whether the clients of the endpoint get a published message from another shard. They subscribe on all shards to
/// whatever can match an event, and only the home shard may pass on a message that reaches them all.
pub(crate) fn is_relayed_elsewhere(view: &ClusterView, kind: Kind) -> bool {
    kind == Kind::Channel && !view.is_home()
}

/// How a message reaches the subscribers of the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// From this node, or in a cluster from the home shard.
    Plain,
    /// From this shard, whose journal has the message.
    Journalled,
    /// From the home shard, although the other messages are journalled: this node is a replica or a spare.
    Delegated,
    /// The primary has delivered it, and sends it to this replica on the bus too.
    Done,
}

fn delivery(call: &NodeCall<'_>, kind: Kind) -> Delivery {
    let Some(view) = (call.cluster.cluster_mode_view()).filter(|_| kind == Kind::Channel) else {
        return Delivery::Plain;
    };
    let is_copy = view.topology.standby().is_some() || view.replicates_external();
    let has_slots = view.own_shard().is_some_and(|it| !it.slots.is_empty());
    match view.journals_messages() {
        // The primary may have learned first that messages are journalled.
        journals if call.origin.is_replay() && (journals || !is_copy) => Delivery::Done,
        true if has_slots && !call.services.replication().is_replica() => Delivery::Journalled,
        true if !is_copy => Delivery::Delegated,
        _ => Delivery::Plain,
    }
}

fn broadcast(call: &mut NodeCall<'_>, kind: Kind, is_delivered: bool) {
    call.session.has_published = true;
    let publish = Publish {
        is_shard: kind == Kind::Shard,
        channel: call.args.at(1).to_vec(),
        message: call.args.at(2).to_vec(),
        is_delivered,
    };
    if let Some(cluster) = call
        .services
        .cluster()
        .filter(|_| kind == Kind::Channel && !is_delivered)
    {
        cluster.publish_queue.delegate();
    }
    if !is_gap_notice(&publish) {
        call.registries.outgoing.broadcast(publish);
    }
}

fn send(call: &mut NodeCall<'_>, kind: Kind) -> CommandResult {
    let (channel, message) = (call.args.at(1), call.args.at(2));
    if call.cluster.cluster_view().is_some() && !call.cluster.is_cluster() {
        refuse_if_demoted(call)?;
    }
    let delivery = delivery(call, kind);
    let is_elsewhere = delivery != Delivery::Journalled
        && (call.cluster.cluster_view()).is_some_and(|view| is_relayed_elsewhere(view, kind));
    let receivers = match is_elsewhere {
        _ if delivery == Delivery::Done => 0,
        true => call.registries.publish_to_direct_clients(channel, message),
        false => call.registries.publish(kind, channel, message),
    };
    // The source has delivered the messages in its stream.
    if let Some(messages) = &mut call.registries.since_switch
        && !call.origin.is_replay()
    {
        messages.push(0, kind, channel, message);
    }
    call.registries.published += 1;
    // The offset orders a message only if the journal gets the message or its receipt.
    let mut is_journalled = call.session.forwarded.is_some();
    let has_peers = call
        .cluster
        .cluster_view()
        .is_some_and(|view| view.topology.members().len() > 1);
    let has_bus = has_peers && call.cluster.is_cluster();
    // Session 0 replays the primary's replication stream, and the primary has already broadcast the message.
    if has_bus && call.session.id() != 0 {
        broadcast(call, kind, delivery == Delivery::Journalled);
    }
    let has_replicas = has_peers || call.services.replication().has_recent_replicas();
    if delivery == Delivery::Journalled || (has_replicas && !has_bus) {
        // Without cluster mode, messages reach replicas through the replication stream. Propagate even if none is
        // connected: the replicas of a newly promoted primary may still be reconnecting.
        let words: Vec<&[u8]> = call.args.from(0).collect();
        match call.services.journal().is_disk_full() {
            // A message is delivered at most once, so it need not fail with the writes.
            true => call.changes.journal_unawaited(&words),
            false => call.changes.journal(&words),
        }
        is_journalled = true;
    }
    let is_delegated = delivery == Delivery::Delegated;
    if is_delegated {
        call.registries.relayed_ms = Some(steady_ms());
    }
    if (is_delegated || !is_elsewhere) && !call.origin.is_replay() && call.params.has_endpoint() {
        let (recent, offset) = (
            &mut call.registries.recent,
            call.services.journal().offset(),
        );
        match is_journalled && !is_delegated && call.changes.is_journalled() {
            true => recent.push(offset, kind, channel, message),
            false => recent.skip(offset),
        }
    }
    call.reply.length(receivers);
    Ok(())
}

/// Disconnects a client that published while this node was the primary of a replication group (Raft failover without
/// cluster mode), if the node is now a replica. Messages published on a replica reach only its local subscribers.
fn refuse_if_demoted(call: &mut NodeCall<'_>) -> CommandResult {
    if !call.services.replication().is_replica() {
        call.session.has_published = call.session.id() != 0;
    } else if call.session.has_published {
        call.session.closing = true;
        return Err(Cause::ReadOnly.error("This node is no longer the primary."));
    }
    Ok(())
}

/// Subscribes to each name and confirms it with the updated subscription count.
fn add_subscriptions(call: &mut NodeCall<'_>, kind: Kind) {
    for name in call.args.from(1) {
        let session = &mut *call.session;
        let (client, user) = (&session.client, session.login.user());
        let mut pubsub = call.registries.pubsub.borrow_mut();
        pubsub.subscribe(client, user, session.version, kind, name);
        drop(pubsub);
        confirm(call, kind, true, Some(name));
    }
}

/// Unsubscribes from the given names, or from all of this kind if none are given. Always sends at least one
/// confirmation.
fn remove_subscriptions(call: &mut NodeCall<'_>, kind: Kind) {
    let id = call.session.id();
    if call.args.len() > 1 {
        for name in call.args.from(1) {
            call.registries
                .pubsub
                .borrow_mut()
                .unsubscribe(id, kind, name);
            confirm(call, kind, false, Some(name));
        }
        return;
    }
    let names = call.registries.pubsub.borrow().names(id, kind);
    for name in &names {
        call.registries
            .pubsub
            .borrow_mut()
            .unsubscribe(id, kind, name);
        confirm(call, kind, false, Some(name));
    }
    if names.is_empty() {
        confirm(call, kind, false, None);
    }
}

fn confirm(call: &mut NodeCall<'_>, kind: Kind, is_added: bool, name: Option<&[u8]>) {
    let counts = call.registries.pubsub.borrow().counts(call.session.id());
    let [channels, patterns, shard_channels] = counts;
    call.session.subscriptions = counts.iter().sum();
    call.session.client.profile().subscriptions = counts;
    if let Some(name) = name {
        let change = if is_added {
            SubscriptionChange::Added
        } else {
            SubscriptionChange::Removed
        };
        call.session
            .report_subscription(|| change(Subscription::new(kind, name)));
    }
    let word = match (kind, is_added) {
        (Kind::Channel, true) => "subscribe",
        (Kind::Pattern, true) => "psubscribe",
        (Kind::Shard, true) => "ssubscribe",
        (Kind::Channel, false) => "unsubscribe",
        (Kind::Pattern, false) => "punsubscribe",
        (Kind::Shard, false) => "sunsubscribe",
    };
    let count = match kind {
        Kind::Shard => shard_channels,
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
        ReplyMode::On | ReplyMode::SkipNext => write(&mut call.reply),
        ReplyMode::Off | ReplyMode::SkipThis => {
            let version = call.session.version;
            write(&mut Reply::new(
                call.registries.outgoing.current_messages(),
                version,
            ));
        }
    }
}

fn pubsub_channels(call: &mut NodeCall<'_>) -> CommandResult {
    list_active(call, Kind::Channel)
}

fn pubsub_shardchannels(call: &mut NodeCall<'_>) -> CommandResult {
    list_active(call, Kind::Shard)
}

fn list_active(call: &mut NodeCall<'_>, kind: Kind) -> CommandResult {
    if call.args.len() > 3 {
        return Err(wrong_subcommand_syntax(call.args));
    }
    let (mut filter, header, mut count) =
        (NameFilter::new(call.args.get(2)), call.reply.reserve(), 0);
    for name in call.registries.pubsub.borrow().active(kind) {
        if filter.passes(name) {
            call.reply.bulk(name);
            count += 1;
        }
    }
    call.reply.fill_array(header, count);
    Ok(filter.finish()?)
}

fn pubsub_numsub(call: &mut NodeCall<'_>) -> CommandResult {
    count_subscribers(call, Kind::Channel);
    Ok(())
}

fn pubsub_shardnumsub(call: &mut NodeCall<'_>) -> CommandResult {
    count_subscribers(call, Kind::Shard);
    Ok(())
}

fn count_subscribers(call: &mut NodeCall<'_>, kind: Kind) {
    let names = call.args.from(2);
    call.reply.array(names.len() * 2);
    for name in names {
        call.reply.bulk(name);
        call.reply
            .length(call.registries.pubsub.borrow().listener_count(kind, name));
    }
}

fn pubsub_numpat(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply
        .length(call.registries.pubsub.borrow().pattern_count());
    Ok(())
}

const SUBSCRIPTION: Flags = super::NO_DATA_FLAGS.union(Flags::PUBSUB);

const FAMILY: Command = Command {
    group: Group::Pubsub,
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "psubscribe",
        arity: -2,
        flags: SUBSCRIPTION.union(Flags::DENYOOM),
        channels: Channels::Patterns,
        since: "2.0.0",
        summary: "Subscribes to the channels that match the given patterns.",
        complexity: "O(N) where N is the number of patterns",
        args: "pattern:pattern...",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(psubscribe),
        ..FAMILY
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
        since: "2.0.0",
        summary: "Sends a message to a channel.",
        complexity: "O(N+M) where N is the number of subscribers and M the number of patterns whose literal start and end fit the channel",
        args: "channel message",
        run: Run::Node(publish),
        ..FAMILY
    },
    Command {
        name: "pubsub",
        arity: -2,
        flags: Flags::empty(),
        since: "2.8.0",
        summary: "Groups the subcommands that inspect pub/sub subscriptions.",
        complexity: "Depends on the subcommand.",
        run: Run::Container(&[
            Command {
                name: "pubsub|channels",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                since: "2.8.0",
                summary: "Lists the channels with subscribers.",
                complexity: "O(N) where N is the number of channels",
                args: "[pattern:pattern]",
                run: Run::Node(pubsub_channels),
                ..FAMILY
            },
            Command {
                name: "pubsub|help",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "6.2.0",
                summary: "Describes the subcommands.",
                complexity: "O(1)",
                run: Run::Node(help::reply),
                ..FAMILY
            },
            Command {
                name: "pubsub|numpat",
                arity: 2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                since: "2.8.0",
                summary: "Counts the subscribed patterns.",
                complexity: "O(1)",
                run: Run::Node(pubsub_numpat),
                ..FAMILY
            },
            Command {
                name: "pubsub|numsub",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                since: "2.8.0",
                summary: "Counts the subscribers of channels.",
                complexity: "O(N) for N channels",
                args: "[channel...]",
                run: Run::Node(pubsub_numsub),
                ..FAMILY
            },
            Command {
                name: "pubsub|shardchannels",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                since: "7.0.0",
                summary: "Lists the shard channels with subscribers.",
                complexity: "O(N) where N is the number of shard channels",
                args: "[pattern:pattern]",
                run: Run::Node(pubsub_shardchannels),
                ..FAMILY
            },
            Command {
                name: "pubsub|shardnumsub",
                arity: -2,
                flags: Flags::LOADING.union(Flags::PUBSUB).union(Flags::STALE),
                since: "7.0.0",
                summary: "Counts the subscribers of shard channels.",
                complexity: "O(N) for N shard channels",
                args: "[shardchannel...]",
                run: Run::Node(pubsub_shardnumsub),
                ..FAMILY
            },
        ]),
        ..FAMILY
    },
    Command {
        name: "punsubscribe",
        arity: -1,
        flags: SUBSCRIPTION,
        since: "2.0.0",
        summary: "Unsubscribes from patterns.",
        complexity: "O(N) where N is the number of patterns",
        args: "[pattern:pattern...]",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(punsubscribe),
        ..FAMILY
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
        since: "7.0.0",
        summary: "Sends a message to a shard channel.",
        complexity: "O(N) where N is the number of subscribers",
        args: "shardchannel message",
        run: Run::Node(spublish),
        ..FAMILY
    },
    Command {
        name: "ssubscribe",
        arity: -2,
        flags: SUBSCRIPTION.union(Flags::DENYOOM),
        keys: &[KeySpec::keys(1, -1, KeyFlags::NOT_KEY)],
        channels: Channels::All,
        since: "7.0.0",
        summary: "Subscribes to shard channels.",
        complexity: "O(N) where N is the number of channels",
        args: "shardchannel...",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(ssubscribe),
        ..FAMILY
    },
    Command {
        name: "subscribe",
        arity: -2,
        flags: SUBSCRIPTION.union(Flags::DENYOOM),
        channels: Channels::All,
        since: "2.0.0",
        summary: "Subscribes to channels.",
        complexity: "O(N) where N is the number of channels",
        args: "channel...",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(subscribe),
        ..FAMILY
    },
    Command {
        name: "sunsubscribe",
        arity: -1,
        flags: SUBSCRIPTION,
        keys: &[KeySpec::keys(1, -1, KeyFlags::NOT_KEY)],
        since: "7.0.0",
        summary: "Unsubscribes from shard channels.",
        complexity: "O(N) where N is the number of channels",
        args: "[shardchannel...]",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(sunsubscribe),
        ..FAMILY
    },
    Command {
        name: "unsubscribe",
        arity: -1,
        flags: SUBSCRIPTION,
        since: "2.0.0",
        summary: "Unsubscribes from channels.",
        complexity: "O(N) where N is the number of channels",
        args: "[channel...]",
        traits: Traits::FOR_SUBSCRIBERS,
        run: Run::Node(unsubscribe),
        ..FAMILY
    },
];
