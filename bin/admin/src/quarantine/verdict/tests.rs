//! The tables of "What `apply` restores" in `docs/guides/runbooks/quarantined-writes.md`.

use super::Since::{Forgotten, Restored, Unrelated, Untouched, Written};
use super::Verdict::{Conflict, Equal, Merge, Restore};
use super::*;

const NOW_MS: i64 = 1000;
const ALL_SINCE: [Since; 5] = [Untouched, Written, Restored, Forgotten, Unrelated];
const ALL_FLAGS: [&str; 4] = ["", "--missing", "--unchanged", "--missing --unchanged"];
const ALL_STATES: [&str; 7] = [
    "old",
    "new",
    "new with TTL",
    "expired",
    "series",
    "missing",
    "unknown",
];

fn options(flags: &str) -> Options {
    Options {
        writes: true,
        restores_missing: flags.contains("--missing"),
        restores_unchanged: flags.contains("--unchanged"),
    }
}

/// Any text without a special meaning is a value.
fn state(text: &str) -> State {
    match text {
        "unknown" => State::Unknown,
        "removed" => State::Removed,
        "missing" => State::Missing,
        "expired" => State::of_string(b"old", Some(NOW_MS - 1)),
        "new with TTL" => State::of_string(b"new", Some(NOW_MS + 1)),
        "series" => {
            let mut series = State::of_string(b"samples", None);
            if let State::Present(content) = &mut series {
                content.kind = Kind::TimeSeries;
            }
            series
        }
        value => State::of_string(value.as_bytes(), None),
    }
}

/// A key whose last lost write was a SET or a DEL.
fn key(before: &str, after: &str, current: &str, since: Since) -> (Loss, Current) {
    let loss = Loss {
        before: state(before),
        after: state(after),
        has_other_writes: true,
        is_overwritten: true,
        ..Loss::default()
    };
    let current = Current {
        state: state(current),
        kind: if current == "missing" {
            "none"
        } else {
            "string"
        }
        .to_owned(),
        since,
        were_added: Vec::new(),
    };
    (loss, current)
}

/// A stream whose only lost writes were one XADD for each of `were_added`.
fn stream(current: &str, since: Since, were_added: &[bool]) -> (Loss, Current) {
    let (mut loss, mut key) = key("stream", "longer stream", current, since);
    loss.entries = vec![vec![b"1-0".to_vec()]; were_added.len()];
    loss.has_other_writes = false;
    loss.is_overwritten = false;
    key.were_added = were_added.to_vec();
    if current.contains("stream") {
        key.kind = "stream".to_owned();
    }
    (loss, key)
}

fn judge_group(keys: Vec<(Loss, Current)>, flags: &str) -> Vec<Row> {
    let (group, current): (Vec<_>, Vec<_>) = keys.into_iter().unzip();
    judge(&group, &current, options(flags), NOW_MS)
}

fn judge_one(key: (Loss, Current), flags: &str) -> Row {
    judge_group(vec![key], flags).remove(0)
}

#[test]
fn a_key_that_was_not_written_since_gets_its_quarantined_state() {
    for (after, current, expected) in [
        ("new", "old", Restore),
        ("new", "missing", Restore),
        ("new", "expired", Restore),
        ("new with TTL", "new", Restore),
        ("new", "new with TTL", Restore),
        ("missing", "old", Restore),
        ("expired", "old", Restore),
        ("series", "missing", Restore),
        ("new", "new", Equal),
        ("missing", "missing", Equal),
        ("expired", "missing", Equal),
    ] {
        let row = judge_one(key("old", after, current, Untouched), "");
        assert_eq!(
            (row.verdict, row.reason),
            (expected, None),
            "{after} over {current}"
        );
    }
}

#[test]
fn no_flag_overwrites_a_key_that_was_written_since() {
    for since in [Written, Restored] {
        for flags in ALL_FLAGS {
            for after in ALL_STATES {
                for current in ALL_STATES {
                    let row = judge_one(key("old", after, current, since), flags);
                    assert!(!row.has_work(), "{since:?} {flags}: {row:?}");
                }
            }
            for current in ["old", "other", "missing"] {
                let row = judge_one(key("old", "new", current, since), flags);
                assert_eq!(
                    (row.verdict, row.reason),
                    (Conflict, Some(WRITTEN)),
                    "{row:?}"
                );
            }
        }
    }
}

#[test]
fn without_the_stream_a_key_with_its_earlier_state_needs_a_flag() {
    for (before, current, flags, expected, reason) in [
        ("old", "old", "", Conflict, Some(UNCHANGED)),
        ("old", "old", "--missing", Conflict, Some(UNCHANGED)),
        ("old", "old", "--unchanged", Restore, None),
        ("missing", "missing", "", Conflict, Some(UNCHANGED)),
        ("missing", "missing", "--unchanged", Restore, None),
        ("missing", "missing", "--missing", Restore, None),
        ("old", "other", "--unchanged", Conflict, Some(WRITTEN)),
        (
            "missing",
            "other",
            "--missing --unchanged",
            Conflict,
            Some(WRITTEN),
        ),
        // The earlier state proves that a client has deleted the key.
        (
            "old",
            "missing",
            "--missing --unchanged",
            Conflict,
            Some(WRITTEN),
        ),
        // A client may have deleted the key before it would have expired.
        (
            "expired",
            "missing",
            "--unchanged",
            Conflict,
            Some(UNPROVEN),
        ),
        ("expired", "missing", "--missing", Restore, None),
    ] {
        let row = judge_one(key(before, "new", current, Forgotten), flags);
        assert_eq!(
            (row.verdict, row.reason),
            (expected, reason),
            "{before}, now {current} {flags}"
        );
    }
}

#[test]
fn without_evidence_only_missing_keys_are_restored_and_only_on_request() {
    // The earlier state is no evidence if the slot has moved.
    for (before, since) in [("unknown", Forgotten), ("old", Unrelated)] {
        for (current, flags, expected) in [
            ("old", "", Conflict),
            ("old", "--missing --unchanged", Conflict),
            ("other", "--missing --unchanged", Conflict),
            ("unknown", "--missing --unchanged", Conflict),
            ("missing", "", Conflict),
            ("missing", "--unchanged", Conflict),
            ("missing", "--missing", Restore),
            ("new", "", Equal),
        ] {
            let row = judge_one(key(before, "new", current, since), flags);
            assert_eq!(row.verdict, expected, "{since:?}, now {current} {flags}");
        }
    }
}

#[test]
fn an_equal_counter_is_listed_if_other_increments_may_have_led_to_it() {
    for (since, expected, reason) in [
        (Restored, Equal, None),
        (Written, Conflict, Some(WRITTEN)),
        (Forgotten, Equal, Some(DOUBTFUL)),
        (Unrelated, Equal, Some(DOUBTFUL)),
    ] {
        let (mut counter, current) = key("10", "12", "12", since);
        counter.is_overwritten = false;
        let row = judge_one((counter, current), "");
        assert_eq!((row.verdict, row.reason), (expected, reason), "{since:?}");

        let row = judge_one(key("10", "12", "12", since), "");
        assert_eq!((row.verdict, row.reason), (Equal, None), "SET, {since:?}");
    }
}

#[test]
fn some_keys_are_never_overwritten() {
    for (after, current, reason) in [
        ("new", "series", HAS_RULES),
        ("missing", "series", HAS_RULES),
        ("unknown", "old", UNSAVED),
        ("unknown", "missing", UNSAVED),
        ("new", "unknown", TOO_LARGE),
        ("missing", "unknown", TOO_LARGE),
        ("removed", "old", REMOVED),
    ] {
        let row = judge_one(key("old", after, current, Untouched), "");
        assert_eq!(row.reason, Some(reason), "{after} over {current}");
        for since in ALL_SINCE {
            let row = judge_one(key(current, after, current, since), "--missing --unchanged");
            assert_eq!(row.verdict, Conflict, "{after} over {current}, {since:?}");
        }
    }
}

#[test]
fn a_stream_that_still_exists_gets_each_lost_entry_once() {
    for (current, since, were_added, expected, added) in [
        ("stream", Untouched, [false, false], Restore, 0),
        ("other stream", Written, [false, false], Merge, 2),
        ("other stream", Forgotten, [false, false], Merge, 2),
        ("other stream", Written, [true, false], Merge, 1),
        ("other stream", Written, [true, true], Equal, 0),
        ("missing", Written, [false, false], Conflict, 0),
        ("missing", Unrelated, [false, false], Conflict, 0),
        ("a string", Written, [false, false], Conflict, 0),
    ] {
        let row = judge_one(stream(current, since, &were_added), "");
        assert_eq!(
            (row.verdict, row.added_entries),
            (expected, added),
            "{current}, {since:?}, {were_added:?}"
        );
    }
}

#[test]
fn other_lost_changes_to_a_stream_remain_a_conflict() {
    let (mut loss, current) = stream("other stream", Written, &[false]);
    loss.has_other_writes = true;
    let row = judge_one((loss, current), "");
    assert_eq!((row.verdict, row.added_entries), (Conflict, 1));
}

#[test]
fn keys_of_one_transaction_are_restored_together_or_not_at_all() {
    let untouched = || key("old", "new", "old", Untouched);
    let written = || key("old", "new", "other", Written);
    let busy_stream = || stream("other stream", Written, &[false]);
    let mut acknowledged_stream = busy_stream();
    acknowledged_stream.0.has_other_writes = true;
    for (keys, expected) in [
        ([untouched(), acknowledged_stream], [Conflict, Conflict]),
        ([untouched(), untouched()], [Restore, Restore]),
        (
            [untouched(), key("new", "new", "new", Untouched)],
            [Restore, Equal],
        ),
        ([untouched(), busy_stream()], [Restore, Merge]),
        ([untouched(), written()], [Conflict, Conflict]),
        ([written(), untouched()], [Conflict, Conflict]),
        ([busy_stream(), written()], [Conflict, Conflict]),
        (
            [untouched(), key("old", "unknown", "old", Untouched)],
            [Conflict, Conflict],
        ),
        (
            [untouched(), key("old", "new", "new", Written)],
            [Conflict, Equal],
        ),
    ] {
        let rows = judge_group(keys.into(), "");
        let verdicts = Vec::from_iter(rows.iter().map(|it| it.verdict));
        assert_eq!(verdicts, expected, "{rows:?}");
        assert_eq!(
            rows.iter().any(Row::has_work),
            !expected.contains(&Conflict),
            "{rows:?}"
        );
    }
}

#[test]
fn nothing_of_a_killed_script_is_restored() {
    let mut keys = vec![
        key("old", "new", "old", Untouched),
        stream("other stream", Written, &[false]),
    ];
    keys[0].0.is_aborted = true;
    for row in judge_group(keys, "--missing --unchanged") {
        assert_eq!((row.reason, row.has_work()), (Some(ABORTED), false));
    }
}
