//! HEALTH: the node's report, rehearsals and the history of incidents.

use almandine_catalog::{Acl, CommandError, Flags, Group};
use almandine_cluster::topology::{CopiesUpdate, GroupSize};

use crate::commands::{Command, CommandResult, NodeCall, Run, help, write_bulks};
use crate::node::effects::Effect;

fn rehearse(call: &mut NodeCall<'_>) -> CommandResult {
    let number = call.services.rehearsals().request();
    call.services.effects().emit(Effect::Rehearse);
    call.reply.integer(number as i64);
    Ok(())
}

fn report(call: &mut NodeCall<'_>) -> CommandResult {
    let json = serde_json::to_vec(&call.services.health()).expect("a report serializes to JSON");
    call.reply.bulk(&json);
    Ok(())
}

/// Records the present number of members as the size of the group.
fn resize(call: &mut NodeCall<'_>) -> CommandResult {
    let topology = (call.cluster.topology()).filter(|_| call.services.mode().is_in_group());
    let Some((topology, (shard, _))) = topology.and_then(|it| Some((it, it.group_size()?))) else {
        return Err(CommandError::new(
            "ERR This node is in no replication group",
        ));
    };
    let update = CopiesUpdate::Size(GroupSize {
        members: topology.members().len() as u64,
        is_short: false,
    });
    crate::commands::cluster::propose(call, update.into_change(shard))
}

fn history(call: &mut NodeCall<'_>) -> CommandResult {
    let lines = call.services.incidents().encode();
    write_bulks(&mut call.reply, &lines);
    Ok(())
}

const FAMILY: Command = Command {
    arity: 2,
    flags: Flags::LOADING.union(Flags::NOSCRIPT).union(Flags::STALE),
    group: Group::Server,
    since: "8.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub(super) const HEALTH: Command = Command {
    name: "health",
    arity: -2,
    flags: Flags::empty(),
    summary: "Groups the subcommands that check a node and list its incidents.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "health|help",
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "health|history",
            acl: Acl::DANGEROUS,
            summary: "Returns the failovers, quarantined writes and pauses that the node has recorded, as JSON.",
            complexity: "O(N) with N incidents",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(history),
            ..FAMILY
        },
        Command {
            name: "health|rehearse",
            acl: Acl::DANGEROUS,
            summary: "Starts a rehearsal, and returns the value that `rehearsals` in INFO has when it is done.",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(rehearse),
            ..FAMILY
        },
        Command {
            name: "health|report",
            acl: Acl::DANGEROUS,
            summary: "Returns the node's state, why it refuses writes, and whether it could take over, as JSON.",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(report),
            ..FAMILY
        },
        Command {
            name: "health|resize",
            flags: Flags::ADMIN
                .union(Flags::NOSCRIPT)
                .union(Flags::NO_MULTI)
                .union(Flags::STALE),
            summary: "Makes a replication group accept its present size, after it has removed dead members.",
            run: Run::Node(resize),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
