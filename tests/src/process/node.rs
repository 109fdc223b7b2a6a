//! An Almandine node whose log is checked at the end of the test.

use std::ops::{Deref, DerefMut};

use super::Directory;
use super::server::{Server, ServerBuilder, ServerProcess};

/// A node started by a test. On drop, the test fails if the log contains a panic or an ERROR or WARN line that was not
/// allowed.
pub struct TestNode {
    process: ServerProcess,
    allowed_warnings: Vec<String>,
}

impl TestNode {
    /// Starts a node with default parameters.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> TestNode {
        TestNode::start_with(&[])
    }

    /// Starts a node with these command line arguments.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with(args: &[&str]) -> TestNode {
        let process = ServerBuilder::new(Server::Almandine).args(args).run();
        TestNode {
            process: process.unwrap_or_else(|error| panic!("node failed to start: {error}")),
            allowed_warnings: Vec::new(),
        }
    }

    /// Starts a node in `dir`, which outlives it, with these arguments.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_in(dir: &Directory, args: &[&str]) -> TestNode {
        let process = ServerBuilder::new(Server::Almandine)
            .dir(dir)
            .args(args)
            .run();
        TestNode {
            process: process.unwrap_or_else(|error| panic!("node failed to start: {error}")),
            allowed_warnings: Vec::new(),
        }
    }

    /// Permits ERROR and WARN lines that contain `text`.
    pub fn allow_warning(&mut self, text: &str) {
        self.allowed_warnings.push(specific_warning(text));
    }

    /// Permits warnings about lost replication links.
    pub fn allow_lost_links(&mut self) {
        for text in [
            "Connection with master lost",
            "Connection with replica lost",
        ] {
            self.allow_warning(text);
        }
    }

    /// Permits the warning about a torn AOF tail after a kill.
    pub fn allow_torn_aof(&mut self) {
        self.allow_warning("The AOF ends with an incomplete command");
    }

    fn unexpected_warnings(&self) -> Vec<String> {
        unexpected_warnings(&self.process.log(), &self.allowed_warnings)
    }
}

impl Deref for TestNode {
    type Target = ServerProcess;

    fn deref(&self) -> &ServerProcess {
        &self.process
    }
}

impl DerefMut for TestNode {
    fn deref_mut(&mut self) -> &mut ServerProcess {
        &mut self.process
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        assert_no_warnings(&self.unexpected_warnings(), "the node's log");
    }
}

/// Panics if there are warnings. Only prints them if the thread is already panicking.
pub(crate) fn assert_no_warnings(warnings: &[String], source: &str) {
    if warnings.is_empty() {
        return;
    }
    let warnings = warnings.join("\n");
    if std::thread::panicking() {
        eprintln!("{source}:\n{warnings}");
    } else {
        panic!("unexpected warnings in {source}:\n{warnings}");
    }
}

/// Rejects a text that would allow every warning.
pub(crate) fn specific_warning(text: &str) -> String {
    assert!(
        !matches!(text, "" | "WARN" | "ERROR"),
        "list the expected warnings"
    );
    text.to_owned()
}

/// Warnings that depend on the host, and so say nothing about the behaviour under test.
const HOST_WARNINGS: [&str; 8] = [
    "Every user of this host can read the data files",
    "at its container's memory limit",
    "maxclients has been reduced",
    "this kernel wakes sleeping threads",
    "The kernel delivers io_uring wake-ups late",
    "Slow disk",
    "Cannot set up io_uring on a worker",
    "Failed to disable transparent huge pages",
];

/// Returns the warnings, errors and panics in `log` that contain none of the allowed texts.
pub(crate) fn unexpected_warnings<A: AsRef<str>>(log: &str, allowed_warnings: &[A]) -> Vec<String> {
    log.lines()
        .filter(|line| is_warning(line))
        .filter(|line| !HOST_WARNINGS.iter().any(|text| line.contains(text)))
        .filter(|line| {
            !allowed_warnings
                .iter()
                .any(|text| line.contains(text.as_ref()))
        })
        .map(str::to_owned)
        .collect()
}

fn is_warning(line: &str) -> bool {
    let line = &without_colours(line);
    // The level is one of the first words, after the timestamp.
    let level = line.split_whitespace().take(6).any(|word| {
        let word = word.trim_matches(|c: char| !c.is_ascii_alphabetic());
        word == "ERROR" || word == "WARN"
    });
    level
        || line.contains("panicked at")
        || line.contains("\"level\":\"ERROR\"")
        || line.contains("\"level\":\"WARN\"")
}

fn without_colours(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push_str(part.split_once('m').map_or(part, |(_, rest)| rest));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_warnings_errors_and_panics_unless_allowed() {
        let log = "2026-01-01T00:00:00Z  INFO almandine: ready\n\
                   2026-01-01T00:00:00Z  WARN almandine: slow disk\n\
                   2026-01-01T00:00:00Z ERROR almandine: lost\n\
                   thread 'main' panicked at src/x.rs:1:1:\n";
        assert_eq!(unexpected_warnings::<&str>(log, &[]).len(), 3);
        let coloured = "\x1b[2m12:00\x1b[0m \x1b[33m WARN\x1b[0m \x1b[2mx\x1b[0m: slow";
        assert_eq!(unexpected_warnings::<&str>(coloured, &[]), [coloured]);
        assert_eq!(unexpected_warnings(log, &["slow disk"]).len(), 2);
        let host = "2026-01-01T00:00:00Z  WARN maxclients has been reduced from 10000 to 992";
        assert!(unexpected_warnings::<&str>(host, &[]).is_empty());
    }
}
