//! The output buffer of a snapshot.

use almandine_storage::formats::aof::RequestEncoder;
use almandine_storage::formats::rdb::RdbBuilder;

/// Snapshot output in RDB format or as AOF commands.
#[derive(Debug)]
pub(super) enum Output {
    Rdb(RdbBuilder),
    Requests {
        out: Vec<u8>,
        selected: Option<usize>,
    },
}

impl Output {
    /// Appends encoded entries of database `db`. If `bytes` ends inside an entry, the next call must continue that
    /// entry.
    pub(super) fn append_entries(&mut self, db: usize, bytes: &[u8]) {
        match self {
            Output::Rdb(file) => file.entries(db, bytes),
            Output::Requests { out, selected } => {
                if *selected != Some(db) {
                    RequestEncoder::select(db, out);
                    *selected = Some(db);
                }
                out.extend_from_slice(bytes);
            }
        }
    }

    /// Returns the number of bytes buffered since the last [`Output::take`].
    pub(super) fn len(&self) -> usize {
        match self {
            Output::Rdb(file) => file.len(),
            Output::Requests { out, .. } => out.len(),
        }
    }

    /// Takes the buffered bytes.
    pub(super) fn take(&mut self) -> Vec<u8> {
        match self {
            Output::Rdb(file) => file.take(),
            Output::Requests { out, .. } => std::mem::take(out),
        }
    }

    /// Completes the output and returns the remaining bytes.
    pub(super) fn finish(self) -> Vec<u8> {
        match self {
            Output::Rdb(file) => file.finish(),
            Output::Requests { out, .. } => out,
        }
    }
}
