//! Loads a node's files as at startup, but without changing them.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use almandine_resources::memory;
use almandine_storage::Databases;
use almandine_storage::formats::aof::{CommandOrTransaction, Log};
use almandine_storage::formats::disk::RealDisk;
use almandine_storage::keyspace::compression::Estimate;

use super::files::Candidates;
use super::{Access, LoadError, Loader};
use crate::clients::session::Session;
use crate::execution::Engine;
use crate::node::Node;

/// How often loading starts before giving up on an AOF that a running node keeps rewriting.
const ATTEMPTS: usize = 10;

/// Commands that can write or lock files without an actor. No server appends them to an AOF.
const FILE_COMMANDS: [&[u8]; 4] = [b"acl", b"backup", b"config", b"debug"];

/// The contents of files that a node can start from.
#[derive(Debug)]
pub struct Checked {
    pub keys: u64,
    /// The memory of the loaded keys, and an estimate of the part that `value-compression` would save.
    pub memory: u64,
    pub compressible: u64,
    /// Length of the incomplete command at the end of the AOF, which startup would remove.
    pub torn_bytes: u64,
    /// Length of the corrupt tail that `aof-load-corrupt-tail-max-size` lets startup remove.
    pub corrupt_bytes: u64,
    /// The keys of the commands that startup would skip, as printable text.
    pub conflicting_keys: Vec<String>,
}

/// Loads the files of `node` from the working directory into a temporary keyspace.
///
/// # Errors
/// Returns the error that would prevent startup.
pub fn check(node: &Arc<Node>) -> Result<Checked, LoadError> {
    let params = node.params();
    let dir = Path::new(&params.appenddirname);
    let manifest = || Log::find(&RealDisk, dir, &params.appendfilename).ok();
    for _ in 1..ATTEMPTS {
        let before = manifest();
        let result = load(node);
        // An AOF rewrite deletes files that the previous manifest lists.
        if result.is_ok() || manifest() == before {
            return result;
        }
    }
    load(node)
}

fn load(node: &Arc<Node>) -> Result<Checked, LoadError> {
    let mut engine = Engine::new(node.clone(), Rc::default(), node.seed);
    engine.core.start_loading();
    node.persistence.set_loading(true);
    let session = Session::internal();
    let (params, access) = (node.params(), Access::ReadOnly);
    let mut loader =
        Loader::with_access(&params, session, node.seed, Candidates::of(&params), access)?;
    let empty_memory = memory::used();
    loader.step(&mut engine, Duration::MAX)?;
    Ok(Checked {
        keys: engine.core.keyspace.key_count(),
        memory: memory::used().saturating_sub(empty_memory) as u64,
        compressible: estimate_compression(&engine.core.keyspace.dbs),
        torn_bytes: loader.torn_bytes,
        corrupt_bytes: loader.corrupt_tail.bytes,
        conflicting_keys: loader.conflicts.into_keys(),
    })
}

fn estimate_compression(dbs: &Databases) -> u64 {
    let mut estimate = Estimate::default();
    for db in dbs.iter() {
        let mut cursor = 0;
        loop {
            cursor = db.scan_stored(cursor, &mut |key| {
                key.value.warm().into_iter().for_each(|it| estimate.add(it));
            });
            if cursor == 0 {
                break;
            }
        }
    }
    estimate.saved_bytes()
}

pub(super) fn may_write_files(unit: &CommandOrTransaction) -> bool {
    unit.requests().filter_map(<[_]>::first).any(|name| {
        let name = &unit.bytes()[name.clone()];
        FILE_COMMANDS
            .iter()
            .any(|command| command.eq_ignore_ascii_case(name))
    })
}
