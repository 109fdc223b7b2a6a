//! Opens the AOF at startup, and keeps its manifest from claiming more than the dataset that it continues.

use std::path::Path;

use almandine_engine::execution::loader::{Recovered, known_snapshot};
use almandine_engine::node::Node;
use almandine_storage::formats::aof::{Coverage, Log, LogError, StartPosition};
use almandine_storage::formats::disk::RealDisk;

use super::aof_state::AofState;
use super::lapse::Lapse;
use super::replace::id_spans;
use super::{Persistence, fatal};

/// Returns the state of the AOF once the files are `loaded`.
pub(super) fn initial_state(
    node: &Node,
    loaded: Recovered,
    is_complete: bool,
) -> Result<AofState<Log<RealDisk>>, LogError> {
    let params = node.params();
    if loaded.appendonly && params.appendonly {
        let files = open(node, loaded, is_complete)?;
        // The increments count as growth, or each restart would postpone the next rewrite.
        let base_size = files.base_length()?;
        return Ok(AofState::Open { files, base_size });
    }
    let mut lapse = Lapse::new(0);
    if loaded.is_snapshot {
        lapse.record_snapshot(0, &params);
    }
    if loaded.owns_aof {
        lapse.give_up(&params);
    }
    Ok(AofState::Off { lapse })
}

/// Opens the AOF of the `loaded` manifest, or creates one. A snapshot that is to become its base has already been
/// loaded. `is_complete` says whether the files held every acknowledged write.
fn open(node: &Node, loaded: Recovered, is_complete: bool) -> Result<Log<RealDisk>, LogError> {
    let params = node.params();
    let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
    let mut manifest = loaded.manifest.unwrap_or_default();
    let snapshot = known_snapshot(&params.dbfilename, None, node.journal.offset());
    let is_unlisted = manifest.increments.is_empty();
    if is_unlisted {
        manifest.snapshot.clone_from(&snapshot);
    }
    Log::import_snapshot(
        &RealDisk,
        dir,
        name,
        &manifest,
        Path::new(&params.dbfilename),
    )?;
    manifest.starts_empty = manifest.base.is_none();
    let coverage = coverage(node, is_complete);
    if is_unlisted {
        // They reach the disk together with the first increment.
        (manifest.id_spans, manifest.coverage) =
            (id_spans(&node.journal.history()), coverage.clone());
    }
    let end = StartPosition {
        offset: node.journal.offset(),
        db: loaded.db,
    };
    let mut aof = Log::open(&RealDisk, dir, name, Some(manifest), end)?;
    // On a full volume the node serves reads, and the writer prepares the files before its first append.
    for result in [aof.prepare(), aof.set_snapshot(snapshot)] {
        if let Err(error) = result
            && error.is_fatal()
        {
            return Err(error);
        }
    }
    record(&mut aof, coverage);
    Ok(aof)
}

/// A standalone node has no peer with later writes, so whatever it has loaded is its dataset.
fn coverage(node: &Node, is_complete: bool) -> Coverage {
    if is_complete || node.cluster.is_none() {
        Coverage::Current
    } else {
        Coverage::Behind
    }
}

/// After a failure such as a full disk the manifest keeps its mark, and the next tick tries again.
fn record(aof: &mut Log<RealDisk>, coverage: Coverage) {
    if let Err(error) = aof.set_coverage(coverage)
        && error.is_fatal()
    {
        fatal(&error);
    }
}

impl Persistence {
    /// Returns the coverage of an AOF that holds the dataset in memory.
    pub(super) fn coverage(&self) -> Coverage {
        let cluster = self.node.cluster.as_ref();
        coverage(
            &self.node,
            cluster.and_then(|it| it.has_complete_dataset()) == Some(true),
        )
    }

    /// Removes the mark from an AOF that was behind, once the dataset is complete and the files hold it.
    pub(super) fn update_coverage(&mut self) {
        let is_marked = |aof: &Log<RealDisk>| aof.manifest().coverage != Coverage::Current;
        if !self.machine.files().is_some_and(is_marked) || self.coverage() != Coverage::Current {
            return;
        }
        self.write_pending();
        if !self.machine.is_suspended()
            && self.disk_full_since.is_none()
            && let Some(aof) = self.machine.files_mut()
        {
            aof.sync().unwrap_or_else(|error| fatal(&error));
            record(aof, Coverage::Current);
        }
    }
}
