//! Loads RDB data, from a standalone file or from the start of the AOF.

use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;

use almandine_journal::journal::import::RdbImport;
use almandine_storage::formats::aof::{ReadError, RequestReader};
use almandine_storage::formats::rdb::{Decoded, Reader};

use super::{Contents, LoadError, Loader, Source, migrations};
use crate::execution::Engine;
use crate::scripting::functions::RestorePolicy;

/// An RDB file that a background thread is decoding.
#[derive(Debug)]
pub(super) struct SnapshotFile {
    decoded: Receiver<Decoded<Source>>,
    import: Box<RdbImport>,
    /// The file offset up to which keys have been inserted.
    pub(super) position: u64,
}

impl Loader {
    /// Reads the RDB header and starts the decoding thread.
    pub(super) fn open_snapshot(
        &mut self,
        path: &Path,
        file: Source,
    ) -> Result<SnapshotFile, LoadError> {
        let reader = Reader::new(file, &self.thresholds, &mut self.rng, self.load_checks);
        // Keep expired keys in an AOF base (there is a manifest), because later commands may refer to them. Keep them
        // on a cluster member too (there is a fingerprint), so that all nodes load the same keys from one backup.
        let skips_expired = self.manifest.is_none() && self.fingerprint.is_none();
        let reader = reader.map_err(|error| LoadError::Snapshot(path.to_owned(), error))?;
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        Ok(SnapshotFile {
            decoded: reader
                .with_overflow(self.overflow.clone())
                .read_ahead()
                .map_err(io_error)?,
            position: 0,
            import: Box::new(RdbImport {
                expired_before: skips_expired.then_some(self.now_ms),
                resumes_stream: true,
                ..RdbImport::default()
            }),
        })
    }

    /// Loads the next batch of keys. At the end of the RDB data in an AOF, switches to the commands that follow.
    pub(super) fn read_snapshot_batch(
        &mut self,
        path: PathBuf,
        mut file: SnapshotFile,
        engine: &mut Engine,
    ) -> Result<(), LoadError> {
        let reader = match file.decoded.recv() {
            Ok(Decoded::Batch(batch)) => {
                file.position = batch.end;
                if let Err((_, reason)) =
                    file.import.load_batch(batch, &mut engine.core.keyspace.dbs)
                {
                    return Err(LoadError::Import(path, reason));
                }
                engine
                    .core
                    .node
                    .spill_blocking(&mut engine.core.keyspace.dbs, 0)
                    .map_err(|error| LoadError::Import(path.clone(), error.to_string()))?;
                self.current = Some((path, Contents::Snapshot(file)));
                return Ok(());
            }
            Ok(Decoded::End(reader)) => reader,
            Ok(Decoded::Failed(error)) => return Err(LoadError::Snapshot(path, error)),
            Err(_) => {
                return Err(LoadError::Import(
                    path,
                    "the decoding thread has stopped".into(),
                ));
            }
        };
        let import = file.import;
        self.stream = import.stream();
        if let Some((history, offset)) = &self.stream {
            self.continuity.record_base(history.id(), *offset);
            engine.core.forwarding.receipts.restart(Some(*offset));
        }
        if let Some(backup) = &mut self.restored {
            migrations::complete_backup(backup, import.homes.as_ref(), &mut engine.core);
        }
        self.keys.0 += import.keys.0;
        self.keys.1 += import.keys.1;
        for source in &import.scripts {
            engine.core.scripting.scripts.restore(source);
        }
        engine.core.registries.search.replace(&import.indexes);
        let functions = &mut engine.core.scripting.functions;
        let restored = functions.restore(&import.functions, RestorePolicy::Append);
        restored.map_err(|error| {
            let reason = String::from_utf8_lossy(error.text_bytes()).into_owned();
            LoadError::Import(
                path.clone(),
                format!("cannot load a function library: {reason}"),
            )
        })?;
        // A replica's AOF continues in the database that its primary's stream had selected.
        self.session.db = import.stream_db.min(engine.core.keyspace.dbs.count() - 1);
        let offset = reader.offset();
        let (rest, source) = reader.into_rest();
        crate::execution::memory::compression::publish_saving(&engine.core);
        let dataset = engine.core.node.dataset_size(self.empty_memory);
        self.snapshot_sizes = (self.keys.1 == 0).then_some((offset, dataset));
        if self.manifest.is_some() {
            let requests = RequestReader::new(Cursor::new(rest).chain(source), offset);
            self.current = Some((path, Contents::Requests(Box::new(requests))));
        }
        Ok(())
    }
}
