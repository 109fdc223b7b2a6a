//! The files to restore.

use std::fs;
use std::path::PathBuf;

use almandine_cluster::slot::SlotSet;
use almandine_storage::rdb::Item;
use anyhow::{Context, Result, ensure};

use crate::backup::{Manifest, ShardFile, scan};
use crate::output::{self, Unit};

/// A backup, or a list of RDB files.
pub(super) struct Source {
    pub(super) files: Vec<SourceFile>,
    /// When the backup started, in Unix seconds.
    pub(super) started_at: Option<u64>,
}

pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    bytes: u64,
    /// The file's entry in the manifest, if there is one.
    listed: Option<ShardFile>,
}

impl SourceFile {
    fn new(path: PathBuf, listed: Option<ShardFile>) -> Result<SourceFile> {
        let name = path.display();
        let metadata = fs::metadata(&path).with_context(|| format!("cannot read {name}"))?;
        ensure!(
            metadata.is_file(),
            "{name} is not a regular file; give one backup directory, or RDB files"
        );
        let bytes = metadata.len();
        if let Some(listed) = &listed {
            ensure!(
                bytes == listed.bytes,
                "{name} is damaged: it has {bytes} bytes instead of {}",
                listed.bytes
            );
        }
        Ok(SourceFile {
            path,
            bytes,
            listed,
        })
    }
}

impl Source {
    pub(super) fn open(paths: &[PathBuf]) -> Result<Source> {
        if let [dir] = paths
            && dir.is_dir()
        {
            let manifest = Manifest::read(dir)?;
            let files = manifest
                .files
                .into_iter()
                .map(|file| SourceFile::new(dir.join(&file.name), Some(file)));
            return Ok(Source {
                files: files.collect::<Result<_>>()?,
                started_at: Some(manifest.started_at),
            });
        }
        let files = paths.iter().map(|path| SourceFile::new(path.clone(), None));
        Ok(Source {
            files: files.collect::<Result<_>>()?,
            started_at: None,
        })
    }

    /// Visits the items to restore, each with the index of its file, and checks the files against the manifest.
    pub(super) fn read(
        &self,
        label: &str,
        mut visit: impl FnMut(usize, Item<'_>) -> Result<()>,
    ) -> Result<()> {
        let bar = output::progress(
            label,
            self.files.iter().map(|file| file.bytes).sum(),
            Unit::Bytes,
        );
        for (index, SourceFile { path, listed, .. }) in self.files.iter().enumerate() {
            let slots = listed
                .as_ref()
                .map_or_else(SlotSet::full, |file| file.slots.clone());
            let found = scan(path, &slots, &bar, |item| visit(index, item))?;
            if let Some(listed) = listed {
                let name = path.display();
                ensure!(
                    found.sha256 == listed.sha256,
                    "{name} does not match its checksum in the manifest"
                );
                ensure!(
                    found.keys == listed.keys,
                    "{name} has {} keys, but the manifest lists {}",
                    found.keys,
                    listed.keys
                );
            }
        }
        Ok(())
    }
}
