//! SENTINEL subcommands that change state. Membership and failure detection are handled by the group itself, so
//! Sentinel settings are accepted and ignored, and commands whose success would be misleading are rejected.

use almandine_catalog::CommandError;
use almandine_cluster::failover::SwitchoverState;
use almandine_engine::commands::{CommandResult, NodeCall};
use almandine_engine::node::effects::{Effect, SwitchoverRequest};
use almandine_storage::primitives::glob;
use tracing::warn;

use super::group::{PortContext, parse_at_least};

/// Starts a planned failover and replies immediately. Callers poll the primary's address until it changes.
pub(super) fn failover(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    // COORDINATED is Valkey's lossless mode, which is the only mode here.
    if call.args.len() > 4 || (call.args.len() == 4 && !call.args.is(3, "coordinated")) {
        return Err(CommandError::arity("sentinel|failover"));
    }
    context.expect_name(call.args, 2)?;
    let cluster = context.data_node.cluster.as_ref();
    let is_in_progress = cluster.is_some_and(|cluster| {
        cluster.has_switchover() || cluster.detector.get().switchover_state != SwitchoverState::Idle
    });
    if context.records.group_view.is_failing_over() || is_in_progress {
        return Err(CommandError::new("INPROG Failover already in progress"));
    }
    let mut replicas = context.records.group_view.replicas.iter();
    if !replicas
        .any(|replica| !replica.is_down() && replica.is_primary_link_up && replica.priority > 0)
    {
        return Err(CommandError::new(
            "NOGOODSLAVE No suitable replica to promote",
        ));
    }
    let request = SwitchoverRequest::SENTINEL;
    context.data_node.effects.emit(Effect::Switchover(request));
    call.reply.ok();
    Ok(())
}

/// Changes nothing. Sentinel would rediscover its peers, but here membership comes from the Raft log.
pub(super) fn reset(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let name = context.records.group_view.name.as_bytes();
    let matches = glob::matches(call.args.at(2), name);
    call.reply.integer(matches.into());
    Ok(())
}

pub(super) fn flushconfig(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.ok();
    Ok(())
}

pub(super) fn monitor(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let quorum =
        parse_at_least(args.at(5), i64::MIN).ok_or(CommandError::new("ERR Invalid quorum"))?;
    parse_at_least(args.at(4), i64::MIN).ok_or(CommandError::new("ERR Invalid port"))?;
    if quorum <= 0 {
        return Err(CommandError::new("ERR Quorum must be 1 or greater."));
    }
    if context.is_group_name(args.at(2)) {
        return Err(CommandError::new("ERR Duplicate master name."));
    }
    Err(CommandError::new(
        "ERR A node monitors its own group only; use the Sentinel ports of the other group's nodes",
    ))
}

pub(super) fn remove(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    context.expect_name(call.args, 2)?;
    Err(CommandError::new(
        "ERR This node belongs to the group and can't stop monitoring it; restart it without sentinel-port",
    ))
}

pub(super) fn simulate_failure(_: &PortContext<'_>, _: &mut NodeCall<'_>) -> CommandResult {
    Err(CommandError::new(
        "ERR Simulating failures is not supported; use 'almandine drill' to test failover on separate nodes",
    ))
}

/// The value type of a SENTINEL SET option.
enum Setting {
    /// An integer with this minimum.
    Number(i64),
    /// This many arbitrary arguments.
    Words(usize),
    Script,
}

fn setting(option: &[u8]) -> Option<Setting> {
    Some(match option.to_ascii_lowercase().as_slice() {
        b"down-after-milliseconds" | b"failover-timeout" | b"parallel-syncs" | b"quorum" => {
            Setting::Number(1)
        }
        b"master-reboot-down-after-period" => Setting::Number(0),
        b"auth-pass" | b"auth-user" => Setting::Words(1),
        b"rename-command" => Setting::Words(2),
        b"notification-script" | b"client-reconfig-script" => Setting::Script,
        _ => return None,
    })
}

pub(super) fn set(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    context.expect_name(args, 2)?;
    let (mut i, mut options) = (3, Vec::new());
    while let Some(option) = args.get(i) {
        let unknown = || {
            CommandError::quoting(
                "ERR Unknown option or number of arguments for SENTINEL SET '",
                option,
                "'",
            )
        };
        let setting = setting(option).ok_or_else(unknown)?;
        let value = args.get(i + 1).ok_or_else(unknown)?;
        let words = match setting {
            Setting::Number(min) if parse_at_least(value, min).is_none() => {
                let quoted = [value, b"' for SENTINEL SET '", option].concat();
                return Err(CommandError::quoting(
                    "ERR Invalid argument '",
                    &quoted,
                    "'",
                ));
            }
            Setting::Number(_) => 1,
            Setting::Words(words) if args.len() <= i + words => return Err(unknown()),
            Setting::Words(words) => words,
            Setting::Script => {
                return Err(CommandError::new(
                    "ERR Notification and reconfiguration scripts are not supported; subscribe to +switch-master or poll the primary's address",
                ));
            }
        };
        options.push(String::from_utf8_lossy(option).into_owned());
        i += 1 + words;
    }
    warn!(
        options = options.join(" "),
        "Ignoring SENTINEL SET: failover is configured by the parameters of the group's nodes"
    );
    call.reply.ok();
    Ok(())
}

/// Accepts and ignores hello messages from Redis Sentinels.
pub(super) fn publish(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.at(1) != b"__sentinel__:hello" {
        return Err(CommandError::new(
            "ERR Only HELLO messages are accepted by Sentinel instances.",
        ));
    }
    call.reply.integer(1);
    Ok(())
}

/// Rejects SHUTDOWN because, unlike a Sentinel, this node holds data.
pub(super) fn shutdown(_: &PortContext<'_>, _: &mut NodeCall<'_>) -> CommandResult {
    Err(CommandError::new(
        "ERR This Sentinel port belongs to a data node: send SHUTDOWN to the node's data port",
    ))
}
