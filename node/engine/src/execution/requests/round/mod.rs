//! Runs the batches of many clients on several threads, with the same result as running them one after another.
//!
//! In a *round*, the shard lends each *partition* a range of its key groups. The round has three parallel steps:
//!
//! ```text
//!   route.rs      a slice of the batches ──▶ one queue per partition       (rules.rs decides what may take part)
//!   partition.rs  a partition's queues, in order ──▶ its replies and writes
//!   merge.rs      those outputs ──▶ replies and writes in request order    (partitions evict meanwhile)
//! ```
//!
//! Every partition runs its requests in the order of the round, and nothing else runs until the round ends, so no client
//! can observe another order. A batch takes part up to its first request that needs more than one partition or any
//! node-wide state. The caller runs the rest with [`Engine::run`].

mod fork;
mod merge;
mod output;
mod partition;
mod reply_budget;
mod route;
mod rules;
#[cfg(test)]
mod tests;

use almandine_datatypes::changes::WriteBuffer;
use almandine_storage::GROUPS;

use self::fork::Fork;
pub use self::fork::{Join, Task};
use self::output::{Event, Output};
use self::partition::{Context, Partition};
use self::route::Router;
use crate::clients::session::Session;
use crate::execution::memory::eviction::excess;
use crate::execution::memory::victim_pool::evictable_keys;
use crate::execution::{Core, Engine, Requests};
use crate::stats::ExecutedCommand;

/// Capacity in bytes that a buffer keeps for the next round.
const RETAINED_BYTES: usize = 1 << 20;
/// All buffers are freed after this long without a round.
const IDLE_MS: i64 = 1000;

/// One client's part in a round.
#[derive(Debug)]
pub struct RoundBatch<'a> {
    requests: Requests<'a>,
    session: &'a mut Session,
    out: &'a mut Vec<u8>,
    outcome: RoundOutcome,
}

/// What a round has done with one batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoundOutcome {
    /// Number of leading requests that have run.
    pub done: usize,
    /// Whether they added to the journal.
    pub has_written: bool,
}

impl<'a> RoundBatch<'a> {
    /// Replies are appended to `out`.
    #[inline]
    pub fn new(requests: Requests<'a>, session: &'a mut Session, out: &'a mut Vec<u8>) -> Self {
        RoundBatch {
            requests,
            session,
            out,
            outcome: RoundOutcome::default(),
        }
    }

    #[inline]
    pub fn outcome(&self) -> RoundOutcome {
        self.outcome
    }
}

/// Buffers that are reused between rounds, one of each kind per partition.
#[derive(Default)]
pub(in crate::execution) struct RoundBuffers {
    routers: Vec<Router>,
    partitions: Vec<Partition>,
    outputs: Vec<Output>,
    last_used_ms: i64,
}

/// The buffers of the running round.
struct Round<'a> {
    db: usize,
    routers: &'a mut [Router],
    partitions: &'a mut [Partition],
    outputs: &'a mut [Output],
    fork: Fork,
}

impl RoundBuffers {
    pub(in crate::execution) fn free_if_idle(&mut self, now_ms: i64) {
        if now_ms - self.last_used_ms > IDLE_MS {
            *self = RoundBuffers::default();
        }
    }
}

/// Returns which of `count` partitions holds `group`.
#[inline]
fn partition_of(group: usize, count: usize) -> usize {
    group * count / GROUPS
}

/// Returns the first key group of a partition; the inverse of [`partition_of`].
fn first_group(partition: usize, count: usize) -> usize {
    (partition * GROUPS).div_ceil(count)
}

impl Engine {
    /// Runs as many leading requests of each batch as possible, in `count` partitions of database `db`. Call
    /// [`Engine::start_batch`] first.
    pub fn run_round(
        &mut self,
        db: usize,
        batches: &mut [RoundBatch<'_>],
        count: usize,
        join: Join,
    ) {
        if batches.is_empty() {
            return;
        }
        self.client_eviction.check_buffers(&mut self.core);
        let count = count.clamp(1, GROUPS);
        let mut buffers = std::mem::take(&mut self.round_buffers);
        buffers.last_used_ms = self.core.keyspace.now_ms;
        while buffers.partitions.len() < count {
            buffers.routers.push(Router::default());
            buffers.partitions.push(Partition::new(
                &self.core.params,
                self.core.keyspace.rng.bits(),
            ));
            buffers.outputs.push(Output::default());
        }
        let mut round = Round {
            db,
            routers: &mut buffers.routers[..count],
            partitions: &mut buffers.partitions[..count],
            outputs: &mut buffers.outputs[..count],
            fork: Fork::new(join),
        };
        let (rules, slice_len) = (self.round_rules(db, count), batches.len().div_ceil(count));
        let tasks = round
            .routers
            .iter_mut()
            .zip(slices(batches, slice_len))
            .enumerate();
        round.fork.run(tasks, |(i, (router, slice))| {
            router.route(&rules, *i * slice_len, slice)
        });
        if batches.iter().any(|batch| batch.outcome.done > 0) {
            let eviction_max = rules.eviction_max;
            self.execute_round(&mut round, batches, eviction_max);
            self.record_round(&mut round, batches);
            let requests: usize = batches.iter().map(|batch| batch.outcome.done).sum();
            self.core.stats.databases.of(db).requests += requests as u64;
        }
        self.core.stats.rounds.elapsed += round.fork.elapsed;
        self.core.stats.rounds.busy += round.fork.busy;
        self.round_buffers = buffers;
    }

    /// Runs the steps during which the keys are lent.
    fn execute_round(
        &mut self,
        round: &mut Round<'_>,
        batches: &mut [RoundBatch<'_>],
        eviction_max: usize,
    ) {
        let Round {
            db,
            routers,
            partitions,
            outputs,
            fork,
        } = round;
        let (count, candidates) = (
            partitions.len(),
            evictable_keys(
                &self.core.keyspace.dbs[*db],
                self.core.params.policy_of(*db),
            ),
        );
        for (i, partition) in partitions.iter_mut().enumerate() {
            let groups = first_group(i, count)..first_group(i + 1, count);
            partition.borrow_keys(&mut self.core.keyspace, *db, groups);
        }
        let context = Context::new(&self.core, *db);
        let tasks = partitions.iter_mut().zip(outputs.iter_mut()).enumerate();
        fork.run(tasks, |(i, (partition, output))| {
            partition.execute(&context, routers, *i, output)
        });

        for batch in partitions
            .iter_mut()
            .flat_map(|it| it.reply_budget.take_evicted())
        {
            self.core.node.clients.evict(&batches[batch].session.client);
        }

        // The replies are about to be sent, so they must not cost more keys than the writes have added.
        let eviction_max = eviction_max.min(routers.iter().map(|router| router.growth).sum());
        let to_evict = match eviction_max {
            0 => 0,
            _ => {
                let exempt = outputs
                    .iter()
                    .filter_map(|output| output.writes.as_ref())
                    .map(WriteBuffer::uncharged);
                excess(&self.core)
                    .saturating_sub(exempt.sum())
                    .min(eviction_max)
            }
        };
        let slice_len = batches.len().div_ceil(count);
        let tasks = routers
            .iter_mut()
            .zip(slices(batches, slice_len))
            .zip(partitions.iter_mut())
            .enumerate();
        fork.run(tasks, |(i, ((router, slice), partition))| {
            merge::merge(router, *i, outputs, slice);
            if to_evict > 0 {
                partition.evict(&context, to_evict as f64 / candidates as f64);
            }
        });
        for partition in partitions.iter_mut() {
            partition.return_keys(&mut self.core.keyspace, *db);
        }
    }

    /// Passes the results of a round to the journal, the statistics and other clients.
    fn record_round(&mut self, round: &mut Round<'_>, batches: &mut [RoundBatch<'_>]) {
        self.core.consistency.observe_dataset();
        if let Some(writes) = &mut self.core.keyspace.changes.writes {
            let is_awaited = round
                .outputs
                .iter()
                .filter_map(|output| output.writes.as_ref())
                .any(WriteBuffer::has_client_writes);
            let requested = round.routers.iter_mut().map(|router| &mut router.writes);
            let evictions = round
                .partitions
                .iter_mut()
                .map(|partition| &mut partition.evictions);
            for part in requested.chain(evictions).filter(|part| !part.is_empty()) {
                writes.append_part(round.db, part, is_awaited);
            }
        }
        let mut events = Vec::new();
        for (partition, output) in round.partitions.iter_mut().zip(&mut *round.outputs) {
            self.core.keyspace.changes.total +=
                partition.report(round.db, &mut self.core.stats, &mut events);
            output.release_large_replies();
        }
        events.sort_by_key(|(position, _)| *position);
        for (position, event) in events {
            match event {
                Event::Touched(key) => self.core.keyspace.changes.touched.push((round.db, key)),
                Event::Notified(notification) => {
                    self.core.keyspace.changes.notifications.push(notification)
                }
                Event::Failed(name, error) => self.core.stats.failed(name, error.code()),
                Event::Slow => batches[position.batch as usize].session.pace.record_slow(),
                Event::Timed {
                    id,
                    took,
                    reply_bytes,
                } => {
                    let (batch, i) = (&batches[position.batch as usize], position.request as usize);
                    self.core.stats.observe(&ExecutedCommand {
                        id,
                        args: batch.requests.args(i),
                        client: &batch.session.client,
                        db: batch.session.db,
                        took,
                        request_bytes: batch.requests.size(i),
                        reply_bytes,
                        now_ms: self.core.keyspace.now_ms,
                    });
                }
            }
        }
        self.core.notify_changes();
        self.eviction.check_maxmemory(&mut self.core);
        let served = batches
            .iter()
            .filter(|batch| batch.outcome.done > 0)
            .count() as u64;
        self.core.stats.meter.batches.count += served;
        self.core.stats.rounds.batches += served;
        self.core.stats.rounds.count += 1;
    }
}

impl Core {
    /// Returns the number of commands executed so far, and their total duration.
    pub fn command_time(&self) -> (u64, std::time::Duration) {
        (self.stats.commands.calls(), self.stats.meter.batches.took)
    }
}

/// Divides the batches among the routers. Surplus routers get an empty slice.
fn slices<T>(batches: &mut [T], len: usize) -> impl Iterator<Item = &mut [T]> {
    batches
        .chunks_mut(len)
        .chain(std::iter::repeat_with(Default::default))
}
