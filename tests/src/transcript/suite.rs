//! Runs many transcript files (requests and their expected replies) against one server.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::file::{CONFIRMED, Section, Transcript};
use super::rewrite::rewritten;
use super::session::is_disconnect;
use crate::process::{Identity, ServerBuilder, ServerProcess, StartError};
use crate::resp::Protocol;

/// The results of a suite.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of sections that passed.
    pub passed: usize,
    /// Skipped sections, with the reason.
    pub skipped: Vec<String>,
    /// A message for each failed file, section or request.
    pub failures: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for failure in &self.failures {
            writeln!(f, "{failure}")?;
        }
        write!(
            f,
            "{} sections passed, {} failed, {} skipped",
            self.passed,
            self.failures.len(),
            self.skipped.len()
        )
    }
}

/// Runs transcripts sequentially on one server.
pub struct Runner {
    builder: ServerBuilder,
    server: ServerProcess,
    identity: Identity,
}

impl Runner {
    /// Starts the server.
    pub fn open(builder: ServerBuilder) -> Result<Runner, StartError> {
        let server = builder.clone().run()?;
        let identity = server.identity();
        Ok(Runner {
            builder,
            server,
            identity,
        })
    }

    /// Returns the server's family and version.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Runs the file at `path` over `protocol`.
    pub fn run_file(&mut self, path: &Path, protocol: Protocol, report: &mut Report) {
        let transcript = match Transcript::read(path) {
            Ok(transcript) => transcript,
            Err(error) => return report.failures.push(error.to_string()),
        };
        if let Some(error) = transcript.missing_expectation() {
            report.failures.push(error.to_string());
            return;
        }
        for section in transcript.sections_for(protocol) {
            let heading = format!(
                "{}:{} ({protocol:?}, {})",
                path.display(),
                section.span.0 + 1,
                self.identity
            );
            if let Some(reason) = section.skip_reason(&self.identity) {
                report.skipped.push(format!("{heading}: {reason}"));
                continue;
            }
            match section.check(protocol, self.server.address()) {
                Ok(mismatches) => match mismatches.as_slice() {
                    [] => report.passed += 1,
                    found => {
                        let found: String = found.iter().map(ToString::to_string).collect();
                        report.failures.push(format!("{heading}\n{found}"));
                    }
                },
                Err(error) => {
                    report.failures.push(format!("{heading}\n  {error}"));
                    if is_disconnect(&error) {
                        self.restart_if_crashed(report);
                    }
                }
            }
        }
    }

    /// Updates the file at `path` with this server's replies. Returns whether it changed.
    ///
    /// # Errors
    /// If Almandine's replies would replace or extend those of a section that a peer has confirmed.
    pub fn rewrite_file(&mut self, path: &Path) -> io::Result<bool> {
        let transcript = Transcript::read(path).map_err(io::Error::other)?;
        for section in &transcript.sections {
            if let Some(peer) = &section.confirmed_by
                && self.identity.family == "almandine"
                && !self.matches(section)?
            {
                return Err(io::Error::other(format!(
                    "{}:{}: {peer} has confirmed other replies; update from a peer, or remove that line",
                    path.display(),
                    section.span.0 + 1
                )));
            }
        }
        replace(
            path,
            &rewritten(&transcript, &self.server).map_err(io::Error::other)?,
        )
    }

    /// Records this server in each section of the file whose replies it gives. Returns whether the file changed.
    pub fn confirm_file(&mut self, path: &Path) -> io::Result<bool> {
        if self.identity.family == "almandine" {
            return Err(io::Error::other("only a peer can confirm a transcript"));
        }
        let transcript = Transcript::read(path).map_err(io::Error::other)?;
        let (mut lines, prefix) = (transcript.lines.clone(), format!("# {CONFIRMED}"));
        for section in transcript.sections.iter().rev() {
            if section.skip_reason(&self.identity).is_none() && self.matches(section)? {
                let ((start, end), mark) = (section.span, format!("{prefix}{}", self.identity));
                match lines[start..end]
                    .iter_mut()
                    .find(|it| it.starts_with(&prefix))
                {
                    Some(line) => *line = mark,
                    None => lines.insert(start + 1, mark),
                }
            }
        }
        replace(path, &(lines.join("\n") + "\n"))
    }

    fn matches(&self, section: &Section) -> io::Result<bool> {
        let is_complete = section.missing_expectation().is_none();
        let check = || section.check(section.protocol, self.server.address());
        Ok(is_complete && check().map_err(io::Error::other)?.is_empty())
    }

    /// Returns the server's log.
    pub fn log(&self) -> String {
        self.server.log()
    }

    /// If the server has exited, records a failure and starts a new one for the remaining transcripts.
    fn restart_if_crashed(&mut self, report: &mut Report) {
        let Some(status) = self.server.wait_for_exit() else {
            return;
        };
        let log = self.server.log();
        let tail: Vec<&str> = log.lines().rev().take(20).collect();
        let tail: Vec<&str> = tail.into_iter().rev().collect();
        report.failures.push(format!(
            "the server exited ({status}):\n{}",
            tail.join("\n")
        ));
        match self.builder.clone().run() {
            Ok(server) => self.server = server,
            Err(error) => report
                .failures
                .push(format!("cannot restart the server: {error}")),
        }
    }
}

/// Returns whether the file changed.
fn replace(path: &Path, text: &str) -> io::Result<bool> {
    let is_changed = fs::read_to_string(path)? != text;
    if is_changed {
        fs::write(path, text)?;
    }
    Ok(is_changed)
}

/// Returns the transcript files at or below `path`, sorted.
pub fn find_transcripts(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if path.is_file() {
        files.push(path.to_owned());
        return Ok(files);
    }
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(find_transcripts(&path)?);
        } else if path
            .extension()
            .is_some_and(|extension| extension == "conv")
        {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Returns the directory of the repository's transcripts.
pub fn directory() -> PathBuf {
    Path::new(crate::DIR).join("transcripts")
}

/// Returns the transcripts whose path contains the value of `TRANSCRIPTS`, by default all.
///
/// # Panics
/// If there are none.
pub fn selected_files() -> Vec<PathBuf> {
    let wanted = std::env::var("TRANSCRIPTS").unwrap_or_default();
    let mut files = find_transcripts(&directory()).expect("the transcripts can be listed");
    files.retain(|file| file.to_string_lossy().contains(&wanted));
    assert!(!files.is_empty(), "no transcript matches {wanted:?}");
    files
}
