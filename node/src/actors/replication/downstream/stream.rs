//! Streams the journal to a replica as fast as its socket accepts it, and reads its acknowledgements.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use almandine_catalog::Args;
use almandine_engine::execution::Engine;
use almandine_engine::node::Node;
use almandine_engine::node::alarm::Alarm;
use almandine_engine::stats::bump;
use almandine_journal::replication::verification::Probe;
use almandine_journal::replication::{KeyCountStatus, Reader, Replica, SyncKind};
use almandine_protocol::{Batch, Limits, Parser, number};
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::moment::{now_ms, steady_ms};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tracing::warn;

use super::lag::StreamSource;
use super::{Link, LinkError, other_site};
use crate::actors::shard::handle::LocalEngine;
use crate::actors::shard::messages::Acknowledged;

/// Bytes read from the journal at a time.
const READ_SIZE: usize = 256 << 10;
/// Bytes by which a replica that is behind may catch up before clients get a turn.
const CATCH_UP_BYTES: u64 = 1 << 20;
/// The interval between checks of the timeout and lag.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long client replies wait for a replica whose socket is full.
const STALL_TIMEOUT: Duration = Duration::from_millis(10);

/// Bytes read from the journal but not yet sent.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    bytes: Vec<u8>,
    sent: usize,
    /// When the bytes were queued, for as long as client replies may be waiting for them to be sent.
    pending_since: Option<Instant>,
}

/// Sends the stream from `offset` until an error occurs.
pub(super) async fn send(
    link: &mut Link,
    mut offset: u64,
    mut lag: StreamSource,
) -> Result<Infallible, LinkError> {
    let _charge = MemoryCharge::new(Account::Replication, READ_SIZE);
    let mut outgoing = Outgoing {
        bytes: std::mem::take(&mut link.unsent),
        ..Outgoing::default()
    };
    let mut parser = AckParser::default();
    let mut clock = interval(CHECK_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    process_acks(link, &mut parser)?;
    greet_standby(link);
    let mut end = link.node.journal.offset();
    loop {
        lag.spill(link, offset).await?;
        link.probe.answer(&link.node, link.stream_id, offset)?;
        // Send more than was appended since the last turn, so that the replica catches up, but bound it so that clients
        // still run.
        let before = std::mem::replace(&mut end, link.node.journal.offset());
        let limit = offset + end.saturating_sub(before) + CATCH_UP_BYTES;
        while flush(link, &mut outgoing)? {
            if offset > limit {
                tokio::task::yield_now().await;
                break;
            }
            outgoing.clear();
            if let Some(answer) = link.probe.take_answer(offset) {
                outgoing.bytes.extend_from_slice(&answer);
            } else {
                let max = link.probe.sendable(offset, READ_SIZE);
                if lag.fill(link, offset, max, &mut outgoing.bytes).await? {
                    link.gates.notify();
                }
                link.check_stream_id()?;
                offset += outgoing.bytes.len() as u64;
            }
            if outgoing.is_empty() {
                break;
            }
            outgoing.pending_since = Some(Instant::now());
        }
        let writes = !outgoing.is_empty() || offset > limit;
        let pending_since = outgoing.pending_since.filter(|_| !outgoing.is_empty());
        let awaited = match writes {
            true => lag.spill_after(link, offset),
            false => (!lag.reads_aof()).then_some(offset),
        };
        tokio::select! {
            ready = link.socket.ready(writes) => {
                let ready = ready?;
                if ready.is_readable() || ready.is_read_closed() {
                    read(link)?;
                    process_acks(link, &mut parser)?;
                }
            }
            () = wait_for_journal(&link.node, awaited) => {}
            () = link.probe.wait_for_retry() => {}
            () = wait_for_aof(&link.node, offset), if !writes && lag.reads_aof() => {}
            () = wait_for_stall(pending_since), if pending_since.is_some() => {
                outgoing.pending_since = None;
                // Try once more before client replies stop waiting for this replica: the timeout may have passed
                // because this thread was busy, not because the socket is still full.
                if !flush(link, &mut outgoing)? {
                    link.node.journal.mark_lagging(link.replica.id);
                    link.gates.notify();
                }
            }
            due = clock.tick() => {
                check_limits(link, offset, &mut lag, due)?;
                lag.check_volume(link).await?;
            }
        }
    }
}

/// Tells a standby's mirror which slots this shard owns, and how far a switch has come.
fn greet_standby(link: &Link) {
    if let Some(engine) = LocalEngine::current().filter(|_| link.replica.reader == Reader::Standby)
    {
        engine.in_batch(Engine::repeat_site_marker);
    }
}

impl Outgoing {
    fn is_empty(&self) -> bool {
        self.sent == self.bytes.len()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        // Exactly the size that `send` exempts from `maxmemory`.
        self.bytes.shrink_to(READ_SIZE);
        self.bytes.reserve_exact(READ_SIZE);
        self.sent = 0;
    }
}

/// Waits until a pending write has been blocked for [`STALL_TIMEOUT`].
async fn wait_for_stall(pending_since: Option<Instant>) {
    if let Some(since) = pending_since {
        sleep_until(since + STALL_TIMEOUT).await;
    }
}

/// Waits until the journal extends past `offset`, or forever if it is `None`.
pub(super) async fn wait_for_journal(node: &Node, offset: Option<u64>) {
    poll_fn(
        |task| match offset.is_some_and(|it| node.journal.has_more(it, task.waker())) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        },
    )
    .await;
}

/// Waits until the AOF extends past `offset`.
async fn wait_for_aof(node: &Node, offset: u64) {
    let journal = &node.journal;
    poll_fn(|task| {
        match journal.poll_aof(task.waker(), || journal.aof_written_and_synced().0 > offset) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

/// Writes without blocking. Returns whether everything has been sent.
fn flush(link: &mut Link, outgoing: &mut Outgoing) -> Result<bool, LinkError> {
    if !outgoing.is_empty() {
        outgoing.sent += write(link, &outgoing.bytes[outgoing.sent..])?;
    }
    Ok(outgoing.is_empty())
}

/// Writes without blocking and returns the number of bytes written.
pub(super) fn write(link: &mut Link, bytes: &[u8]) -> Result<usize, LinkError> {
    // A demotion killed a script that had already written. The replica must not receive half a script.
    if link.replica.is_detached() {
        return Err(io::Error::other("a role change interrupted a script").into());
    }
    match link.socket.try_write(bytes) {
        Ok(count) => {
            link.count_sent(count);
            Ok(count)
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// Reads available input from the replica.
pub(super) fn read(link: &mut Link) -> Result<(), LinkError> {
    link.unread.reserve(4096);
    match link.socket.try_read(&mut link.unread) {
        Ok(0) => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        Ok(count) => {
            bump(&link.client.bytes_in, count as u64);
            link.replica.record_io(steady_ms());
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[derive(Default)]
pub(super) struct AckParser {
    parser: Parser,
    batch: Batch,
}

/// Processes the acknowledgements and probes in the input, and returns whether it had an acknowledgement.
/// Other commands are ignored.
pub(super) fn process_acks(link: &mut Link, parser: &mut AckParser) -> Result<bool, LinkError> {
    let (AckParser { parser, batch }, mut acknowledged) = (parser, false);
    while !link.unread.is_empty() {
        batch.clear();
        let parsed = parser.parse(&link.unread, &Limits::default(), batch);
        for i in 0..batch.requests.len() {
            let (buffer, spans) = batch.slices(&link.unread, i);
            let args = Args::new(buffer, spans);
            acknowledged |= handle_ack(link, args);
            if let Some(payload) = Probe::payload(args) {
                link.probe.receive(payload)?;
            } else if args.len() == 3 && args.is(0, "replconf") && args.is(1, "switchover-client") {
                link.node.clients.expect_switchover_by(args.at(2), now_ms());
            }
        }
        let used = match (batch.requests.last(), parsed) {
            (Some(last), _) => last.end as usize,
            (None, Ok(skipped)) => skipped,
            (None, Err(_)) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "protocol error").into());
            }
        };
        if used == 0 {
            break;
        }
        link.unread.drain(..used);
    }
    if acknowledged && link.node.replication.has_ack_waiters() {
        link.shard.do_send(Acknowledged);
    }
    let (node, journal) = (&link.node, &link.node.journal);
    let is_waited_for = acknowledged && journal.awaits_replicas();
    if is_waited_for && node.replication.update_confirmed(journal) {
        link.gates.notify();
    }
    Ok(acknowledged)
}

/// Handles `REPLCONF ACK offset [FACK offset] [UNPROVEN|DIFFERING] [LEAVING]`. Returns `false` for any other command.
fn handle_ack(link: &Link, args: Args<'_>) -> bool {
    if !args.is(0, "replconf") || !args.is(1, "ack") {
        return false;
    }
    let offset = |i: usize| {
        let number = args.get(i).and_then(number::parse_i64);
        number.and_then(|offset| u64::try_from(offset).ok())
    };
    let Some(acknowledged) = offset(2) else {
        return false;
    };
    let synced = offset(4).filter(|_| args.is(3, "fack"));
    link.replica
        .set_shutting_down(args.is(args.len() - 1, "leaving"));
    record_key_count_status(&link.replica, args);
    link.replica.confirm(acknowledged, synced, steady_ms());
    true
}

fn record_key_count_status(replica: &Replica, ack: Args<'_>) {
    let is_named = |key_count_status: &KeyCountStatus| {
        let word = key_count_status.word();
        word.is_some_and(|word| (3..ack.len()).any(|i| ack.is(i, word)))
    };
    let named = [KeyCountStatus::Unproven, KeyCountStatus::Differing]
        .into_iter()
        .find(is_named);
    if named == Some(KeyCountStatus::Differing)
        && replica.key_count_status() != KeyCountStatus::Differing
    {
        warn!(replica = %replica.label(), "{}", Alarm::ReplicaMismatch);
    }
    replica.set_key_count_status(named.unwrap_or(KeyCountStatus::Accepted));
}

/// Checks the replica's timeout and lag.
fn check_limits(
    link: &Link,
    offset: u64,
    lag: &mut StreamSource,
    due: Instant,
) -> Result<(), LinkError> {
    // Do not count the time by which this check is late: this thread was busy and could not read acknowledgements.
    let blocked_ms = i64::try_from(due.elapsed().as_millis()).unwrap_or(i64::MAX);
    let silence_ms = (steady_ms() - link.replica.last_io_ms()).saturating_sub(blocked_ms);
    // SYNC clients, such as `redis-cli --replica`, never send acknowledgements.
    let acknowledges = link.sync_request.kind != SyncKind::Legacy;
    if acknowledges && silence_ms > i64::from(link.node.params().repl_timeout) * 1000 {
        return Err(LinkError::Timeout);
    }
    if link.replica.reader == Reader::Standby && other_site(&link.node) != link.other_site {
        return Err(io::Error::other("the pairing with its site has ended").into());
    }
    lag.check_limits(link, offset)
}
