//! SENTINEL subcommands that change state. Membership and failure detection are handled by the group itself, so
//! Sentinel settings are accepted and ignored, and commands whose success would be misleading are rejected.

use almandine_catalog::Fault;
use almandine_storage::glob;
use tracing::warn;

use super::group::{PortContext, number_from};
use crate::commands::{Call, Outcome};
use crate::node::orders::{Order, Switch};

/// Starts a switchover and replies immediately. Callers poll the primary's address until it changes.
pub(super) fn failover(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    // COORDINATED is Valkey's lossless mode, which is the only mode here.
    if call.args.len() > 4 || (call.args.len() == 4 && !call.args.is(3, "coordinated")) {
        return Err(Fault::arity("sentinel|failover"));
    }
    context.expect_name(call.args, 2)?;
    let cluster = context.data.cluster.as_ref();
    let is_under_way = cluster.is_some_and(|cluster| {
        let heard = cluster.heard();
        cluster.has_switchover(&heard) || !matches!(heard.hand_over_state, "" | "no-failover")
    });
    if context.reader.group_view.is_failing_over() || is_under_way {
        return Err(Fault::new("INPROG Failover already in progress"));
    }
    let mut replicas = context.reader.group_view.replicas.iter();
    if !replicas.any(|replica| !replica.is_down() && replica.is_linked && replica.priority > 0) {
        return Err(Fault::new("NOGOODSLAVE No suitable replica to promote"));
    }
    let switch = Switch::without_loss(context.reader.now_ms);
    context.data.orders.give(Order::Switch(switch));
    call.reply.ok();
    Ok(())
}

/// Changes nothing. Sentinel would rediscover its peers, but here membership comes from the Raft log.
pub(super) fn reset(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let name = context.reader.group_view.name.as_bytes();
    let matches = glob::matches(call.args.at(2), name);
    call.reply.integer(matches.into());
    Ok(())
}

pub(super) fn flushconfig(_: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    call.reply.ok();
    Ok(())
}

pub(super) fn monitor(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let quorum = number_from(args.at(5), i64::MIN).ok_or(Fault::new("ERR Invalid quorum"))?;
    number_from(args.at(4), i64::MIN).ok_or(Fault::new("ERR Invalid port"))?;
    if quorum <= 0 {
        return Err(Fault::new("ERR Quorum must be 1 or greater."));
    }
    if context.is_ours(args.at(2)) {
        return Err(Fault::new("ERR Duplicate master name."));
    }
    Err(Fault::new(
        "ERR A node watches over its own group only; another one has Sentinel ports of its own",
    ))
}

pub(super) fn remove(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    context.expect_name(call.args, 2)?;
    Err(Fault::new(
        "ERR This node belongs to the group and can't stop watching it; start it without sentinel-port",
    ))
}

pub(super) fn simulate_failure(_: &PortContext<'_>, _: &mut Call<'_>) -> Outcome {
    Err(Fault::new(
        "ERR A node does not simulate failures; 'almandine drill' plays them with nodes of its own",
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

pub(super) fn set(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    context.expect_name(args, 2)?;
    let (mut i, mut options) = (3, Vec::new());
    while let Some(option) = args.get(i) {
        let unknown = || {
            Fault::quoting(
                "ERR Unknown option or number of arguments for SENTINEL SET '",
                option,
                "'",
            )
        };
        let setting = setting(option).ok_or_else(unknown)?;
        let value = args.get(i + 1).ok_or_else(unknown)?;
        let words = match setting {
            Setting::Number(least) if number_from(value, least).is_none() => {
                let quoted = [value, b"' for SENTINEL SET '", option].concat();
                return Err(Fault::quoting("ERR Invalid argument '", &quoted, "'"));
            }
            Setting::Number(_) => 1,
            Setting::Words(words) if args.len() <= i + words => return Err(unknown()),
            Setting::Words(words) => words,
            Setting::Script => {
                return Err(Fault::new(
                    "ERR A node runs no scripts; listen to +switch-master, or ask for the primary's address",
                ));
            }
        };
        options.push(String::from_utf8_lossy(option).into_owned());
        i += 1 + words;
    }
    warn!(
        options = options.join(" "),
        "SENTINEL SET has no effect: the group decides by the parameters of its nodes"
    );
    call.reply.ok();
    Ok(())
}

/// Accepts and ignores hello messages from Redis Sentinels.
pub(super) fn publish(_: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    if call.args.at(1) != b"__sentinel__:hello" {
        return Err(Fault::new(
            "ERR Only HELLO messages are accepted by Sentinel instances.",
        ));
    }
    call.reply.integer(1);
    Ok(())
}

/// Rejects SHUTDOWN because, unlike a Sentinel, this node holds data.
pub(super) fn shutdown(_: &PortContext<'_>, _: &mut Call<'_>) -> Outcome {
    Err(Fault::new(
        "ERR This port is that of a node with data: send SHUTDOWN to the node's own port",
    ))
}
