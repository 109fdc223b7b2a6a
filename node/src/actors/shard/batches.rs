//! Runs posted batches: in rounds as far as they can, and the rest one after another.

use actix::{Context, Handler};
use almandine_engine::clients::session::TrackingMode;
use almandine_engine::execution::requests::round::{RoundBatch, RoundOutcome};
use almandine_engine::execution::{Requests, Stop};
use almandine_journal::journal::WriteBarrier;
use almandine_resources::moment::Moment;

use super::handle::LocalEngine;
use super::messages::{
    BatchBuffers, BatchReply, BatchesDone, ExecuteBatches, PostedBatch, RemoteBatch,
};
use super::{ShardActor, parallelism};
use crate::actors::task;

/// Arguments per thread in one round. More would no longer fit into the CPU's cache.
const ARGUMENTS_PER_THREAD: usize = 10_000;

impl Handler<ExecuteBatches> for ShardActor {
    type Result = ();

    fn handle(&mut self, message: ExecuteBatches, _: &mut Context<Self>) {
        let mut queue = self.engine.0.queue.borrow_mut();
        if queue.is_empty() {
            let engine = self.engine.clone();
            // Actix handles messages until the mailbox is empty, which it never is under load if batches run here.
            // Deferring them gives sockets and timers a turn, and lets the waiting messages share a round.
            task::spawn(async move {
                tokio::task::yield_now().await;
                engine.run_queued();
            });
        }
        queue.push(message);
    }
}

impl LocalEngine {
    /// Runs the batches that have been posted.
    pub(super) fn run_queued(&self) {
        let mut messages = self.0.queue.take();
        let mut batches: Vec<&mut RemoteBatch> = messages
            .iter_mut()
            .flat_map(|message| &mut message.batches)
            .map(|posted| &mut posted.batch)
            .collect();
        // A connection has one batch in flight, so batches may run in any order.
        batches.sort_by_key(|batch| batch.db);
        for same_db in batches.chunk_by_mut(|a, b| a.db == b.db) {
            let requests = same_db.iter().map(|batch| batch.request_count()).sum();
            let threads = self.0.parallelism.threads_for(requests);
            if threads > 1 {
                let arguments: usize = same_db
                    .iter()
                    .map(|batch| batch.buffers.batch.spans().len())
                    .sum();
                let rounds = arguments.div_ceil(threads * ARGUMENTS_PER_THREAD);
                let parts = same_db.chunks_mut(same_db.len().div_ceil(rounds));
                let done = parts.map(|part| self.run_round(part, threads)).sum();
                self.0.parallelism.record(done, requests);
            }
        }
        messages
            .into_iter()
            .for_each(|message| self.finish(message));
    }

    /// Returns the number of requests that have run.
    fn run_round(&self, batches: &mut [&mut RemoteBatch], threads: usize) -> usize {
        self.0.write_streak.end();
        let db = batches[0].db;
        let mut round: Vec<RoundBatch<'_>> = batches
            .iter_mut()
            .map(|remote| {
                let BatchBuffers { buffer, batch, out } = &mut remote.buffers;
                RoundBatch::new(Requests { buffer, batch }, &mut remote.session, out)
            })
            .collect();
        let ((), barriers) = self.with_barriers(|engine| {
            engine.start_batch(Moment::now());
            engine.run_round(db, &mut round, threads, parallelism::join);
        });
        let outcomes: Vec<RoundOutcome> = round.iter().map(RoundBatch::outcome).collect();
        for (batch, outcome) in batches
            .iter_mut()
            .zip(&outcomes)
            .filter(|(_, outcome)| outcome.done > 0)
        {
            let written = barriers.written.filter(|_| outcome.has_written);
            if let Some(written) = written {
                batch.session.last_write_offset = written.offset;
            }
            let BatchBuffers {
                buffer,
                batch: parsed,
                ..
            } = &batch.buffers;
            let requests = Requests {
                buffer,
                batch: parsed,
            };
            let core = &self.0.engine.borrow().core;
            let observed = || core.narrow_barrier(barriers.observed?, requests, outcome.done);
            let barrier = written.or_else(observed);
            (batch.progress.done, batch.barrier) = (outcome.done, barrier);
        }
        outcomes.iter().map(|outcome| outcome.done).sum()
    }

    /// Runs the remaining requests of each batch, and returns the batches.
    fn finish(
        &self,
        ExecuteBatches {
            mut batches,
            reply_to,
        }: ExecuteBatches,
    ) {
        let is_alone = batches.len() == 1;
        let direct = batches.extract_if(.., |PostedBatch { batch, .. }| {
            if batch.progress.done == batch.request_count() {
                return is_alone;
            }
            self.run_rest(batch);
            is_alone || self.expects_messages(batch)
        });
        for PostedBatch { batch, connection } in direct {
            connection.do_send(BatchReply(batch));
        }
        if !batches.is_empty() {
            reply_to.do_send(BatchesDone(batches));
        }
    }

    /// Whether later batches may send this client a message, which must not overtake these replies.
    fn expects_messages(&self, batch: &RemoteBatch) -> bool {
        batch.progress.stop != Stop::Finished
            || batch.session.subscriptions > 0
            || batch.session.tracking != TrackingMode::Off
            || self.0.engine.borrow().core.has_monitors()
    }

    /// If this stops early for a large output or at the end of a turn, the connection checks its output limit and posts the rest again.
    fn run_rest(&self, remote: &mut RemoteBatch) {
        let BatchBuffers { buffer, batch, out } = &mut remote.buffers;
        let large = remote.session.large_request.clone();
        let requests = Requests {
            buffer: large.as_ref().map_or(&*buffer, |large| &large.block),
            batch,
        };
        let (progress, barrier, _) =
            self.run(requests, remote.progress.done, &mut remote.session, out);
        remote.progress = progress;
        remote.barrier = match (remote.barrier, barrier) {
            // If the epoch has ended since the round, its writes stay unconfirmed.
            (Some(earlier), Some(later)) => Some(WriteBarrier {
                ack_epoch: earlier.ack_epoch,
                offset: earlier.offset.max(later.offset),
            }),
            (earlier, later) => later.or(earlier),
        };
    }
}
