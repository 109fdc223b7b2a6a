//! The threads that read and write the tier with blocking calls.

use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use actix::{Actor, Addr, Handler, Message, Recipient, SyncArbiter, SyncContext};
use almandine_storage::keyspace::tier::{Block, Read, Tier};
use tracing::{debug, error, info};

use crate::actors::exit_guard::{Child, ChildExited, ExitGuard};

const WRITE_RETRY: Duration = Duration::from_millis(100);

/// Performs a read. Sent by `TierActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadRecord(pub(super) Arc<Read>);

/// Writes a block, however many attempts that takes. Sent through the tier's driver.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct WriteBlock(pub(super) Arc<Block>);

/// Calls [`Tier::maintain`]. Sent by `TierActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Maintain;

pub(super) struct ReaderActor {
    file: File,
    _exit_guard: ExitGuard,
}

pub(super) struct WriterActor {
    tier: Arc<Tier>,
    _exit_guard: ExitGuard,
}

impl ReaderActor {
    pub(super) fn start(
        tier: &Tier,
        count: usize,
        parent: &Recipient<ChildExited>,
    ) -> io::Result<Addr<Self>> {
        let files: Vec<File> = (0..count)
            .map(|_| tier.open_file())
            .collect::<io::Result<_>>()?;
        let (files, parent) = (Mutex::new(files), parent.clone());
        Ok(SyncArbiter::start(count, move || ReaderActor {
            file: files
                .lock()
                .ok()
                .and_then(|mut it| it.pop())
                .expect("each reader starts once"),
            _exit_guard: ExitGuard::new(Child::Tier, parent.clone()),
        }))
    }
}

impl WriterActor {
    pub(super) fn start(tier: &Arc<Tier>, parent: &Recipient<ChildExited>) -> Addr<Self> {
        let (tier, parent) = (tier.clone(), parent.clone());
        SyncArbiter::start(1, move || WriterActor {
            tier: tier.clone(),
            _exit_guard: ExitGuard::new(Child::Tier, parent.clone()),
        })
    }

    fn maintain(&self) {
        if let Err(error) = self.tier.maintain() {
            debug!(%error, "Cannot shrink the tier's file");
        }
    }
}

impl Actor for ReaderActor {
    type Context = SyncContext<Self>;
}

impl Actor for WriterActor {
    type Context = SyncContext<Self>;
}

impl Handler<ReadRecord> for ReaderActor {
    type Result = ();

    fn handle(&mut self, ReadRecord(read): ReadRecord, _: &mut Self::Context) {
        read.perform(&self.file);
    }
}

impl Handler<WriteBlock> for WriterActor {
    type Result = ();

    fn handle(&mut self, WriteBlock(block): WriteBlock, _: &mut Self::Context) {
        let Err(error) = block.write() else { return };
        error!(%error, "Cannot write to the tier; the values stay in memory until that succeeds");
        while block.write().is_err() {
            self.maintain();
            thread::sleep(WRITE_RETRY);
        }
        info!("The tier accepts writes again");
    }
}

impl Handler<Maintain> for WriterActor {
    type Result = ();

    fn handle(&mut self, _: Maintain, _: &mut Self::Context) {
        self.maintain();
    }
}
