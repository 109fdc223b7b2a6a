//! A replica's side of the link: reads the replication stream and applies it on the command thread. The offset is
//! acknowledged once a second, or as soon as it is durable if the primary's replies wait for this replica.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_cluster::planted::Bug;
use almandine_engine::execution::Requests;
use almandine_engine::process::moment::Moment;
use almandine_engine::replication::verification::Answer;
use almandine_engine::replication::{Incompatibility, Standing};
use almandine_protocol::number::Itoa;
use almandine_protocol::{Batch, Limits, Parser};
use tokio::time::{MissedTickBehavior, interval};

use super::coalescing::Coalescer;
use super::connection::Connection;
use super::mirror::Mirror;
use super::probes::Prober;
use super::{Link, LinkError, tier};
use crate::actors::shard::messages::ReplicaError;

/// The interval between periodic acknowledgements.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// After a read of this many bytes, clients get a turn before the next one.
const YIELD_AFTER: usize = 64 << 10;

/// Applies the stream until an error occurs. The sync is complete at `target_offset`, once the key counts are compared.
pub(super) async fn replicate(
    link: &Link,
    connection: &mut Connection,
    target_offset: u64,
    mut prober: Prober<'_>,
    mut mirror: Option<Mirror<'_>>,
) -> Result<Infallible, LinkError> {
    if let Some(mirror) = &mut mirror {
        mirror.start_stream(connection);
        // Its stream may be held at once.
        link.complete_sync()?;
    }
    let Err(error) =
        apply_and_acknowledge(link, connection, target_offset, &mut prober, &mut mirror).await;
    // A send can notice the primary's death while its last writes are still in the socket.
    if matches!(&error, LinkError::Io(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))
    {
        let mut parser = Parser::default();
        let mut batch = Batch::default();
        while !link.local.has_suspended_script() && connection.read().await.is_ok() {
            apply(
                link,
                connection,
                &mut parser,
                &mut batch,
                &mut prober,
                &mut mirror,
            )
            .await?;
        }
    }
    Err(error)
}

async fn apply_and_acknowledge(
    link: &Link,
    connection: &mut Connection,
    target_offset: u64,
    prober: &mut Prober<'_>,
    mirror: &mut Option<Mirror<'_>>,
) -> Result<Infallible, LinkError> {
    let mut target_offset = Some(target_offset).filter(|_| mirror.is_none());
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let mut last_read = Instant::now();
    let mut clock = interval(ACK_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut coalescer = Coalescer::new();
    let mut acked = acknowledge(link, connection, prober.standing()).await?;
    loop {
        let is_awaited = mirror.is_none() && link.node.primary_awaits_acks();
        // Applying the stream aborts a busy script, which is justified only if the primary's clients would wait for it.
        let is_held = !is_awaited && link.local.has_suspended_script();
        let Applied {
            requests,
            wants_acknowledgement,
        } = match is_held {
            true => Applied::default(),
            false => apply(link, connection, &mut parser, &mut batch, prober, mirror).await?,
        };
        if is_awaited || wants_acknowledgement {
            coalescer.record_demand();
        } else if requests > 0 && target_offset.is_none() {
            coalescer.after_read(link, connection, last_read, requests)?;
        }
        if target_offset
            .take_if(|target_offset| {
                link.node.journal.offset() >= *target_offset && !prober.is_unproven()
            })
            .is_some()
        {
            link.complete_sync()?;
        }
        if wants_acknowledgement || (is_awaited && link.node.locally_durable_offset() > acked) {
            acked = acknowledge(link, connection, prober.standing()).await?;
        }
        if let Some(probe) = prober.next_probe()? {
            connection.send(&probe).await?;
        }
        let is_behind = is_awaited && acked < link.node.journal.offset();
        tokio::select! {
            () = link.local.script_finished(), if is_held => last_read = Instant::now(),
            read = connection.read(), if !is_held => {
                if read? >= YIELD_AFTER {
                    tokio::task::yield_now().await;
                }
                last_read = Instant::now();
                link.record_activity();
            }
            () = coalescer.elapsed(), if coalescer.is_collecting() => coalescer.end_window(connection)?,
            () = prober.hot_keys_due() => {}
            () = link.ack_requested.notified() => {
                prober.accept_requests()?;
                announce_switchover_client(link, connection).await?;
                acked = acknowledge(link, connection, prober.standing()).await?;
            }
            () = wait_durable_past(link, acked), if is_behind => {
                acked = acknowledge(link, connection, prober.standing()).await?;
            }
            due = clock.tick() => {
                // A late tick means that this thread was blocked, and the primary's bytes may be waiting in the socket.
                last_read = (last_read + due.elapsed()).min(Instant::now());
                if !is_held && last_read.elapsed() > link.timeout() {
                    return Err(LinkError::Timeout);
                }
                tier::replace_damaged(link)?;
                link.sample_resync.check(link)?;
                prober.schedule_key_counts();
                acked = acknowledge(link, connection, prober.standing()).await?;
            }
        }
    }
}

/// Waits until the durable offset exceeds `acked`.
async fn wait_durable_past(link: &Link, acked: u64) {
    let node = &link.node;
    poll_fn(|task| {
        let has_more_to_ack = || node.locally_durable_offset() > acked;
        match node.journal.poll_aof(task.waker(), has_more_to_ack) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

#[derive(Default)]
struct Applied {
    requests: usize,
    wants_acknowledgement: bool,
}

/// Applies all complete requests, and compares the answer to a probe at its position among them.
async fn apply(
    link: &Link,
    connection: &mut Connection,
    parser: &mut Parser,
    batch: &mut Batch,
    prober: &mut Prober<'_>,
    mirror: &mut Option<Mirror<'_>>,
) -> Result<Applied, LinkError> {
    let mut done = Applied::default();
    while !connection.unread.is_empty() {
        batch.clear();
        let parsed = parser.parse(&connection.unread, &Limits::STREAM, batch);
        let Some(last) = batch.requests.last() else {
            let skipped = parsed.map_err(|error| {
                LinkError::Incompatible(Incompatibility {
                    reason: format!(
                        "protocol error in the replication stream: {}",
                        error.text().escape_ascii()
                    ),
                    location: format!("offset {} of the stream", link.node.journal.offset()),
                })
            })?;
            connection.unread.drain(..skipped);
            if skipped == 0 {
                break;
            }
            continue;
        };
        let (buffer, mut used) = (&connection.unread, last.end as usize);
        if let Some(mirror) = mirror
            && let Some((count, stop)) =
                mirror.find_stop(Requests { buffer, batch }, connection.consumed())
        {
            if count == 0 {
                mirror.pass(stop, connection).await?;
                *parser = Parser::default();
                continue;
            }
            used = shorten(batch, parser, count);
        }
        if link.node.tier.is_some() {
            let count = tier::prepare(link, Requests { buffer, batch }).await?;
            if count < batch.requests.len() {
                used = shorten(batch, parser, count);
            }
        }
        let answer = match prober.awaits_answer() {
            true => find_answer(Requests { buffer, batch }),
            false => None,
        };
        if let Some((index, _)) = answer {
            // The requests after the answer are parsed again.
            used = batch.requests[index].end as usize;
            batch.requests.truncate(index);
            *parser = Parser::default();
        }
        if !batch.requests.is_empty() {
            let applied = link.local.flushing(|| {
                link.local.if_role_unchanged(link.role_epoch, |shard| {
                    let applied = shard.apply_stream(Moment::now(), Requests { buffer, batch });
                    applied.map_err(ReplicaError::Refused)
                })
            });
            if applied.is_err() {
                tier::replace_damaged(link)?;
            }
            done.wants_acknowledgement |= applied?.wants_ack || is_leaving_source(link);
            done.requests += batch.requests.len();
        }
        if let Some((_, payload)) = answer {
            let before = prober.standing();
            prober.receive(&payload).await?;
            done.wants_acknowledgement |= prober.standing() != before;
        }
        connection.consume(used);
    }
    Ok(done)
}

/// Whether a switch from Redis or Valkey waits for this replica. Their streams do not ask it to acknowledge.
fn is_leaving_source(link: &Link) -> bool {
    link.node.cluster.as_ref().is_some_and(|cluster| {
        let view = cluster.cluster_view();
        view.topology
            .standby()
            .is_some_and(|site| site.peer.is_foreign() && site.switch.is_running())
    })
}

/// Keeps the first `count` requests, and returns their length. The others are parsed again.
fn shorten(batch: &mut Batch, parser: &mut Parser, count: usize) -> usize {
    batch.requests.truncate(count);
    *parser = Parser::default();
    batch.requests[count - 1].end as usize
}

/// Returns the index and the payload of the answer to a probe.
fn find_answer(requests: Requests<'_>) -> Option<(usize, Vec<u8>)> {
    (0..requests.len()).find_map(|i| Some((i, Answer::payload(requests.args(i))?.to_vec())))
}

/// Sends the replication and fsynced offsets, and returns the former. If the primary waits for this replica, only the
/// durable offset is acknowledged.
async fn acknowledge(
    link: &Link,
    connection: &mut Connection,
    standing: Standing,
) -> Result<u64, LinkError> {
    let acked = match link.node.primary_awaits_acks() {
        true => link.node.locally_durable_offset(),
        false => link.node.journal.offset(),
    };
    let mut digits = [Itoa::new(); 2];
    let [offset, synced] = &mut digits;
    let offset = offset.format(acked + 1000 * u64::from(Bug::EarlyAcknowledgement.is_planted()));
    let mut args: Vec<&[u8]> = Vec::with_capacity(8);
    args.extend([b"REPLCONF", b"ACK".as_slice(), offset.as_bytes()]);
    let synced = synced.format(link.node.journal.synced_offset().unwrap_or(0));
    if link.node.params().appendonly {
        args.extend([b"FACK".as_slice(), synced.as_bytes()]);
    }
    args.extend(standing.word().map(str::as_bytes));
    if link.node.is_shutting_down() && link.node.primary_awaits_acks() {
        // An extension of REPLCONF ACK: announces to the primary that this replica is shutting down.
        args.push(b"LEAVING");
    }
    connection.request(&args).await?;
    Ok(acked)
}

/// Earlier releases ignore this request.
async fn announce_switchover_client(
    link: &Link,
    connection: &mut Connection,
) -> Result<(), LinkError> {
    match link.node.replication.take_switchover_client() {
        Some(name) => {
            connection
                .request(&[b"REPLCONF", b"switchover-client", &name])
                .await
        }
        None => Ok(()),
    }
}
