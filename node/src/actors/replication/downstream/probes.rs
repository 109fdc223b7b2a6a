//! Answers a replica's probes. An answer describes the data at the current end of the journal, so it is sent when the
//! link has sent the stream up to that offset.

use std::io;
use std::time::Duration;

use almandine_engine::node::Node;
use almandine_journal::journal::Id;
use almandine_journal::replication::verification::{ColdValues, Malformed, Probe};
use almandine_resources::moment::now_ms;

use super::LinkError;
use crate::actors::shard::handle::LocalEngine;

/// How soon a probe is tried again if the dataset was between two offsets, as during a script.
const RETRY: Duration = Duration::from_millis(5);

/// The probe that a replica has in flight.
#[derive(Debug, Default)]
pub(super) struct PendingProbe {
    stage: Stage,
    cold_values: ColdValues,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    None,
    Received(Probe),
    /// The cold values that the answer needs have been requested.
    Reading(Probe),
    Answered {
        offset: u64,
        frame: Vec<u8>,
    },
}

impl PendingProbe {
    pub(super) fn receive(&mut self, payload: &[u8]) -> Result<(), LinkError> {
        let probe = match &self.stage {
            Stage::None => Probe::decode(payload),
            _ => Err(Malformed),
        };
        let probe = probe.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        self.stage = Stage::Received(probe);
        Ok(())
    }

    /// Answers a received probe, if that is possible now. The link has sent the stream of `id` up to `sent`.
    pub(super) fn answer(&mut self, node: &Node, id: Id, sent: u64) -> Result<(), LinkError> {
        let (Stage::Received(probe) | Stage::Reading(probe)) = &self.stage else {
            return Ok(());
        };
        // The offsets of another stream mean nothing to the replica.
        if node.journal.history().id() != id || node.journal.offset() < sent {
            return Err(LinkError::HistoryChanged);
        }
        let local = LocalEngine::current().expect("replication runs on the shard's thread");
        let (answered, _) = local.with(|shard| {
            let offset = shard.core.dataset_offset()?;
            let dataset = shard.core.dataset(now_ms());
            // Few values turn cold during the wait, and those are read on the spot.
            if node.tier.is_some() && matches!(self.stage, Stage::Received(_)) {
                self.cold_values.request(&probe.cold_values(&dataset));
            }
            if !self.cold_values.reads.are_done() {
                return Some(Stage::Reading(probe.clone()));
            }
            let frame = probe.answer(&dataset, &mut self.cold_values).encode(offset);
            Some(Stage::Answered { offset, frame })
        });
        if let Some(answered) = answered {
            self.stage = answered;
        }
        Ok(())
    }

    /// Completes when [`PendingProbe::answer`] should be called again.
    pub(super) async fn wait_for_retry(&self) {
        match &self.stage {
            Stage::Reading(_) if !self.cold_values.reads.are_done() => {
                self.cold_values.reads.done().await
            }
            Stage::Received(_) | Stage::Reading(_) => tokio::time::sleep(RETRY).await,
            _ => std::future::pending().await,
        }
    }

    /// Returns the answer if it must follow the stream up to `sent`.
    pub(super) fn take_answer(&mut self, sent: u64) -> Option<Vec<u8>> {
        match std::mem::take(&mut self.stage) {
            Stage::Answered { offset, frame } if offset == sent => Some(frame),
            other => {
                self.stage = other;
                None
            }
        }
    }

    /// Returns how many bytes after `sent`, up to `max`, may be sent without passing the offset of the answer.
    pub(super) fn sendable(&self, sent: u64, max: usize) -> usize {
        match &self.stage {
            Stage::Answered { offset, .. } => (offset - sent).min(max as u64) as usize,
            _ => max,
        }
    }
}
