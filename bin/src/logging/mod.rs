//! Logging to stdout or a file, and optionally to syslog, with a level that can change at runtime.

pub(crate) mod audit;
mod logfmt;
mod output;
mod syslog;

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_catalog::params::{LogFormat, LogLevel, Params};
use almandine_platform::fs::{FileId, id_at, id_of};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use self::logfmt::Logfmt;
use self::syslog::Syslog;
use crate::print_error;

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
    open: Mutex<OpenFile>,
}

/// The currently open log file.
struct OpenFile {
    file: File,
    id: FileId,
    /// The file was rotated away and could not be recreated.
    reopen_failed: bool,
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
            LogFormat::Logfmt => lines.event_format(Logfmt).boxed(),
            LogFormat::Json => lines.json().flatten_event(true).with_target(true).boxed(),
        };
        let (syslog, warning) = match params.syslog_enabled {
            true => Syslog::open(params, syslog::MESSAGE_MAX),
            false => (None, None),
        };
        tracing_subscriber::registry()
            .with(filter)
            .with(lines)
            .with(syslog)
            .init();
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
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
            tracing::warn!(%error, "Failed to change the log level");
        }
    }

    /// Reopens the log file by path.
    pub(crate) fn reopen(&self) {
        let Sink::File(file) = &self.sink else { return };
        match file.reopen() {
            Ok(()) => tracing::info!("Reopened the log file"),
            Err(error) => {
                tracing::warn!(%error, "Failed to reopen the log file; still writing to the old one")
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
        let open = Mutex::new(OpenFile::new(output::open(&path)?)?);
        Ok(LogFile { path, open })
    }

    fn reopen(&self) -> io::Result<()> {
        let mut open = self.lock();
        *open = OpenFile::new(output::reopen(&self.path, &open.file)?)?;
        Ok(())
    }

    fn write(&self, line: &[u8]) -> io::Result<usize> {
        let mut open = self.lock();
        if id_at(&self.path).ok() != Some(open.id) {
            match output::reopen(&self.path, &open.file).and_then(OpenFile::new) {
                Ok(new) => *open = new,
                // Keep writing to the old file. Report on stderr, because the logger cannot be re-entered.
                Err(error) if !std::mem::replace(&mut open.reopen_failed, true) => {
                    print_error(&format!(
                        "Failed to recreate log file {} ({error}); still writing to the rotated file",
                        self.path.display()
                    ))
                }
                Err(_) => {}
            }
        }
        output::write_all(&open.file, line).map(|()| line.len())
    }

    fn lock(&self) -> MutexGuard<'_, OpenFile> {
        // The file remains usable after a writer panics.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenFile {
    fn new(file: File) -> io::Result<Self> {
        Ok(OpenFile {
            id: id_of(&file)?,
            file,
            reopen_failed: false,
        })
    }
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
/// Terminal escape sequences in values have already been sanitized by `tracing_subscriber`, so the remaining ones are
/// its colours.
fn escaped(line: &[u8]) -> Option<Vec<u8>> {
    let needs_escape = |byte: &u8| byte.is_ascii_control() && !b"\t\x1b".contains(byte);
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    text.iter().any(needs_escape).then(|| {
        let mut escaped = Vec::with_capacity(line.len() + 16);
        for byte in text {
            match needs_escape(byte) {
                true => escaped.extend(byte.escape_ascii()),
                false => escaped.push(*byte),
            }
        }
        escaped.extend_from_slice(&line[text.len()..]);
        escaped
    })
}

impl Line<'_> {
    fn write_raw(&mut self, line: &[u8]) -> io::Result<usize> {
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
        if let Some(escaped) = escaped(line) {
            // Use a single write so that lines from other threads do not interleave.
            let written = self.write_raw(&escaped)?;
            return match written == escaped.len() {
                true => Ok(line.len()),
                false => Err(io::ErrorKind::WriteZero.into()),
            };
        }
        self.write_raw(line)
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
    use super::escaped;

    #[test]
    fn escapes_control_characters() {
        assert_eq!(escaped(b"INFO a \x1b[1mword\t\xc3\xa4\n"), None);
        let output = escaped(b"INFO a\r\nINFO b\0\x7f\n");
        assert_eq!(
            output.as_deref(),
            Some(&b"INFO a\\r\\nINFO b\\x00\\x7f\n"[..])
        );
    }
}
