//! Decides whether the AOF or the snapshot has a node's latest data.
//!
//! The manifest names the snapshot file that the AOF's writer knew. Any other was saved by a process without the AOF, or
//! was copied into the directory, and the replication histories of the two decide.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use almandine_catalog::params::Params;
use almandine_journal::journal::History;
use almandine_journal::journal::import::RdbImport;
use almandine_storage::Rng;
use almandine_storage::formats::aof::{
    Coverage, IdSpan, KnownSnapshot, Manifest, Scan, Verdict, unpadded_length,
};
use almandine_storage::formats::disk::{Disk, RealDisk};
use almandine_storage::formats::rdb::{Item, Reader};

use super::fingerprint;

/// The fingerprint of a snapshot file that does not exist or cannot be read.
const NO_FILE: &str = "none";
/// Separates the fingerprints of the old file and the new one while a save replaces it.
const OR: char = ',';
/// Files whose times differ by less were written, or copied, together.
const SAME_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Newest {
    Aof,
    Snapshot,
    /// Either may hold the data that the operator wants.
    Unknown,
    /// The AOF was written with another `dbfilename`, and no snapshot shows that it belongs to this node.
    Neighbour,
}

/// A replication history, and the offset at which a file ends in it.
type Position = (History, u64);

/// How the snapshot's position relates to the AOF's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// It is the AOF's history up to this offset.
    Earlier(u64),
    Same,
    Later,
    Unrelated,
}

/// Describes the snapshot file for the manifest of an AOF whose journal ends at `offset`. `next` is a file that is about to
/// replace it.
pub fn known_snapshot(name: &str, next: Option<&Path>, offset: u64) -> Option<KnownSnapshot> {
    (!name.is_empty()).then(|| {
        let current = snapshot_fingerprint(Path::new(name));
        KnownSnapshot {
            name: name.to_owned(),
            fingerprint: match next {
                Some(next) => format!("{current}{OR}{}", snapshot_fingerprint(next)),
                None => current,
            },
            offset,
        }
    })
}

fn snapshot_fingerprint(path: &Path) -> String {
    let id = fingerprint::compute([path].into_iter());
    id.map_or_else(|_| NO_FILE.to_owned(), |id| id.to_string())
}

fn is_recorded(known: &KnownSnapshot, params: &Params) -> bool {
    let found = snapshot_fingerprint(Path::new(&params.dbfilename));
    found != NO_FILE && known.fingerprint.split(OR).any(|it| it == found)
}

/// Whether the writer of the AOF had another `dbfilename`.
pub(super) fn names_other_snapshot(manifest: &Manifest, params: &Params) -> bool {
    let known = manifest.snapshot.as_ref();
    known.is_some_and(|it| it.name != params.dbfilename)
}

/// Restores the replication history from a manifest's replication IDs, if they are complete.
pub fn history_from_id_spans(id_spans: &[IdSpan]) -> Option<History> {
    let (last, earlier) = id_spans.split_last()?;
    let earlier = earlier
        .iter()
        .map(|id_span| Some((id_span.id.parse().ok()?, id_span.end?)));
    let id = last.id.parse().ok().filter(|_| last.end.is_none())?;
    Some(History::restore(id, earlier.collect::<Option<_>>()?))
}

/// Compares the snapshot, which exists, with the AOF of `manifest` in `dir`. `closed_at` is the offset of its end marker.
pub(super) fn choose(
    manifest: &Manifest,
    dir: &Path,
    closed_at: Option<u64>,
    params: &Params,
) -> Newest {
    if manifest.coverage == Coverage::SupersededBy(params.dbfilename.clone()) {
        return Newest::Snapshot;
    }
    // A server that has appended without checksums has not kept the record up to date either.
    let is_ours = manifest.increments.last().is_none_or(|it| it.has_checksums);
    let known = manifest.snapshot.as_ref();
    let known = known.filter(|_| is_ours);
    if known.is_some_and(|it| is_recorded(it, params)) || !Path::new(&params.dbfilename).is_file() {
        return Newest::Aof;
    }
    let known = known.filter(|it| it.name == params.dbfilename);
    // Nothing shows that an unreadable snapshot is related.
    let header = read_header(params).unwrap_or_default();
    let history = history_from_id_spans(&manifest.id_spans);
    let relation = match (&history, header.stream()) {
        (Some(history), Some(snapshot)) => match closed_at.or_else(|| end_offset(manifest, dir)) {
            Some(end) => relate(&snapshot, &(history.clone(), end)),
            // Loading reports the damage.
            None => return Newest::Aof,
        },
        _ => Relation::Unrelated,
    };
    let is_backup = is_ours && manifest.snapshot.is_none();
    match (relation, known) {
        // A backup is restored in order to undo later writes.
        (Relation::Later, _) if is_backup => Newest::Unknown,
        (Relation::Later, _) => Newest::Snapshot,
        (Relation::Same, _) | (Relation::Earlier(_), None) => Newest::Aof,
        // The AOF was turned off during this save, and so could not record it.
        (Relation::Earlier(offset), Some(known))
            if manifest.coverage == Coverage::Behind
                && closed_at.is_none()
                && offset >= known.offset =>
        {
            Newest::Aof
        }
        (_, Some(_)) => Newest::Unknown,
        _ if names_other_snapshot(manifest, params) => Newest::Neighbour,
        // Without a record, only the times of the files remain.
        _ if !is_written_later(manifest, dir, params) => Newest::Aof,
        _ if !params.appendonly => Newest::Snapshot,
        // Redis records no history, and saves after the last append to its AOF. Its configuration says that it used one.
        _ if history.is_none() && params.has_explicit_aof() => Newest::Aof,
        _ => Newest::Unknown,
    }
}

fn relate((snapshot, saved): &Position, (aof, end): &Position) -> Relation {
    // FLUSHALL saves an empty snapshot in which one byte under a separate ID stands for the command.
    let is_flush = snapshot
        .previous()
        .is_some_and(|(_, at)| saved.checked_sub(1) == Some(at));
    match aof.common_offset(*end, snapshot, *saved) {
        Some(common) if common == *saved && common == *end => Relation::Same,
        Some(common) if common == *end => Relation::Later,
        Some(common) if common == *saved || (is_flush && common == saved - 1) => {
            Relation::Earlier(*saved)
        }
        _ => Relation::Unrelated,
    }
}

/// Reads the fields before the snapshot's first key. Returns `None` if the file is no snapshot.
fn read_header(params: &Params) -> Option<RdbImport> {
    let file = RealDisk.read(Path::new(&params.dbfilename)).ok()?;
    let checks = params.rdb_load_checks();
    let mut reader = Reader::new(file, &params.thresholds(), &mut Rng::new(0), checks).ok()?;
    let mut header = RdbImport::default();
    while let Ok(Some(Item::Aux { name, value })) = reader.next_item() {
        if name.starts_with(b"repl-") {
            header.apply_aux_field(name, value);
        }
    }
    Some(header)
}

/// Returns the replication offset at the end of the AOF, unless its last file is damaged.
fn end_offset(manifest: &Manifest, dir: &Path) -> Option<u64> {
    let last = manifest.increments.last()?;
    let path = dir.join(&last.file);
    let mut length = RealDisk.length(&path).ok()?;
    if last.has_checksums {
        let unpadded = unpadded_length(&RealDisk, &path).ok()?;
        let (scan, verdict) = Scan::of(|| Ok(RealDisk.read(&path)?.take(unpadded))).ok()?;
        length =
            matches!(verdict, Verdict::Verified | Verdict::Unverified).then(|| scan.plain_len())?;
    }
    last.start_offset?
        .checked_add(length.saturating_sub(last.preamble))
}

fn is_written_later(manifest: &Manifest, dir: &Path, params: &Params) -> bool {
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    let files = manifest.files().map(|it| dir.join(&it.file));
    let manifest_path = dir.join(format!("{}.manifest", params.appendfilename));
    // A manifest without increments comes from the move of a single-file AOF, which may be much older.
    let manifest_path = (!manifest.increments.is_empty()).then_some(manifest_path);
    let appended = files
        .chain(manifest_path)
        .filter_map(|it| modified(&it))
        .max();
    // Without an AOF, the node has always loaded its snapshot, which even the shortest run may have saved.
    let margin = if params.appendonly {
        SAME_TIME
    } else {
        Duration::ZERO
    };
    modified(Path::new(&params.dbfilename)) > appended.and_then(|it| it.checked_add(margin))
}

#[cfg(test)]
mod tests {
    use almandine_journal::journal::Id;

    use super::*;

    #[test]
    fn histories_order_the_snapshot_and_the_aof() {
        let first = History::new(Id::new(1));
        let branch = |id, at| {
            let mut history = first.clone();
            history.switch_id(Id::new(id), at);
            history
        };
        let aof = (branch(2, 100), 200);
        for (snapshot, relation) in [
            ((first.clone(), 80), Relation::Earlier(80)),
            ((branch(2, 100), 200), Relation::Same),
            ((branch(2, 100), 230), Relation::Later),
            ((branch(3, 80), 81), Relation::Earlier(81)),
            ((branch(3, 80), 120), Relation::Unrelated),
            ((first.clone(), 300), Relation::Unrelated),
            ((History::new(Id::new(4)), 0), Relation::Unrelated),
        ] {
            assert_eq!(relate(&snapshot, &aof), relation, "{snapshot:?}");
        }
    }
}
