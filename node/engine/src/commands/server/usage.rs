//! MEMORY USAGE.

use almandine_catalog::CommandError;

use crate::commands::{Call, CommandResult};

/// Default number of elements sampled from a large collection.
const SAMPLES: usize = 5;

pub(super) fn memory_usage(call: &mut Call<'_>) -> CommandResult {
    let mut samples = SAMPLES;
    let mut i = 3;
    while i < call.args.len() {
        if !call.args.is(i, "samples") || i + 1 == call.args.len() {
            return Err(CommandError::SYNTAX);
        }
        samples = usize::try_from(call.args.integer(i + 1)?).map_err(|_| CommandError::SYNTAX)?;
        i += 2;
    }
    match call.keys.details(call.args.at(2), samples) {
        Some(details) => call.reply.length(details.memory()),
        None => call.reply.null(),
    }
    Ok(())
}
