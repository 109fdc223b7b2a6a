//! The first step of a round: copies each request to the queue of the partition that holds its keys.
//!
//! Copying makes each queue contiguous. Another core reads that much faster than requests scattered over the buffers
//! of hundreds of clients.

use almandine_catalog::{Args, CommandId, index, keys};
use almandine_datatypes::changes::WriteBuffer;
use almandine_protocol::{Span, Version};
use almandine_storage::KeyHasher;
use almandine_storage::primitives::prefetch::{read_ahead, read_start, write_ahead};

use super::rules::{Class, Growth, Keys, Rules};
use super::{RETAINED_BYTES, RoundBatch, partition_of};
use crate::clients::session::Session;
use crate::commands::{Command, table};
use crate::execution::Requests;
use crate::execution::checks::admission::Rounds;
use crate::execution::memory::eviction::growth_estimate;
use crate::stats::bump;
use crate::stats::meter::Meter;

/// The request bytes that one router copies at most. This also keeps offsets within 32 bits.
const COPIED_BYTES_MAX: usize = 4 << 20;
/// A longer MGET is not split, so that the slow log sees its whole duration.
const SPLIT_KEYS_MAX: usize = 128;

/// The place of a request in the order of the round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) batch: u32,
    pub(super) request: u32,
}

/// A request, or one key of an MGET.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job {
    /// The hash of the first key.
    pub(super) hash: u64,
    pub(super) position: Position,
    pub(super) id: CommandId,
    /// Number of arguments, which follow those of the previous job in [`Queue::spans`].
    pub(super) arg_count: u16,
    pub(super) version: Version,
    pub(super) kind: JobKind,
    pub(super) timing: Timing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobKind {
    /// A request whose first argument is its key.
    OneKey,
    OtherRequest,
    /// The first key of an MGET, as the only argument.
    FirstElement,
    /// Another key, which does not count as a call.
    LaterElement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// A quick command shares one measurement with its neighbours.
    Shared,
    Alone,
    /// Timed alone, and passed to the shard's logs however short it was.
    Reported,
}

impl Timing {
    #[inline]
    fn of(meter: &Meter, id: CommandId, request_bytes: usize) -> Timing {
        if meter.limits.time_each_command || request_bytes > meter.limits.request {
            Timing::Reported
        } else if meter.is_quick(id) {
            Timing::Shared
        } else {
            Timing::Alone
        }
    }
}

/// The jobs from one router for one partition.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Queue {
    pub(super) jobs: Vec<Job>,
    pub(super) spans: Vec<Span>,
    pub(super) bytes: Vec<u8>,
}

/// Where the next piece of a client's replies comes from.
#[derive(Debug, Clone, Copy)]
pub(super) enum Piece {
    /// The next reply of this partition.
    Reply(u8),
    /// The header of an array.
    Array(u16),
    EndOfBatch,
}

/// Routes one slice of the batches, and later merges their results.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Router {
    /// Indexed by partition.
    pub(super) queues: Vec<Queue>,
    pub(super) pieces: Vec<Piece>,
    /// The writes of the slice, in request order.
    pub(super) writes: WriteBuffer,
    /// Whether the batch being routed may write.
    allows_writes: bool,
    copied: usize,
    /// The estimated bytes that the requests add, counted only with `maxmemory`.
    pub(super) growth: usize,
}

impl Queue {
    fn clear(&mut self, retained: usize) {
        if self.bytes.capacity() > retained {
            *self = Queue::default();
        }
        self.jobs.clear();
        self.spans.clear();
        self.bytes.clear();
    }

    #[inline]
    fn push_job(&mut self, job: Job) {
        self.jobs.push(job);
        write_ahead(&self.jobs);
        write_ahead(&self.spans);
        write_ahead(&self.bytes);
    }

    /// Copies the request with its framing, so that the journal need not encode it again.
    #[inline]
    fn push_request(&mut self, job: Job, requests: Requests<'_>, i: usize) {
        let (_, spans) = requests.batch.slices(requests.buffer, i);
        let end = requests.batch.requests[i].end as usize;
        let start = end - requests.size(i);
        let shift = (self.bytes.len() as u32).wrapping_sub(start as u32);
        read_ahead(requests.buffer[start..].as_ptr());
        read_ahead(spans.as_ptr());
        self.bytes.extend_from_slice(&requests.buffer[start..end]);
        self.spans.extend(spans.iter().map(|span| Span {
            start: span.start.wrapping_add(shift),
            end: span.end.wrapping_add(shift),
        }));
        self.push_job(job);
    }

    #[inline]
    fn push_key(&mut self, job: Job, key: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(key);
        self.spans.push(Span {
            start,
            end: self.bytes.len() as u32,
        });
        self.push_job(job);
    }
}

impl Router {
    /// Routes `batches`, which start at index `first` of the round.
    pub(super) fn route(
        &mut self,
        rules: &Rules<'_>,
        first: usize,
        batches: &mut [RoundBatch<'_>],
    ) {
        self.queues.resize_with(rules.partitions, Queue::default);
        self.queues
            .iter_mut()
            .for_each(|queue| queue.clear(2 * RETAINED_BYTES / rules.partitions));
        self.pieces.clear();
        (self.copied, self.growth) = (0, 0);
        for i in 0..batches.len() {
            prefetch_following(&batches[i + 1..]);
            let batch = &mut batches[i];
            rules.authorizer.refresh_auth(batch.session);
            let admitted = rules.admit(batch.session);
            self.allows_writes = admitted == Rounds::All;
            if admitted != Rounds::Off {
                self.route_batch(rules, (first + i) as u32, batch);
            }
            self.pieces.push(Piece::EndOfBatch);
        }
    }

    fn route_batch(&mut self, rules: &Rules<'_>, number: u32, batch: &mut RoundBatch<'_>) {
        let (mut position, mut last) = (
            Position {
                batch: number,
                request: 0,
            },
            None,
        );
        // A round cannot end early, so the rest of a slow pipeline runs in turns.
        let (pace, mut timed) = (batch.session.pace, 0);
        while (position.request as usize) < batch.requests.len()
            && timed < pace.allowance()
            && let Some(id) = self.route_request(rules, batch.requests, position, batch.session)
        {
            position.request += 1;
            last = Some(id);
            timed += usize::from(pace.was_slow() || !rules.meter.is_quick(id));
        }
        if let Some(id) = last {
            batch.outcome.done = position.request as usize;
            batch.session.pace.record_round(timed);
            batch.session.has_seen_primary |= rules.is_durable_primary;
            batch.session.client.set_last_command(id);
            bump(&batch.session.client.commands, position.request.into());
        }
    }

    /// Queues one request, or returns `None` if it cannot take part.
    #[inline]
    fn route_request(
        &mut self,
        rules: &Rules<'_>,
        requests: Requests<'_>,
        position: Position,
        session: &Session,
    ) -> Option<CommandId> {
        let i = position.request as usize;
        rules.prefetch(requests, i);
        let (args, size) = (requests.args(i), requests.size(i));
        let Ok(id) = table::index().resolve(requests.args(i)) else {
            return None;
        };
        let command = table::entry(id);
        let class = rules.classes[id.index()]?;
        if index::check_arity(command, args.len()).is_err()
            || requests.batch.requests[i].is_inline
            || (class.may_write && !self.allows_writes)
            || !self.reserve(rules, class, size)
            || !rules.authorizer.permits(id, args, session)
        {
            return None;
        }
        let mut job = Job {
            hash: 0,
            position,
            id,
            arg_count: u16::try_from(args.len()).ok()?,
            version: session.version,
            kind: match class.keys {
                Keys::First => JobKind::OneKey,
                Keys::Together | Keys::Separate => JobKind::OtherRequest,
            },
            timing: Timing::of(rules.meter, id, size),
        };
        job.hash = match class.keys {
            Keys::First if rules.needs_command_thread(args.at(1)) => return None,
            Keys::First => rules.hasher.hash(args.at(1)),
            Keys::Separate
                if job.timing == Timing::Shared
                    && args.len() <= 1 + SPLIT_KEYS_MAX
                    && !rules.hasher.has_slots() =>
            {
                return self.route_each_key(rules, job, args);
            }
            Keys::Separate | Keys::Together => first_hash_if_together(rules, command, args)?,
        };
        if !rules.serves(job.hash, session) {
            return None;
        }
        let partition = partition_of(KeyHasher::group(job.hash), rules.partitions);
        self.queues[partition].push_request(job, requests, i);
        self.pieces.push(Piece::Reply(partition as u8));
        Some(id)
    }

    /// Counts a request of `size` bytes against the limits of the round. Returns whether it fits.
    #[inline]
    fn reserve(&mut self, rules: &Rules<'_>, class: Class, size: usize) -> bool {
        self.copied += size;
        let has_memory = match (class.growth, rules.growth_max) {
            (Growth::None, _) | (_, None) => true,
            (Growth::Unknown, Some(_)) => false,
            (Growth::Arguments, Some(max)) => {
                self.growth += growth_estimate(size);
                self.growth <= max
            }
        };
        has_memory && self.copied <= COPIED_BYTES_MAX
    }

    fn route_each_key(
        &mut self,
        rules: &Rules<'_>,
        mut job: Job,
        args: Args<'_>,
    ) -> Option<CommandId> {
        if args.from(1).any(|key| rules.needs_command_thread(key)) {
            return None;
        }
        self.pieces.push(Piece::Array(job.arg_count - 1));
        (job.kind, job.arg_count) = (JobKind::FirstElement, 1);
        for key in args.from(1) {
            read_ahead(key.as_ptr());
            let hash = rules.hasher.hash(key);
            let partition = partition_of(KeyHasher::group(hash), rules.partitions);
            self.queues[partition].push_key(Job { hash, ..job }, key);
            self.pieces.push(Piece::Reply(partition as u8));
            job.kind = JobKind::LaterElement;
        }
        Some(job.id)
    }
}

/// Returns the hash of the first key if all keys share a partition, and in a cluster a slot, and none needs the command thread.
fn first_hash_if_together(rules: &Rules<'_>, command: &Command, args: Args<'_>) -> Option<u64> {
    let place = |hash| {
        (
            partition_of(KeyHasher::group(hash), rules.partitions),
            rules.hasher.slot(hash),
        )
    };
    let (mut first, mut is_together) = (None, true);
    keys::for_each(command, args, |key| {
        is_together = is_together
            && args.get(key.at).is_some_and(|key| {
                let hash = rules.hasher.hash(key);
                place(*first.get_or_insert(hash)) == place(hash) && !rules.needs_command_thread(key)
            });
    })
    .ok()?;
    first.filter(|_| is_together)
}

/// Prefetches the next two batches, which other cores have written. Each stage follows pointers that the previous one loaded.
#[inline]
fn prefetch_following(batches: &[RoundBatch<'_>]) {
    if let Some(RoundBatch {
        requests, session, ..
    }) = batches.get(1)
    {
        read_start(requests.batch);
        read_start(&**session);
    }
    if let Some(RoundBatch {
        requests, session, ..
    }) = batches.first()
    {
        read_start(requests.buffer);
        read_start(requests.batch.requests.as_slice());
        read_start(requests.batch.spans());
        read_start(&session.client.commands);
    }
}
