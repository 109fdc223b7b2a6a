//! Reads the replication stream and applies it to the shard. The offset is acknowledged once a second, or as soon as it
//! is durable if the primary waits for this replica.

use std::convert::Infallible;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_engine::process::moment::Moment;
use almandine_engine::replication::{Obstacle, STREAM_LIMITS};
use almandine_engine::shard::Requests;
use almandine_protocol::{Batch, Parser};
use tokio::time::{MissedTickBehavior, interval};

use super::connection::Connection;
use super::{Link, LinkError};
use crate::actors::shard::messages::FollowError;

/// The interval between periodic acknowledgements.
const ACKNOWLEDGE: Duration = Duration::from_secs(1);
/// After a read of this many bytes, clients get a turn before the next one.
const YIELD_AFTER: usize = 64 << 10;

/// Applies the stream until an error occurs. The sync is complete at `target_offset`.
pub(super) async fn follow(
    link: &Link,
    connection: &mut Connection,
    goal: u64,
) -> Result<Infallible, LinkError> {
    let mut goal = Some(goal);
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let mut heard = Instant::now();
    let mut clock = interval(ACKNOWLEDGE);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut said = acknowledge(link, connection).await?;
    loop {
        let wants_acknowledgement = apply(link, connection, &mut parser, &mut batch)?;
        if goal
            .take_if(|goal| link.node.journal.offset() >= *goal)
            .is_some()
        {
            link.complete_sync()?;
        }
        let is_awaited = link.node.is_awaited();
        if wants_acknowledgement || (is_awaited && link.node.safe_offset() > said) {
            said = acknowledge(link, connection).await?;
        }
        let is_behind = is_awaited && said < link.node.journal.offset();
        tokio::select! {
            read = connection.read() => {
                if read? >= YIELD_AFTER {
                    tokio::task::yield_now().await;
                }
                heard = Instant::now();
                link.heard();
            }
            () = link.ack_requested.notified() => said = acknowledge(link, connection).await?,
            () = is_safe_beyond(link, said), if is_behind => {
                said = acknowledge(link, connection).await?;
            }
            due = clock.tick() => {
                // A late tick means that this thread was blocked, and the primary's bytes may be waiting in the socket.
                heard = (heard + due.elapsed()).min(Instant::now());
                if heard.elapsed() > link.timeout() {
                    return Err(LinkError::Silence);
                }
                said = acknowledge(link, connection).await?;
            }
        }
    }
}

/// Waits until the durable offset exceeds `acked`.
async fn is_safe_beyond(link: &Link, said: u64) {
    let node = &link.node;
    poll_fn(|task| {
        let is_safe = || node.safe_offset() > said;
        match node.journal.is_so_or_wakes(task.waker(), is_safe) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

/// Applies all complete requests. Returns whether the primary asked for an acknowledgement.
fn apply(
    link: &Link,
    connection: &mut Connection,
    parser: &mut Parser,
    batch: &mut Batch,
) -> Result<bool, LinkError> {
    let mut wants_acknowledgement = false;
    loop {
        batch.clear();
        let parsed = parser.parse(&connection.unread, &STREAM_LIMITS, batch);
        let Some(last) = batch.requests.last() else {
            let skipped = parsed.map_err(|error| {
                LinkError::Unfit(Obstacle {
                    what: format!("bad bytes in the stream: {}", error.text().escape_ascii()),
                    place: format!("offset {} of the stream", link.node.journal.offset()),
                })
            })?;
            connection.unread.drain(..skipped);
            if skipped == 0 {
                return Ok(wants_acknowledgement);
            }
            continue;
        };
        let (buffer, used) = (&connection.unread, last.end as usize);
        let followed = link.local.if_still(link.changes, |shard| {
            let followed = shard.follow(Moment::now(), Requests { buffer, batch });
            followed.map_err(FollowError::Refused)
        })?;
        wants_acknowledgement |= followed.wants_acknowledgement;
        connection.consume(used);
    }
}

/// Sends the replication and fsynced offsets, and returns the former. If the primary waits for this replica, only the
/// durable offset is acknowledged.
async fn acknowledge(link: &Link, connection: &mut Connection) -> Result<u64, LinkError> {
    let said = match link.node.is_awaited() {
        true => link.node.safe_offset(),
        false => link.node.journal.offset(),
    };
    let offset = said.to_string();
    let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", offset.as_bytes()];
    let synced = link.node.journal.watermarks().1.to_string();
    if link.node.params().appendonly {
        words.extend([b"FACK".as_slice(), synced.as_bytes()]);
    }
    if link.node.is_ending() && link.node.is_awaited() {
        words.push(b"LEAVING");
    }
    connection.request(&words).await?;
    Ok(said)
}
