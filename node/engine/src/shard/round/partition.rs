//! The second step of a round: runs the ordinary handlers on the key groups that a partition has borrowed.

use std::cell::RefCell;
use std::mem;
use std::time::{Duration, Instant};

use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandId};
use almandine_protocol::Reply;
use almandine_storage::prefetch::{read_ahead, write_ahead};
use almandine_storage::{AwaitedKeys, KeyHasher, Loan, Rng, Thresholds};

use super::output::{Event, Output};
use super::route::{Job, JobKind, Position, Router, Timing};
use crate::clients::session::Session;
use crate::cluster::ClusterState;
use crate::commands::string::mget_element;
use crate::commands::{Call, Services, table};
use crate::journal::Changes;
use crate::journal::changes::{Notification, WriteBuffer};
use crate::node::Node;
use crate::process::memory;
use crate::registries::{ClientRegistries, Tracking, Watches};
use crate::scripting::Scripting;
use crate::shard::Shard;
use crate::shard::eviction::remove_victim;
use crate::shard::executor::run_handler;
use crate::shard::prefetch::Prefetcher;
use crate::shard::victim_pool::VictimPool;
use crate::stats::Stats;

/// The most quick jobs that share one measurement.
const RUN_MAX: usize = 128;
/// No key frees less memory, which bounds the eviction loop.
const KEY_BYTES_MIN: isize = 16;
/// Evictions follow all requests of the round.
const END_OF_ROUND: Position = Position {
    batch: u32::MAX,
    request: 0,
};

/// The shard's state that all partitions read.
pub(super) struct Context<'a> {
    node: &'a Node,
    params: &'a Params,
    thresholds: &'a Thresholds,
    changes: &'a Changes,
    stats: &'a Stats,
    watches: &'a Watches,
    tracking: &'a Tracking,
    awaited: AwaitedKeys<'a>,
    db: usize,
    now_ms: i64,
}

impl<'a> Context<'a> {
    pub(super) fn new(shard: &'a Shard, db: usize) -> Self {
        Context {
            node: &shard.node,
            params: &shard.params,
            thresholds: &shard.thresholds,
            changes: &shard.changes,
            stats: &shard.stats,
            watches: &shard.registries.watches,
            tracking: &shard.registries.tracking,
            awaited: shard.dbs[db].awaited_keys(),
            db,
            now_ms: shard.now_ms,
        }
    }
}

/// Fills the node-wide fields of [`Call`]. A handler that uses them declares `HAS_NON_KEY_EFFECTS`, and stays out of rounds.
struct Placeholders {
    session: Session,
    scripting: Scripting,
    registries: ClientRegistries,
    cluster: ClusterState,
    stats: Stats,
}

thread_local! {
    static PLACEHOLDERS: RefCell<Placeholders> = RefCell::new(Placeholders {
        session: Session::internal(),
        scripting: Scripting::new(Params::default().redis_version),
        registries: ClientRegistries::default(),
        cluster: ClusterState::default(),
        stats: Stats::new(&Params::default(), table::index()),
    });
}

/// Calls of one command that took equally long.
struct Sample {
    id: CommandId,
    calls: u32,
    each: Duration,
}

#[repr(align(128))]
pub(super) struct Partition {
    pub(super) loan: Loan,
    /// The deletions of evicted keys, for the journal.
    pub(super) evictions: WriteBuffer,
    evicted: u64,
    victims: VictimPool,
    changes: Changes,
    rng: Rng,
    prefetcher: Prefetcher,
    /// The key hash of every job, so that prefetching continues across queues.
    hashes: Vec<u64>,
    events: Vec<(Position, Event)>,
    samples: Vec<Sample>,
}

impl Partition {
    pub(super) fn new(seed: u64) -> Self {
        Partition {
            loan: Loan::default(),
            evictions: WriteBuffer::default(),
            evicted: 0,
            victims: VictimPool::default(),
            changes: Changes::default(),
            rng: Rng::new(seed),
            prefetcher: Prefetcher::default(),
            hashes: Vec::new(),
            events: Vec::new(),
            samples: Vec::new(),
        }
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
        self.changes
            .start_batch(context.changes.classes, context.changes.watched);
        self.changes.writes = output.reset(context.changes.is_journalled());
        self.hashes.clear();
        queues().for_each(|queue| self.hashes.extend(queue.jobs.iter().map(|job| job.hash)));
        self.prefetcher
            .start(&self.loan.dbs[0], 0..self.hashes.len(), |_, i| {
                Some(self.hashes[i])
            });
        PLACEHOLDERS.with_borrow_mut(|placeholders| {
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
                        self.run_job(context, job, args, placeholders, output);
                    }
                    let started = mem::replace(&mut since, Instant::now());
                    self.record_run(context.stats, run, since - started, output);
                }
            }
        });
        self.loan.dbs.clear_cached_hash(0);
        let request_bytes: usize = queues().map(|queue| queue.bytes.len()).sum();
        self.prefetcher
            .record_batch(self.hashes.len(), request_bytes + output.replies.len());
        output.writes = self.changes.writes.take();
    }

    #[inline]
    fn run_job(
        &mut self,
        context: &Context<'_>,
        job: &Job,
        args: Args<'_>,
        placeholders: &mut Placeholders,
        output: &mut Output,
    ) {
        let dbs = &mut self.loan.dbs;
        self.prefetcher
            .advance(&dbs[0], output.job_count(), |_, i| Some(self.hashes[i]));
        if let JobKind::FirstElement | JobKind::LaterElement = job.kind {
            dbs.cache_hash(0, args.at(0), job.hash);
            mget_element(
                &mut dbs[0],
                args.at(0),
                &mut Reply::new(&mut output.replies, job.version),
            );
        } else {
            self.run_request(context, job, args, placeholders, output);
        }
        self.changes.record_expired(&mut self.loan.dbs);
        if !self.changes.is_unchanged() {
            self.changes.finish_command(0, args);
            if !self.changes.is_unchanged() {
                self.collect_events(context, job.position);
            }
        }
        output.reply_offsets.push(output.replies.len());
        write_ahead(&output.reply_offsets);
        write_ahead(&output.replies);
        if let Some(writes) = &self.changes.writes {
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
        placeholders: &mut Placeholders,
        output: &mut Output,
    ) {
        let (dbs, command) = (&mut self.loan.dbs, table::entry(job.id));
        if job.kind == JobKind::OneKey {
            dbs.cache_hash(0, args.at(1), job.hash);
        }
        let Placeholders {
            session,
            scripting,
            registries,
            cluster,
            stats,
        } = placeholders;
        let mut call = Call {
            command,
            args,
            reply: Reply::new(&mut output.replies, job.version),
            dbs,
            db: 0,
            changes: &mut self.changes,
            thresholds: context.thresholds,
            now_ms: context.now_ms,
            rng: &mut self.rng,
            waiting: &mut None,
            compound: &mut None,
            in_exec: false,
            services: Services::new(context.node),
            params: context.params,
            session,
            scripting,
            registries,
            cluster,
            stats,
        };
        run_handler(&mut call, |_, error| {
            self.events
                .push((job.position, Event::Failed(command.name, error)));
        });
        if !session.spliced.is_empty() {
            output.spliced.extend(session.spliced.take());
        }
    }

    /// Keeps the changes that concern other clients. Filtering here keeps the rest off the shard's thread.
    fn collect_events(&mut self, context: &Context<'_>, position: Position) {
        let db = context.db;
        // It only matters to NOLOOP, and tracking clients stay out of rounds.
        self.changes.unrequested.clear();
        for (_, key) in self.changes.touched.drain(..) {
            let key = (db, key);
            if context.watches.contains(&key) || context.tracking.covers(&key.1) {
                self.events.push((position, Event::Touched(key.1)));
            }
        }
        for notification in self.changes.take_notifications() {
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
        let (groups, dbs) = (self.loan.groups(), &mut self.loan.dbs);
        let (params, lazyfree) = (context.params, &context.node.lazyfree);
        let bytes = (bytes_per_candidate * super::rules::evictable_keys(&dbs[0], params) as f64)
            .ceil() as isize;
        self.victims
            .retain(|key| groups.contains(&KeyHasher::group(dbs[0].hash_of(key))));
        self.changes.writes = context
            .changes
            .is_journalled()
            .then(|| mem::take(&mut self.evictions).into_part());
        let mut freed = 0;
        for _ in 0..=bytes / KEY_BYTES_MIN {
            if freed >= bytes || lazyfree.counts().0 > 0 {
                break;
            }
            let Some((_, key)) = self.victims.next(dbs, &mut self.rng, params) else {
                break;
            };
            let before = memory::used_by_thread();
            // Only the shard can wake a blocked client.
            if !context.awaited.contains(&key) && remove_victim(&mut dbs[0], &key, params, lazyfree)
            {
                freed += before - memory::used_by_thread();
                self.evicted += 1;
                self.changes.removed(0, &key, Class::EVICTED, "evicted");
            }
        }
        self.changes.record_expired(dbs);
        self.evictions = self.changes.writes.take().unwrap_or_default();
        self.collect_events(context, END_OF_ROUND);
    }

    /// Moves this round's statistics and events to the shard. Returns the number of changes to keys.
    pub(super) fn report(&mut self, stats: &mut Stats, events: &mut Vec<(Position, Event)>) -> u64 {
        for Sample { id, calls, each } in self.samples.drain(..) {
            stats.commands.record(id, calls.into(), each);
            stats.meter.batches.took += each * calls;
            stats.rounds.commands += u64::from(calls);
        }
        stats.keyspace.evicted += mem::take(&mut self.evicted);
        stats.keyspace.expired += mem::take(&mut self.changes.expired);
        stats.keyspace.expired_fields += mem::take(&mut self.changes.expired_fields);
        events.append(&mut self.events);
        mem::take(&mut self.changes.total)
    }
}
