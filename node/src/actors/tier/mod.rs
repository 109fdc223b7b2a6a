//! Performs the disk I/O of the tier, so that the command thread never waits for it.
//!
//! `NodeActor` starts `TierActor` on the tier thread. It accepts `ReadRecords`, and passes the reads to io_uring or to a
//! pool of `ReaderActor`s. One `WriterActor` accepts `WriteBlock` and `Maintain`. If any of them stops, the process exits.

mod blocking;
#[cfg_attr(not(target_os = "linux"), path = "no_io_uring.rs")]
mod io_uring;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, Arbiter, AsyncContext, Context, Handler, Message, Recipient, WrapFuture};
use almandine_engine::process::open_files::TIER_READERS;
use almandine_storage::keyspace::tier::{Block, Driver, Read, Tier};
use tracing::{error, info, warn};

use self::blocking::{Maintain, ReadRecord, ReaderActor, WriteBlock, WriterActor};
use self::io_uring::Ring;
use super::exit_guard::{Child, ChildExited, ExitGuard};

/// Every thread makes checking `maxmemory` a little slower.
const READERS_BESIDE_RING: usize = 4;
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

/// Starts these reads. Sent through the tier's [`Driver`].
#[derive(Message)]
#[rtype(result = "()")]
struct ReadRecords(Vec<Arc<Read>>);

pub(super) struct TierActor {
    tier: Arc<Tier>,
    ring: Option<Ring>,
    readers: Addr<ReaderActor>,
    writer: Addr<WriterActor>,
    _exit_guard: ExitGuard,
}

struct Mailboxes(Addr<TierActor>, Addr<WriterActor>);

impl Driver for Mailboxes {
    fn read(&self, reads: Vec<Arc<Read>>) {
        self.0.do_send(ReadRecords(reads));
    }

    fn write(&self, block: Arc<Block>) {
        self.1.do_send(WriteBlock(block));
    }
}

impl TierActor {
    /// Starts the actors and makes them the driver of `tier`. Their threads are never joined, because the disk may hang.
    ///
    /// # Errors
    /// Fails if the tier's file cannot be opened again.
    pub(super) fn start(
        tier: &Arc<Tier>,
        uses_io_uring: bool,
        parent: Recipient<ChildExited>,
    ) -> io::Result<()> {
        let (readers, writer) = (
            ReaderActor::start(
                tier,
                if uses_io_uring {
                    READERS_BESIDE_RING
                } else {
                    TIER_READERS
                },
                &parent,
            )?,
            WriterActor::start(tier, &parent),
        );
        let (file, own_tier, own_writer) = (tier.open_file()?, tier.clone(), writer.clone());
        let actor = TierActor::start_in_arbiter(&Arbiter::new().handle(), move |_| {
            let ring = uses_io_uring.then(|| Ring::start(file, readers.clone()));
            let ring = ring.and_then(|it| {
                it.inspect_err(|error| warn!(%error, "Cannot set up io_uring for the tier"))
                    .ok()
            });
            TierActor {
                tier: own_tier,
                ring,
                readers,
                writer: own_writer,
                _exit_guard: ExitGuard::new(Child::Tier, parent),
            }
        });
        tier.set_driver(Box::new(Mailboxes(actor, writer)));
        Ok(())
    }
}

impl Actor for TierActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        info!(
            capacity = self.tier.capacity(),
            io_uring = self.ring.is_some(),
            "Cold values move to the tier"
        );
        if !self.tier.is_direct() {
            warn!(
                "The file system of tier-dir has no direct I/O, so the tier also takes memory in the page cache"
            );
        }
        ctx.spawn(maintain(self.tier.clone(), self.writer.clone()).into_actor(self));
    }
}

async fn maintain(tier: Arc<Tier>, writer: Addr<WriterActor>) {
    let (mut reported, mut was_full) = (0, false);
    while writer.send(Maintain).await.is_ok() {
        let values = tier.counters.damaged.get();
        if values > std::mem::replace(&mut reported, values) {
            error!(
                values,
                "Values in the tier are unreadable; check the disk of tier-dir"
            );
        }
        let (used, capacity) = (tier.counters.live.get(), tier.capacity());
        if used >= capacity && !was_full {
            warn!(
                capacity,
                "The tier is full; raise tier-size or free space on its volume"
            );
        }
        was_full = used
            >= if was_full {
                capacity / 10 * 9
            } else {
                capacity
            };
        tokio::time::sleep(MAINTENANCE_INTERVAL).await;
    }
}

impl Handler<ReadRecords> for TierActor {
    type Result = ();

    fn handle(&mut self, ReadRecords(reads): ReadRecords, _: &mut Context<Self>) {
        match &self.ring {
            Some(ring) => ring.push(reads),
            None => reads
                .into_iter()
                .for_each(|read| self.readers.do_send(ReadRecord(read))),
        }
    }
}
