//! Commands of an AOF that fail because of the data that they meet.
//!
//! Such a command is skipped, and copied to a separate file because the next AOF rewrite would discard it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use almandine_catalog::{Args, CommandError, conflict, keys};
use almandine_protocol::write_request;
use almandine_storage::formats::aof::RequestEncoder;
use almandine_storage::formats::disk::{parent, sync_parent};
use tracing::warn;

use super::Access;
use crate::commands::table;
use crate::execution::replay::ReplayError;

/// Further keys are only in the file.
const NAMED_KEYS_MAX: usize = 1000;
/// Longer keys are named by their start.
const NAME_LEN_MAX: usize = 256;

/// The commands that one load has skipped.
#[derive(Debug, Default)]
pub(super) struct Conflicts {
    count: u64,
    /// Each key with its database, as printable text.
    named_keys: BTreeSet<String>,
    copy: Option<(PathBuf, File)>,
}

/// A command that has failed, and its position in the AOF.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failure<'a> {
    pub(super) path: &'a Path,
    pub(super) offset: u64,
    pub(super) db: usize,
    pub(super) args: Args<'a>,
    pub(super) error: &'a ReplayError,
}

impl Failure<'_> {
    pub(super) fn is_conflict(self) -> bool {
        let reason = self.error.reason();
        // A damaged argument gets the same error as a stored value that is no number.
        if reason.as_bytes() == CommandError::NOT_INTEGER.text_bytes() {
            return self.is_valid_increment();
        }
        conflict::is_data_error(reason) && !self.key_names().is_empty()
    }

    fn is_valid_increment(self) -> bool {
        let args = self.args;
        ["incr", "decr", "incrby", "decrby"]
            .iter()
            .any(|name| args.is(0, name))
            && (2..args.len()).all(|at| args.integer(at).is_ok())
    }

    fn key_names(self) -> Vec<String> {
        let mut names = Vec::new();
        if let Ok(id) = table::index().resolve_with_original_names(self.args) {
            // A request whose keys cannot be found is malformed, and so no conflict.
            let _ = keys::for_each(table::entry(id), self.args, |key| {
                let key = self.args.get(key.at).unwrap_or_default();
                let start = &key[..key.len().min(NAME_LEN_MAX)];
                names.push(format!(
                    "\"{}\" in database {}",
                    start.escape_ascii(),
                    self.db
                ));
            });
        }
        names
    }
}

impl Conflicts {
    /// Logs the keys of a conflict, and copies its command if `access` allows.
    pub(super) fn skip(&mut self, failure: Failure<'_>, access: Access) -> io::Result<()> {
        self.count += 1;
        for key in failure.key_names() {
            let is_new =
                self.named_keys.len() < NAMED_KEYS_MAX && self.named_keys.insert(key.clone());
            if is_new && access == Access::Exclusive {
                warn!(
                    %key,
                    file = %failure.path.display(),
                    offset = failure.offset,
                    reason = %failure.error,
                    "Skipped a command of the AOF that conflicts with the data; check this key"
                );
            }
        }
        if access == Access::ReadOnly {
            return Ok(());
        }
        let (_, file) = match &mut self.copy {
            Some(copy) => copy,
            None => {
                // The next start from the same AOF writes the same file.
                let name = failure.path.file_name().unwrap_or_default().display();
                let path = parent(parent(failure.path))
                    .join(format!("skipped-{name}-{}.resp", failure.offset));
                let file = File::create(&path)?;
                self.copy.insert((path, file))
            }
        };
        let mut requests = Vec::new();
        RequestEncoder::select(failure.db, &mut requests);
        write_request(failure.args.from(0), &mut requests);
        file.write_all(&requests)
    }

    /// Makes the copy durable. Call it before the AOF can be rewritten.
    pub(super) fn finish(&mut self) -> Result<(), (PathBuf, io::Error)> {
        let Some((path, file)) = self.copy.take() else {
            return Ok(());
        };
        if let Err(error) =
            almandine_platform::fs::sync_all(&file).and_then(|()| sync_parent(&path))
        {
            return Err((path, error));
        }
        warn!(commands = self.count, file = %path.display(), "Saved the skipped commands of the AOF; compare any replicas with `almandine verify`");
        Ok(())
    }

    pub(super) fn into_keys(self) -> Vec<String> {
        self.named_keys.into_iter().collect()
    }
}
