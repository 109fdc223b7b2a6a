//! FAILOVER: a switchover (planned failover) from this primary to one of its replicas.

use almandine_catalog::CommandError;
use almandine_journal::replication::{Plan, ReplicaState};
use almandine_resources::moment::steady_ms;

use super::group;
use crate::commands::{CommandResult, NodeCall};
use crate::node::effects::Effect;

pub(super) fn failover(call: &mut NodeCall<'_>) -> CommandResult {
    if call.services.mode().is_cluster() {
        return Err(CommandError::new(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        ));
    }
    let has_switchover = group::has_switchover(call);
    let in_progress = call.services.replication().is_failing_over() || has_switchover;
    if call.args.len() == 2 && call.args.is(1, "abort") {
        if !in_progress {
            return Err(CommandError::new("ERR No failover in progress."));
        }
        if has_switchover {
            return group::abort(call);
        }
        call.role_change()
            .abort_failover("Failover manually aborted");
        call.reply.ok();
        return Ok(());
    }
    let (target, timeout_ms, is_forced) = parse(call)?;
    if in_progress {
        return Err(CommandError::new("ERR FAILOVER already in progress."));
    }
    let replication = call.services.replication();
    let is_mirror = call
        .cluster
        .cluster_view()
        .is_some_and(|view| view.mirror_state().is_some());
    if replication.is_replica() && !is_mirror {
        return Err(CommandError::new(
            "ERR FAILOVER is not valid when server is a replica.",
        ));
    }
    if replication.replicas().is_empty() {
        return Err(CommandError::new(
            "ERR FAILOVER requires connected replicas.",
        ));
    }
    if is_forced && (timeout_ms.is_none() || target.is_none()) {
        return Err(CommandError::new(
            "ERR FAILOVER with force option requires both a timeout and target HOST and IP.",
        ));
    }
    let target = target
        .map(|(host, port)| check_target(call, host, port))
        .transpose()?;
    let plan = Plan {
        target,
        deadline_ms: timeout_ms.map(|timeout_ms| steady_ms().saturating_add(timeout_ms)),
        is_forced,
    };
    let is_group_switchover =
        call.services.mode().is_in_group() && group::start_switchover(call, &plan);
    if is_group_switchover {
        call.reply.ok();
        return Ok(());
    }
    if call.services.mode().is_in_group() && plan.target.is_none() {
        return Err(CommandError::new(
            "ERR FAILOVER requires connected replicas.",
        ));
    }
    group::require_no_site(call)?;
    call.role_change().start_failover(plan);
    call.services.effects().emit(Effect::DriveFailover);
    call.reply.ok();
    Ok(())
}

/// The parsed `[TO host port [FORCE]] [TIMEOUT ms]`. As in Redis, the options may appear in any order.
type Options = (Option<(String, i64)>, Option<i64>, bool);

fn parse(call: &NodeCall<'_>) -> Result<Options, CommandError> {
    let args = call.args;
    let (mut target, mut timeout_ms, mut is_forced) = (None, None, false);
    let mut i = 1;
    while i < args.len() {
        if args.is(i, "timeout") && i + 1 < args.len() && timeout_ms.is_none() {
            let timeout = args.integer(i + 1)?;
            if timeout <= 0 {
                return Err(CommandError::new(
                    "ERR FAILOVER timeout must be greater than 0",
                ));
            }
            timeout_ms = Some(timeout);
            i += 2;
        } else if args.is(i, "to") && i + 2 < args.len() && target.is_none() {
            let port = args.integer(i + 2)?;
            let host = String::from_utf8_lossy(args.at(i + 1)).into_owned();
            target = Some((host, port));
            i += 3;
        } else if args.is(i, "force") && !is_forced {
            is_forced = true;
            i += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    Ok((target, timeout_ms, is_forced))
}

/// Checks that the address belongs to an online replica.
fn check_target(
    call: &NodeCall<'_>,
    host: String,
    port: i64,
) -> Result<(String, u16), CommandError> {
    let port = u16::try_from(port).ok();
    let found = port.and_then(|port| Some((port, call.services.replication().find(&host, port)?)));
    match found {
        Some((port, ReplicaState::Online)) => Ok((host, port)),
        Some(_) => Err(CommandError::new(
            "ERR FAILOVER target replica is not online.",
        )),
        None => Err(CommandError::new(
            "ERR FAILOVER target HOST and PORT is not a replica.",
        )),
    }
}
