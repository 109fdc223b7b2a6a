//! The file from which an interrupted import resumes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use almandine_storage::formats::disk::replace_file;
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::reader::Bytes;
use super::scan::Cursor;
use crate::client::Address;
use crate::deployment::Deployment;

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Checkpoint {
    #[serde(skip)]
    path: PathBuf,
    source: String,
    target_nodes: Vec<String>,
    /// The position in each database of each shard, and the number of keys before it.
    pub(super) scans: BTreeMap<String, (Cursor, u64)>,
    /// The keys that may be partly written, with their databases.
    pub(super) unfinished: Vec<(u32, Bytes)>,
}

impl Checkpoint {
    /// Reads the file, or creates it.
    pub(super) fn open(path: &Path, source: &Address, target: &Deployment) -> Result<Checkpoint> {
        let name = path.display();
        let saved = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Checkpoint::default(),
            file => {
                let file = BufReader::new(file.with_context(|| format!("cannot read {name}"))?);
                let saved: Checkpoint = serde_json::from_reader(file)
                    .with_context(|| format!("{name} is not an import checkpoint"))?;
                ensure!(
                    saved.source == source.to_string()
                        && saved
                            .target_nodes
                            .iter()
                            .any(|id| target.by_id(id).is_some()),
                    "{name} belongs to another import (from {}); pass a different --checkpoint",
                    saved.source
                );
                saved
            }
        };
        let checkpoint = Checkpoint {
            path: path.to_owned(),
            source: source.to_string(),
            target_nodes: target.nodes.iter().map(|node| node.id.clone()).collect(),
            ..saved
        };
        checkpoint.save()?;
        Ok(checkpoint)
    }

    pub(super) fn save(&self) -> Result<()> {
        replace_file(&self.path, &[&serde_json::to_vec(self)?])
            .with_context(|| format!("cannot write the checkpoint {}", self.path.display()))
    }

    pub(super) fn remove(self) -> Result<()> {
        fs::remove_file(&self.path)
            .with_context(|| format!("cannot remove {}", self.path.display()))
    }
}
