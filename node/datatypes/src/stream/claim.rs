//! XCLAIM and XAUTOCLAIM: transfer pending entries to another consumer.

use almandine_catalog::{Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::Reply;
use almandine_storage::Stream;
use almandine_storage::types::stream::{ConsumerId, Id, Pending};

use super::propagation::{CreatesPending, Deliveries, GroupConsumer};
use super::{FAMILY, entries, ids, no_such_key_or_group, seen_ms, stream_with_group};
use crate::{Call, Command, CommandResult, Run};

/// XAUTOCLAIM scans at most COUNT times this many pending entries.
const SCAN_FACTOR: usize = 10;
/// Maximum COUNT of XAUTOCLAIM, as in Redis.
const COUNT_MAX: i64 = i64::MAX / 16;
/// Above this COUNT, return the error that Redis gives when it cannot preallocate the IDs.
const PREALLOCATED_IDS_MAX: i64 = 1 << 40;

/// `[IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
#[derive(Debug, Default)]
struct Options {
    delivered_ms: Option<i64>,
    deliveries: Option<u64>,
    is_forced: bool,
    ids_only: bool,
    last_id: Id,
}

impl Options {
    fn parse(args: Args<'_>, first: usize, now_ms: i64) -> Result<Self, CommandError> {
        let (mut options, mut i) = (Options::default(), first);
        while i < args.len() {
            let value = |error| args.integer(i + 1).map_err(|_| CommandError::new(error));
            let has_value = i + 1 < args.len();
            if args.is(i, "force") {
                options.is_forced = true;
                i += 1;
                continue;
            }
            if args.is(i, "justid") {
                options.ids_only = true;
                i += 1;
                continue;
            }
            if args.is(i, "idle") && has_value {
                let idle_ms = value("ERR Invalid IDLE option argument for XCLAIM")?;
                options.delivered_ms = Some(now_ms.saturating_sub(idle_ms));
            } else if args.is(i, "time") && has_value {
                options.delivered_ms = Some(value("ERR Invalid TIME option argument for XCLAIM")?);
            } else if args.is(i, "retrycount") && has_value {
                let count = value("ERR Invalid RETRYCOUNT option argument for XCLAIM")?;
                options.deliveries = u64::try_from(count).ok();
            } else if args.is(i, "lastid") && has_value {
                options.last_id = ids::parse(args.at(i + 1))?;
            } else {
                return Err(CommandError::quoting(
                    "ERR Unrecognized XCLAIM option '",
                    args.at(i),
                    "'",
                ));
            }
            i += 2;
        }
        Ok(options)
    }
}

fn xclaim(call: &mut Call<'_>) -> CommandResult {
    let (args, now_ms) = (call.args, seen_ms(call));
    let reader = GroupConsumer {
        key: args.at(1),
        group: args.at(2),
        consumer: args.at(3),
    };
    if stream_with_group(call.keys, reader.key, reader.group)?.is_none() {
        return Err(no_such_key_or_group(reader.key, reader.group, ""));
    }
    let idle_ms = args
        .integer(4)
        .map_err(|_| CommandError::new("ERR Invalid min-idle-time argument for XCLAIM"))?;
    let ids: Vec<Id> = args.from(5).map_while(|id| ids::parse(id).ok()).collect();
    let options = Options::parse(args, 5 + ids.len(), now_ms)?;
    // A delivery time in the future becomes the current time, unless the command comes from the primary or the AOF,
    // whose timestamps may be ahead of this node's clock.
    let latest_ms = if call.origin.is_replay() {
        i64::MAX
    } else {
        now_ms
    };
    let delivered_ms = options
        .delivered_ms
        .filter(|ms| (0..=latest_ms).contains(ms));
    let delivered_ms = delivered_ms.unwrap_or(now_ms);
    let Some(stream) = call.keys.get_mut::<Stream>(reader.key)? else {
        return Ok(());
    };
    stream.load_ids(ids.iter().copied(), call.parts)?;
    let mut new_position = None;
    if let Some(group) = stream.group_mut(reader.group)
        && options.last_id > group.last_id
    {
        group.last_id = options.last_id;
        new_position = Some((group.last_id, group.entries_read));
    }
    let Some((owner, is_new)) = touch_consumer(stream, reader, now_ms) else {
        return Ok(());
    };
    let mut claimed = Claimed::default();
    let claim = Claim {
        owner,
        idle_ms,
        now_ms,
        delivered_ms,
        options: &options,
    };
    for id in ids {
        claimed.record(id, claim.try_claim(stream, reader.group, id));
    }
    claimed.write(&mut call.reply, stream, options.ids_only);
    claimed.propagate(call, reader, &claim, is_new, new_position);
    Ok(())
}

/// The parameters of a claim.
struct Claim<'a> {
    owner: ConsumerId,
    idle_ms: i64,
    now_ms: i64,
    delivered_ms: i64,
    options: &'a Options,
}

/// The result of trying to claim one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimOutcome {
    Claimed,
    /// The entry is not pending, or has not been idle long enough.
    Skipped,
    /// The entry no longer exists and was removed from the pending list.
    Deleted,
}

fn is_too_soon(pending: Pending, idle_ms: i64, now_ms: i64) -> bool {
    idle_ms > 0 && pending.owner.is_some() && now_ms.saturating_sub(pending.delivered_ms) < idle_ms
}

impl Claim<'_> {
    fn try_claim(&self, stream: &mut Stream, group: &[u8], id: Id) -> ClaimOutcome {
        let exists = stream.may_contain(id);
        let Some(group) = stream.group_mut(group) else {
            return ClaimOutcome::Skipped;
        };
        if !exists {
            return match group.acknowledge(id) {
                Some(_) => ClaimOutcome::Deleted,
                None => ClaimOutcome::Skipped,
            };
        }
        let pending = group.pending(id);
        if pending.is_none() && !self.options.is_forced {
            return ClaimOutcome::Skipped;
        }
        if pending.is_some_and(|pending| is_too_soon(pending, self.idle_ms, self.now_ms)) {
            return ClaimOutcome::Skipped;
        }
        let before = pending.map_or(1, |pending| pending.deliveries);
        let deliveries = match self.options.deliveries {
            Some(deliveries) => deliveries,
            None if self.options.ids_only => before,
            None => increment_deliveries(before),
        };
        group.deliver(
            id,
            Pending::new(Some(self.owner), self.delivered_ms, deliveries),
        );
        if let Some(consumer) = group.consumer_mut(self.owner) {
            consumer.active_ms = Some(self.now_ms);
        }
        ClaimOutcome::Claimed
    }
}

/// The entries affected by a claim request.
#[derive(Debug, Default)]
struct Claimed {
    ids: Vec<Id>,
    /// Deleted entries that were removed from the pending list.
    deleted: Vec<Id>,
}

impl Claimed {
    fn record(&mut self, id: Id, outcome: ClaimOutcome) {
        match outcome {
            ClaimOutcome::Claimed => self.ids.push(id),
            ClaimOutcome::Skipped => {}
            ClaimOutcome::Deleted => self.deleted.push(id),
        }
    }

    fn len(&self) -> usize {
        self.ids.len() + self.deleted.len()
    }

    fn write(&self, reply: &mut Reply<'_>, stream: &Stream, ids_only: bool) {
        reply.array(self.ids.len());
        for id in &self.ids {
            match stream.get(*id).filter(|_| !ids_only) {
                Some(entry) => entries::entry(reply, &entry),
                None => entries::id(reply, *id),
            }
        }
    }

    /// Propagates the claim and sends notifications. `new_position` is the group's read position, if it changed.
    fn propagate(
        &self,
        call: &mut Call<'_>,
        reader: GroupConsumer<'_>,
        claim: &Claim<'_>,
        is_new: bool,
        new_position: Option<(Id, Option<u64>)>,
    ) {
        if is_new {
            super::metadata_changed(call.changes, call.db, reader.key, "xgroup-createconsumer");
        }
        let deliveries = match (claim.options.deliveries, claim.options.ids_only) {
            (Some(deliveries), _) => Deliveries::Set(deliveries),
            (None, true) => Deliveries::Keep,
            (None, false) => Deliveries::Increment,
        };
        let creates_pending = if claim.options.is_forced {
            CreatesPending::Yes
        } else {
            CreatesPending::No
        };
        let (ids, last_id) = (&self.ids, new_position.map(|(last_id, _)| last_id));
        reader.propagate_claim(
            call,
            ids,
            claim.delivered_ms,
            deliveries,
            creates_pending,
            last_id,
        );
        reader.propagate_ack(call, &self.deleted);
        if ids.is_empty() {
            if is_new {
                reader.propagate_create(call);
            }
            if let Some((last_id, entries_read)) = new_position {
                reader.propagate_position(call, last_id, entries_read);
            }
        }
        call.changes.dirty += (self.len() + usize::from(new_position.is_some())) as u64;
    }
}

/// Parses `[COUNT count] [JUSTID]` starting at argument 6.
fn autoclaim_options(args: Args<'_>) -> Result<(usize, bool), CommandError> {
    let (mut count, mut ids_only, mut i) = (100, false, 6);
    while i < args.len() {
        if args.is(i, "count") && i + 1 < args.len() {
            let given = args.integer(i + 1).ok();
            let given = given.filter(|count| (1..=COUNT_MAX).contains(count));
            count = given.ok_or(CommandError::new("ERR COUNT must be > 0"))?;
            i += 2;
        } else if args.is(i, "justid") {
            ids_only = true;
            i += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    Ok((count, ids_only))
}

/// Returns the pending entries that XAUTOCLAIM may claim or find deleted.
fn inspected(
    stream: &Stream,
    pending: impl Iterator<Item = (Id, Pending)>,
    count: usize,
    is_due: impl Fn(Pending) -> bool,
) -> impl Iterator<Item = Id> {
    let mut due = 0;
    let scanned = pending.take(count.saturating_mul(SCAN_FACTOR));
    scanned
        .map_while(move |(id, pending)| {
            (due < count).then(|| {
                due += usize::from(is_due(pending));
                let may_be_deleted = id < stream.first_id() || id <= stream.max_deleted_id();
                (is_due(pending) || may_be_deleted).then_some(id)
            })
        })
        .flatten()
}

fn xautoclaim(call: &mut Call<'_>) -> CommandResult {
    let (args, now_ms) = (call.args, seen_ms(call));
    let reader = GroupConsumer {
        key: args.at(1),
        group: args.at(2),
        consumer: args.at(3),
    };
    let idle_ms = args
        .integer(4)
        .map_err(|_| CommandError::new("ERR Invalid min-idle-time argument for XAUTOCLAIM"))?;
    let start = ids::parse_start(args.at(5))?;
    let (count, ids_only) = autoclaim_options(args)?;
    let stream = call.keys.get_mut::<Stream>(reader.key)?;
    let stream = stream.filter(|stream| stream.group(reader.group).is_some());
    let Some(stream) = stream else {
        return Err(no_such_key_or_group(reader.key, reader.group, ""));
    };
    if count > PREALLOCATED_IDS_MAX as usize {
        return Err(CommandError::new(
            "ERR Insufficient memory, failed allocating transient memory, COUNT too high.",
        ));
    }
    let pending = stream
        .group(reader.group)
        .into_iter()
        .flat_map(|group| group.pending_in(start..=Id::MAX, None));
    stream.load_ids(
        inspected(stream, pending, count, |pending| {
            !is_too_soon(pending, idle_ms, now_ms)
        }),
        call.parts,
    )?;
    let Some((owner, is_new)) = touch_consumer(stream, reader, now_ms) else {
        return Ok(());
    };
    let options = Options {
        ids_only,
        ..Options::default()
    };
    let claim = Claim {
        owner,
        idle_ms,
        now_ms,
        delivered_ms: now_ms,
        options: &options,
    };
    let mut claimed = Claimed::default();
    let (mut scanned, mut next, mut cursor) = (0, Some(start), None);
    while let Some(from) = next {
        let group = stream.group(reader.group);
        let following = group.and_then(|group| group.pending_in(from..=Id::MAX, None).next());
        cursor = following.map(|(id, _)| id);
        let Some(id) = cursor else { break };
        if scanned == count.saturating_mul(SCAN_FACTOR) || claimed.len() == count {
            break;
        }
        claimed.record(id, claim.try_claim(stream, reader.group, id));
        scanned += 1;
        (next, cursor) = (id.next(), None);
    }
    let reply = &mut call.reply;
    reply.array(3);
    entries::id(reply, cursor.unwrap_or(Id::MIN));
    claimed.write(reply, stream, ids_only);
    reply.array(claimed.deleted.len());
    for id in &claimed.deleted {
        entries::id(reply, *id);
    }
    claimed.propagate(call, reader, &claim, is_new, None);
    Ok(())
}

/// Updates the consumer's seen time, creating it if needed. Returns its ID and whether it is new, or `None` if the
/// group is missing.
pub fn touch_consumer(
    stream: &mut Stream,
    reader: GroupConsumer<'_>,
    now_ms: i64,
) -> Option<(ConsumerId, bool)> {
    let group = stream.group_mut(reader.group)?;
    let Some(known) = group.find(reader.consumer) else {
        return Some((group.add_consumer(reader.consumer, now_ms)?, true));
    };
    group.consumer_mut(known)?.seen_ms = now_ms;
    Some((known, false))
}

/// Increments a delivery count, saturating at the maximum that XNACK FATAL sets.
pub fn increment_deliveries(deliveries: u64) -> u64 {
    match deliveries < i64::MAX as u64 {
        true => deliveries + 1,
        false => deliveries,
    }
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "xautoclaim",
        arity: -6,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "6.2.0",
        summary: "Finds idle pending entries in a consumer group and transfers them to a consumer.",
        complexity: "O(1) if COUNT is small",
        args: "key:key group consumer min-idle-time start [COUNT count:integer] [JUSTID]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(xautoclaim),
        ..FAMILY
    },
    Command {
        name: "xclaim",
        arity: -6,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "5.0.0",
        summary: "Transfers the given pending entries to a consumer in the group.",
        complexity: "O(log N) with N being the number of pending entries of the group",
        args: "key:key group consumer min-idle-time id... [IDLE ms:integer] [TIME unix-time-milliseconds:unix-time] \
               [RETRYCOUNT count:integer] [FORCE] [JUSTID] [LASTID lastid]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(xclaim),
        ..FAMILY
    },
];
