//! Decides, without I/O, which keys `quarantine apply` overwrites.

#[cfg(test)]
mod tests;

use almandine_storage::Kind;
use serde::Serialize;

use super::evidence::Since;
use super::losses::Loss;
use super::state::State;
use crate::output;

const WRITTEN: &str = "a client has written it since";
const UNPROVEN: &str = "a client may have written it since";
const UNCHANGED: &str = "a client may have written its earlier value again; see --unchanged";
const DOUBTFUL: &str = "it was restored earlier, or clients have reached the same value";
const UNSAVED: &str = "its quarantined state is unknown";
const ABORTED: &str = "a script that wrote it was killed halfway";
const REMOVED: &str = "the lost primary may have expired, evicted or migrated it";
const TOO_LARGE: &str = "its current value is too large to be compared";
const HAS_RULES: &str = "replacing a time series would drop its rules";
const SPANS_SLOTS: &str = "it was written together with a key of another slot";
const LINKED: &str = "it was written together with a key that has a conflict";

#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) writes: bool,
    pub(super) restores_missing: bool,
    pub(super) restores_unchanged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Restore,
    /// The lost entries are added to the stream as it is now.
    Merge,
    Equal,
    Conflict,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    db: usize,
    key: String,
    quarantined: String,
    current: String,
    pub(super) verdict: Verdict,
    pub(super) reason: Option<&'static str>,
    pub(super) added_entries: u64,
}

impl Row {
    fn new(loss: &Loss, current: &State, verdict: Verdict, reason: Option<&'static str>) -> Row {
        Row {
            db: loss.key.0,
            key: output::word(&loss.key.1),
            quarantined: loss.after.to_string(),
            current: current.to_string(),
            verdict,
            reason,
            added_entries: 0,
        }
    }

    fn conflict(loss: &Loss, current: &State, reason: &'static str) -> Row {
        Row::new(loss, current, Verdict::Conflict, Some(reason))
    }

    /// Describes a key of a group that no transaction could write in a cluster.
    pub(super) fn across_slots(loss: &Loss) -> Row {
        Row::conflict(loss, &State::Unknown, SPANS_SLOTS)
    }

    pub(super) fn has_work(&self) -> bool {
        self.verdict == Verdict::Restore || self.added_entries > 0
    }

    pub(super) fn cells(&self) -> Vec<String> {
        let mut actions = Vec::from_iter(
            (self.added_entries > 0).then(|| format!("add {} to the stream", self.added_entries)),
        );
        actions.extend(match self.verdict {
            Verdict::Restore => Some("restore".to_owned()),
            Verdict::Equal => Some(
                self.reason
                    .map_or("none".to_owned(), |it| format!("none: {it}")),
            ),
            Verdict::Conflict => self.reason.map(|it| format!("conflict: {it}")),
            Verdict::Merge => None,
        });
        let [key, quarantined, current] =
            [&self.key, &self.quarantined, &self.current].map(String::clone);
        vec![
            self.db.to_string(),
            key,
            quarantined,
            current,
            actions.join("; "),
        ]
    }
}

/// A key as the active site has it.
pub(super) struct Current {
    pub(super) state: State,
    /// The reply to TYPE, which is known even if the value is too large to be read.
    pub(super) kind: String,
    /// Covers every write that `state` shows.
    pub(super) since: Since,
    /// For each lost entry, whether an earlier run has added it.
    pub(super) were_added: Vec<bool>,
}

/// The verdict on a key, before the others of its group are considered.
struct Proposal {
    row: Row,
    /// Whether restoring the other keys would apply only a part of a transaction.
    blocks_group: bool,
}

/// Returns a row for each key of a group. `current` is in the same order.
pub(super) fn judge(
    group: &[Loss],
    current: &[Current],
    options: Options,
    now_ms: i64,
) -> Vec<Row> {
    let keys = group.iter().zip(current);
    if group.iter().any(|loss| loss.is_aborted) {
        return keys
            .map(|(loss, it)| Row::conflict(loss, &it.state, ABORTED))
            .collect();
    }
    let proposals = Vec::from_iter(keys.map(|(loss, it)| propose(loss, it, options, now_ms)));
    let blockers = proposals.iter().filter(|it| it.blocks_group).count();
    let workers = proposals.iter().filter(|it| it.row.has_work()).count();
    let mut rows = Vec::new();
    for Proposal {
        mut row,
        blocks_group,
    } in proposals
    {
        let other_blockers = blockers - usize::from(blocks_group);
        if other_blockers > 0 && row.has_work() {
            row.verdict = Verdict::Conflict;
            row.reason = Some(LINKED);
            row.added_entries = 0;
        } else if blocks_group && workers > 1 {
            // This stream holds back the other keys, so its entries alone would be a part of a transaction.
            row.added_entries = 0;
        }
        rows.push(row);
    }
    rows
}

fn propose(loss: &Loss, current: &Current, options: Options, now_ms: i64) -> Proposal {
    let obstacle = obstacle(loss, current, options, now_ms);
    let mut row = judge_key(loss, current, obstacle, now_ms);
    // A client's write blocks the group even if it has left the quarantined value.
    let mut blocks_group = row.verdict == Verdict::Conflict || obstacle == Some(WRITTEN);
    // XADD would bring back a stream that a client has deleted.
    let takes_entries = current.kind == "stream" || (current.kind == "none" && obstacle.is_none());
    let has_entries = !loss.entries.is_empty() && !loss.after.is_missing(now_ms);
    if row.verdict == Verdict::Conflict && takes_entries && has_entries {
        row.added_entries = current.were_added.iter().filter(|it| !**it).count() as u64;
        if !loss.has_other_writes {
            // The entries are all that was lost, so adding them settles the conflict.
            row.verdict = if row.added_entries > 0 {
                Verdict::Merge
            } else {
                Verdict::Equal
            };
            row.reason = None;
            blocks_group = false;
        }
    }
    Proposal { row, blocks_group }
}

/// Returns why replacing the key could undo a client's write, if it could.
fn obstacle(loss: &Loss, current: &Current, options: Options, now_ms: i64) -> Option<&'static str> {
    let is_accepted = options.restores_missing && current.state.is_missing(now_ms);
    // A key that has expired since does not show whether a client had deleted it before.
    let is_comparable =
        loss.before.is_known() && !loss.before.has_expired(now_ms) && current.state.is_known();
    match current.since {
        Since::Untouched => None,
        Since::Written | Since::Restored => Some(WRITTEN),
        Since::Forgotten if is_comparable => {
            if !loss.before.equals(&current.state, now_ms) {
                Some(WRITTEN)
            } else if options.restores_unchanged || is_accepted {
                None
            } else {
                Some(UNCHANGED)
            }
        }
        Since::Forgotten | Since::Unrelated => (!is_accepted).then_some(UNPROVEN),
    }
}

fn judge_key(loss: &Loss, current: &Current, obstacle: Option<&'static str>, now_ms: i64) -> Row {
    let state = &current.state;
    let is_gone = matches!(loss.after, State::Removed) && state.is_missing(now_ms);
    // Equal counters do not prove that the lost increments have been applied.
    let may_be_coincidence = !loss.is_overwritten && !state.is_missing(now_ms);
    let is_coincidence = may_be_coincidence && current.since == Since::Written;
    if is_gone || (loss.after.equals(state, now_ms) && !is_coincidence) {
        let is_doubtful = may_be_coincidence
            && matches!(current.since, Since::Forgotten | Since::Unrelated)
            && !loss.before.equals(state, now_ms);
        return Row::new(loss, state, Verdict::Equal, is_doubtful.then_some(DOUBTFUL));
    }
    match obstacle.or_else(|| limitation(loss, state, now_ms)) {
        Some(reason) => Row::conflict(loss, state, reason),
        None => Row::new(loss, state, Verdict::Restore, None),
    }
}

/// Returns why the key cannot be replaced even if no client has written it.
fn limitation(loss: &Loss, current: &State, now_ms: i64) -> Option<&'static str> {
    let kind = current.content(now_ms).map(|it| it.kind);
    if matches!(loss.after, State::Removed) {
        Some(REMOVED)
    } else if !loss.after.is_known() {
        Some(UNSAVED)
    } else if !current.is_known() {
        Some(TOO_LARGE)
    } else if kind == Some(Kind::TimeSeries) {
        Some(HAS_RULES)
    } else {
        None
    }
}
