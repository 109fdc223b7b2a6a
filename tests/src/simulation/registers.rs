//! Uses a few slots as registers. Each has a client that alternately assigns and unassigns it through any host. An
//! acknowledged state must hold until the next request; otherwise a Raft entry was lost or applied twice.

use std::collections::BTreeMap;

use almandine_cluster::machine::Order;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Applied, Change, EmptyShardPolicy, Topology};

use super::rules::Line;

/// The first register slot. Schedules that use registers do not otherwise change these slots.
const FIRST: u16 = 16_000;
const COUNT: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct Registers {
    registers: BTreeMap<Slot, Register>,
}

#[derive(Debug, Default)]
struct Register {
    asked: Option<Asked>,
    /// A host whose last request has an unknown outcome. It may still commit until that host gets another request.
    owes: Option<usize>,
    /// The last acknowledged state, or `None` if the state is uncertain.
    told: Option<Told>,
}

#[derive(Debug, Clone, Copy)]
struct Asked {
    client: u64,
    host: usize,
    wants: bool,
}

#[derive(Debug, Clone, Copy)]
struct Told {
    is_owned: bool,
    line: Line,
    applied: u64,
}

impl Registers {
    /// Returns the next proposal for `host`, unless the register has a request outstanding.
    pub(super) fn next(&mut self, host: usize, client: u64, topology: &Topology) -> Option<Order> {
        let number = FIRST + (client % COUNT) as u16;
        let slot = Slot::try_from(number).ok()?;
        let register = self.registers.entry(slot).or_default();
        if register.asked.is_some() || register.owes.is_some_and(|owing| owing != host) {
            return None;
        }
        let slots: SlotSet = [slot].into_iter().collect();
        let mut shards = topology.shards().values();
        let node = shards.find(|shard| !shard.slots.is_empty())?.primary;
        let wants = register.told.is_some_and(|told| !told.is_owned);
        register.asked = Some(Asked {
            client,
            host,
            wants,
        });
        register.told = None;
        Some(Order::Change(match (wants, client % 2) {
            (false, _) => Change::DelSlots { slots },
            (true, 0) => Change::AddSlots { node, slots },
            // Tools send this to every primary, so it may already have been applied.
            (true, _) => Change::GiveSlots {
                by: node,
                slots,
                to: node,
                emptied: EmptyShardPolicy::Stays,
            },
        }))
    }

    /// Records a reply given at index `applied` of `generation`.
    pub(super) fn answered(
        &mut self,
        client: u64,
        outcome: &Result<Applied, Refusal>,
        (line, applied): (Line, u64),
    ) {
        let is_it = |asked: &mut Asked| asked.client == client;
        for register in self.registers.values_mut() {
            let Some(Asked { wants, host, .. }) = register.asked.take_if(is_it) else {
                continue;
            };
            let is_owned = match outcome {
                Ok(_) => Some(wants),
                Err(Refusal::SlotBusy(_)) => Some(true),
                Err(Refusal::SlotUnassigned(_)) => Some(false),
                Err(_) => None,
            };
            register.owes = is_owned.is_none().then_some(host);
            register.told = is_owned.map(|is_owned| Told {
                is_owned,
                line,
                applied,
            });
        }
    }

    /// Marks the host's pending requests as in doubt.
    pub(super) fn crashed(&mut self, host: usize) {
        for register in self.registers.values_mut() {
            if register.asked.take_if(|asked| asked.host == host).is_some() {
                register.owes = Some(host);
            }
        }
    }

    /// Checks that `topology` reflects the acknowledged states. `descends_from` tests whether its generation contains
    /// everything committed in another.
    pub(super) fn check(
        &self,
        topology: &Topology,
        (line, applied): (Line, u64),
        follows: impl Fn(Line) -> bool,
    ) -> Result<(), String> {
        for (&slot, register) in &self.registers {
            let Some(told) = register.told else {
                continue;
            };
            let must_know = match told.line == line {
                true => applied >= told.applied,
                false => follows(told.line),
            };
            if must_know && topology.owner(slot).is_some() != told.is_owned {
                return Err(format!(
                    "slot {slot:?} is not what a client was told at index {} of {:?}, in {line:?} at {applied}",
                    told.applied, told.line
                ));
            }
        }
        Ok(())
    }
}
