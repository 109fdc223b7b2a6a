//! Measures the free space, and checks that the node can create files. Those that it has open stay writable after a
//! change of owner or mode.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use almandine_catalog::params::DisklessLoad;
use almandine_engine::node::Node;
use almandine_health::defect::{Defect, DefectKind};
use almandine_health::{DiskUsage, DiskVitals};
use almandine_platform::fs::{free_space, is_out_of_files, is_volume_full, volume_space};
use almandine_storage::formats::disk::write_incompressible;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::TIMEOUT;

/// The size of the probe on a volume that reports little free space, which the probe must not take from other files.
const SMALL_PROBE: u64 = 4 << 10;
/// The size of the probe otherwise. A quota that the reported free space ignores, as on btrfs, rejects a large write as
/// a whole, and still admits small ones afterwards.
const LARGE_PROBE: u64 = 1 << 20;

/// Whether the directories are writable, and their volume.
type Checked = (Result<(), String>, Option<DiskUsage>);

#[derive(Default)]
pub(super) struct Directories {
    /// A check that has outlasted its rehearsal. No second one starts, so a hung disk holds only one thread.
    running: Option<JoinHandle<Checked>>,
}

impl Directories {
    pub(super) async fn check(&mut self, node: &Node, rehearsal: u64) -> Option<Defect> {
        let params = node.params();
        // A standalone cache may have no writable volume.
        if node.cluster.is_none() && !params.appendonly && params.save.is_empty() {
            node.rehearsals.set_disk(None);
            return None;
        }
        // A load that fails ends the process, which could leave the probe among the damaged files. The first
        // rehearsal can precede the load.
        let aof = (params.appendonly && rehearsal > 1 && !node.persistence.is_loading())
            .then(|| PathBuf::from(&params.appenddirname));
        let probe = format!("temp-probe-{}", &node.run_id[..8]);
        let root = PathBuf::from(&params.dir);
        let was_running = self.running.as_ref().is_some_and(|it| !it.is_finished());
        if !was_running {
            self.running = Some(spawn_blocking(move || {
                let aof = aof.filter(|it| it.exists());
                let dirs = Vec::from_iter([PathBuf::from(".")].into_iter().chain(aof));
                inspect(&dirs, &probe, &root)
            }));
        }
        let problem = match timeout(TIMEOUT, self.running.as_mut()?).await {
            Ok(outcome) => {
                self.running = None;
                let (written, usage) =
                    outcome.unwrap_or_else(|error| (Err(error.to_string()), None));
                node.rehearsals.set_disk(usage.map(|it| account(node, it)));
                written.err()?
            }
            // A busy disk may delay one write.
            Err(_) if !was_running => return None,
            Err(_) => "cannot write to its directory: the disk does not respond".to_owned(),
        };
        Some(Defect::new(DefectKind::Directory, problem))
    }
}

/// `dirs` are relative to the working directory, whose name is `root`.
fn inspect(dirs: &[PathBuf], probe: &str, root: &Path) -> Checked {
    let failure = dirs
        .iter()
        .find_map(|dir| Some((dir, write_to(dir, probe).err()?)));
    let mut usage = measure(dirs);
    let Some((dir, error)) = failure else {
        return (Ok(()), usage);
    };
    if let Some(usage) = &mut usage
        && is_volume_full(&error)
    {
        // Whatever the file system reports, the node cannot use it.
        usage.free = 0;
    }
    let dir = std::path::absolute(dir).unwrap_or(root.into());
    let problem = format!("cannot write to the directory {}: {error}", dir.display());
    (Err(problem), usage)
}

/// Measures the fullest volume of `dirs`, and the snapshots that are being written or received there.
fn measure(dirs: &[PathBuf]) -> Option<DiskUsage> {
    let volumes = dirs.iter().filter_map(|it| volume_space(it));
    let volume = volumes.min_by_key(|it| it.free)?;
    let files = dirs.iter().flat_map(fs::read_dir).flatten().flatten();
    let temporary = files.filter(|it| it.file_name().as_encoded_bytes().starts_with(b"temp-"));
    Some(DiskUsage {
        free: volume.free,
        total: volume.total,
        unfinished: temporary
            .flat_map(|it| it.metadata())
            .map(|it| it.len())
            .sum(),
        ..DiskUsage::default()
    })
}

fn account(node: &Node, usage: DiskUsage) -> DiskVitals {
    let params = node.params();
    let view = node.cluster.as_ref().map(|it| it.cluster_view());
    let state = node.persistence.lock().clone();
    // Any member can become a replica, which stores the snapshot of a full resync before it drops its data.
    let stores_resyncs = view.is_some_and(|view| {
        let has_peers = view.topology.members().len() > 1 || view.topology.site().is_some();
        let needs_file = match params.repl_diskless_load {
            DisklessLoad::SwapDb => params.has_tier(),
            DisklessLoad::FlushBeforeLoad | DisklessLoad::FlushDb => view.in_sync_count.is_some(),
            DisklessLoad::Disabled | DisklessLoad::OnEmptyDb => true,
        };
        has_peers && needs_file && !params.witness
    });
    let writes_snapshots =
        params.appendonly || state.relies_on_snapshots(&params) || stores_resyncs;
    let aof = node
        .persistence
        .aof()
        .filter(|_| params.auto_aof_rewrite_percentage > 0);
    DiskVitals::of(DiskUsage {
        snapshot: if writes_snapshots {
            state.snapshot_size
        } else {
            0
        },
        rewritable: aof.map_or(0, |it| it.size),
        ..usage
    })
}

fn write_to(dir: &Path, probe: &str) -> io::Result<()> {
    let path = dir.join(probe);
    let has_plenty = free_space(dir) > Some(16 * LARGE_PROBE);
    let written = File::create(&path).and_then(|mut file| {
        // Without a name, the file cannot be left behind by a crash.
        fs::remove_file(&path)?;
        write_incompressible(&mut file, SMALL_PROBE)?;
        if !has_plenty {
            return Ok(());
        }
        match write_incompressible(&mut file, LARGE_PROBE - SMALL_PROBE) {
            // A limit on the size of each file leaves the directory writable.
            Err(error) if error.kind() == ErrorKind::FileTooLarge => Ok(()),
            written => written,
        }
    });
    match written {
        // This says nothing about the disk, and `maxclients` has its own warning.
        Err(error) if is_out_of_files(&error) => Ok(()),
        Ok(()) if free_space(dir) == Some(0) => {
            Err(io::Error::new(ErrorKind::StorageFull, "the volume is full"))
        }
        written => written,
    }
}
