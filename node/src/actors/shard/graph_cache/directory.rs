//! The directory of a node's graph files. All disk I/O runs on the blocking pool.
//!
//! Nothing is fsynced: checksums reveal what a power loss has damaged, and the graph is then rebuilt.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use almandine_engine::execution::search::graphs::{
    Graph, GraphError, GraphFile, GraphId, Restored,
};
use almandine_platform::fs::{free_space, no_space, rename};
use tokio::task::{spawn_blocking, yield_now};

/// The file that is being written.
const TEMPORARY: &str = "temp-graph";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Directory(pub(super) PathBuf);

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, GraphError> + Send + 'static,
) -> Result<T, GraphError> {
    spawn_blocking(work).await.map_err(io::Error::from)?
}

/// Any file may be deleted at any time.
fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn sweep(dir: &Path, wanted: &BTreeSet<GraphId>) -> io::Result<BTreeSet<GraphId>> {
    let mut kept = BTreeSet::new();
    let Some(entries) = if_found(fs::read_dir(dir))? else {
        return Ok(kept);
    };
    let mut has_foreign_files = false;
    for entry in entries {
        let name = entry?.file_name();
        match name.to_str().and_then(GraphId::from_file_name) {
            Some(id) if wanted.contains(&id) => drop(kept.insert(id)),
            None if name != TEMPORARY => has_foreign_files = true,
            _ => drop(if_found(fs::remove_file(dir.join(name)))?),
        }
    }
    if wanted.is_empty() && !has_foreign_files {
        if_found(fs::remove_dir(dir))?;
    }
    Ok(kept)
}

impl Directory {
    pub(super) fn path_of(&self, graph: &Graph) -> PathBuf {
        self.0.join(graph.id.file_name())
    }

    /// Removes an unfinished file and those of other graphs. Returns the graphs that have a file.
    pub(super) async fn keep_only(
        &self,
        graphs: &[Graph],
    ) -> Result<BTreeSet<GraphId>, GraphError> {
        let dir = self.0.clone();
        let wanted = graphs.iter().map(|graph| graph.id).collect();
        run_blocking(move || Ok(sweep(&dir, &wanted)?)).await
    }

    /// Returns `None` if the graph has no file.
    pub(super) async fn restore(&self, graph: &Graph) -> Result<Option<Restored>, GraphError> {
        let path = self.path_of(graph);
        let id = graph.id;
        let open = move || {
            if_found(File::open(path))?
                .map(|file| GraphFile::open(file, id))
                .transpose()
        };
        let Some(file) = run_blocking(open).await? else {
            return Ok(None);
        };
        let mut import = graph.import()?;
        while !import.prepare()? {
            yield_now().await;
        }
        // The next block is read while the current one is imported.
        let read_ahead = |mut file: GraphFile<File>| {
            spawn_blocking(move || file.read().map(|block| (file, block)))
        };
        let mut next = read_ahead(file);
        loop {
            let (file, block) = next.await.map_err(io::Error::from)??;
            if block.is_empty() {
                break;
            }
            next = read_ahead(file);
            import.add_block(&block)?;
            yield_now().await;
        }
        loop {
            if let Some(restored) = import.finish()? {
                return Ok(Some(restored));
            }
            yield_now().await;
        }
    }

    /// Replaces the file of a graph atomically. Returns the bytes of its records.
    pub(super) async fn store(&self, graph: &Graph) -> Result<usize, GraphError> {
        let outcome = self.write(graph).await;
        if outcome.is_err() {
            let temporary = self.0.join(TEMPORARY);
            // If this fails too, the next sweep tries again and reports it.
            let _ = spawn_blocking(move || fs::remove_file(temporary)).await;
        }
        outcome
    }

    async fn write(&self, graph: &Graph) -> Result<usize, GraphError> {
        let dir = self.0.clone();
        let id = graph.id;
        // A cache must not take the space that the next snapshot of its vectors needs.
        let reserve = 2 * graph.vector_memory()? as u64;
        let create = move || {
            if !dir.is_dir() {
                fs::create_dir(&dir)?;
            }
            if free_space(&dir).is_some_and(|free| free < reserve) {
                return Err(no_space().into());
            }
            Ok(GraphFile::create(File::create(dir.join(TEMPORARY))?, id)?)
        };
        let mut file = run_blocking(create).await?;
        let mut export = graph.export()?;
        let mut size = 0;
        loop {
            let block = export.next_block()?;
            let length = block.len();
            file = run_blocking(move || Ok(file.write(&block).map(|()| file)?)).await?;
            if length == 0 {
                break;
            }
            size += length;
            yield_now().await;
        }
        let temporary = self.0.join(TEMPORARY);
        let path = self.path_of(graph);
        run_blocking(move || {
            drop(file);
            Ok(rename(&temporary, &path)?)
        })
        .await?;
        export.commit()?;
        Ok(size)
    }
}
