//! Names the steps of an operation, and crashes at the chosen one.
//!
//! A step is identified by its label and by how many with that label came before it. Unlike a plain count, that is
//! stable when threads and nodes interleave differently.

use std::collections::HashMap;
use std::fmt;

use almandine_cluster::failover::Message;
use almandine_cluster::frame::{Body, Frame};

use super::disk::Names;
use crate::sys;
use crate::sys::intercept::Scope;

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
const COMMIT: &str = "fsync nodes.db/db";
/// The start of the role of a host that only repeats the steps of another.
const BYSTANDER: &str = "other ";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StepId {
    label: String,
    occurrence: usize,
}

/// A recorded step.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) id: StepId,
    /// Whether its host has renamed a file since its last fsync.
    pub(super) follows_rename: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9` of the process that is about to take the step.
    Kill,
    /// All hosts stop, and lose what they had not fsynced.
    PowerLoss(Names),
}

/// A crash before a step, or after the last one.
#[derive(Debug, Clone)]
pub(super) struct Point {
    pub(super) step: Option<StepId>,
    pub(super) fault: Fault,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.fault {
            Fault::Kill => "kill",
            Fault::PowerLoss(Names::Lost) => "power loss",
            Fault::PowerLoss(Names::Kept) => "power loss that keeps renames",
        })?;
        match &self.step {
            Some(StepId { label, occurrence }) => {
                write!(f, " before '{label}' #{}", occurrence + 1)
            }
            None => f.write_str(" after the last step"),
        }
    }
}

impl Point {
    pub(super) fn scope(&self) -> Scope {
        if self
            .step
            .as_ref()
            .is_some_and(|it| it.label.contains(": send "))
        {
            Scope::FilesAndSockets
        } else {
            Scope::Files
        }
    }
}

impl Step {
    /// Returns the crashes before this step that can leave a state which no other point leaves.
    pub(super) fn faults(&self, all: &[Step]) -> Vec<Fault> {
        let StepId { label, occurrence } = &self.id;
        let count = || all.iter().filter(|it| it.id.label == *label).count();
        let is_routine = ROUTINE.iter().any(|part| label.contains(part));
        let is_once_only =
            label.contains("create ") || label.contains("remove ") || label.contains("truncate ");
        if label.starts_with(BYSTANDER)
            || (is_routine && !is_once_only && *occurrence != count() / 2)
        {
            return Vec::new();
        }
        let (is_sync, is_commit) = (label.contains("fsync "), label.ends_with(COMMIT));
        // Every member commits each Raft entry. The simulator kills the others at those steps.
        if is_commit && !label.contains("primary") {
            return Vec::new();
        }
        // An fsync changes nothing that survives a kill, so the next step stands for it. Of a commit, it is the only step.
        let kill = (!is_sync || is_commit).then_some(Fault::Kill);
        // What a power loss leaves changes only with an fsync. Just before one, the most has been acknowledged.
        // For a commit, one primary stands for all.
        let loses_power = is_sync && !(is_commit && label.starts_with("small"));
        let lost = loses_power.then_some(Fault::PowerLoss(Names::Lost));
        let kept = (loses_power && self.follows_rename).then_some(Fault::PowerLoss(Names::Kept));
        [kill, lost, kept].into_iter().flatten().collect()
    }
}

/// Sees the steps of all hosts of a trial, in one order.
#[derive(Debug, Default)]
pub(super) struct Tripwire {
    /// What is intercepted in processes that start now.
    pub(super) scope: Option<Scope>,
    /// Whether the steps with which a starting node opens its metadata store count.
    pub(super) counts_store_opening: bool,
    is_armed: bool,
    target: Option<Point>,
    pub(super) steps: Vec<Step>,
    counts: HashMap<String, usize>,
    /// The running process of each host.
    pub(super) processes: HashMap<usize, u32>,
    /// The hosts that the crash has stopped.
    pub(super) crashed: Vec<usize>,
}

impl Tripwire {
    pub(super) fn arm(&mut self, target: Option<Point>) {
        (self.is_armed, self.target) = (true, target);
    }

    pub(super) fn disarm(&mut self) {
        self.is_armed = false;
    }

    /// Records that `host` is about to take a step, and crashes if it is the chosen one.
    pub(super) fn step(&mut self, host: usize, label: String, follows_rename: bool) {
        let is_opening = label.contains("nodes.db") && !label.ends_with(COMMIT);
        if !self.is_armed || (is_opening && !self.counts_store_opening) {
            return;
        }
        let count = self.counts.entry(label.clone()).or_default();
        let id = StepId {
            label,
            occurrence: *count,
        };
        *count += 1;
        match &self.target {
            Some(Point { step, fault }) if step.as_ref() == Some(&id) => self.crash(host, *fault),
            _ => self.steps.push(Step { id, follows_rename }),
        }
    }

    pub(super) fn crash(&mut self, host: usize, fault: Fault) {
        self.is_armed = false;
        self.crashed = match fault {
            Fault::Kill => vec![host],
            Fault::PowerLoss(_) => self.processes.keys().copied().chain([host]).collect(),
        };
        for process in self.crashed.iter().filter_map(|it| self.processes.get(it)) {
            // It may have exited by itself.
            let _ = sys::signal(*process, libc::SIGKILL);
        }
    }
}

/// Returns `path` without the numbers that differ between runs.
pub(super) fn file_label(path: &str) -> String {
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
pub(super) enum Sent {
    /// A message on the cluster bus. Which member sends it depends on the Raft election.
    Bus(String),
    Data(String),
}

/// Names the message in `bytes`. Returns `None` for heartbeats and for replies to the harness.
pub(super) fn message_label(bytes: &[u8]) -> Option<Sent> {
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
                Message::Ping(_) | Message::Pong(_) | Message::Status(_) => None,
                other => {
                    let name = format!("{other:?}");
                    name.split('(')
                        .next()
                        .map(|name| Sent::Bus(name.to_owned()))
                }
            },
            Ok(Body::Zone(_) | Body::SettingsDigest(_) | Body::Moved(_)) => None,
            Ok(other) => Some(Sent::Bus(other.name().to_owned())),
            Err(_) => migration_label(body),
        };
        if label.is_some() {
            return label;
        }
        bytes = rest;
    }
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
