//! Differences between two servers, and their display.
//!
//! `ours` comes from Almandine and `theirs` from Redis or Valkey. A step is one request sent to both.

use std::fmt;

use super::generate::Step;
use crate::resp::{Protocol, Value};
use crate::transcript::ReplyText;
use crate::transcript::words::join;

/// A difference and the number of steps that led to it.
pub(super) struct Divergence {
    pub(super) steps: usize,
    pub(super) difference: Box<Difference>,
}

/// How the servers differ.
#[derive(Debug)]
pub(super) enum Difference {
    /// The replies to a step, which may have been queued in a transaction.
    Reply {
        step: Step,
        ours: Value,
        theirs: Value,
    },
    /// The messages that a subscriber received during a batch.
    Messages {
        source: &'static str,
        ours: Vec<Value>,
        theirs: Vec<Value>,
    },
    /// A key's state after the commands.
    State {
        key: String,
        ours: String,
        theirs: String,
    },
    /// An accepted difference, after which the datasets may diverge.
    Tolerated,
    /// A connection broke.
    Disconnected {
        source: &'static str,
        reason: String,
        log: String,
    },
}

impl Difference {
    /// Returns how many steps of `batch` led to this difference: all, unless it concerns one step's reply.
    pub(super) fn steps_in(&self, batch: &[Step]) -> usize {
        match self {
            Difference::Reply { step, .. } => {
                let found = batch.iter().position(|candidate| candidate == step);
                // A queued step may belong to an earlier batch.
                found.map_or(batch.len(), |index| match batch[index].check {
                    _ if self.was_queued(batch, index) => batch.len(),
                    _ => index + 1,
                })
            }
            _ => batch.len(),
        }
    }

    /// Returns whether an EXEC follows, which would have carried the step's reply.
    fn was_queued(&self, batch: &[Step], index: usize) -> bool {
        batch[index..].iter().any(|step| step.name() == "EXEC")
    }

    /// Returns a key shared by differences that probably have the same cause.
    pub(super) fn signature(&self) -> String {
        match self {
            Difference::Reply { step, ours, theirs } => {
                format!("{}: {} against {}", step.name(), kind(ours), kind(theirs))
            }
            Difference::Messages { source, .. } => (*source).to_owned(),
            Difference::Tolerated => "tolerated".to_owned(),
            Difference::State { ours, theirs, .. } => {
                let first = |text: &str| text.split(' ').next().unwrap_or_default().to_owned();
                format!("state {} {}", first(ours), first(theirs))
            }
            Difference::Disconnected { source, reason, .. } => {
                let first = reason.split(',').next().unwrap_or_default();
                format!("{source}: {first}")
            }
        }
    }
}

fn kind(value: &Value) -> String {
    match value {
        Value::Error(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Integer(_) => "a number".to_owned(),
        Value::Bulk(_) => "a string".to_owned(),
        Value::Array(_) => "an array".to_owned(),
        other => format!("{other:?}")
            .chars()
            .take_while(|c| *c != '(')
            .collect(),
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replies = |values: &[Value]| values.iter().flat_map(lines).collect::<Vec<_>>();
        match self {
            Difference::Reply { step, ours, theirs } => write!(
                f,
                "the replies to {}\n{}",
                truncate(&join(&step.request)),
                side_by_side(&lines(ours), &lines(theirs))
            ),
            Difference::Messages {
                source,
                ours,
                theirs,
            } => write!(
                f,
                "messages received by {source}\n{}",
                side_by_side(&replies(ours), &replies(theirs))
            ),
            Difference::State { key, ours, theirs } => {
                let (ours, theirs) = (truncate(ours), truncate(theirs));
                write!(
                    f,
                    "key {key} afterwards\n  ours:   {ours}\n  theirs: {theirs}\n"
                )
            }
            Difference::Tolerated => write!(f, "tolerated"),
            Difference::Disconnected {
                source,
                reason,
                log,
            } => {
                write!(f, "{source}: {reason}\n{log}\n")
            }
        }
    }
}

fn lines(value: &Value) -> Vec<String> {
    let lines = ReplyText::of(value, Protocol::Resp2).lines();
    lines.iter().map(|line| truncate(line)).collect()
}

/// Formats both texts around the first line that differs.
fn side_by_side(ours: &[String], theirs: &[String]) -> String {
    const BEFORE: usize = 6;
    const SHOWN: usize = 24;
    let same = ours.iter().zip(theirs).take_while(|(a, b)| a == b).count();
    let start = match ours.len().max(theirs.len()) > SHOWN {
        true => same.saturating_sub(BEFORE),
        false => 0,
    };
    let part = |lines: &[String]| {
        let shown = lines.iter().skip(start).take(SHOWN);
        let text: String = shown.map(|line| format!("    {line}\n")).collect();
        match lines.len() > start + SHOWN {
            true => text + "    ...\n",
            false => text,
        }
    };
    let from = match start {
        0 => String::new(),
        _ => format!(", from line {}", start + 1),
    };
    format!("  ours{from}:\n{}  theirs:\n{}", part(ours), part(theirs))
}

/// Truncates long text for display.
pub(super) fn truncate(text: &str) -> String {
    const MAX: usize = 400;
    match text.char_indices().nth(MAX) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], text.len()),
    }
}
