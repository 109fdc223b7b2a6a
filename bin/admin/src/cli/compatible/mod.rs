//! The client under the names `redis-cli` and `valkey-cli`. Scripts and health checks depend on redis-cli's output and
//! exit codes, which differ from those of `almandine cli`: an error reply, for example, exits with 0.

mod flags;
mod keys;
mod link;
mod pipe;
mod style;

use std::ffi::OsString;
use std::io::{self, BufRead, ErrorKind, IsTerminal, Read, Write};
use std::process::ExitCode;
use std::{fs, thread};

use almandine_catalog::params::conf;
use anyhow::{Context, Result, bail, ensure};
use clap::CommandFactory;

use self::flags::Flags;
use self::link::{Link, error_text};
use super::manual::Manual;
use super::prompt::Prompt;
use super::{STREAMING, Words, print};
use crate::client::Connection;
use crate::output;

/// Acts as redis-cli. `command_line` starts with the name of the program.
pub fn redis_cli(command_line: &[OsString]) -> ExitCode {
    let matches = match Flags::command().try_get_matches_from(command_line) {
        Ok(matches) => matches,
        Err(error) => {
            return ExitCode::from(u8::from(error.print().is_err() || error.use_stderr()));
        }
    };
    let result = Flags::new(&matches).and_then(|flags| run(&flags));
    result.unwrap_or_else(|error| {
        // A reader such as `head` may close the pipe early.
        if error.downcast_ref().map(io::Error::kind) != Some(ErrorKind::BrokenPipe) {
            output::notice(format_args!("{error:#}"));
        }
        ExitCode::FAILURE
    })
}

fn run(flags: &Flags) -> Result<ExitCode> {
    let command = command(flags)?;
    let mut link = Link::open(flags)?;
    if flags.pipe {
        return link.with_connection(|it| pipe::run(it, flags.pipe_timeout));
    } else if flags.scan {
        link.with_connection(|it| keys::list(it, flags))?;
    } else if flags.bigkeys {
        link.with_connection(|it| keys::find_largest(it, flags))?;
    } else if !command.0.is_empty() {
        execute(
            &mut link,
            flags,
            &command,
            flags.repeat,
            flags.exit_on_error,
        )?;
    } else if io::stdin().is_terminal() {
        interact(&mut link, flags)?;
    } else {
        for line in io::stdin().lock().split(b'\n') {
            match conf::split(&line?).map(Words) {
                Ok(words) if words.is_any(&["quit", "exit"]) => break,
                Ok(words) => execute_line(&mut link, flags, words)?,
                Err(_) => output::line("Invalid argument(s)"),
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the command that the arguments describe, which may be empty.
fn command(flags: &Flags) -> Result<Words> {
    let mut words = Vec::from_iter(
        flags
            .command
            .iter()
            .map(|it| it.as_encoded_bytes().to_vec()),
    );
    if let Some(path) = &flags.eval {
        let script = fs::read(path).with_context(|| format!("Cannot read {}", path.display()))?;
        let keys = words.iter().take_while(|it| *it != b",").count();
        if keys < words.len() {
            words.remove(keys);
        }
        words.splice(..0, ["EVAL".into(), script, keys.to_string().into()]);
    }
    if flags.append_input {
        let mut input = Vec::new();
        io::stdin().read_to_end(&mut input)?;
        words.push(input);
    }
    Ok(Words(words))
}

fn manual(link: &mut Link<'_>) -> Result<Manual> {
    ensure!(!link.is_queueing(), "Help is not available inside MULTI");
    // An error reply must not close the connection.
    let docs = link.with_connection(|it| Ok(it.call(&["COMMAND", "DOCS"])))?;
    docs.map(Manual::new)
}

fn interact(link: &mut Link<'_>, flags: &Flags) -> Result<()> {
    // A user that may not read the manual still gets a prompt.
    let mut prompt = Prompt::new(manual(link).unwrap_or_default())?;
    while let Some(commands) = prompt.read(&link.label())? {
        if let Err(error) = commands
            .into_iter()
            .try_for_each(|it| execute_line(link, flags, it))
        {
            output::error(&error);
        }
    }
    Ok(())
}

/// Runs a line of input, which may start with a number of repeats.
fn execute_line(link: &mut Link<'_>, flags: &Flags, mut words: Words) -> Result<()> {
    let times = match &words.0[..] {
        [] => return Ok(()),
        [_] => None,
        [first, ..] => String::from_utf8_lossy(first).parse::<u32>().ok(),
    };
    if times.is_some() {
        words.0.remove(0);
    }
    execute(link, flags, &words, times.map_or(1, i64::from), false)
}

fn execute(
    link: &mut Link<'_>,
    flags: &Flags,
    words: &Words,
    times: i64,
    fails_on_error: bool,
) -> Result<()> {
    if words.is_any(&["help", "?"]) {
        output::line(manual(link)?.help(&words.0[1..])?);
        return Ok(());
    }
    words.check_supported()?;
    let is_streaming = words.is_any(STREAMING) && !link.is_queueing();
    let style = flags.style();
    for round in 0..u64::try_from(times).unwrap_or(u64::MAX) {
        if round > 0 {
            thread::sleep(flags.interval);
        }
        let mut next = link.call(words)?;
        while let Some(reply) = next.take() {
            if fails_on_error && let Some(error) = error_text(&reply) {
                bail!(error);
            }
            print(&style.render(words, &reply))?;
            io::stdout().flush()?;
            if is_streaming && !reply.is_error() {
                next = Some(link.with_connection(Connection::receive)?);
            }
        }
    }
    Ok(())
}
