//! Names the steps of an operation, and leaves out those that cannot lead to a new state.
//!
//! Each long operation runs once in each setting. At each step, which is a disk operation or a message between nodes,
//! the simulator forks. The copy kills the node that takes the step, or cuts the power of all, and then restarts them.
//! Quarantine files are replayed, and backups restored. A power loss keeps only what was fsynced, and after a rename it
//! is tried with and without that rename. Some steps are left out: heartbeats, a kill just before an fsync, and the
//! steps of a second replica. Of the steps that recur with each write or Raft message, the first is tried, and Raft
//! commits count only on primaries. A new long operation is one more row of `OPERATIONS`. Clusters with an AOF have two
//! sharded databases and a whole one, unless they mix releases or are pairs.

use std::mem;

use almandine_cluster::failover::Message;
use almandine_cluster::frame::{Body, Frame};
use almandine_cluster::site::Report;

use crate::os::{FileAction, Step};

/// Bytes of a bus frame before its body, including the length.
const FRAME_HEADER: usize = 66;
/// Raft's heartbeats and ReadIndex requests, with their replies.
const PERIODIC_RAFT_MESSAGES: [u8; 4] = [8, 9, 15, 16];
/// Labels that contain one of these recur with every client write, Raft entry or poll.
const ROUTINE: [&str; 7] = [
    ".incr.aof",
    "a client's write",
    "REPLCONF ACK",
    "Raft message",
    "send meet",
    "migration frame K",
    "migration frame A",
];
/// The label of a commit to the metadata store, after the role.
pub(super) const COMMIT: &str = "fsync nodes.db/db";

pub(super) fn is_routine(label: &str) -> bool {
    let has = |part: &&str| label.contains(part);
    ROUTINE.iter().any(has)
        && !["create ", "remove ", "truncate ", "rename "]
            .iter()
            .any(has)
}

/// Names the steps of one host.
#[derive(Default)]
pub(super) struct Labeller {
    /// The host's part in the operation.
    role: &'static str,
    has_renamed: bool,
    /// Whether the next fsync of the directory is for `nodes.conf`.
    has_replaced_view: bool,
    /// The file that was last written. Further writes before any other file operation are the same step.
    last_write: Option<String>,
    /// The state in the last report to the other site. Polls that repeat it are no steps.
    last_report: String,
    /// Whether the host has sent a part of its stream to the other site since its last Raft commit.
    has_streamed: bool,
}

impl Labeller {
    pub(super) fn new(role: &'static str) -> Labeller {
        Labeller {
            role,
            ..Labeller::default()
        }
    }

    /// Whether the host has renamed a file since it last fsynced a directory.
    pub(super) fn has_renamed(&self) -> bool {
        self.has_renamed
    }

    pub(super) fn label(&mut self, step: Step<'_>) -> Option<String> {
        match step {
            Step::File(action, path) => self.file_step(action, path),
            Step::Send(_, bytes) => Some(match message_label(bytes)? {
                Sent::Bus(name) => format!("member: send {name}"),
                Sent::Data(name) => format!("{}: send {name}", self.role),
            }),
        }
    }

    /// Names bytes for the other site.
    pub(super) fn site_label(&mut self, bytes: &[u8]) -> Option<String> {
        let name = if let Some(state) = reported_state(bytes) {
            (mem::replace(&mut self.last_report, state.clone()) != state)
                .then(|| "a new report".to_owned())?
        } else if bytes.is_ascii() && bytes.ends_with(b"\r\n") {
            let (Sent::Bus(name) | Sent::Data(name)) = message_label(bytes)?;
            name
        } else {
            (!mem::replace(&mut self.has_streamed, true)).then(|| "the stream".to_owned())?
        };
        Some(format!("{}: send {name} to the other site", self.role))
    }

    fn file_step(&mut self, action: FileAction, path: &str) -> Option<String> {
        let is_scratch =
            path.starts_with("tier") || path.ends_with(".lock") || path.ends_with(".ballast");
        // The metadata store has separate tests for the inside of a commit, and `nodes.conf` is only a view of it.
        let is_detail =
            path.contains("nodes.db") && !matches!(action, FileAction::Fsync | FileAction::Rename);
        let is_view = path.contains("nodes.conf") || (path.is_empty() && self.has_replaced_view);
        self.has_replaced_view =
            path.contains("nodes.conf") || (self.has_replaced_view && !path.is_empty());
        let written = (action == FileAction::Write).then(|| path.to_owned());
        if is_scratch || is_detail || is_view || (written.is_some() && written == self.last_write) {
            return None;
        }
        self.last_write = written;
        self.has_streamed &= !path.contains("nodes.db");
        let is_directory_sync =
            action == FileAction::Fsync && (!path.contains('.') || path.ends_with(".db"));
        self.has_renamed = action == FileAction::Rename || (self.has_renamed && !is_directory_sync);
        let verb = format!("{action:?}").to_lowercase();
        Some(format!(
            "{}: {verb} {}",
            self.role,
            file_label(if path.is_empty() { "." } else { path })
        ))
    }
}

/// Returns the state of the site in CLUSTER SITELINK REPORT, or in the reply to it.
fn reported_state(bytes: &[u8]) -> Option<String> {
    let request = b"*4\r\n$7\r\nCLUSTER\r\n$8\r\nSITELINK\r\n$6\r\nREPORT\r\n";
    let bulk = bytes
        .strip_prefix(request)
        .unwrap_or(bytes)
        .strip_prefix(b"$")?;
    let body = bulk[memchr::memchr(b'\n', bulk)? + 1..].strip_suffix(b"\r\n")?;
    let site = Report::decode(body, "127.0.0.1", false)?.site?;
    Some(format!("{site:?}"))
}

/// Returns `path` without the numbers that differ between runs.
fn file_label(path: &str) -> String {
    let is_number = |word: &str| {
        word.bytes().any(|it| it.is_ascii_digit()) && word.bytes().all(|it| it.is_ascii_hexdigit())
    };
    let words = path.split_inclusive(['-', '.', '/']).map(|word| {
        let stem = word.trim_end_matches(['-', '.', '/']);
        if is_number(stem) {
            word.replacen(stem, "N", 1)
        } else {
            word.to_owned()
        }
    });
    words.collect()
}

/// What a process sends.
#[derive(Debug, PartialEq, Eq)]
enum Sent {
    /// A message on the cluster bus. Which member sends it depends on the Raft election.
    Bus(String),
    Data(String),
}

/// Names the message in `bytes`. Returns `None` for heartbeats and plain replies.
fn message_label(bytes: &[u8]) -> Option<Sent> {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(256)]);
    let data = |label: &str| Some(Sent::Data(label.to_owned()));
    match bytes.first()? {
        0 => frame_label(bytes),
        b'A' if text.starts_with("ALMS") => data("a migration's greeting"),
        b'A' if text.starts_with("ALM") => None,
        b'*' if text.contains("live:") && !text.contains("RESTORE") => data("a client's write"),
        b'*' => {
            let mut words = text.lines().skip(2).step_by(2);
            let name = words
                .next()
                .filter(|it| it.bytes().all(|it| it.is_ascii_uppercase() || it == b'-'))?;
            match (name, words.next()) {
                ("PING" | "INFO", _)
                | ("REPLCONF", Some("GETACK" | "capa" | "version" | "listening-port")) => None,
                ("REPLCONF", Some(option)) => data(&format!("REPLCONF {option}")),
                _ => data(name),
            }
        }
        _ => {
            let starts = ["+FULLRESYNC", "+CONTINUE", "$EOF", "REDIS"];
            let start = starts.into_iter().find(|it| text.starts_with(it));
            let is_reply = text.starts_with(['+', '-', ':', '$', '\n']);
            data(start.or((!is_reply).then_some("part of a snapshot"))?)
        }
    }
}

/// Names the first frame in `bytes` that is not periodic.
fn frame_label(mut bytes: &[u8]) -> Option<Sent> {
    loop {
        let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
        let (frame, rest) = bytes.split_at_checked(4 + length)?;
        let body = frame.get(FRAME_HEADER..)?;
        let label = match Frame::from_bytes(body).map(|frame| frame.body) {
            Ok(Body::Raft(message)) => {
                // The first field of the protobuf is the type of the message.
                let kind = message
                    .get(1)
                    .filter(|it| !PERIODIC_RAFT_MESSAGES.contains(it));
                kind.map(|kind| Sent::Bus(format!("Raft message {kind}")))
            }
            Ok(Body::Failover(message)) => match *message {
                Message::Ping(_) | Message::Pong(_) | Message::Status(_) | Message::Standing(_) => {
                    None
                }
                other => {
                    let name = format!("{other:?}");
                    name.split('(')
                        .next()
                        .map(|name| Sent::Bus(name.to_owned()))
                }
            },
            Ok(Body::SettingsDigest(_) | Body::Moved(_)) => None,
            Ok(other) => Some(Sent::Bus(other.name().to_owned())),
            Err(_) => endpoint_label(body).or_else(|| migration_label(body)),
        };
        if label.is_some() {
            return label;
        }
        bytes = rest;
    }
}

/// Names a frame with a forwarded batch or its answer.
fn endpoint_label(body: &[u8]) -> Option<Sent> {
    let has = |tag: &[u8]| body.first() == Some(&0) && memchr::memmem::find(body, tag).is_some();
    (has(b"\x81\xa1B") || has(b"\x81\xa1A")).then(|| Sent::Data("a forwarded batch".to_owned()))
}

/// The last byte of a slot migration's frame is its type.
fn migration_label(body: &[u8]) -> Option<Sent> {
    let (kind, payload) = body
        .split_last()
        .filter(|(kind, _)| kind.is_ascii_uppercase())?;
    let has = |word: &[u8]| memchr::memmem::find(payload, word).is_some();
    let label = match kind {
        b'D' if (has(b"APPEND") || has(b"SETWITHETAG")) && !has(b"saved:") => {
            "a client's write".to_owned()
        }
        // Polls repeat for as long as the target is not ready.
        b'N' => return None,
        kind => format!("migration frame {}", char::from(*kind)),
    };
    Some(Sent::Data(label))
}
