//! Keeps a member's known mismatch in a file, so that a restart does not make it promotable or let a full resync discard
//! its data.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use almandine_engine::node::Node;
use almandine_engine::replication::verification::{Cause, Mismatch};
use almandine_storage::disk::sync_parent;
use tokio::sync::Notify;
use tracing::{error, warn};

use super::disk::run_blocking;

/// Longer contents are ignored.
const BYTES_MAX: u64 = 1024;

/// Restores the mismatch from the file. Then updates the file whenever `changed` is notified and it is out of date.
pub(super) fn start(node: Arc<Node>, changed: Rc<Notify>) {
    let path = PathBuf::from(format!("{}.mismatch", node.params().cluster_config_file));
    let mut saved = read(&path);
    if let Some(mismatch) = &saved {
        error!(
            cause = mismatch.cause.name(),
            reason = mismatch.reason,
            "This replica differs from its primary"
        );
        node.replication.verification.record(mismatch.clone());
    }
    actix_rt::spawn(async move {
        let mut has_failed = false;
        loop {
            changed.notified().await;
            let current = node.replication.verification.mismatch();
            if current == saved {
                continue;
            }
            let (file, mismatch) = (path.clone(), current.clone());
            let result = run_blocking(move || write(&file, mismatch.as_ref())).await;
            match &result {
                Ok(()) => saved = current,
                Err(_) if has_failed => {}
                Err(error) => {
                    warn!(path = %path.display(), %error, "Cannot update the mismatch file")
                }
            }
            has_failed = result.is_err();
        }
    });
}

/// The existence of the file is what counts, so it need not be written atomically.
fn read(path: &Path) -> Option<Mismatch> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text));
    if read.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return None;
    }
    Some(Mismatch::parse(&text).unwrap_or_else(|| Mismatch {
        cause: Cause::KeyCounts,
        reason: "the details were lost in a restart".to_owned(),
    }))
}

fn write(path: &Path, mismatch: Option<&Mismatch>) -> io::Result<()> {
    match mismatch {
        Some(mismatch) => {
            let mut file = File::create(path)?;
            writeln!(file, "{mismatch}")?;
            file.sync_all()?;
        }
        None if path.exists() => fs::remove_file(path)?,
        None => {}
    }
    sync_parent(path)
}
