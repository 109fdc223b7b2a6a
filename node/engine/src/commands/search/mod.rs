//! The FT commands. `almandine_search` parses and runs them; `execution/search/` continues those that yield.

mod config;
mod definitions;
mod entries;
pub(super) mod labels;
pub(crate) mod peers;
mod queries;
mod vocabulary;

use almandine_acl::Permissions;
use almandine_catalog::{Args, Cause, CommandError};
use almandine_search::{Definition, Error};

pub(crate) use self::definitions::drop_all;
pub use self::entries::COMMANDS;
pub(crate) use self::entries::DROPINDEX;
use super::settings::rights;
use super::{CommandResult, NodeCall};

const WORDS_MAX: usize = 1 << 16;
const BYTES_MAX: usize = 2 << 20;

pub(crate) fn failure(error: Error) -> CommandError {
    let reply = CommandError::text(error.to_string());
    match (error, reply.code()) {
        (Error::Building | Error::Closed | Error::Replaced, _) => reply.because(Cause::TryAgain),
        // Nodes exchange their errors as replies.
        (Error::Cluster(_), "TRYAGAIN") => reply.because(Cause::TryAgain),
        (Error::Cluster(_), "CLUSTERDOWN") => reply.because(Cause::ClusterDown),
        _ => reply,
    }
}

/// Copies the arguments after the command's name.
fn words(args: Args<'_>) -> Result<Vec<Vec<u8>>, CommandError> {
    if args.len() > WORDS_MAX || args.from(1).map(<[u8]>::len).sum::<usize>() > BYTES_MAX {
        return Err(CommandError::text(format!(
            "ERR A search command is limited to {WORDS_MAX} arguments and {BYTES_MAX} bytes"
        )));
    }
    Ok(args.from(1).map(Vec::from).collect())
}

/// Checks that the client has access to all keys that an index can cover.
fn authorize(
    call: &NodeCall<'_>,
    index: Option<&std::rc::Rc<Definition>>,
    needed: Permissions,
) -> CommandResult {
    index
        .filter(|_| !call.origin.is_replay())
        .map_or(Ok(()), |it| {
            rights::require_prefixes(call, it.prefixes(), needed)
        })
}

/// Refuses to wait for other nodes inside a transaction or script.
fn require_top_level(call: &NodeCall<'_>) -> CommandResult {
    match call.in_exec && call.cluster.is_cluster() {
        true => Err(CommandError::new(
            "ERR In a cluster, search commands are not allowed in a transaction or script",
        )),
        false => Ok(()),
    }
}
