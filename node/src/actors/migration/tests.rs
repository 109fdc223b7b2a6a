//! Tests of the source's and the target's state machines.

use std::time::{Duration, Instant};

use almandine_cluster::id::MigrationId;
use almandine_cluster::topology::{Attempt, Confirmed};
use almandine_engine::execution::cluster::slot_transfer::{Checkpoint, Chunk, ExportStage};

use super::source_machine::{Effect, Event, Source};
use super::target_machine::{Effect as TargetEffect, Event as TargetEvent, Target};
use super::wire::Message;

/// Runs a source against a target that replies to each `Confirm` after `latency`. A reply is `y` (confirmed) or `n`.
/// Returns the steps that follow the initial copy.
fn run_source(latency: Duration, keeps_saving: bool, replies: &str) -> String {
    let attempt = Attempt {
        id: MigrationId::new([7; 20]),
        number: 1,
    };
    let replies = replies.chars().map(|reply| match reply {
        'y' => Message::Confirmed(Confirmed::AllReplicas),
        _ => Message::NotYet,
    });
    let mut replies = [Message::NotYet, Message::Ready].into_iter().chain(replies);
    let mut source = Source::new(attempt);
    let mut now = Instant::now();
    let mut event = Event::Done;
    let mut trace = String::new();
    while let Ok(effects) = source.step(now, event) {
        event = Event::Done;
        for effect in effects {
            trace += match effect {
                Effect::Send(Message::Confirm(Checkpoint::Keys)) => "keys ",
                Effect::Send(Message::Confirm(Checkpoint::Final)) => "final ",
                Effect::Send(Message::SaveAgain) => "again ",
                Effect::Export(ExportStage::Paused) => "pause ",
                Effect::Export(ExportStage::Committing) => "commit ",
                Effect::Finish(_) => return trace + "finish",
                _ => "",
            };
            event = match effect {
                Effect::Receive => {
                    now += latency;
                    Event::Received(replies.next().unwrap())
                }
                Effect::Export(_) => Event::Exported(Chunk {
                    bytes: vec![0],
                    is_complete: true,
                }),
                Effect::ReadSnapshotTime => Event::SnapshotTime(keeps_saving.then_some(now)),
                _ => Event::Done,
            };
        }
    }
    trace + "error"
}

#[test]
fn source_pauses_and_commits_only_after_confirmations() {
    let run = |replies| run_source(Duration::ZERO, false, replies);
    assert_eq!(run("nnyy"), "keys keys keys pause final commit finish");
    assert_eq!(run("yn"), "keys pause final error");
}

#[test]
fn source_repeats_the_save_twice_at_most() {
    assert_eq!(
        run_source(Duration::ZERO, true, "yyyy"),
        "keys again keys again keys pause final commit finish"
    );
}

#[test]
fn source_limits_slow_passes_and_the_wait_for_a_save() {
    let latency = Duration::from_secs(1800);
    let run = |replies| run_source(latency, false, replies);
    assert_eq!(
        run("yyyyyyyyy"),
        "keys ".repeat(8) + "pause final commit finish"
    );
    assert_eq!(run("nnn"), "keys keys keys error");
}

#[track_caller]
fn expect(target: &mut Target, event: TargetEvent, effects: &str) {
    assert_eq!(format!("{:?}", target.step(event).unwrap()), effects);
}

fn prepared_target() -> Target {
    let mut target = Target::default();
    expect(&mut target, TargetEvent::Done, "[Prepare]");
    expect(&mut target, TargetEvent::Prepared(false), "[Send(NotYet)]");
    expect(&mut target, TargetEvent::Done, "[Prepare]");
    expect(
        &mut target,
        TargetEvent::Prepared(true),
        "[RecordStart, Send(Ready), Receive]",
    );
    target
}

fn commands(bytes: &[u8]) -> TargetEvent {
    TargetEvent::Received(Message::Commands(bytes.to_vec()))
}

fn confirm(checkpoint: Checkpoint) -> TargetEvent {
    TargetEvent::Received(Message::Confirm(checkpoint))
}

#[test]
fn target_confirms_only_keys_that_are_replicated_and_saved() {
    let target = &mut prepared_target();
    let all = Some(Confirmed::AllReplicas);
    for (replicated, is_saved, reply) in [
        (None, true, "NotYet"),
        (all, false, "NotYet"),
        (all, true, "Confirmed(AllReplicas)"),
    ] {
        expect(target, confirm(Checkpoint::Keys), "[CheckKeys]");
        expect(target, TargetEvent::Replicated(replicated), "[CheckSave]");
        expect(
            target,
            TargetEvent::Saved(is_saved),
            &format!("[Send({reply}), Receive]"),
        );
    }
    expect(
        target,
        TargetEvent::Received(Message::SaveAgain),
        "[ForgetSave]",
    );
    expect(target, TargetEvent::Done, "[Receive]");
    expect(target, confirm(Checkpoint::Final), "[AwaitChanges]");
    expect(
        target,
        TargetEvent::Replicated(all),
        "[Send(Confirmed(AllReplicas)), Finish]",
    );
}

#[test]
fn target_joins_split_requests_and_does_not_finish_within_one() {
    let target = &mut prepared_target();
    expect(target, commands(b"*1\r\n$4\r\nPI"), "[Receive]");
    let effects = target.step(commands(b"NG\r\n*1\r\n")).unwrap();
    assert!(
        matches!(&effects[..], [TargetEffect::Apply(bytes, _)] if bytes == b"*1\r\n$4\r\nPING\r\n")
    );
    expect(target, TargetEvent::Done, "[Receive]");
    assert!(target.step(confirm(Checkpoint::Final)).is_err());
}

#[test]
#[should_panic(expected = "Preparing")]
fn target_cannot_import_before_the_slots_are_empty() {
    let _ = Target::default().step(commands(b"*1\r\n$4\r\nPING\r\n"));
}
