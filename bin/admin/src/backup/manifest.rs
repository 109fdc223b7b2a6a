//! `manifest.json`, which lists the files of a backup. A directory without it is not a complete backup.

use std::path::Path;

use almandine_cluster::slot::{SLOTS, SlotSet};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::origin::Kinship;
use super::recording::Position;
use super::sample::Sample;
use super::{Origin, Settings, migrations};
use crate::store::Location;
use crate::time::Time;

pub(crate) const NAME: &str = "manifest.json";
const VERSION: u32 = 1;
/// A reader of version 1 would take the slots of such keys from their names, and leave most of them out.
const VERSION_WITH_WHOLE_DATABASES: u32 = 2;
/// A reader of version 2 would take it for a complete backup, flush all databases for it, and prune complete ones.
const VERSION_OF_ONE_DATABASE: u32 = 3;
/// Enough for one file per slot.
const SIZE_MAX: u64 = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format_version: u32,
    /// When the backup started, in Unix seconds.
    pub(crate) started_at: u64,
    /// The only database that the files have, after `backup --db`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) database: Option<u32>,
    pub(crate) files: Vec<ShardFile>,
    /// Missing if the user was not allowed to read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<Settings>,
    #[serde(default)]
    pub(super) origin: Origin,
    pub(super) sample: Option<Sample>,
}

/// The snapshot of one primary.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShardFile {
    pub(crate) name: String,
    /// The address of the primary, for operators.
    pub(crate) source: String,
    pub(crate) bytes: u64,
    pub(crate) sha256: String,
    /// The number of keys in `slots`.
    pub(crate) keys: u64,
    /// The slots to take from this file. Any other key in it is a copy that may be stale or incomplete.
    pub(crate) slots: SlotSet,
    /// The replication history in the file's header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) position: Option<Position>,
    /// Decides about the version of a new manifest.
    #[serde(skip)]
    pub(super) has_whole_databases: bool,
}

impl ShardFile {
    /// Returns how many bytes of this file's stream that of `later` lacks, or `None` if they are unrelated.
    pub(super) fn bytes_missing_from(&self, later: &ShardFile) -> Option<u64> {
        let (own, later) = self.position.as_ref().zip(later.position.as_ref())?;
        // A stream that has not ended is only behind, as when two backups run at once.
        let common = own
            .history
            .common_offset(own.offset, &later.history, u64::MAX)?;
        Some(own.offset.saturating_sub(common))
    }

    pub(crate) fn check_name(&self) -> Result<()> {
        let name = &self.name;
        ensure!(
            Path::new(name).file_name() == Some(name.as_ref()),
            "'{name}' is not a plain file name"
        );
        Ok(())
    }
}

impl Manifest {
    pub(crate) fn may_have_whole_databases(&self) -> bool {
        self.format_version >= VERSION_WITH_WHOLE_DATABASES
    }

    pub(super) fn new(
        started_at: u64,
        database: Option<u32>,
        files: Vec<ShardFile>,
        settings: Option<Settings>,
        origin: Origin,
        sample: Sample,
    ) -> Manifest {
        Manifest {
            format_version: match database {
                Some(_) => VERSION_OF_ONE_DATABASE,
                None if files.iter().any(|it| it.has_whole_databases) => {
                    VERSION_WITH_WHOLE_DATABASES
                }
                None => VERSION,
            },
            started_at,
            database,
            files,
            settings,
            origin,
            sample: Some(sample),
        }
    }

    pub(super) fn keys(&self) -> u64 {
        self.files
            .iter()
            .map(|file| file.keys)
            .fold(0, u64::saturating_add)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files
            .iter()
            .map(|file| file.bytes)
            .fold(0, u64::saturating_add)
    }

    pub(super) fn started(&self) -> Time {
        Time((self.started_at as i64).saturating_mul(1000))
    }

    /// Whether `test` holds for a file of this backup and one of `later`.
    pub(super) fn any_files(
        &self,
        later: &Manifest,
        test: impl Fn(&ShardFile, &ShardFile) -> bool,
    ) -> bool {
        let has_match = |own| later.files.iter().any(|theirs| test(own, theirs));
        self.files.iter().any(has_match)
    }

    /// Whether the IDs, or else the addresses, are those of a running deployment.
    pub(super) fn may_be_from(&self, running: &Origin) -> bool {
        let is_member = |file: &ShardFile| {
            running
                .processes
                .iter()
                .any(|process| process.address == file.source)
        };
        match self.origin.kinship(running) {
            Kinship::Same | Kinship::Related => true,
            Kinship::Foreign => false,
            Kinship::Unknown => self.files.iter().any(is_member),
        }
    }

    /// Completes a backup whose files are durable.
    pub(super) fn write(&self, dir: &Location) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        ensure!(text.len() as u64 <= SIZE_MAX, "the manifest is too large");
        dir.join(NAME).put(text.as_bytes())
    }

    pub(crate) fn read(dir: &Location) -> Result<Manifest> {
        let path = dir.join(NAME);
        let size = path.size()?.with_context(|| {
            format!("{dir} has no {NAME}: it is incomplete, or not from `almandine backup`")
        })?;
        let parsed = Manifest::parse(&path.read(size, SIZE_MAX)?);
        let mut manifest = parsed.with_context(|| format!("cannot use {path}"))?;
        migrations::complete(&mut manifest, dir)?;
        Ok(manifest)
    }

    fn parse(text: &[u8]) -> Result<Manifest> {
        #[derive(Deserialize)]
        struct Header {
            format_version: u32,
        }
        let Header { format_version } = serde_json::from_slice(text)?;
        ensure!(
            (VERSION..=VERSION_OF_ONE_DATABASE).contains(&format_version),
            "it has format version {format_version}, and this release reads versions up to {VERSION_OF_ONE_DATABASE}"
        );
        let manifest: Manifest = serde_json::from_slice(text)?;
        ensure!(
            manifest.database.is_some() == (format_version == VERSION_OF_ONE_DATABASE),
            "its format version does not agree with its field `database`"
        );
        let mut covered = SlotSet::default();
        for file @ ShardFile { name, slots, .. } in &manifest.files {
            file.check_name()?;
            ensure!(
                covered.is_disjoint(slots),
                "{name} repeats the slots of another file"
            );
            covered.union_with(slots);
        }
        ensure!(
            covered.len() == SLOTS,
            "its files cover only {} of {SLOTS} slots",
            covered.len()
        );
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    const VALID: &str = r#"{"format_version":1,"started_at":5,"files":[
        {"name":"a.rdb","source":"","bytes":1,"sha256":"","keys":1,"slots":[[0,99]]},
        {"name":"b.rdb","source":"","bytes":1,"sha256":"","keys":1,"slots":[[100,16383]]}]}"#;

    #[test]
    fn rejects_newer_versions_paths_gaps_and_overlaps() {
        for (from, to, reason) in [
            (":1,\"started_at\"", ":4,\"x\"", "format version 4"),
            (":1,\"started_at\"", ":3,\"started_at\"", "`database`"),
            ("a.rdb", "../a.rdb", "plain file name"),
            ("99", "98", "only 16383"),
            ("99", "100", "repeats"),
        ] {
            let error = Manifest::parse(VALID.replace(from, to).as_bytes()).expect_err(reason);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn a_changed_byte_never_reassigns_slots() {
        let slots =
            |manifest: Manifest| Vec::from_iter(manifest.files.into_iter().map(|file| file.slots));
        let expected = slots(Manifest::parse(VALID.as_bytes()).expect("it is valid"));
        for seed in 0..3000 {
            let (mut rng, mut text) = (Rng::new(seed), VALID.as_bytes().to_vec());
            text[rng.bits() as usize % VALID.len()] ^= 1 << (rng.bits() % 8);
            if let Ok(manifest) = Manifest::parse(&text) {
                assert_eq!(slots(manifest), expected, "seed {seed}");
            }
        }
    }
}
