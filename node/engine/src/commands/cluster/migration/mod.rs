//! The commands of Redis, Valkey and Microsoft's Garnet for moving whole slots. All of them create and show the same
//! migrations in the Raft log.

mod flush;
pub(in crate::commands) mod garnet;
mod redis;
mod valkey;

use almandine_catalog::CommandError;
use almandine_cluster::id::{MigrationId, NodeId};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Change, MigrationChange, MigrationRequest};

pub(in crate::commands) use self::flush::flush_beside_migrations;
pub(super) use self::flush::{FLUSHSLOT, TRIMSLOTS};
pub(super) use self::garnet::{MTASKS, SLOTSTATE};
pub(super) use self::redis::MIGRATION;
pub(super) use self::valkey::{CANCELSLOTMIGRATIONS, GETSLOTMIGRATIONS, MIGRATESLOTS};
use super::slot_range;
use crate::cluster::errors::refusal_error;
use crate::commands::NodeCall;

fn new_request(call: &mut NodeCall<'_>, slots: SlotSet, target: NodeId) -> MigrationRequest {
    let id = MigrationId::new(std::array::from_fn(|_| call.rng.bits() as u8));
    MigrationRequest { id, slots, target }
}

/// Proposes a change. The handler's reply is sent once it is committed.
fn submit(call: &mut NodeCall<'_>, change: MigrationChange) -> Result<(), Refusal> {
    let at_ms = call.now_ms.unsigned_abs();
    call.cluster
        .propose(Change::Migration { change, at_ms })
        .map(drop)
}

/// Parses the pairs of slots from argument `first` on, with Redis's errors. Their number must be even.
fn parse_ranges(call: &NodeCall<'_>, first: usize) -> Result<SlotSet, CommandError> {
    let mut slots = SlotSet::default();
    for i in (first..call.args.len()).step_by(2) {
        let range = slot_range(call.args, i)?;
        if let Some(repeated) = Slot::in_range(range).find(|&slot| !slots.insert(slot)) {
            return Err(refusal_error(Refusal::SlotRepeated(repeated)));
        }
    }
    Ok(slots)
}
