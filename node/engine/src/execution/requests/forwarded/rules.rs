//! The admission of forwarded requests.

use almandine_catalog::channels::Kind;
use almandine_catalog::databases::{DatabaseSpec, covers_selected};
use almandine_catalog::{Cause, CommandError, Flags, Group, Traits};
use almandine_cluster::refusal;
use almandine_cluster::slot::{SLOTS, Slot};
use almandine_cluster::view::Redirection;
use almandine_datatypes::cursor::Cursors;
use almandine_forwarding::UNCERTAIN;
use almandine_forwarding::policy::{Effects, Placement};
use almandine_forwarding::wire::{End, Mode};
use almandine_protocol::number;
use xxhash_rust::xxh3::xxh3_64;

use super::is_queued;
use super::transfer::forwarded;
use crate::cluster::databases::{home, require_open};
use crate::cluster::errors::{redirection_error, refusal_error};
use crate::commands::cluster::DISABLED;
use crate::commands::pubsub::published_kind;
use crate::execution::Core;
use crate::execution::checks::admission::{NO_REPLICAS, Refusal, Request};
use crate::execution::checks::consistency::accesses_data;
use crate::execution::checks::routing::{admit_slots, first_slot, requests_of};

const IN_DOUBT: CommandError = CommandError::new(UNCERTAIN).because(Cause::Uncertain);

const LOST_WRITE: CommandError =
    CommandError::new("UNCERTAIN A failover has lost an earlier write of this connection.")
        .because(Cause::Uncertain);

const STALLED_SCRIPT: CommandError = CommandError::new(
    "UNCERTAIN The primary was lost while a script was busy (see busy-reply-threshold). The script is not run again.",
).because(Cause::Uncertain);

/// Follows the ACL check, and replaces that of the slots.
pub(in crate::execution) fn check_forwarded(request: &mut Request<'_>) -> Result<(), Refusal> {
    let Request { command, args, .. } = *request;
    let core = &mut request.engine.core;
    let placement = core.forwarding.policies.get(request.id).placement;
    let run = core
        .forwarding
        .current
        .as_mut()
        .expect("a forwarded session runs only forwarded batches");
    let (mode, effects) = (run.mode, run.request.effects);
    if mode == Mode::Check {
        run.end = Some(End::Continue);
        return Err(Refusal::Wait);
    }
    if placement == Placement::Refused {
        let text = format!(
            "ERR '{}' is not available on the endpoint. Send it to the port of a node.",
            command.name
        );
        return Err(if command.group == Group::Cluster {
            DISABLED
        } else {
            CommandError::text(text)
        }
        .into());
    }
    if run.refuses_scripts && effects.contains(Effects::SCRIPT) {
        return Err(STALLED_SCRIPT.into());
    }
    if run.may_have_run() {
        return Err(IN_DOUBT.into());
    }
    if effects.contains(Effects::CONFIRMS)
        && std::mem::take(&mut forwarded(request.session).has_lost_write)
    {
        // The entry node then replaces the position of the lost write.
        run.has_written = true;
        return Err(LOST_WRITE.into());
    }
    if effects.contains(Effects::CACHES_SCRIPTS) && core.node.pause.blocks_writes(core.steady_ms) {
        return Err(Refusal::Wait);
    }
    // The other site may accept writes before this node learns that the switch is complete, so reads wait too.
    if core.node.pause.blocks_writes(core.steady_ms)
        && core
            .cluster
            .cluster_view()
            .is_some_and(|view| view.drain_state().is_some())
        && (accesses_data(command)
            || command.runs_transaction()
            || effects.contains(Effects::SCRIPT))
    {
        return Err(Refusal::Wait);
    }
    // A script without flags would otherwise fail halfway, with an error that cannot be told from its own.
    if core.role.lacks_replicas()
        && effects.contains(Effects::SCRIPT | Effects::WRITES)
        && core
            .scripting
            .has_any_flag(command, args, request.session, Flags::MAY_REPLICATE)
    {
        return Err(NO_REPLICAS.into());
    }
    if effects.contains(Effects::SCANS) {
        request.session.cursors = Cursors::tagged(fingerprint(core));
    }
    if core.cluster.is_cluster() {
        check_select(request)?;
        prepare_flush(request, mode, effects);
        check_publisher(request)?;
        check_slots(request, placement, mode, effects)?;
    }
    Ok(())
}

/// After a BUSY, the requests behind a SELECT would succeed on other shards, and in the wrong database.
fn check_select(request: &Request<'_>) -> Result<(), CommandError> {
    let selects = request.command.databases == DatabaseSpec::Selects;
    if selects && request.engine.core.has_suspended_script() {
        return Err(Cause::TryAgain.error("A script is busy on the shard"));
    }
    Ok(())
}

/// A flush of all shards also drops the indexes, as on one server. The home shard proposes that, or the
/// owner of a whole database 0.
fn prepare_flush(request: &mut Request<'_>, mode: Mode, effects: Effects) {
    let core = &request.engine.core;
    let (db, is_selected) = (request.session.db, covers_selected(request.command));
    let drops_indexes = effects.contains(Effects::FLUSHES)
        && (db == 0 || !is_selected)
        && core.cluster.cluster_view().is_some_and(|view| {
            let (search, settings) = (&core.registries.search, view.topology.settings());
            let is_chosen = match mode {
                Mode::Whole(_) => view.is_home(),
                _ => is_selected && home(&core.keyspace.dbs[db]).is_some(),
            };
            is_chosen && !search.update_for_flush(settings).entries.is_empty()
        });
    forwarded(request.session).drops_indexes = drops_indexes;
}

/// Subscribers may no longer listen to a shard without slots, or not yet.
fn check_publisher(request: &Request<'_>) -> Result<(), CommandError> {
    let view = request.engine.core.cluster.cluster_view();
    let is_misdirected = published_kind(request.command) == Some(Kind::Channel)
        && !is_queued(request.command, request.session)
        && view.is_some_and(|it| it.journals_messages() && it.routing.owned_slots().is_empty());
    match is_misdirected {
        true => Err(Cause::TryAgain.error("Slots are moving between the shards")),
        false => Ok(()),
    }
}

/// Changes when cursors lose their meaning: on another node, after a restart or a failover, and when slots arrive.
fn fingerprint(core: &Core) -> u64 {
    let epoch = core.served_shard().map_or(0, |(_, epoch)| epoch);
    xxh3_64([core.node.seed, epoch].map(u64::to_le_bytes).as_flattened())
}

fn check_slots(
    request: &mut Request<'_>,
    placement: Placement,
    mode: Mode,
    effects: Effects,
) -> Result<(), CommandError> {
    let Request { command, args, .. } = *request;
    let (core, session) = (&mut request.engine.core, &mut *request.session);
    // The entry node subscribes to shard channels on all shards.
    if session.is_subscriber() || command.traits.contains(Traits::FOR_SUBSCRIBERS) {
        return Ok(());
    }
    let is_queued = is_queued(command, session);
    let watched = forwarded(session).watch.map(|watch| watch.slot);
    let cross_slot = || Err(redirection_error(Redirection::CrossSlot, &session.client));
    let view = core.cluster.cluster_view().ok_or(DISABLED)?;
    let requests = || requests_of(view, command, args, session);
    let is_whole = |db| home(&core.keyspace.dbs[db]).is_some();
    let covers_whole = covers_selected(command) && requests().all(|(db, ..)| is_whole(db));
    if covers_selected(command) && !is_queued {
        require_open(view, session.db)?;
    }
    match placement {
        _ if covers_whole && !is_queued && !matches!(mode, Mode::Whole(_)) => {
            return home(&core.keyspace.dbs[session.db])
                .map_or(Ok(()), |slot| require_owner(core, slot));
        }
        _ if covers_whole => return Ok(()),
        // The entry node has yet to learn that the database is sharded again.
        Placement::Everywhere(_)
            if covers_selected(command) && !is_queued && mode == Mode::Serial =>
        {
            return Err(refusal_error(refusal::Refusal::DatabaseChanging(
                session.db,
            )));
        }
        Placement::Everywhere(_) if accesses_data(command) && !matches!(mode, Mode::Whole(_)) => {
            return cross_slot();
        }
        Placement::Cursor if is_queued => return cross_slot(),
        // EXEC is routed by all its keys, and the transaction then moves with the session.
        _ if is_queued => return Ok(()),
        Placement::Cursor => {
            let first = number::parse_u64(args.at(1)).unwrap_or(0) % SLOTS as u64;
            let mut slots = (first as u16..)
                .map_while(|slot| Slot::try_from(slot).ok())
                .peekable();
            slots
                .peek()
                .map_or(Ok(()), |&slot| require_owner(core, slot))?;
            // The limit keeps the cost of this search below that of the page.
            let owned = slots
                .take(4096)
                .take_while(|&slot| has_all_keys(core, slot))
                .count();
            if owned == 0 {
                return Err(Cause::TryAgain.error(format!("Slot {first} is moving key by key")));
            }
            session.cursors = session.cursors.by_slot(first as u16 + owned as u16);
        }
        _ => {}
    }
    if let Some(watched) =
        watched.filter(|_| effects.contains(Effects::WATCHES) || command.runs_transaction())
    {
        let mut requests = requests_of(view, command, args, session);
        let slot_of = |db, command, args| first_slot(&core.keyspace.dbs[db], command, args);
        let slot = slot_of(session.db, command, args)
            .or_else(|| requests.find_map(|(db, command, args)| slot_of(db, command, args)));
        match slot {
            Some(slot) if slot != watched => {
                return Err(redirection_error(Redirection::CrossSlot, &session.client));
            }
            Some(_) => {}
            None => require_owner(core, watched)?,
        }
    }
    admit_slots(core, command, args, session)
}

fn owns(core: &Core, slot: Slot) -> bool {
    core.cluster
        .cluster_view()
        .is_some_and(|view| view.routing.owns(slot))
}

/// Some keys of a slot that moves key by key may be on its target already.
fn has_all_keys(core: &Core, slot: Slot) -> bool {
    let shard = core
        .cluster
        .cluster_view()
        .and_then(|view| view.own_shard());
    owns(core, slot) && shard.is_some_and(|shard| !shard.migrating.contains_key(&slot))
}

fn require_owner(core: &Core, slot: Slot) -> Result<(), CommandError> {
    if owns(core, slot) {
        Ok(())
    } else {
        Err(Cause::Moved(slot.into()).error("elsewhere"))
    }
}

/// Returns how the entry node should retry a request that was refused with `error`, if it should.
pub(super) fn passing(core: &Core, error: &CommandError) -> Option<End> {
    let view = core.cluster.cluster_view()?;
    match error.cause()? {
        Cause::Moved(slot) => Some(End::Moved(slot.try_into().ok()?)),
        Cause::Ask(slot) => {
            let slot = slot.try_into().ok()?;
            Some(End::Ask(slot, *view.own_shard()?.migrating.get(&slot)?))
        }
        Cause::ReadOnly if view.replicates_external() => None,
        Cause::ClusterDown
        | Cause::Loading
        | Cause::MasterDown
        | Cause::NoReplicas
        | Cause::ReadOnly
        | Cause::TryAgain => Some(End::Declined(
            String::from_utf8_lossy(error.text_bytes()).into_owned(),
        )),
        Cause::CrossSlot | Cause::Redirect | Cause::Uncertain => None,
    }
}
