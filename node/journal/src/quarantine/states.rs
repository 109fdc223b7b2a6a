//! The states of the keys that a quarantine file concerns, from which `almandine quarantine` finds what it may restore.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;

use almandine_protocol::write_request;
use almandine_storage::formats::aof::RequestEncoder;
use almandine_storage::formats::disk::{Disk, RealDisk, sync_parent};
use almandine_storage::formats::rdb::{self, Compression, Family};
use almandine_storage::keyspace::tier::Cold;

use super::{PendingFile, Quarantine, QuarantineFile};
use crate::journal::History;
use crate::replication::verification::{ColdValues, Dataset};

/// Encoding a larger value would stall the command thread.
const VALUE_MAX: usize = 32 << 20;
const SIZE_SAMPLES: usize = 5;

/// A file of states, which accompanies a quarantine file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum States {
    /// At the last offset that the primary has too.
    Before,
    /// At the end of the quarantined writes.
    After,
}

impl States {
    const ALL: [States; 2] = [States::Before, States::After];

    fn extension(self) -> &'static str {
        match self {
            States::Before => "before",
            States::After => "after",
        }
    }

    /// Returns the request that starts such a file.
    pub fn header(history: &History, offset: u64) -> Vec<u8> {
        let mut request = Vec::new();
        let history = history.encode(offset);
        write_request([b"ECHO", history.as_bytes()].into_iter(), &mut request);
        request
    }

    /// Returns the value that must be read from the tier before [`States::encode`].
    pub fn cold_value(dataset: &Dataset<'_>, db: usize, key: &[u8]) -> Option<Cold> {
        let cold = dataset.find(db as u64, key)?.value.as_cold()?;
        (cold.size() <= VALUE_MAX).then(|| cold.clone())
    }

    /// Appends the requests that give a key its present state, unless the value is too large or unreadable.
    /// `is_removed` tells that a missing key was not deleted by a client.
    pub fn encode(
        dataset: &Dataset<'_>,
        (db, key, is_removed): (usize, &[u8], bool),
        cold: &mut ColdValues,
        out: &mut Vec<u8>,
    ) {
        RequestEncoder::select(db, out);
        let mut write = |words: &[&[u8]]| write_request(words.iter().copied(), out);
        let Some(entry) = dataset.find(db as u64, key) else {
            return write(&[if is_removed { b"EXISTS" } else { b"UNLINK" }, key]);
        };
        let is_read = entry
            .value
            .as_cold()
            .is_none_or(|it| it.size() <= VALUE_MAX);
        let entry = is_read.then(|| cold.thawed(entry)).flatten();
        let Some(entry) = entry
            .filter(|it| it.value.cold_bytes() == 0 && it.value.memory(SIZE_SAMPLES) <= VALUE_MAX)
        else {
            return;
        };
        let mut payload = Vec::new();
        rdb::dump_to_move(Family::Redis, entry.value, Compression::None, &mut payload);
        let expiry = entry.expire_at.map_or(0, |at| at.max(1)).to_string();
        write(&[
            b"RESTORE",
            key,
            expiry.as_bytes(),
            &payload,
            b"REPLACE",
            b"ABSTTL",
        ]);
        if entry.is_no_evict {
            write(&[b"BLESS", b"SET", key, b"NO-EVICT"]);
        }
    }
}

impl Quarantine {
    /// The states have a separate directory, because scripts may replay every file of the quarantine.
    fn states_dir(&self) -> PathBuf {
        let mut dir = self.dir.clone().into_os_string();
        dir.push("-states");
        dir.into()
    }

    fn states_path(&self, file: &QuarantineFile, states: States) -> PathBuf {
        let name = format!("{}.{}", file.name(), states.extension());
        self.states_dir().join(name)
    }

    /// Fsyncs a complete file of states, and gives it its name.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn commit_states(
        &self,
        pending: PendingFile,
        file: &QuarantineFile,
        states: States,
    ) -> io::Result<()> {
        RealDisk.create_dir(&self.states_dir())?;
        let path = self.states_path(file, states);
        pending.install(&path)?;
        sync_parent(&path)
    }

    /// Returns up to `max` bytes of a file or its states, or `None` if it has no such states.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn read(
        &self,
        (file, states): (&QuarantineFile, Option<States>),
        offset: u64,
        max: usize,
    ) -> io::Result<Option<Vec<u8>>> {
        let path = states.map_or_else(|| self.path(file), |it| self.states_path(file, it));
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(offset))?;
        file.take(max as u64).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    pub(super) fn states_bytes(&self, file: &QuarantineFile) -> u64 {
        let sizes = States::ALL.map(|it| fs::metadata(self.states_path(file, it)));
        sizes.into_iter().flatten().map(|it| it.len()).sum()
    }

    /// Removes the states of the files that are gone, however they were removed.
    pub(super) fn remove_orphaned_states(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.states_dir()).into_iter().flatten() {
            let path = entry?.path();
            let name = path.file_stem().and_then(|it| it.to_str());
            if let Some(file) = name.and_then(|name| QuarantineFile::parse(name, 0))
                && !self.path(&file).try_exists()?
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
