//! Logging to stdout or a file, as text or JSON, with a level that can change at runtime.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_catalog::params::{LogFormat, LogLevel, Params};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use crate::tell;

/// Handle to the installed logger.
#[derive(Clone)]
pub(crate) struct Log {
    filter: reload::Handle<Targets, Registry>,
    sink: Sink,
    is_on_terminal: bool,
}

/// The log destination.
#[derive(Clone)]
enum Sink {
    Stdout,
    File(Arc<LogFile>),
}

/// A log file that is recreated after being moved, because packages rotate logs without sending a signal. The path is
/// checked for every line, which costs about as much as the write. Checking less often could lose lines to a file that
/// is being compressed and removed.
struct LogFile {
    path: PathBuf,
    open: Mutex<Open>,
}

/// The currently open log file.
struct Open {
    file: File,
    /// Device and inode number.
    id: (u64, u64),
    /// The file was rotated away and could not be recreated.
    is_lost: bool,
}

impl Log {
    /// Installs the logger. `RUST_LOG` overrides `loglevel`, and CONFIG SET overrides both.
    ///
    /// # Errors
    /// Fails if the log file cannot be opened.
    pub(crate) fn start(params: &Params) -> io::Result<Self> {
        let sink = if params.logfile.is_empty() {
            Sink::Stdout
        } else {
            Sink::File(Arc::new(LogFile::open(Path::new(&params.logfile))?))
        };
        let filter = from_environment().unwrap_or_else(|| filter(params.loglevel));
        let (filter, handle) = reload::Layer::new(filter);
        let is_on_terminal = matches!(sink, Sink::Stdout) && io::stdout().is_terminal();
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(is_on_terminal && std::env::var_os("NO_COLOR").is_none())
            .with_target(false)
            .with_writer(sink.clone());
        let lines = match params.log_format {
            LogFormat::Text => lines.boxed(),
            LogFormat::Json => lines.json().flatten_event(true).with_target(true).boxed(),
        };
        tracing_subscriber::registry()
            .with(filter)
            .with(lines)
            .init();
        Ok(Log {
            filter: handle,
            sink,
            is_on_terminal,
        })
    }

    pub(crate) fn is_on_terminal(&self) -> bool {
        self.is_on_terminal
    }

    /// Changes the log level.
    pub(crate) fn set_level(&self, level: LogLevel) {
        if let Err(error) = self.filter.reload(filter(level)) {
            tracing::warn!(%error, "the log level cannot be changed");
        }
    }

    /// Reopens the log file by path.
    pub(crate) fn reopen(&self) {
        let Sink::File(file) = &self.sink else { return };
        match file.reopen() {
            Ok(()) => tracing::info!("the log file is open again"),
            Err(error) => {
                tracing::warn!(%error, "the log file cannot be opened again, the old one is kept")
            }
        }
    }
}

/// Parses the global and per-module levels in `RUST_LOG`.
fn from_environment() -> Option<Targets> {
    let directives = std::env::var("RUST_LOG").ok()?;
    directives.parse().ok().filter(|_| !directives.is_empty())
}

fn filter(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Debug => LevelFilter::TRACE,
        LogLevel::Verbose => LevelFilter::DEBUG,
        LogLevel::Notice => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
        LogLevel::Nothing => LevelFilter::OFF,
    };
    Targets::new().with_default(level)
}

impl LogFile {
    fn open(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let open = Mutex::new(Open::at(&path)?);
        Ok(LogFile { path, open })
    }

    fn reopen(&self) -> io::Result<()> {
        let open = Open::at(&self.path)?;
        *self.lock() = open;
        Ok(())
    }

    fn write(&self, line: &[u8]) -> io::Result<usize> {
        let mut open = self.lock();
        if identity(fs::metadata(&self.path)).ok() != Some(open.id) {
            match Open::at(&self.path) {
                Ok(new) => *open = new,
                // Keep writing to the old file. Report on stderr, because the logger cannot be re-entered.
                Err(error) if !std::mem::replace(&mut open.is_lost, true) => tell(&format!(
                    "{} cannot be made anew ({error}): the log goes on in the file that had this name",
                    self.path.display()
                )),
                Err(_) => {}
            }
        }
        open.file.write(line)
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        // The file remains usable after a writer panics.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    fn at(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        Ok(Open {
            id: identity(file.metadata())?,
            file,
            is_lost: false,
        })
    }
}

fn identity(found: io::Result<fs::Metadata>) -> io::Result<(u64, u64)> {
    found.map(|found| (found.dev(), found.ino()))
}

impl<'a> MakeWriter<'a> for Sink {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        match self {
            Sink::Stdout => Line::Stdout(io::stdout()),
            Sink::File(file) => Line::File(file),
        }
    }
}

/// Escapes control characters so that untrusted input cannot forge log lines. Returns `None` if there are none.
/// Terminal escape sequences have already been sanitized.
fn unbroken(line: &[u8]) -> Option<Vec<u8>> {
    let breaks = |byte: &u8| byte.is_ascii_control() && !b"\t\x1b".contains(byte);
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    text.iter().any(breaks).then(|| {
        let mut unbroken = Vec::with_capacity(line.len() + 16);
        for byte in text {
            match breaks(byte) {
                true => unbroken.extend(byte.escape_ascii()),
                false => unbroken.push(*byte),
            }
        }
        unbroken.extend_from_slice(&line[text.len()..]);
        unbroken
    })
}

impl Line<'_> {
    fn pass_on(&mut self, line: &[u8]) -> io::Result<usize> {
        match self {
            Line::Stdout(stdout) => stdout.write(line),
            Line::File(file) => file.write(line),
        }
    }
}

/// Writer for one log line, which arrives in a single `write` call.
enum Line<'a> {
    Stdout(io::Stdout),
    File(&'a LogFile),
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(unbroken) = unbroken(line) {
            // Use a single write so that lines from other threads do not interleave.
            let written = self.pass_on(&unbroken)?;
            return match written == unbroken.len() {
                true => Ok(line.len()),
                false => Err(io::ErrorKind::WriteZero.into()),
            };
        }
        self.pass_on(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Line::Stdout(stdout) => stdout.flush(),
            Line::File(file) => file.lock().file.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::unbroken;

    #[test]
    fn nothing_ends_a_line_early() {
        assert_eq!(unbroken(b"INFO a \x1b[1mword\t\xc3\xa4\n"), None);
        let made = unbroken(b"INFO a\r\nINFO b\0\x7f\n");
        assert_eq!(
            made.as_deref(),
            Some(&b"INFO a\\r\\nINFO b\\x00\\x7f\n"[..])
        );
    }
}
