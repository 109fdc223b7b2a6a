//! A replica's side of the link: reads the replication stream and applies it on the command thread. The offset is
//! acknowledged once a second, on request, and as soon as it is durable if a client of the primary may wait for that.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use almandine_cluster::planted::Bug;
use almandine_engine::execution::Requests;
use almandine_engine::execution::replication::replica_stream::StreamOutcome;
use almandine_journal::replication::Incompatibility;
use almandine_journal::replication::verification::Answer;
use almandine_link::mirror::awaits_acks;
use almandine_protocol::number::Itoa;
use almandine_protocol::{Batch, Limits, Parser};
use almandine_resources::moment::Moment;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::acks::Acks;
use super::coalescing::Coalescer;
use super::connection::Connection;
use super::mirror::{POLL, Standby};
use super::probes::Prober;
use super::{Link, LinkError, ticks, tier};
use crate::actors::shard::YIELDS_PER_TURN;
use crate::actors::shard::messages::ReplicaError;

/// The interval between periodic acknowledgements.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// After a read of this many bytes, clients get a turn before the next one.
const YIELD_AFTER: usize = 64 << 10;

/// The stream of one connection.
pub(super) struct Stream<'a> {
    pub(super) link: &'a Link,
    pub(super) connection: Connection,
    pub(super) prober: Prober<'a>,
    pub(super) standby: Option<Standby<'a>>,
    pub(super) acks: Acks,
}

/// The state of the parser between two turns.
struct Parsing {
    parser: Parser,
    batch: Batch,
    limits: Limits,
}

impl Default for Parsing {
    fn default() -> Parsing {
        Parsing {
            parser: Parser::default(),
            batch: Batch::default(),
            limits: Limits::STREAM,
        }
    }
}

/// The result of [`Stream::apply`].
#[derive(Default)]
struct Applied {
    requests: usize,
    wants_ack: bool,
    /// If set, complete requests may remain, so the link must not wait for a read.
    is_turn_over: bool,
}

impl Stream<'_> {
    /// Applies the stream until an error occurs. The sync is complete at `target`, once the key counts are compared.
    pub(super) async fn replicate(mut self, target: u64) -> Result<Infallible, LinkError> {
        if let Some(Standby { mirror, .. }) = &mut self.standby {
            mirror.on_stream(self.link.node.journal.offset(), self.connection.consumed());
            // Its stream may be held at once.
            self.link.complete_sync()?;
        }
        let Err(error) = self.run(self.standby.is_none().then_some(target)).await;
        // A send can notice the primary's death while its last writes are still in the socket.
        if matches!(&error, LinkError::Io(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))
        {
            let mut parsing = Parsing::default();
            while !self.link.local.has_suspended_script() {
                if self.apply(&mut parsing).await?.is_turn_over {
                    end_turn().await;
                } else if self.connection.read().await.is_err() {
                    break;
                }
            }
        }
        Err(error)
    }

    async fn run(&mut self, mut target: Option<u64>) -> Result<Infallible, LinkError> {
        let (link, node) = (self.link, &self.link.node);
        let (mut last_read, mut clock) = (Instant::now(), ticks(ACK_INTERVAL));
        let (mut parsing, mut coalescer) = (Parsing::default(), Coalescer::new());
        self.acknowledge().await?;
        loop {
            let is_awaited = self.standby.is_none() && node.primary_awaits_acks();
            // Applying the stream aborts a busy script, which is justified only if the primary's clients would wait for it.
            let is_held = !is_awaited && link.local.has_suspended_script();
            let applied = match is_held {
                true => Applied::default(),
                false => self.apply(&mut parsing).await?,
            };
            if is_awaited || applied.wants_ack {
                coalescer.record_demand();
            } else if applied.requests > 0 && target.is_none() {
                coalescer.after_read(link, &self.connection, last_read, applied.requests)?;
            }
            let is_reached = |target: &mut u64| node.journal.offset() >= *target;
            if !self.prober.is_unproven() && target.take_if(is_reached).is_some() {
                link.complete_sync()?;
            }
            if applied.wants_ack {
                self.acks.record_request(node.journal.offset());
            }
            if applied.wants_ack || self.acks.is_due(node, is_awaited) {
                self.acknowledge().await?;
            }
            if let Some(probe) = self.prober.next_probe()? {
                self.connection.send(&probe).await?;
            }
            let has_claim = (self.standby.as_ref()).is_some_and(|it| it.mirror.has_claim());
            if has_claim {
                self.step_mirror().await?;
            }
            if applied.is_turn_over {
                end_turn().await;
                // The primary is not silent while its requests wait here.
                last_read = Instant::now();
            }
            tokio::select! {
                // This is pending once, so any other branch that is ready goes first.
                () = yield_now(), if applied.is_turn_over => {}
                () = link.local.script_finished(), if is_held => last_read = Instant::now(),
                read = self.connection.read(), if !is_held && !applied.is_turn_over => {
                    if read? >= YIELD_AFTER {
                        yield_now().await;
                    }
                    last_read = Instant::now();
                    link.record_activity();
                }
                () = coalescer.elapsed(), if coalescer.is_collecting() => coalescer.end_window(&self.connection)?,
                () = self.prober.hot_keys_due() => {}
                () = async { sleep(POLL).await }, if has_claim => {}
                () = link.ack_requested.notified() => self.serve_ack_request().await?,
                () = self.acks.wait_until_due(node, is_awaited) => self.acknowledge().await?,
                due = clock.tick() => {
                    // A late tick means that this thread was blocked, and the primary's bytes may be waiting in the socket.
                    last_read = (last_read + due.elapsed()).min(Instant::now());
                    if !is_held && last_read.elapsed() > link.timeout() {
                        return Err(LinkError::Timeout);
                    }
                    self.tick().await?;
                }
            }
        }
    }

    async fn serve_ack_request(&mut self) -> Result<(), LinkError> {
        self.prober.accept_requests()?;
        if let Some(name) = self.link.node.replication.take_switchover_client() {
            self.connection
                .request(&[b"REPLCONF", b"switchover-client", &name])
                .await?;
        }
        self.acknowledge().await
    }

    async fn tick(&mut self) -> Result<(), LinkError> {
        self.step_mirror().await?;
        tier::replace_damaged(self.link)?;
        self.link.sample_resync.check(self.link)?;
        self.prober.schedule_key_counts();
        self.acknowledge().await
    }

    async fn step_mirror(&mut self) -> Result<(), LinkError> {
        match &mut self.standby {
            Some(standby) => standby.run(Some(&mut self.connection)).await,
            None => Ok(()),
        }
    }

    /// Applies the complete requests for at most one turn, and compares the answer to a probe at its position among them.
    async fn apply(&mut self, parsing: &mut Parsing) -> Result<Applied, LinkError> {
        let Parsing {
            parser,
            batch,
            limits,
        } = parsing;
        let (link, mut applied) = (self.link, Applied::default());
        while !self.connection.unread.is_empty() && !applied.is_turn_over {
            batch.clear();
            let buffer = &self.connection.unread;
            let parsed = parser.parse(buffer, limits, batch);
            if batch.requests.is_empty() {
                let skipped = parsed.map_err(|error| {
                    let text = error.text().escape_ascii().to_string();
                    LinkError::Incompatible(Incompatibility {
                        reason: format!("protocol error in the replication stream: {text}"),
                        location: format!("offset {} of the stream", link.node.journal.offset()),
                    })
                })?;
                self.connection.unread.drain(..skipped);
                if skipped == 0 {
                    break;
                }
                continue;
            }
            if let Some(standby) = &mut self.standby {
                let count = standby.admit(Requests { buffer, batch }, self.connection.consumed());
                shorten(batch, parser, count);
                if count == 0 {
                    self.step_mirror().await?;
                    continue;
                }
            }
            if link.node.tier.is_some() {
                let count = tier::prepare(link, Requests { buffer, batch }).await?;
                shorten(batch, parser, count);
            }
            let awaited = self
                .prober
                .awaits_answer()
                .then_some(Requests { buffer, batch });
            if let Some((index, payload)) = awaited.and_then(find_answer) {
                let end = batch.requests[index].end as usize;
                shorten(batch, parser, index);
                if index == 0 {
                    self.connection.consume(end);
                    let before = self.prober.key_count_status();
                    self.prober.receive(&payload).await?;
                    applied.wants_ack |= self.prober.key_count_status() != before;
                    continue;
                }
            }
            let outcome = self.apply_batch(batch)?;
            shorten(batch, parser, outcome.done);
            let used = batch.requests.last().map_or(0, |it| it.end as usize);
            self.connection.consume(used);
            limits.batch = next_batch_len(limits.batch, outcome);
            applied.requests += outcome.done;
            applied.wants_ack |=
                outcome.wants_ack || link.view().is_some_and(|it| awaits_acks(&it.topology));
            applied.is_turn_over = outcome.is_turn_over;
        }
        Ok(applied)
    }

    fn apply_batch(&self, batch: &Batch) -> Result<StreamOutcome, LinkError> {
        let (link, buffer) = (self.link, &self.connection.unread);
        let applied = link.local.flushing(|| {
            link.local.if_role_unchanged(link.role_epoch, |shard| {
                let applied = shard.apply_stream(Moment::now(), Requests { buffer, batch });
                applied.map_err(ReplicaError::Refused)
            })
        });
        if applied.is_err() {
            tier::replace_damaged(link)?;
        }
        Ok(applied?)
    }

    /// Sends the replication and fsynced offsets. If the primary waits for this replica, only the durable offset is
    /// acknowledged.
    async fn acknowledge(&mut self) -> Result<(), LinkError> {
        let node = &self.link.node;
        let acked = match node.primary_awaits_acks() {
            true => node.confirmable_offset(),
            false => node.journal.offset(),
        };
        let [offset, synced] = &mut [Itoa::new(); 2];
        let sent = (self.standby.as_ref()).map_or(acked, |it| it.acknowledgement(acked));
        let offset = offset.format(sent + 1000 * u64::from(Bug::EarlyAcknowledgement.is_planted()));
        let mut args: Vec<&[u8]> = Vec::with_capacity(8);
        args.extend([b"REPLCONF", b"ACK".as_slice(), offset.as_bytes()]);
        let synced_offset = node.journal.synced_offset().unwrap_or(0);
        let synced = synced.format(synced_offset);
        if node.params().appendonly {
            args.extend([b"FACK".as_slice(), synced.as_bytes()]);
        }
        args.extend(self.prober.key_count_status().word().map(str::as_bytes));
        if node.is_shutting_down() && node.primary_awaits_acks() {
            // An extension of REPLCONF ACK: announces to the primary that this replica is shutting down.
            args.push(b"LEAVING");
        }
        self.connection.request(&args).await?;
        self.acks.record_sent(acked, synced_offset);
        Ok(())
    }
}

async fn end_turn() {
    for _ in 0..YIELDS_PER_TURN {
        yield_now().await;
    }
}

/// Returns how many requests to parse next. Those that outlast a turn are parsed again, and their cold values are read
/// again, so a batch should be little longer than a turn.
fn next_batch_len(len: usize, outcome: StreamOutcome) -> usize {
    let wanted = match outcome.is_turn_over {
        true => outcome.done + outcome.done / 4 + 1,
        false => 2 * len,
    };
    wanted.min(Limits::STREAM.batch)
}

/// Keeps the first `count` requests. The others are parsed again.
fn shorten(batch: &mut Batch, parser: &mut Parser, count: usize) {
    if count < batch.requests.len() {
        batch.requests.truncate(count);
        *parser = Parser::default();
    }
}

/// Returns the index and the payload of the answer to a probe.
fn find_answer(requests: Requests<'_>) -> Option<(usize, Vec<u8>)> {
    (0..requests.len()).find_map(|i| Some((i, Answer::payload(requests.args(i))?.to_vec())))
}
