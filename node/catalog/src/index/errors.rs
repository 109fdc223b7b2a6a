//! Errors that reject a request before its handler runs.

use almandine_protocol::before_nul;

use crate::{Args, Command, CommandError, Handlers};

/// Checks the argument count, which includes the command name.
#[inline]
pub fn check_arity<H: Handlers>(
    command: &Command<H>,
    arguments: usize,
) -> Result<(), CommandError> {
    let expected = command.arity.unsigned_abs() as usize;
    let fits = match command.arity < 0 {
        true => arguments >= expected,
        false => arguments == expected,
    };
    if fits {
        Ok(())
    } else {
        Err(command.wrong_arity())
    }
}

/// Returns the error for a command that is not allowed in RESP2 subscriber mode.
#[cold]
pub fn not_for_subscribers(name: &str) -> CommandError {
    CommandError::text(format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    ))
}

/// Maximum number of request bytes quoted in an unknown-command error.
const QUOTED_MAX: usize = 128;

/// Returns the "unknown command" error.
#[cold]
pub fn unknown_command(args: Args<'_>) -> CommandError {
    let name = quoted(args.get(0).unwrap_or_default(), QUOTED_MAX);
    if args.len() <= 1 {
        return CommandError::quoting("ERR unknown command '", name, "'");
    }
    let mut preview = Vec::new();
    for arg in args.from(1) {
        if preview.len() >= QUOTED_MAX {
            break;
        }
        let max_len = QUOTED_MAX - preview.len();
        preview.push(b'\'');
        preview.extend_from_slice(quoted(arg, max_len));
        preview.extend_from_slice(b"' ");
    }
    let quoted = [name, b"', with args beginning with: ", &preview].concat();
    CommandError::quoting("ERR unknown command '", &quoted, "")
}

/// Returns the "unknown subcommand" error.
#[cold]
pub fn unknown_subcommand(container: &[u8], name: &[u8]) -> CommandError {
    let container = container.to_ascii_uppercase();
    let quoted = [quoted(name, QUOTED_MAX), b"'. Try ", &container].concat();
    CommandError::quoting("ERR unknown subcommand '", &quoted, " HELP.")
}

/// Returns the error for a subcommand whose handler rejects the argument count.
pub fn wrong_subcommand_syntax(args: Args<'_>) -> CommandError {
    let word =
        |i: usize| String::from_utf8_lossy(quoted(args.get(i).unwrap_or_default(), QUOTED_MAX));
    CommandError::text(format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try {} HELP.",
        word(1),
        word(0).to_ascii_uppercase()
    ))
}

/// Truncates `arg` to `max_len` bytes or at the first NUL, like the `%.*s` that Redis uses.
fn quoted(arg: &[u8], max_len: usize) -> &[u8] {
    before_nul(&arg[..arg.len().min(max_len)])
}
