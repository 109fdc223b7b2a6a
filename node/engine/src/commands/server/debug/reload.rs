//! DEBUG RELOAD: saves the dataset to an RDB file and loads it again, blocking the command thread throughout.

use std::io::{self, BufWriter, Read, Seek};
use std::path::Path;

use almandine_catalog::CommandError;
use almandine_journal::journal::import::RdbImport;
use almandine_storage::Databases;
use almandine_storage::formats::disk::{Disk, DiskFile, RealDisk};
use almandine_storage::formats::rdb::search;
use almandine_storage::formats::rdb::{Item, Reader, Usage, Writer};
use tracing::{error, info};

use crate::commands::server::persistence::require_dataset;
use crate::commands::{CommandResult, NodeCall};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::node::file_locks::DataFile;
use crate::registries::KeyChange;
use crate::scripting::functions::RestorePolicy;

pub(super) fn reload(call: &mut NodeCall<'_>) -> CommandResult {
    let (mut saves, mut flushes, mut replaces) = (true, true, false);
    for i in 2..call.args.len() {
        match call.args.at(i).to_ascii_lowercase().as_slice() {
            b"merge" => replaces = true,
            b"noflush" => flushes = false,
            b"nosave" => saves = false,
            _ => {
                return Err(CommandError::new(
                    "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.",
                ));
            }
        }
    }
    require_dataset(call)?;
    if saves && let Err(error) = save(call) {
        error!(%error, "DEBUG RELOAD failed to save the RDB file");
        return Err(CommandError::new("ERR"));
    }
    if let Err(reason) = load(call, flushes, replaces) {
        error!(reason, "DEBUG RELOAD failed to load the RDB file");
        return Err(CommandError::new(
            "ERR Error trying to load the RDB dump, check server logs.",
        ));
    }
    info!("DB reloaded by DEBUG RELOAD");
    call.reply.ok();
    Ok(())
}

fn save(call: &NodeCall<'_>) -> io::Result<()> {
    let locks = call.services.file_locks();
    let locked = locks.acquire(DataFile::Snapshot, call.params);
    locked.map_err(io::Error::other)?;
    let (pid, name) = (std::process::id(), &call.params.dbfilename);
    let temporary = format!("temp-{pid}-reload-{name}");
    let (temporary, name) = (Path::new(&temporary), Path::new(name));
    let (compression, checksum) = (call.params.rdb_compression(), call.params.rdb_checksum());
    let file = BufWriter::new(RealDisk.create(temporary)?);
    let version = call
        .params
        .rdb_target_family()
        .version_for(call.dbs.rdb_version());
    let mut writer = Writer::with_version(version, file, compression, checksum);
    writer.aux(b"redis-ver", almandine_catalog::REDIS_VERSION.as_bytes())?;
    if !call.registries.search.indexes.catalog().is_empty() {
        writer.aux(search::AUX_NAME, &call.registries.search.encode())?;
    }
    for code in call.scripting.functions.codes() {
        writer.function(code)?;
    }
    let tracks_usage = call.params.policies().any(|it| it.tracks_usage());
    for (number, db) in call.dbs.iter().enumerate().filter(|(_, db)| !db.is_empty()) {
        writer.select(number, db.len(), db.expires())?;
        let (mut cursor, mut result) = (0, Ok(()));
        loop {
            cursor = db.scan_stored(cursor, &mut |mut stored| {
                if !tracks_usage {
                    stored.usage = Usage::Unknown;
                }
                if result.is_ok() {
                    result = stored
                        .value
                        .with_value(|value| writer.entry(stored.with(value)))
                        .map_err(io::Error::other)
                        .flatten();
                }
            });
            if cursor == 0 {
                break;
            }
        }
        result?;
    }
    let file = writer.finish()?.into_inner()?;
    file.sync()?;
    RealDisk.rename(temporary, name)?;
    let note = Effect::Persistence(PersistenceRequest::NoteSnapshot);
    call.services.effects().emit(note);
    Ok(())
}

/// Loads the RDB file. Validates all of it before deleting any keys.
fn load(call: &mut NodeCall<'_>, flushes: bool, replaces: bool) -> Result<(), String> {
    let file = RealDisk.read(Path::new(&call.params.dbfilename));
    let file = file.map_err(|error| error.to_string())?;
    // A member keeps expired keys until their deletion is replicated, or its key counts would differ.
    let expired_before = call.services.cluster().is_none().then_some(call.now_ms);
    let importer = |replaces| RdbImport {
        expired_before,
        replaces,
        ..RdbImport::default()
    };
    let (validator, mut importer) = (importer(flushes || replaces), importer(true));
    let mut file = read(call, file, |item, dbs| validator.validate(&item, dbs))?;
    file.rewind().map_err(|error| error.to_string())?;
    call.change_databases(&KeyChange::Reloaded, |call| {
        if flushes {
            for db in call.dbs.iter_mut() {
                drop(db.take_all());
            }
        }
        read(call, file, |item, dbs| importer.load_item(item, dbs))
    })?;
    call.registries.search.replace(&importer.indexes);
    let restored = call
        .scripting
        .functions
        .restore(&importer.functions, RestorePolicy::Flush);
    restored.map_err(|error| String::from_utf8_lossy(error.text_bytes()).into_owned())?;
    Ok(())
}

/// Calls `each` for every item in the RDB file and returns the underlying reader.
fn read<R: Read>(
    call: &mut NodeCall<'_>,
    file: R,
    mut each: impl FnMut(Item<'_>, &mut Databases) -> Result<(), String>,
) -> Result<R, String> {
    let reader = Reader::new(
        file,
        call.thresholds,
        call.rng,
        call.params.rdb_load_checks(),
    );
    let mut reader = reader.map_err(|error| error.to_string())?;
    while let Some(item) = reader.next_item().map_err(|error| error.to_string())? {
        each(item, call.dbs)?;
        call.services.spill_blocking(call.dbs);
    }
    Ok(reader.into_rest().1)
}
