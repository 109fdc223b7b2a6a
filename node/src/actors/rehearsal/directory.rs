//! Checks that the node can create files. Those that it has open stay writable after a change of owner or mode.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use almandine_cluster::defect::{Defect, DefectKind};
use almandine_engine::node::Node;
use almandine_platform::fs::{free_space, is_out_of_files};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::TIMEOUT;

#[derive(Default)]
pub(super) struct Directories {
    /// A check that has outlasted its rehearsal. No second one starts, so a hung disk holds only one thread.
    running: Option<JoinHandle<Result<(), String>>>,
}

impl Directories {
    pub(super) async fn check(&mut self, node: &Node, rehearsal: u64) -> Option<Defect> {
        let params = node.params();
        // A standalone cache may have no writable volume.
        if node.cluster.is_none() && !params.appendonly && params.save.is_empty() {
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
                let dirs = [PathBuf::from(".")]
                    .into_iter()
                    .chain(aof.filter(|it| it.exists()));
                dirs.into_iter()
                    .try_for_each(|dir| write_to(&dir, &probe, &root))
            }));
        }
        let problem = match timeout(TIMEOUT, self.running.as_mut()?).await {
            Ok(outcome) => {
                self.running = None;
                outcome
                    .unwrap_or_else(|error| Err(error.to_string()))
                    .err()?
            }
            // A busy disk may delay one write.
            Err(_) if !was_running => return None,
            Err(_) => "cannot write to its directory: the disk does not respond".to_owned(),
        };
        Some(Defect::new(DefectKind::Directory, problem))
    }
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
