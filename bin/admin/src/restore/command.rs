//! What a replay must know about a recorded command.

use almandine_catalog::{Args, Command, Handlers, KeyFlags, Module, index, keys};

/// Describes a request, or returns `None` if it is not a valid command. The binary supplies this function, so that this
/// crate need not depend on the engine, which owns the command table.
pub type CommandLookup = fn(Args<'_>) -> Option<RecordedCommand>;

/// The name and the keys of a request.
#[derive(Debug)]
pub struct RecordedCommand {
    pub(super) name: &'static str,
    pub(super) module: Option<Module>,
    /// The positions of the keys among the arguments. Empty if the arguments do not tell them.
    pub(super) keys: Vec<usize>,
    /// Those that the command does not only read.
    pub(crate) written: Vec<usize>,
}

impl RecordedCommand {
    #[cfg(test)]
    pub(crate) fn with_keys(keys: Vec<usize>) -> RecordedCommand {
        RecordedCommand {
            name: "",
            module: None,
            written: keys.clone(),
            keys,
        }
    }

    /// Describes a request for `command`. Returns `None` if it has the wrong number of arguments.
    pub fn new<H: Handlers>(command: &Command<H>, args: Args<'_>) -> Option<RecordedCommand> {
        index::check_arity(command, args.len()).ok()?;
        let mut found = Vec::new();
        // After an error, no key has been visited.
        let _ = keys::for_each(command, args, |key| found.push(key));
        found.retain(|key| key.at < args.len());
        let written = found.iter().filter(|key| !key.flags.contains(KeyFlags::RO));
        Some(RecordedCommand {
            name: command.name,
            module: command.module(),
            keys: found.iter().map(|key| key.at).collect(),
            written: written.map(|key| key.at).collect(),
        })
    }
}
