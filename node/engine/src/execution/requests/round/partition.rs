//! The second step of a round: runs the ordinary handlers on the key groups that a partition has borrowed.

use std::mem;
use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandId, Flags};
use almandine_datatypes::changes::{Notification, WriteBuffer};
use almandine_datatypes::string::mget_element;
use almandine_protocol::Reply;
use almandine_storage::keyspace::tier::{PartReads, Waiting};
use almandine_storage::primitives::prefetch::{read_ahead, write_ahead};
use almandine_storage::{Databases, KeyHasher, Layout, Loan, Waiters};

use super::output::{Event, Output};
use super::reply_budget::{ReplyBudget, SharedBudget};
use super::route::{Job, JobKind, Position, Router, Timing};
use crate::clients::reply_limit::{ReplyLimit, client_memory_limit};
use crate::clients::restore::RestoreLock;
use crate::clients::session::SplicedValues;
use crate::commands::{Memory, Run, Services, table};
use crate::execution::keyspace::KeyRequest;
use crate::execution::memory::victim_pool::{Eligible, Scope, evictable_keys};
use crate::execution::requests::prefetch::Prefetcher;
use crate::execution::{Core, Keyspace};
use crate::node::lazyfree::Lazyfree;
use crate::registries::KeyFilter;
use crate::stats::Stats;

/// A command is slow if fewer than this many of it fit into a turn.
const SLOW_PER_TURN: u32 = 8;
/// The most quick jobs that share one measurement.
const RUN_MAX: usize = 128;
/// No key frees less memory, which bounds the eviction loop.
const KEY_BYTES_MIN: isize = 16;
/// Evictions follow all requests of the round.
const END_OF_ROUND: Position = Position {
    batch: u32::MAX,
    request: 0,
};

/// The command thread's state that all partitions read.
pub(super) struct Context<'a> {
    params: &'a Params,
    memory: Memory<'a>,
    lazyfree: &'a Lazyfree,
    stats: &'a Stats,
    observers: Vec<&'a dyn KeyFilter>,
    awaited: &'a Waiters,
    reply_budget: Option<SharedBudget>,
    /// The limit for one reply. Only `maxmemory-clients` sets it, because an output buffer limit prevents rounds.
    reply_max: usize,
    db: usize,
    is_journalled: bool,
}

impl<'a> Context<'a> {
    pub(super) fn new(core: &'a Core, db: usize) -> Self {
        let used = AtomicUsize::new(0);
        Context {
            params: &core.params,
            memory: Services::new(&core.node).memory(&core.stats),
            lazyfree: &core.node.lazyfree,
            stats: &core.stats,
            observers: core.registries.key_filters().collect(),
            awaited: &core.keyspace.dbs[db].waiters,
            reply_budget: client_memory_limit(&core.params)
                .map(|limit| SharedBudget { limit, used }),
            reply_max: ReplyLimit::of_normal_client(&core.params).bytes(),
            db,
            is_journalled: core.keyspace.changes.is_journalled(),
        }
    }
}

/// Calls of one command that took equally long.
struct Sample {
    id: CommandId,
    calls: u32,
    each: Duration,
}

#[repr(align(128))]
pub(super) struct Partition {
    /// Holds the borrowed keys as database 0.
    keyspace: Keyspace,
    loan: Loan,
    pub(super) reply_budget: ReplyBudget,
    /// The deletions of evicted keys, for the journal.
    pub(super) evictions: WriteBuffer,
    evicted: u64,
    spliced: SplicedValues,
    /// Unused, because keys with parts stay out of rounds.
    parts: PartReads,
    prefetcher: Prefetcher,
    /// The key hash of every job, so that prefetching continues across queues.
    hashes: Vec<u64>,
    events: Vec<(Position, Event)>,
    samples: Vec<Sample>,
}

impl Partition {
    pub(super) fn new(params: &Params, seed: u64) -> Self {
        Partition {
            loan: Loan::default(),
            evictions: WriteBuffer::default(),
            evicted: 0,
            keyspace: Keyspace::new(Databases::new(1, Layout::ByHash, 0), params, seed),
            reply_budget: ReplyBudget::default(),
            spliced: SplicedValues::default(),
            parts: PartReads::new(Waiting::BlocksForAnySize),
            prefetcher: Prefetcher::default(),
            hashes: Vec::new(),
            events: Vec::new(),
            samples: Vec::new(),
        }
    }

    /// Takes key groups of `lender`, together with its settings for this batch.
    pub(super) fn borrow_keys(&mut self, lender: &mut Keyspace, db: usize, groups: Range<usize>) {
        let own = &mut self.keyspace;
        self.loan = lender.dbs[db].lend(groups, &mut own.dbs);
        (own.now_ms, own.thresholds) = (lender.now_ms, lender.thresholds);
        own.changes
            .start_batch(lender.changes.classes, lender.changes.watched);
        own.changes.keys.follow(&lender.changes.keys);
    }

    pub(super) fn return_keys(&mut self, lender: &mut Keyspace, db: usize) {
        lender.dbs[db].take_back(mem::take(&mut self.loan), &mut self.keyspace.dbs);
        lender.changes.keys.absorb(&mut self.keyspace.changes.keys);
    }

    /// Runs queue number `index` of every router.
    pub(super) fn execute(
        &mut self,
        context: &Context<'_>,
        routers: &[Router],
        index: usize,
        output: &mut Output,
    ) {
        let queues = || routers.iter().map(|router| &router.queues[index]);
        self.keyspace.changes.writes = output.reset(context.is_journalled);
        self.hashes.clear();
        queues().for_each(|queue| self.hashes.extend(queue.jobs.iter().map(|job| job.hash)));
        self.prefetcher
            .start(&self.keyspace.dbs[0], 0..self.hashes.len(), |_, i| {
                Some(self.hashes[i])
            });
        let mut since = Instant::now();
        for queue in queues() {
            output.first_jobs.push(output.job_count());
            let mut spans = queue.spans.as_slice();
            for run in queue
                .jobs
                .chunk_by(|a, b| a.timing == Timing::Shared && b.timing == Timing::Shared)
                .flat_map(|jobs| jobs.chunks(RUN_MAX))
            {
                for job in run {
                    let own;
                    (own, spans) = spans.split_at(job.arg_count.into());
                    let args = Args::new(&queue.bytes, own);
                    read_ahead(spans.as_ptr());
                    read_ahead(args.at(0).as_ptr());
                    self.run_job(context, job, args, output);
                }
                let started = mem::replace(&mut since, Instant::now());
                self.record_run(context.stats, run, since - started, output);
            }
        }
        self.keyspace.dbs.clear_cached_hash();
        let request_bytes: usize = queues().map(|queue| queue.bytes.len()).sum();
        self.prefetcher
            .record_batch(self.hashes.len(), request_bytes + output.replies.len());
        output.writes = self.keyspace.changes.writes.take();
    }

    #[inline]
    fn run_job(&mut self, context: &Context<'_>, job: &Job, args: Args<'_>, output: &mut Output) {
        let dbs = &mut self.keyspace.dbs;
        self.prefetcher
            .advance(&dbs[0], output.job_count(), |_, i| Some(self.hashes[i]));
        let start = output.replies.len();
        let budget = context.reply_budget.as_ref();
        if !budget.is_none_or(|it| self.reply_budget.allows(it, job.position.batch, start)) {
            // Later writes of the client may have run in other partitions, so none can be left out.
            if table::entry(job.id).flags.contains(Flags::WRITE) {
                self.run_request(context, job, args, output);
                output.replies.truncate(start);
                output.spliced.retain(|(at, _)| *at < start);
            }
        } else if let JobKind::FirstElement | JobKind::LaterElement = job.kind {
            dbs.cache_hash(0, args.at(0), job.hash);
            let mut reply = Reply::new(&mut output.replies, job.version);
            mget_element(&mut dbs[0], args.at(0), &mut reply);
        } else {
            self.run_request(context, job, args, output);
        }
        if self.keyspace.finish_command(0, args) {
            self.collect_events(context, job.position);
        }
        output.reply_offsets.push(output.replies.len());
        write_ahead(&output.reply_offsets);
        write_ahead(&output.replies);
        if let Some(writes) = &self.keyspace.changes.writes {
            output.write_offsets.push(writes.bytes().len());
            write_ahead(&output.write_offsets);
            write_ahead(writes.bytes());
        }
    }

    #[inline]
    fn run_request(
        &mut self,
        context: &Context<'_>,
        job: &Job,
        args: Args<'_>,
        output: &mut Output,
    ) {
        let (dbs, command) = (&mut self.keyspace.dbs, table::entry(job.id));
        if job.kind == JobKind::OneKey {
            dbs.cache_hash(0, args.at(1), job.hash);
        }
        let Run::Keyspace(handler) = command.run else {
            unreachable!("only key commands are routed");
        };
        let start = output.replies.len();
        let end = start.saturating_add(context.reply_max);
        let request = KeyRequest {
            command,
            args,
            large_request: None,
            db: 0,
            reply: Reply::new(&mut output.replies, job.version).limited_to(end),
            spliced: &mut self.spliced,
            parts: &mut self.parts,
            cursors: Default::default(),
        };
        let keyspace = &mut self.keyspace;
        if let Err(error) = keyspace.execute(handler, request, context.params, context.memory) {
            self.events
                .push((job.position, Event::Failed(command.name, error)));
        }
        if output.replies.len() > end {
            self.reply_budget.evict(job.position.batch);
            self.spliced.truncate(start);
            output.replies.truncate(start);
        }
        if !self.spliced.is_empty() {
            output.spliced.extend(self.spliced.take());
        }
    }

    /// Keeps the changes that concern other clients. Filtering here keeps the rest off the shard's thread.
    fn collect_events(&mut self, context: &Context<'_>, position: Position) {
        let db = context.db;
        // It only matters to NOLOOP, and tracking clients stay out of rounds.
        self.keyspace.changes.unrequested.clear();
        for (_, key) in self.keyspace.changes.touched.drain(..) {
            let key = (db, key);
            if context.observers.iter().any(|it| it.covers(&key)) {
                self.events.push((position, Event::Touched(key.1)));
            }
        }
        for notification in self.keyspace.changes.take_notifications() {
            self.events.push((
                position,
                Event::Notified(Notification { db, ..notification }),
            ));
        }
    }

    /// Divides `elapsed` equally among the calls in `run`, which are the last jobs of `output`.
    fn record_run(&mut self, stats: &Stats, run: &[Job], elapsed: Duration, output: &Output) {
        let (first_sample, mut calls) = (self.samples.len(), 0);
        for &Job { id, .. } in run.iter().filter(|job| job.kind != JobKind::LaterElement) {
            calls += 1;
            match self.samples[first_sample..]
                .iter_mut()
                .find(|sample| sample.id == id)
            {
                Some(sample) => sample.calls += 1,
                None => self.samples.push(Sample {
                    id,
                    calls: 1,
                    each: Duration::ZERO,
                }),
            }
        }
        let took = elapsed / calls.max(1);
        self.samples[first_sample..]
            .iter_mut()
            .for_each(|sample| sample.each = took);
        if took > stats.meter.turn.length / SLOW_PER_TURN {
            // Any of the jobs that were timed together may be the slow one.
            let events = run.iter().map(|job| (job.position, Event::Slow));
            self.events.extend(events);
        }

        let (limits, numbers) = (
            stats.meter.limits,
            output.job_count() - run.len()..output.job_count(),
        );
        let reports_all = stats.log.is_slow(took) || run[0].timing == Timing::Reported;
        if reports_all || output.reply_bytes(numbers.clone()) > limits.reply {
            for (job, number) in run.iter().zip(numbers) {
                let reply_bytes = output.reply_bytes(number..number + 1);
                if (reports_all && job.kind != JobKind::LaterElement) || reply_bytes > limits.reply
                {
                    self.events.push((
                        job.position,
                        Event::Timed {
                            id: job.id,
                            took,
                            reply_bytes,
                        },
                    ));
                }
            }
        }
    }

    /// Frees `bytes_per_candidate` for each key of this partition that the policy could choose. All partitions thus lose
    /// the same share of their keys, wherever the writes went.
    pub(super) fn evict(&mut self, context: &Context<'_>, bytes_per_candidate: f64) {
        let (groups, dbs) = (self.loan.groups(), &mut self.keyspace.dbs);
        let (params, lazyfree) = (context.params, context.lazyfree);
        let policy = params.policy_of(context.db);
        let bytes = (bytes_per_candidate * evictable_keys(&dbs[0], policy) as f64).ceil() as isize;
        self.keyspace
            .victims
            .retain(|key| groups.contains(&KeyHasher::group(dbs[0].tables.hash(key))));
        self.keyspace.changes.writes = context
            .is_journalled
            .then(|| mem::take(&mut self.evictions).into_part());
        let eligible = Eligible {
            scope: Scope::Database(0, policy),
            params,
            // No round runs during a restore.
            restore: &RestoreLock::default(),
        };
        let mut freed = 0;
        for _ in 0..=bytes / KEY_BYTES_MIN {
            if freed >= bytes || lazyfree.counts().0 > 0 {
                break;
            }
            let Some((_, key)) = self.keyspace.next_victim(eligible) else {
                break;
            };
            // Only the command thread can wake a blocked client.
            if !context.awaited.contains(&key)
                && let Some(bytes) = self.keyspace.evict(0, &key, params, lazyfree)
            {
                freed += bytes;
                self.evicted += 1;
            }
        }
        self.keyspace.changes.record_expired(&mut self.keyspace.dbs);
        self.evictions = self.keyspace.changes.writes.take().unwrap_or_default();
        self.collect_events(context, END_OF_ROUND);
    }

    /// Moves this round's statistics and events to the shard. Returns the number of changes to keys.
    pub(super) fn report(
        &mut self,
        db: usize,
        stats: &mut Stats,
        events: &mut Vec<(Position, Event)>,
    ) -> u64 {
        for Sample { id, calls, each } in self.samples.drain(..) {
            stats.commands.record(id, calls.into(), each);
            stats.meter.batches.took += each * calls;
            stats.rounds.commands += u64::from(calls);
        }
        stats.count_evicted(db, mem::take(&mut self.evicted));
        self.keyspace.count_expired(stats);
        events.append(&mut self.events);
        mem::take(&mut self.keyspace.changes.total)
    }
}
