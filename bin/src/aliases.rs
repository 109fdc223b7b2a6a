//! What changes when the binary is called by the name of a Redis or Valkey program.

use std::env;
use std::path::Path;

use almandine_catalog::{REDIS_VERSION, VERSION};
use almandine_node::actors::config::removed_file::OnRemovedFile;

#[derive(PartialEq, Eq)]
pub(crate) enum Alias {
    Server,
    Client,
}

impl Alias {
    pub(crate) fn of_process() -> Option<Alias> {
        match program_name()?.as_str() {
            "redis-server" | "valkey-server" | "redis-stack-server" => Some(Alias::Server),
            "redis-cli" | "valkey-cli" => Some(Alias::Client),
            _ => None,
        }
    }
}

/// Returns the name by which the binary was called.
pub(crate) fn program_name() -> Option<String> {
    let path = env::args_os().next()?;
    Some(Path::new(&path).file_stem()?.to_str()?.to_owned())
}

/// Returns whether the binary was called `valkey-server`, `valkey-sentinel` or the like.
pub(crate) fn has_valkey_name() -> bool {
    program_name().is_some_and(|name| name.starts_with("valkey-"))
}

/// Returns the name and the rest of the line that `--version` prints. Scripts parse the line of `redis-server`.
pub(crate) fn version_line() -> (&'static str, String) {
    let (commit, bits) = (env!("COMMIT"), usize::BITS);
    if Alias::of_process() != Some(Alias::Server) {
        return ("almandine", format!("{VERSION} ({commit})"));
    }
    let fields = format!("v={REDIS_VERSION} sha={commit}:0 bits={bits} (Almandine {VERSION})");
    ("Redis server", fields)
}

/// Scripts reset a Redis node by removing `nodes.conf`.
pub(crate) fn on_removed_file() -> OnRemovedFile {
    match Alias::of_process() {
        Some(Alias::Server) => OnRemovedFile::Reset,
        Some(Alias::Client) | None => OnRemovedFile::KeepIdentity,
    }
}
