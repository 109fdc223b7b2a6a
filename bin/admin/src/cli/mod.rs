//! `almandine cli`: runs commands from the arguments, from standard input or at a prompt.

mod broadcast;
mod compatible;
mod entry;
mod format;
mod manual;
mod primary;
mod prompt;
mod session;
mod syntax;
mod transaction;

use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal, Write};
use std::process::ExitCode;

use almandine_protocol::Value;
use almandine_protocol::quoting::unquote;
use anyhow::{Context, Result, ensure};

pub use self::compatible::redis_cli;
use self::format::Format;
use self::prompt::Prompt;
use self::session::{Routing, Session};
use crate::client::Target;
use crate::output;

/// Commands that must not move from the given nodes to their primary.
const FOR_ONE_NODE: &[&str] = &["shutdown", "replicaof", "secondaryof", "slaveof", "debug"];
/// Commands after which the node keeps sending.
const STREAMING: &[&str] = &["subscribe", "psubscribe", "ssubscribe", "monitor"];
/// Commands whose replies would be taken for those of later ones.
const UNPAIRED: &[&str] = &[
    "unsubscribe",
    "punsubscribe",
    "sunsubscribe",
    "sync",
    "psync",
];

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit code: 1 if a command fails, except at the prompt.")]
pub struct Flags {
    /// A command and its arguments, after all flags [default: read commands from standard input]
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
    /// Print strings unchanged, one per line. This is the default unless the output is a terminal
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Print each reply as a line of JSON
    #[arg(long)]
    json: bool,
    /// Database number
    #[arg(long, value_name = "N")]
    db: Option<u32>,
    /// Use the primary, even if another node is named. With several addresses, this is the default
    #[arg(long)]
    primary: bool,
    /// Run the command on every node of the deployment; with --primary, on every primary
    #[arg(long, requires = "command")]
    all: bool,
    /// Has no effect, because redirects are always followed. Accepted as in redis-cli
    #[arg(short = 'c')]
    _cluster: bool,
    #[command(flatten)]
    target: Target,
}

/// A command and its arguments.
#[derive(Clone)]
struct Words(Vec<Vec<u8>>);

impl Words {
    /// Splits a line at spaces. A word may be quoted as in redis-cli.
    fn parse(line: &[u8]) -> Result<Words> {
        let (mut words, mut rest) = (Vec::new(), line.trim_ascii());
        while let Some(first) = rest.first() {
            let mut word = Vec::new();
            if matches!(first, b'"' | b'\'') {
                rest = unquote(rest, &mut word).context("a closing quote is missing")?;
                ensure!(
                    rest.first().is_none_or(u8::is_ascii_whitespace),
                    "a space must follow a closing quote"
                );
            } else {
                word.extend(rest.iter().take_while(|it| !it.is_ascii_whitespace()));
                rest = &rest[word.len()..];
            }
            words.push(word);
            rest = rest.trim_ascii_start();
        }
        Ok(Words(words))
    }

    fn check_supported(&self) -> Result<()> {
        let sets_reply_mode = self.is_any(&["client"])
            && self
                .0
                .get(1)
                .is_some_and(|it| it.eq_ignore_ascii_case(b"reply"));
        ensure!(
            !sets_reply_mode && !self.is_any(UNPAIRED),
            "this command is not supported, because it does not have exactly one reply"
        );
        Ok(())
    }

    fn is_any(&self, commands: &[&str]) -> bool {
        let name = self.0.first().map_or(&[][..], Vec::as_slice);
        commands
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
    }
}

pub(crate) fn run(flags: &Flags) -> Result<ExitCode> {
    let format = match flags {
        Flags { json: true, .. } => Format::Json,
        Flags { raw: false, .. } if io::stdout().is_terminal() => Format::Readable,
        _ => Format::Raw,
    };
    let (connector, db) = flags.target.connector_and_database()?;
    if connector.was_unreachable() {
        // Report that now, instead of waiting for every node again.
        connector.connect(&connector.seed)?;
    }
    let db = flags.db.or(db);
    let command = flags
        .command
        .iter()
        .map(|it| it.as_encoded_bytes().to_vec());
    let command = Words(command.collect());
    if flags.all {
        let has_succeeded = broadcast::run(&connector, db, &command, (flags.primary, format))?;
        return Ok(ExitCode::from(u8::from(!has_succeeded)));
    }
    let routing = match flags.primary {
        true => Routing::Primary,
        false if connector.has_several_nodes() && !command.is_any(FOR_ONE_NODE) => {
            Routing::PreferPrimary
        }
        false => Routing::Seed,
    };
    let (mut session, mut has_succeeded) = (Session::open(connector, db, routing)?, true);
    if !command.0.is_empty() {
        has_succeeded = execute(&mut session, command, format)?;
    } else if io::stdin().is_terminal() {
        interact(&mut session, format)?;
    } else {
        for (number, line) in (1_u64..).zip(io::stdin().lock().split(b'\n')) {
            let result =
                Words::parse(&line?).and_then(|words| execute(&mut session, words, format));
            has_succeeded &= result.with_context(|| format!("stopped at line {number}"))?;
        }
    }
    Ok(ExitCode::from(u8::from(!has_succeeded)))
}

fn interact(session: &mut Session, format: Format) -> Result<()> {
    // A user that may not read the manual still gets a prompt.
    let mut prompt = Prompt::new(session.manual().unwrap_or_default())?;
    while let Some(commands) = prompt.read(&session.label())? {
        let logs_in = commands.iter().any(|it| it.is_any(&["auth", "hello"]));
        if let Err(error) = commands
            .into_iter()
            .try_for_each(|it| execute(session, it, format).map(drop))
        {
            output::error(&error);
        } else if logs_in && prompt.lacks_manual() {
            prompt.set_manual(session.manual().unwrap_or_default());
        }
    }
    Ok(())
}

fn print(text: &[u8]) -> io::Result<()> {
    io::stdout().write_all(text)
}

/// Whether neither the reply nor, as for EXEC, one of its elements is an error.
fn is_success(reply: &Value) -> bool {
    !reply.is_error() && !matches!(reply, Value::Array(all) if all.iter().any(Value::is_error))
}

/// Prints the replies to a command, and returns whether it succeeded.
fn execute(session: &mut Session, words: Words, format: Format) -> Result<bool> {
    if words.0.is_empty() {
        return Ok(true);
    }
    if words.is_any(&["help", "?"]) {
        output::line(session.manual()?.help(&words.0[1..])?);
        return Ok(true);
    }
    words.check_supported()?;
    let sets_context = words.is_any(&["select", "multi", "watch"]);
    let is_streaming = words.is_any(STREAMING) && !session.is_queueing();
    let mut reply = session.call(words)?;
    loop {
        print(&format.render(&reply))?;
        if reply.is_error() || !is_streaming {
            ensure!(
                !(sets_context && reply.is_error()),
                "the database or transaction is not the requested one"
            );
            return Ok(is_success(&reply));
        }
        reply = session.receive()?;
    }
}
