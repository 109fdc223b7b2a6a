//! A model of the data plane of atomic slot migration, and of clients that use the moving keys.
//!
//! An attempt is one try at a migration: the source copies the keys, pauses writes, waits for the target's
//! confirmation, and proposes the result to Raft. A host's runtime is its failover state and dataset.

use almandine_cluster::id::ShardId;
use almandine_cluster::machine::Proposal;
use almandine_cluster::topology::{
    Attempt, Change, Confirmed, Migration, MigrationChange, MigrationPhase,
};

use super::data::Packet;
use super::keyspace::{KEYS, Values, keys_in, slot_of};
use super::runtime::NodeRuntime;
use super::world::World;

/// The longest time that sending the keys takes.
const COPY_MAX_MS: usize = 400;
/// How long the source waits for the target's confirmation.
const CONFIRM_MS: u64 = 1_500;
/// Interval between proposals of an attempt's result.
const PROPOSAL_MS: u64 = 1_000;

/// A message between the source and the target.
#[derive(Debug, Clone)]
pub(crate) enum TransferPacket {
    /// The source's values; `is_last` once it has paused writes.
    Keys {
        values: Box<Values>,
        is_last: bool,
    },
    Confirm(Confirmed),
}

/// The source's side of an attempt.
#[derive(Debug)]
pub(crate) struct Export {
    attempt: Attempt,
    stage: Stage,
    /// When the stage ends, or its proposal is due.
    due_at: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Copying,
    Paused,
    /// The target has confirmed, and the source proposes the change of owner.
    Finishing(Confirmed),
    /// The confirmation has timed out, and the source proposes to abandon the attempt.
    Interrupting,
}

/// The last keys of an attempt, which the target has yet to confirm.
#[derive(Debug)]
pub(crate) struct Import {
    entry: u64,
    offset: usize,
    is_acknowledged: bool,
}

/// What clients may do with a key on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    None,
    Read,
    Write,
}

impl World {
    pub(crate) fn running_runtime(&self, host: usize) -> Option<&NodeRuntime> {
        let state = &self.hosts[host];
        state.runtime.as_deref().filter(|_| state.machine.is_some())
    }

    fn values(&self, host: usize) -> Values {
        let both = self
            .service
            .keyspace
            .as_ref()
            .zip(self.running_runtime(host));
        both.map_or([0; KEYS], |(keyspace, runtime)| {
            keyspace.values(&runtime.data.log)
        })
    }

    /// Whether the host's current process started the running attempt of `migration`.
    fn has_started(&self, host: usize, migration: &Migration) -> bool {
        self.hosts[host].machine.as_ref().is_some_and(|machine| {
            let identity = machine.identity();
            migration.source.primary == identity.node
                && migration.phase
                    == MigrationPhase::Running {
                        incarnation: identity.incarnation,
                    }
        })
    }

    /// Returns the access to `key`, or `None` if the host does not serve its slot.
    fn access(&self, host: usize, key: usize) -> Option<Access> {
        let (runtime, slot) = (self.running_runtime(host)?, slot_of(key));
        runtime
            .shard(runtime.served_shard(self.now)?)
            .filter(|shard| shard.slots.contains(slot))?;
        let mut active = runtime.topology()?.migrations().active().iter();
        let Some(migration) =
            active.find(|it| it.slots.contains(slot) && it.running_attempt().is_some())
        else {
            return Some(Access::Write);
        };
        let export = runtime
            .export
            .as_ref()
            .filter(|it| Some(it.attempt) == migration.running_attempt());
        Some(match export.map(|it| it.stage) {
            _ if !self.has_started(host, migration) => Access::None,
            None | Some(Stage::Copying) => Access::Write,
            Some(Stage::Paused | Stage::Interrupting) => Access::Read,
            Some(Stage::Finishing(_)) => Access::None,
        })
    }

    /// Reads every key of `shard`, which the host serves, and writes one.
    pub(crate) fn use_keys(&mut self, host: usize, shard: ShardId) -> Result<(), String> {
        self.delete_stale_copies(host, shard);
        let (Some(keyspace), Some(runtime)) = (&self.service.keyspace, self.running_runtime(host))
        else {
            return Ok(());
        };
        let (values, mut writable) = (self.values(host), Vec::new());
        for key in runtime
            .shard(shard)
            .into_iter()
            .flat_map(|it| keys_in(&it.slots))
        {
            let access = self.access(host, key);
            if matches!(access, Some(Access::Read | Access::Write)) {
                keyspace.check_read(key, values[key])?;
            }
            writable.extend((access == Some(Access::Write)).then_some(key));
        }
        if writable.is_empty()
            || !runtime.accepts_writes(
                shard,
                self.service.settings.min_insync.nodes(None),
                self.now,
            )
        {
            return Ok(());
        }
        let key = writable[self.rng.below(writable.len())];
        if let Some(other) = (0..self.len())
            .find(|&other| other != host && self.access(other, key) == Some(Access::Write))
        {
            return Err(format!("host {other} also accepts writes to key {key}"));
        }
        let entry = self.service.next_write();
        if let (Some(keyspace), Some(runtime)) =
            (&mut self.service.keyspace, &mut self.hosts[host].runtime)
        {
            keyspace.record_write(entry, key, values);
            runtime.data.append(entry);
        }
        Ok(())
    }

    /// Appends a change that no client made to the replication log, and returns its entry.
    fn append_internal_write(&mut self, host: usize, values: Values) -> Option<u64> {
        let entry = self.service.next_write();
        self.service.keyspace.as_mut()?.record_state(entry, values);
        self.runtime(host)?.data.append(entry);
        Some(entry)
    }

    /// Whether the host has one of the keys that move between shards.
    pub(crate) fn holds_keys(&self, host: usize) -> bool {
        self.service.keyspace.is_some() && self.values(host).iter().any(|&it| it > 0)
    }

    /// Deletes the keys that migrations have left in slots that `shard` neither owns nor is importing, and all keys of a
    /// spare. The quarantine of the latter is not simulated, so deleting a key that is needed counts as a loss.
    fn delete_stale_copies(&mut self, host: usize, shard: ShardId) -> Option<u64> {
        let view = self.running_runtime(host)?.log_view.as_ref();
        let topology = &view.filter(|view| view.is_current)?.topology;
        if self.holds_keys(host) && topology.must_be_empty(self.node_id(host)) {
            return self.append_internal_write(host, Values::default());
        }
        let migrations = topology.migrations();
        let is_imported = |key| {
            migrations.active().iter().any(|it| {
                it.target.shard == shard
                    && it.running_attempt().is_some()
                    && it.slots.contains(slot_of(key))
            })
        };
        let before = self.values(host);
        let mut values = before;
        keys_in(migrations.copied_slots(shard)?)
            .filter(|&key| !is_imported(key))
            .for_each(|key| values[key] = 0);
        (values != before).then(|| self.append_internal_write(host, values))?
    }

    /// Returns the target's host if `host` is about to propose that its migration has finished, or has done so.
    pub(crate) fn finishing_target(&self, host: usize) -> Option<usize> {
        let runtime = self.running_runtime(host)?;
        let export = runtime
            .export
            .as_ref()
            .filter(|it| matches!(it.stage, Stage::Finishing(_)))?;
        self.host_of(
            runtime
                .topology()?
                .migrations()
                .running(export.attempt)?
                .target
                .primary,
        )
    }

    /// Advances the attempt that the host runs as the source, if there is one.
    pub(crate) fn advance_export(&mut self, host: usize) -> Option<()> {
        let (now, before) = (self.now, self.runtime(host)?.export.take());
        let mut active = self
            .running_runtime(host)?
            .topology()?
            .migrations()
            .active()
            .iter();
        let migration = active.find(|it| self.has_started(host, it))?;
        let (attempt, target) = (
            migration.running_attempt()?,
            self.host_of(migration.target.primary)?,
        );
        let mut export = before
            .filter(|it| it.attempt == attempt)
            .unwrap_or_else(|| Export {
                attempt,
                stage: Stage::Copying,
                due_at: now + self.rng.below(COPY_MAX_MS) as u64,
            });
        let is_due = now >= export.due_at;
        if is_due {
            (export.stage, export.due_at) = match export.stage {
                Stage::Copying => (Stage::Paused, now + CONFIRM_MS),
                Stage::Paused => (Stage::Interrupting, now + PROPOSAL_MS),
                stage => (stage, now + PROPOSAL_MS),
            };
        }
        let stage = self.runtime(host)?.export.insert(export).stage;
        match stage {
            Stage::Copying | Stage::Paused => {
                let keys = TransferPacket::Keys {
                    values: Box::new(self.values(host)),
                    is_last: stage == Stage::Paused,
                };
                self.send_packet(host, target, Packet::Transfer(attempt, keys));
            }
            _ if !is_due => {}
            Stage::Finishing(confirmed) => self.propose_migration(
                host,
                MigrationChange::Finish {
                    attempt,
                    confirmed,
                    pause_ms: 0,
                },
            ),
            Stage::Interrupting => self.propose_migration(
                host,
                MigrationChange::Interrupt {
                    attempt,
                    reason: "the target did not confirm".to_owned(),
                },
            ),
        }
        Some(())
    }

    pub(crate) fn propose_migration(&mut self, host: usize, change: MigrationChange) {
        let at_ms = super::runtime::unix_ms(self.now);
        self.propose(host, Proposal::Change(Change::Migration { change, at_ms }));
    }

    pub(crate) fn receive_transfer(
        &mut self,
        (host, from): (usize, usize),
        attempt: Attempt,
        packet: TransferPacket,
    ) {
        match packet {
            TransferPacket::Keys { values, is_last } => {
                self.import(host, attempt, &values, is_last);
                if let Some(confirmed) = self.confirmation(host, attempt) {
                    self.send_packet(
                        host,
                        from,
                        Packet::Transfer(attempt, TransferPacket::Confirm(confirmed)),
                    );
                }
            }
            TransferPacket::Confirm(confirmed) => {
                let export = self.runtime(host).and_then(|it| it.export.as_mut());
                if let Some(export) =
                    export.filter(|it| (it.attempt, it.stage) == (attempt, Stage::Paused))
                {
                    (export.stage, export.due_at) = (Stage::Finishing(confirmed), 0);
                }
            }
        }
    }

    fn import(
        &mut self,
        host: usize,
        attempt: Attempt,
        theirs: &Values,
        is_last: bool,
    ) -> Option<()> {
        let runtime = self
            .running_runtime(host)
            .filter(|it| !it.imports.contains_key(&attempt))?;
        let migration = runtime
            .topology()?
            .migrations()
            .running(attempt)
            .filter(|it| runtime.served_shard(self.now) == Some(it.target.shard))?;
        let mut values = self.values(host);
        keys_in(&migration.slots).for_each(|key| values[key] = theirs[key]);
        let entry = self
            .append_internal_write(host, values)
            .filter(|_| is_last)?;
        let runtime = self.runtime(host)?;
        runtime.imports.insert(
            attempt,
            Import {
                entry,
                offset: runtime.data.log.len(),
                is_acknowledged: false,
            },
        );
        Some(())
    }

    /// Returns the target's confirmation once the keys are as safe as an acknowledged write and on its connected replicas.
    fn confirmation(&self, host: usize, attempt: Attempt) -> Option<Confirmed> {
        let runtime = self.running_runtime(host)?;
        let import = runtime
            .imports
            .get(&attempt)
            .filter(|it| it.is_acknowledged)?;
        let (id, mut confirmed) = (runtime.primary_shard()?, Confirmed::AllReplicas);
        for (node, _) in runtime.topology()?.replicas(id) {
            let link = runtime
                .data
                .replicas
                .get(&node)
                .filter(|_| !runtime.detector.is_silent(node));
            match link.and_then(|link| link.confirmed) {
                Some(offset) if offset < import.offset => return None,
                None if runtime.shard(id)?.may_promote(node) => {
                    confirmed = Confirmed::ConnectedReplicas
                }
                _ => {}
            }
        }
        Some(confirmed)
    }

    /// Records that an entry of the host's log may be acknowledged.
    pub(crate) fn acknowledge_entry(&mut self, host: usize, entry: u64) {
        if let (Some(keyspace), Some(runtime)) =
            (&mut self.service.keyspace, &mut self.hosts[host].runtime)
        {
            runtime
                .imports
                .values_mut()
                .for_each(|import| import.is_acknowledged |= import.entry == entry);
            self.invariants.defer(keyspace.acknowledge(entry));
        }
    }
}
