//! Measures the free space, and checks that the node can create files. Those that it has open stay writable after a
//! change of owner or mode.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use almandine_catalog::params::DisklessLoad;
use almandine_cluster::defect::{Defect, DefectKind};
use almandine_cluster::health::{DiskUsage, DiskVitals};
use almandine_engine::node::Node;
use almandine_platform::fs::{free_space, is_out_of_files, volume_space};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::TIMEOUT;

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
                let written = dirs.iter().try_for_each(|dir| write_to(dir, &probe, &root));
                (written, measure(&dirs))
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

/// `dir` is relative to the working directory, whose name is `root`.
fn write_to(dir: &Path, probe: &str, root: &Path) -> Result<(), String> {
    let path = dir.join(probe);
    let written = File::create(&path).and_then(|mut file| {
        // Without a name, the file cannot be left behind by a crash.
        fs::remove_file(&path)?;
        file.write_all(&[0; 4096])
    });
    let problem = match written {
        // This says nothing about the disk, and `maxclients` has its own warning.
        Err(error) if is_out_of_files(&error) => return Ok(()),
        Err(error) => error.to_string(),
        Ok(()) if free_space(dir) == Some(0) => "the volume is full".to_owned(),
        Ok(()) => return Ok(()),
    };
    let dir = std::path::absolute(dir).unwrap_or(root.into());
    Err(format!(
        "cannot write to the directory {}: {problem}",
        dir.display()
    ))
}
