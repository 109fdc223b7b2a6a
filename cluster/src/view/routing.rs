//! The routing table that every request is checked against in cluster mode.

use std::collections::BTreeMap;

use super::{State, View};
use crate::id::{NodeId, ShardId};
use crate::slot::{SLOTS, Slot, SlotSet};
use crate::topology::IpFamily;
use crate::topology::{Role, Shard};

/// The owner index of an unassigned slot.
const UNASSIGNED: u16 = u16::MAX;

/// An immutable routing table that all connections read without locking. Rebuilt when the topology, the cluster state
/// or a setting changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Routing {
    /// For each slot, the index of its owner in `shards`, or [`UNASSIGNED`].
    owners: Box<[u16]>,
    /// The shards that own slots; never more than there are slots.
    shards: Vec<SlotOwner>,
    local_role: LocalRole,
    /// Migrating slots and their targets.
    migrating: BTreeMap<Slot, Target>,
    importing: SlotSet,
    /// See [`Routing::owned_slots`].
    owned_slots: SlotSet,
    /// See [`Routing::serves`].
    served: SlotSet,
    closed_database: Option<usize>,
    state: State,
    when_down: WhenDown,
}

/// This node's role, with the index of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalRole {
    Primary(u16),
    Replica(u16),
    /// Its shard has no slots, or it is a witness (a voter without data).
    None,
}

/// A shard with slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotOwner {
    pub shard: ShardId,
    pub primary: Target,
    /// Whether this node has taken the primary's address, as after the loss of its disk.
    is_displaced: bool,
}

/// The destination of a redirection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub node: NodeId,
    /// By [`IpFamily`], then without and with TLS.
    endpoints: [[String; 2]; 2],
}

impl Target {
    /// Returns `host:port`, as written in MOVED and ASK.
    pub fn endpoint(&self, family: IpFamily, over_tls: bool) -> &str {
        &self.endpoints[family as usize][usize::from(over_tls)]
    }
}

/// The commands that are allowed while the cluster is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WhenDown {
    /// `cluster-allow-reads-when-down`
    pub allow_reads: bool,
    /// `cluster-allow-pubsubshard-when-down`
    pub allow_shard_pubsub: bool,
}

/// The command and connection flags that affect routing. For EXEC, they cover all queued commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Call {
    pub is_write: bool,
    /// The client sent ASKING, or the command implies it.
    pub is_asking: bool,
    /// The client sent READONLY.
    pub is_readonly: bool,
    pub is_shard_pubsub: bool,
    pub is_migrate: bool,
}

/// Whether a command's keys exist locally. Only needed for a migrating or importing slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Presence {
    pub some_present: bool,
    pub some_missing: bool,
    /// Whether the command has more than one distinct key.
    pub is_multi_key: bool,
}

/// Why a command is not served here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redirection<'a> {
    Moved { slot: Slot, to: &'a Target },
    Ask { slot: Slot, to: &'a Target },
    CrossSlot,
    TryAgain,
    Down(Down),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Down {
    /// The slot is unassigned.
    NotServed,
    Cluster,
    /// The cluster is down and accepts only reads.
    ReadsOnly,
}

impl View<'_> {
    pub fn routing(&self, state: State, when_down: WhenDown) -> Routing {
        let mut routing = Routing {
            owners: vec![UNASSIGNED; SLOTS].into_boxed_slice(),
            shards: Vec::new(),
            local_role: LocalRole::None,
            migrating: BTreeMap::new(),
            importing: SlotSet::default(),
            owned_slots: SlotSet::default(),
            served: SlotSet::default(),
            closed_database: self.topology.databases().closed(),
            state,
            when_down,
        };
        let role = self.topology.role(self.myself);
        let all = self.topology.shards().iter();
        let with_slots = all.filter(|(_, shard)| !shard.slots.is_empty());
        for (index, (&id, shard)) in (0..UNASSIGNED).zip(with_slots) {
            for range in shard.slots.ranges() {
                let (first, last) = range.into_inner();
                routing.owners[usize::from(first)..=usize::from(last)].fill(index);
            }
            routing.shards.push(SlotOwner {
                shard: id,
                primary: self.target(shard),
                is_displaced: self.has_taken_address_of(shard.primary),
            });
            match role {
                Some(Role::Primary(own)) if own == id => {
                    routing.local_role = LocalRole::Primary(index)
                }
                Some(Role::Replica(own)) if own == id => {
                    routing.local_role = LocalRole::Replica(index)
                }
                _ => {}
            }
        }
        if let Some(Role::Primary(own)) = role {
            let shards = self.topology.shards();
            let own = &shards[&own];
            let migrating = own.migrating.iter();
            routing.migrating = migrating
                .filter_map(|(&slot, to)| Some((slot, self.target(shards.get(to)?))))
                .collect();
            routing.importing = own.importing.keys().copied().collect();
            routing.owned_slots = own.slots.clone();
            if state == State::Ok {
                routing.served = own.slots.clone();
                for slot in own.migrating.keys() {
                    routing.served.remove(*slot);
                }
            }
        }
        routing
    }

    fn has_taken_address_of(&self, other: NodeId) -> bool {
        let bus = |node| {
            let address = &self.topology.member(node)?.address;
            Some((address.ip?, address.bus_port))
        };
        other != self.myself && bus(other).is_some_and(|it| bus(self.myself) == Some(it))
    }

    fn target(&self, shard: &Shard) -> Target {
        let member = self.topology.member(shard.primary);
        let endpoint = |family, over_tls| {
            member.map_or_else(String::new, |member| {
                let address = self
                    .topology
                    .client_address(shard.primary)
                    .applied_to(&member.address, family);
                let host = self.endpoint_type.endpoint(&address);
                format!("{host}:{}", address.port_for(over_tls))
            })
        };
        Target {
            node: shard.primary,
            endpoints: [IpFamily::V4, IpFamily::V6]
                .map(|it| [endpoint(it, false), endpoint(it, true)]),
        }
    }
}

impl Routing {
    pub fn owner(&self, slot: Slot) -> Option<&SlotOwner> {
        self.shards.get(usize::from(self.owners[slot.index()]))
    }

    /// Returns whether this node is the slot's primary.
    pub fn owns(&self, slot: Slot) -> bool {
        self.owned_slots.contains(slot)
    }

    /// Returns the slots whose primary is this node.
    pub fn owned_slots(&self) -> &SlotSet {
        &self.owned_slots
    }

    /// Returns whether [`Routing::route`] accepts every command whose keys are all in this slot.
    #[inline]
    pub fn serves(&self, slot: Slot) -> bool {
        self.served.contains(slot)
    }

    /// Whether `db` is changing its kind, so that no request for its keys may run.
    #[inline]
    pub fn is_closed(&self, db: usize) -> bool {
        self.closed_database == Some(db)
    }

    /// Returns whether this node is a primary that owns slots.
    pub fn owns_slots(&self) -> bool {
        matches!(self.local_role, LocalRole::Primary(_))
    }

    /// Returns whether this node has no slots, but is listed for some because it has taken the address of their primary.
    #[inline]
    pub fn stands_in_for_primary(&self) -> bool {
        self.local_role == LocalRole::None && self.shards.iter().any(|it| it.is_displaced)
    }

    /// Returns whether the slot is migrating or importing, so that routing depends on which keys exist locally.
    pub fn is_migrating_or_importing(&self, slot: Slot) -> bool {
        self.migrating.contains_key(&slot) || self.importing.contains(slot)
    }

    pub fn state(&self) -> State {
        self.state
    }

    /// Decides whether to serve a command locally, given the slots of its keys in argument order.
    ///
    /// `keys` is only called for a migrating or importing slot. A caller without access to the keyspace may report all
    /// keys as present, since the command is routed again on the thread that holds the keys.
    pub fn route(
        &self,
        slots: impl IntoIterator<Item = Slot>,
        call: Call,
        keys: impl FnOnce() -> Presence,
    ) -> Result<(), Redirection<'_>> {
        let mut slots = slots.into_iter();
        let Some(slot) = slots.next() else {
            return Ok(());
        };
        let owner = self.owners[slot.index()];
        let Some(slot_owner) = self.shards.get(usize::from(owner)) else {
            return Err(Redirection::Down(Down::NotServed));
        };
        if slots.any(|other| other != slot) {
            return Err(Redirection::CrossSlot);
        }
        if self.state == State::Fail {
            self.when_down.admit(call).map_err(Redirection::Down)?;
        }
        if self.local_role == LocalRole::Primary(owner) {
            return self.route_owned(slot, call, keys);
        }
        if self.importing.contains(slot) {
            if call.is_migrate {
                return Ok(());
            }
            if call.is_asking {
                return serve_imported(call, keys);
            }
        }
        let reads_here = call.is_readonly || call.is_shard_pubsub;
        if reads_here && !call.is_write && self.local_role == LocalRole::Replica(owner) {
            return Ok(());
        }
        // A client would follow MOVED back to this node until it gives up.
        if slot_owner.is_displaced {
            return Err(Redirection::Down(Down::Cluster));
        }
        let to = &slot_owner.primary;
        Err(Redirection::Moved { slot, to })
    }

    fn route_owned(
        &self,
        slot: Slot,
        call: Call,
        keys: impl FnOnce() -> Presence,
    ) -> Result<(), Redirection<'_>> {
        let Some(to) = self.migrating.get(&slot) else {
            return Ok(());
        };
        // Channels are not migrated, and MIGRATE operates on local keys.
        if call.is_migrate || call.is_shard_pubsub {
            return Ok(());
        }
        let keys = keys();
        match (keys.some_missing, keys.some_present) {
            (false, _) => Ok(()),
            (true, true) => Err(Redirection::TryAgain),
            (true, false) => Err(Redirection::Ask { slot, to }),
        }
    }
}

/// Routes an ASKING command on an importing slot. With several keys, missing ones may still be on the source. With one
/// key, the source has redirected the client here.
fn serve_imported<'a>(call: Call, keys: impl FnOnce() -> Presence) -> Result<(), Redirection<'a>> {
    let keys = match call.is_shard_pubsub {
        true => Presence::default(),
        false => keys(),
    };
    match keys.is_multi_key && keys.some_missing {
        true => Err(Redirection::TryAgain),
        false => Ok(()),
    }
}

impl WhenDown {
    fn admit(self, call: Call) -> Result<(), Down> {
        match (call.is_shard_pubsub, call.is_write) {
            (true, _) if self.allow_shard_pubsub => Ok(()),
            (false, false) if self.allow_reads => Ok(()),
            (false, true) if self.allow_reads => Err(Down::ReadsOnly),
            _ => Err(Down::Cluster),
        }
    }
}

impl Presence {
    /// Summarizes `(key, exists)` pairs.
    pub fn of<'k>(keys: impl IntoIterator<Item = (&'k [u8], bool)>) -> Presence {
        let mut presence = Presence::default();
        let mut first = None;
        for (key, exists) in keys {
            presence.some_present |= exists;
            presence.some_missing |= !exists;
            presence.is_multi_key |= *first.get_or_insert(key) != key;
        }
        presence
    }
}
