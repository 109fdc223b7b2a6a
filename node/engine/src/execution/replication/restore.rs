//! Runs a client's BACKUP REPLAY: one command of a recorded replication stream, applied as a replica would.

use almandine_acl::Context;
use almandine_catalog::{Args, Cause, CommandError, CommandId, Flags, Traits, index};
use almandine_datatypes::Origin;
use almandine_protocol::Reply;

use crate::clients::session::Session;
use crate::commands::{Command, table};
use crate::execution::checks::routing::admit_slots;
use crate::execution::cluster::slot_transfer::SlotTransfers;
use crate::execution::core::Outcome;
use crate::execution::requests::audit;
use crate::execution::{Caller, Core};

pub(in crate::execution) fn replay(
    core: &mut Core,
    transfers: &SlotTransfers,
    args: Args<'_>,
    session: &mut Session,
    out: &mut Vec<u8>,
) {
    let (id, command) = match admit(core, transfers, args, session) {
        Ok(admitted) => admitted,
        Err(error) => return Reply::new(out, session.version).error(error.text_bytes()),
    };
    // The large argument is known by its position in the outer request.
    let large_request = session.large_request.take();
    let (now_ms, start) = (core.keyspace.now_ms, out.len());
    core.keyspace
        .set_clock(now_ms, Origin::Backup, &core.params);
    core.keyspace.dbs.set_keeps_expired(false);
    if core.execute(Caller::Transaction, command, args, session, out) == Outcome::Succeeded {
        core.keyspace.changes.journal_verbatim();
        session.spliced.truncate(start);
        out.truncate(start);
        Reply::new(out, session.version).ok();
    }
    audit::report_if_watched(core, (id, args), session, Context::TopLevel, &out[start..]);
    core.pending_wait = None;
    core.finish_command(session.db, args);
    core.keyspace.dbs.set_keeps_expired(true);
    core.set_now(now_ms);
    session.large_request = large_request;
}

fn admit(
    core: &mut Core,
    transfers: &SlotTransfers,
    args: Args<'_>,
    session: &mut Session,
) -> Result<(CommandId, &'static Command), CommandError> {
    let (id, command) = table::resolve_entry(args)?;
    index::check_arity(command, args.len())?;
    // PFCOUNT is replicated when it updates its cached result.
    if !command
        .flags
        .intersects(Flags::WRITE | Flags::MAY_REPLICATE)
        || command
            .flags
            .intersects(Flags::SCRIPT_RUNNER | Flags::PUBSUB)
        || (command.flags.contains(Flags::ADMIN) && command.keys.is_empty())
        || command.traits.contains(Traits::MIGRATES_KEYS)
    {
        return Err(CommandError::new("ERR This command cannot be replayed"));
    }
    let permitted = core
        .authorizer()
        .recheck(id, args, session, Context::TopLevel);
    permitted.map_err(|denial| session.login.user().denial_error(denial, command))?;
    if !(session.restore.as_ref()).is_some_and(|it| it.covers(command, args, session.db)) {
        return Err(CommandError::new(
            "ERR This client has locked another database",
        ));
    }
    if transfers.is_running() {
        return Err(Cause::TryAgain.error("Slots are being migrated"));
    }
    admit_slots(core, command, args, session)?;
    Ok((id, command))
}
