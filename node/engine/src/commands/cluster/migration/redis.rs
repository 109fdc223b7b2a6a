//! CLUSTER MIGRATION, as in Redis 8.4. It is sent to the target.

use almandine_catalog::CommandError;
use almandine_cluster::id::NodeId;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::{Migration, MigrationChange, MigrationPhase};
use almandine_protocol::Reply;

use super::{new_request, parse_ranges, submit};
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::entries::{MUTATION, entry};
use crate::commands::cluster::{require_cluster_mode, topology};
use crate::commands::{Command, CommandResult, NodeCall};

pub(in crate::commands::cluster) const MIGRATION: Command = Command {
    since: "8.4.0",
    summary: "Starts, shows or cancels atomic slot migrations.",
    complexity: "O(N) with N slots",
    args: "subcommand=<IMPORT import=(start-slot:integer end-slot:integer)...|CANCEL cancel=<ID task-id|ALL>|STATUS status=<ID task-id|ALL>>",
    ..entry("cluster|migration", -4, MUTATION, migration)
};

const UNKNOWN_ARGUMENT: CommandError = CommandError::new("ERR unknown argument");

fn migration(call: &mut NodeCall<'_>) -> CommandResult {
    let myself = require_cluster_mode(call)?;
    if call.args.is(2, "import") {
        import(call, myself)
    } else if call.args.is(2, "status") {
        let tasks = select(call, myself)?;
        call.reply.array(tasks.len());
        tasks
            .iter()
            .for_each(|task| write_task(&mut call.reply, task, myself));
        Ok(())
    } else if call.args.is(2, "cancel") {
        let ids: Vec<_> = select(call, myself)?
            .iter()
            .filter(|task| task.is_active())
            .map(|task| task.id)
            .collect();
        call.reply.length(ids.len());
        match ids.is_empty() {
            true => Ok(()),
            false => submit(call, MigrationChange::Cancel(ids)).map_err(refusal_error),
        }
    } else {
        Err(UNKNOWN_ARGUMENT)
    }
}

fn import(call: &mut NodeCall<'_>, myself: NodeId) -> CommandResult {
    if call.args.len().is_multiple_of(2) {
        return Err(call.command.wrong_arity());
    }
    let slots = parse_ranges(call, 3)?;
    if !topology(call)?.is_primary(myself) {
        return Err(CommandError::new(
            "ERR slot migration not allowed on replica.",
        ));
    }
    let request = new_request(call, slots.clone(), myself);
    call.reply.bulk(request.id.to_hex().as_bytes());
    submit(call, MigrationChange::Create(vec![request])).map_err(|refusal| match refusal {
        Refusal::TargetIsMyself => {
            CommandError::new("ERR this node is already the owner of the slot range")
        }
        Refusal::SlotInMigration(_) => CommandError::text(format!(
            "ERR overlapping import exists for slot range: {slots}"
        )),
        refusal => refusal_error(refusal),
    })
}

/// Returns the migrations of this node for `ALL`, or any migration for `ID id`.
fn select(call: &NodeCall<'_>, myself: NodeId) -> Result<Vec<Migration>, CommandError> {
    let (args, all) = (call.args, topology(call)?.migrations().all());
    match args.len() {
        4 if args.is(3, "all") => Ok(all.filter(|it| it.has_primary(myself)).cloned().collect()),
        5 if args.is(3, "id") => Ok(all
            .filter(|it| it.id.to_hex().as_bytes() == args.at(4))
            .cloned()
            .collect()),
        _ if args.is(3, "all") || args.is(3, "id") => Err(call.command.wrong_arity()),
        _ => Err(UNKNOWN_ARGUMENT),
    }
}

fn write_task(reply: &mut Reply<'_>, task: &Migration, myself: NodeId) {
    let is_source = task.source.primary == myself;
    let (state, pause_ms) = match task.phase {
        MigrationPhase::Pending => ("connecting", 0),
        MigrationPhase::Running { .. } if is_source => ("send-bulk-and-stream", 0),
        MigrationPhase::Running { .. } => ("streaming-buffer", 0),
        MigrationPhase::Completed { pause_ms } => {
            ("completed", if is_source { pause_ms } else { 0 })
        }
        MigrationPhase::Failed => ("failed", 0),
        MigrationPhase::Cancelled => ("canceled", 0),
    };
    let texts: [(&str, &str); 7] = [
        ("id", &task.id.to_hex()),
        ("slots", &task.slots.to_string()),
        ("source", &task.source.primary.to_hex()),
        ("dest", &task.target.primary.to_hex()),
        ("operation", if is_source { "migrate" } else { "import" }),
        ("state", state),
        ("last_error", task.last_error.as_deref().unwrap_or_default()),
    ];
    let numbers = [
        ("retries", Some(task.attempts.saturating_sub(1).into())),
        ("create_time", Some(task.created_ms)),
        ("start_time", task.started_ms),
        ("end_time", (!task.is_active()).then_some(task.updated_ms)),
        ("write_pause_ms", Some(pause_ms)),
    ];
    reply.map(texts.len() + numbers.len());
    for (name, text) in texts {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(number.map_or(-1, u64::cast_signed));
    }
}
