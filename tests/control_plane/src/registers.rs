//! Uses a few slots as registers. Each has a client that alternately assigns and unassigns it through any host. An
//! acknowledged state must hold until the next request; otherwise a Raft entry was lost or applied twice.

use std::collections::BTreeMap;

use almandine_cluster::machine::Proposal;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Applied, Change, EmptyShardPolicy, Topology};

use super::invariants::GenerationId;

/// The first register slot. Simulated runs that use registers do not otherwise change these slots.
const FIRST: u16 = 16_000;
const COUNT: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Registers {
    registers: BTreeMap<Slot, Register>,
}

#[derive(Debug, Default)]
struct Register {
    pending: Option<Request>,
    /// A host whose last request has an unknown outcome. It may still commit until that host gets another request.
    in_doubt_on: Option<usize>,
    /// The last acknowledged state, or `None` if the state is uncertain.
    acknowledged: Option<Acknowledged>,
}

#[derive(Debug, Clone, Copy)]
struct Request {
    client: u64,
    host: usize,
    assign: bool,
}

#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    is_owned: bool,
    generation: GenerationId,
    applied: u64,
}

impl Registers {
    /// Returns the next proposal for `host`, unless the register has a request outstanding.
    pub(crate) fn next(
        &mut self,
        host: usize,
        client: u64,
        topology: &Topology,
    ) -> Option<Proposal> {
        let number = FIRST + (client % COUNT) as u16;
        let slot = Slot::try_from(number).ok()?;
        let register = self.registers.entry(slot).or_default();
        if register.pending.is_some() || register.in_doubt_on.is_some_and(|other| other != host) {
            return None;
        }
        let slots: SlotSet = [slot].into_iter().collect();
        let mut shards = topology.shards().values();
        let node = shards.find(|shard| !shard.slots.is_empty())?.primary;
        let assign = register
            .acknowledged
            .is_some_and(|acknowledged| !acknowledged.is_owned);
        register.pending = Some(Request {
            client,
            host,
            assign,
        });
        register.acknowledged = None;
        Some(Proposal::Change(match (assign, client % 2) {
            (false, _) => Change::DelSlots { slots },
            (true, 0) => Change::AddSlots { node, slots },
            // Tools send CLUSTER SETSLOT NODE to every primary, so it may already have been applied.
            (true, _) => Change::AssignSlots {
                by: node,
                slots,
                to: node,
                emptied: EmptyShardPolicy::Keep,
            },
        }))
    }

    /// Records a reply given at index `applied` of `generation`.
    pub(crate) fn on_reply(
        &mut self,
        client: u64,
        outcome: &Result<Applied, Refusal>,
        (generation, applied): (GenerationId, u64),
    ) {
        let is_from_client = |pending: &mut Request| pending.client == client;
        for register in self.registers.values_mut() {
            let Some(Request { assign, host, .. }) = register.pending.take_if(is_from_client)
            else {
                continue;
            };
            let is_owned = match outcome {
                Ok(_) => Some(assign),
                Err(Refusal::SlotBusy(_)) => Some(true),
                Err(Refusal::SlotUnassigned(_)) => Some(false),
                Err(_) => None,
            };
            register.in_doubt_on = is_owned.is_none().then_some(host);
            register.acknowledged = is_owned.map(|is_owned| Acknowledged {
                is_owned,
                generation,
                applied,
            });
        }
    }

    /// Marks the host's pending requests as in doubt.
    pub(crate) fn crashed(&mut self, host: usize) {
        for register in self.registers.values_mut() {
            if register
                .pending
                .take_if(|pending| pending.host == host)
                .is_some()
            {
                register.in_doubt_on = Some(host);
            }
        }
    }

    /// Checks that `topology` reflects the acknowledged states. `descends_from` tests whether its generation contains
    /// everything committed in another.
    pub(crate) fn check(
        &self,
        topology: &Topology,
        (generation, applied): (GenerationId, u64),
        descends_from: impl Fn(GenerationId) -> bool,
    ) -> Result<(), String> {
        for (&slot, register) in &self.registers {
            let Some(acknowledged) = register.acknowledged else {
                continue;
            };
            let must_know = match acknowledged.generation == generation {
                true => applied >= acknowledged.applied,
                false => descends_from(acknowledged.generation),
            };
            if must_know && topology.shards().owner(slot).is_some() != acknowledged.is_owned {
                return Err(format!(
                    "slot {slot:?} contradicts the state acknowledged at index {} of {:?}, in {generation:?} at {applied}",
                    acknowledged.applied, acknowledged.generation
                ));
            }
        }
        Ok(())
    }
}
