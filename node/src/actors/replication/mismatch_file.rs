//! Keeps a member's known mismatch in a file, so that a restart does not make it promotable or let a full resync discard
//! its data. A second file keeps the alert once it has healed, because any text in the first counts as a mismatch.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use actix::Addr;
use almandine_engine::node::Node;
use almandine_engine::node::alarm::Alarm;
use almandine_journal::quarantine::{FileFormat, Quarantine, QuarantineFile};
use almandine_journal::replication::verification::{Cause, Healed, Mismatch};
use almandine_storage::formats::disk::sync_parent;
use tokio::sync::Notify;
use tracing::{error, warn};

use super::disk::run_blocking;
use crate::actors::persistence::PersistenceActor;
use crate::actors::persistence::messages::HasOutdatedFiles;
use crate::actors::{state_files, task};

/// Longer contents are ignored.
const BYTES_MAX: u64 = 1024;
const UNKNOWN_REASON: &str = "the details were lost in a restart";

/// Restores the state from the files. Then updates them whenever `changed` is notified and they are out of date.
pub(super) fn start(node: Arc<Node>, persistence: Addr<PersistenceActor>, changed: Rc<Notify>) {
    let mut mismatch_file = StateFile::open(&node, "mismatch", |text| {
        Mismatch::parse(text).unwrap_or_else(|| Mismatch {
            cause: Cause::KeyCounts,
            reason: UNKNOWN_REASON.to_owned(),
        })
    });
    let mut healed_file = StateFile::open(&node, "healed", |text| {
        Healed::parse(text).unwrap_or_else(|| Healed {
            reason: UNKNOWN_REASON.to_owned(),
            file: None,
        })
    });
    if let Some(mismatch) = &mismatch_file.saved {
        error!(
            cause = mismatch.cause.name(),
            reason = mismatch.reason,
            "{}",
            Alarm::Mismatch
        );
    }
    node.replication.verification.restore(
        mismatch_file.saved.clone(),
        first_quarantine_since(&mismatch_file.path),
        healed_file.saved.clone(),
    );
    task::spawn(async move {
        let verification = &node.replication.verification;
        loop {
            changed.notified().await;
            let mismatch = verification.mismatch();
            healed_file.update(verification.healed()).await;
            // The mismatch stays on disk until both the alert and the primary's data have replaced it there.
            let must_stay = mismatch.is_none()
                && mismatch_file.saved.is_some()
                && node.replication.is_replica()
                && (healed_file.has_failed
                    || persistence.send(HasOutdatedFiles).await.unwrap_or(true));
            if !must_stay {
                mismatch_file.update(mismatch).await;
            }
        }
    });
}

/// Returns the name of the first quarantined snapshot that is not older than the file at `path`, if that exists.
fn first_quarantine_since(path: &Path) -> Option<String> {
    let written = path.metadata().ok()?.modified().ok()?;
    let files = Quarantine::default().list().ok()?;
    let first = files.iter().find(|file| {
        file.format == FileFormat::Snapshot
            && UNIX_EPOCH + Duration::from_millis(file.time_ms) >= written
    });
    first.map(QuarantineFile::name)
}

/// A file that exists while there is a value. Its existence is what counts, so it need not be written atomically.
struct StateFile<T> {
    path: PathBuf,
    saved: Option<T>,
    has_failed: bool,
}

impl<T: Display + PartialEq> StateFile<T> {
    fn open(node: &Node, extension: &str, parse: fn(&str) -> T) -> Self {
        let path = state_files::path(&node.params(), extension);
        let mut text = String::new();
        let read =
            File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text));
        let is_missing = read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        StateFile {
            path,
            saved: (!is_missing).then(|| parse(&text)),
            has_failed: false,
        }
    }

    async fn update(&mut self, current: Option<T>) {
        // A failed write may have left an empty file.
        if current == self.saved && !self.has_failed {
            return;
        }
        let path = self.path.clone();
        let text = current.as_ref().map(T::to_string);
        let result = run_blocking(move || write(&path, text.as_deref())).await;
        match &result {
            Ok(()) => self.saved = current,
            Err(_) if self.has_failed => {}
            Err(error) => {
                warn!(path = %self.path.display(), %error, "Cannot update the mismatch file")
            }
        }
        self.has_failed = result.is_err();
    }
}

fn write(path: &Path, text: Option<&str>) -> io::Result<()> {
    let Some(text) = text else {
        return state_files::remove(path);
    };
    let mut file = File::create(path)?;
    writeln!(file, "{text}")?;
    almandine_platform::fs::sync_all(&file)?;
    sync_parent(path)
}
