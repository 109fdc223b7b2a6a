//! The last step of a round: puts the replies and writes of the partitions back in request order.

use almandine_protocol::Reply;
use almandine_storage::GROUPS;
use almandine_storage::primitives::prefetch::{read_ahead, write_ahead};

use super::RoundBatch;
use super::output::Output;
use super::route::{Piece, Router};

/// Completes the `batches` that router number `index` has routed.
pub(super) fn merge(
    router: &mut Router,
    index: usize,
    outputs: &[Output],
    batches: &mut [RoundBatch<'_>],
) {
    let mut next_jobs = [0; GROUPS];
    for (next, output) in next_jobs.iter_mut().zip(outputs) {
        *next = output.first_jobs[index];
    }
    let mut pieces = router.pieces.iter();
    for batch in batches {
        // Some replies of an evicted client are missing, so it gets none.
        let has_replies = !batch.session.client.is_evicted();
        for piece in pieces.by_ref() {
            let partition = match *piece {
                Piece::Reply(partition) => usize::from(partition),
                Piece::Array(_) if !has_replies => continue,
                Piece::Array(length) => {
                    Reply::new(batch.out, batch.session.version).array(length.into());
                    continue;
                }
                Piece::EndOfBatch => break,
            };
            let (output, job) = (&outputs[partition], next_jobs[partition]);
            next_jobs[partition] += 1;
            let reply = output.reply_range(job..job + usize::from(has_replies));
            if !output.spliced.is_empty() {
                for (at, value) in output.spliced_in(&reply) {
                    batch
                        .session
                        .spliced
                        .push(batch.out.len() + at - reply.start, value.clone());
                }
            }
            read_ahead(&output.reply_offsets[job]);
            read_ahead(output.replies[reply.end..].as_ptr());
            batch.out.extend_from_slice(&output.replies[reply]);
            if let Some(writes) = output.writes.as_ref().filter(|writes| !writes.is_empty()) {
                let written =
                    &writes.bytes()[output.write_offsets[job]..output.write_offsets[job + 1]];
                batch.outcome.has_written |= !written.is_empty();
                router.writes.append_raw(written);
                read_ahead(&output.write_offsets[job]);
                read_ahead(written.as_ptr());
                write_ahead(router.writes.bytes());
            }
        }
    }
}
