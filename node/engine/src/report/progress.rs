//! How far the AOF and the replicas have got in the journal, the stream of writes. Replies to writes wait for these
//! offsets.

use super::Shared;

/// Journal offsets.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The end of the journal.
    pub appended: u64,
    /// Written and fsynced offsets of the AOF, if it is enabled.
    pub aof: Option<(u64, u64)>,
    /// Offset acknowledged by all required replicas, or `None` if none are required.
    pub confirmed: Option<u64>,
    /// Offset up to which replies may be sent.
    pub safe: u64,
    /// Whether writes are refused because files cannot be written.
    pub refuses_writes: bool,
}

impl Progress {
    pub fn collect(shared: Shared<'_>) -> Progress {
        let (node, journal) = (shared.node, &shared.node.journal);
        // Read the other offsets first, so that none exceeds `appended`.
        let (marks, confirmed, safe) = (
            journal.aof_written_and_synced(),
            journal.confirmed(),
            node.locally_durable_offset(),
        );
        let appended = journal.offset();
        let safe = confirmed.map_or(safe, |confirmed| confirmed.min(safe));
        Progress {
            appended,
            aof: journal.has_aof().then_some(marks),
            confirmed,
            safe: safe.min(appended),
            refuses_writes: node.write_error().is_some(),
        }
    }
}
