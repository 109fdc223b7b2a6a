//! Detects that an operator has removed `cluster-config-file`, which is how scripts reset a Redis node.
//!
//! The file can also be missing because it was never written. Once it is durable, `MetaStoreActor` therefore stores an
//! *export stamp* that names the run and the file. A missing file counts as removed only if the export stamp
//! describes the previous run, under the same file name.

use std::io::ErrorKind;
use std::path::Path;

use almandine_cluster::record::Records;

use crate::actors::meta_store::messages::EXPORT_STAMP_KEY;

/// What a node does at startup if the file has been removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnRemovedFile {
    KeepIdentity,
    /// Start as with `clean-cluster-config`.
    Reset,
}

/// The state of the file at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileState {
    /// It exists, or this is a new node.
    Unrecorded,
    /// It exists, and has an export stamp.
    Recorded,
    /// It may never have been written.
    Missing,
    Removed,
}

impl FileState {
    /// `incarnation` is that of the run that is starting.
    pub(super) fn of(path: &Path, records: &Records, incarnation: u64) -> FileState {
        let has_stamp = records.get(EXPORT_STAMP_KEY) == Some(&export_stamp(path, incarnation - 1));
        match (is_missing(path), has_stamp) {
            (false, false) => FileState::Unrecorded,
            (false, true) => FileState::Recorded,
            (true, false) => FileState::Missing,
            (true, true) => FileState::Removed,
        }
    }
}

/// Any other error, such as a lack of permission, is no evidence of a removal.
pub(super) fn is_missing(path: &Path) -> bool {
    (path.symlink_metadata()).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

pub(super) fn export_stamp(path: &Path, incarnation: u64) -> Vec<u8> {
    let name = path.file_name().unwrap_or_default().display();
    format!("{incarnation} {name}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stamp_of_the_previous_run_proves_a_removal() {
        let path = Path::new("no-such-directory/nodes.conf");
        let state = |stamp: Option<Vec<u8>>| {
            let records = Records::from_iter(stamp.map(|it| (EXPORT_STAMP_KEY.to_vec(), it)));
            FileState::of(path, &records, 5)
        };
        assert_eq!(state(Some(export_stamp(path, 4))), FileState::Removed);
        // A crash before the first export, or an upgrade from a release without export stamps.
        assert_eq!(state(None), FileState::Missing);
        // Such a release has run in between.
        assert_eq!(state(Some(export_stamp(path, 3))), FileState::Missing);
    }
}
