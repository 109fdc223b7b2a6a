//! `REPLCONF VERIFY START|STATUS|RESYNC`: on a replica, compares all data with the primary's, or replaces it.
//! `REPLCONF VERIFY DISMISS` ends the alert for a mismatch that has healed.

use almandine_catalog::CommandError;
use almandine_journal::replication::verification::RunResult;

use crate::commands::{CommandResult, NodeCall};
use crate::node::effects::Effect;

pub(super) fn verify(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() != 3 {
        Err(CommandError::SYNTAX)
    } else if call.args.is(2, "start") {
        start(call)
    } else if call.args.is(2, "status") {
        status(call);
        Ok(())
    } else if call.args.is(2, "resync") {
        resync(call)
    } else if call.args.is(2, "dismiss") {
        dismiss(call)
    } else {
        Err(CommandError::SYNTAX)
    }
}

/// Replies with the number of the run.
fn start(call: &mut NodeCall<'_>) -> CommandResult {
    let replication = call.services.replication();
    let role = replication.role_status();
    if !role.is_replica || role.is_link_down {
        return Err(CommandError::new(
            "NOMASTERLINK This node has no link to a primary",
        ));
    }
    let run = replication.verification.request_run();
    let run = run.ok_or(CommandError::new(
        "ERR The primary is not an Almandine node",
    ))?;
    call.services.effects().emit(Effect::VerificationChanged);
    write_number(call, run);
    Ok(())
}

/// Replies with the progress of the current run, and the findings of the last one unless it was interrupted.
fn status(call: &mut NodeCall<'_>) {
    let runs = call.services.replication().verification.runs();
    call.reply.map(4);
    for (name, number) in [
        ("finished-run", runs.finished),
        ("current-keys", runs.keys),
        ("probes", runs.probes),
    ] {
        call.reply.bulk(name.as_bytes());
        write_number(call, number);
    }
    call.reply.bulk(b"findings");
    let RunResult::Complete(findings) = runs.result else {
        return call.reply.null();
    };
    call.reply.map(5);
    for (name, number) in [
        ("keys", findings.keys),
        ("differing-keys", findings.differing_keys),
        ("functions-differ", findings.libraries_differ.into()),
    ] {
        call.reply.bulk(name.as_bytes());
        write_number(call, number);
    }
    call.reply.bulk(b"slots");
    call.reply.bulk(findings.slots.to_string().as_bytes());
    call.reply.bulk(b"samples");
    call.reply.array(findings.samples.len());
    for sample in &findings.samples {
        call.reply.array(3);
        write_number(call, sample.db);
        call.reply.bulk(&sample.key);
        call.reply.bulk(sample.kind.as_bytes());
    }
}

fn dismiss(call: &mut NodeCall<'_>) -> CommandResult {
    // The alert is read from its file after the dataset.
    if call.services.persistence().is_loading() {
        return Err(CommandError::LOADING);
    }
    call.services.replication().verification.dismiss();
    call.services.effects().emit(Effect::VerificationChanged);
    call.reply.ok();
    Ok(())
}

fn resync(call: &mut NodeCall<'_>) -> CommandResult {
    let replication = call.services.replication();
    if !(replication.is_replica() && replication.verification.request_manual_resync()) {
        return Err(CommandError::new(
            "ERR This node is not known to differ from a primary; run almandine verify",
        ));
    }
    call.services.effects().emit(Effect::VerificationChanged);
    call.reply.ok();
    Ok(())
}

fn write_number(call: &mut NodeCall<'_>, number: u64) {
    call.reply
        .integer(i64::try_from(number).unwrap_or(i64::MAX));
}
