//! The steps of a full resync.

use almandine_catalog::params::DisklessLoad;
use almandine_cluster::dataset::Source;
use almandine_cluster::topology::{Change, MirrorState};
use almandine_link::replacement::LocalStep::*;
use almandine_link::replacement::Step::{Flush, FlushIfEmpty, LoadFromSocket, Local, Validate};
use almandine_link::replacement::{Facts, Outcome, Replacement, Step, optional_turn};

use crate::script::node_id;
use crate::standby::deployment;

const MODES: [DisklessLoad; 5] = [
    DisklessLoad::Disabled,
    DisklessLoad::OnEmptyDb,
    DisklessLoad::SwapDb,
    DisklessLoad::FlushBeforeLoad,
    DisklessLoad::FlushDb,
];
const SOURCES: [Source; 5] = [
    Source::Member,
    Source::Standalone,
    Source::External,
    Source::Site(MirrorState::Synced),
    Source::Foreign(MirrorState::Synced),
];

fn all_facts() -> impl Iterator<Item = Facts> {
    (0..5 * 5 * 16).map(|number: usize| Facts {
        mode: MODES[number / 80],
        source: SOURCES[number / 16 % 5],
        is_durable_copy: number & 1 != 0,
        is_empty: number & 2 != 0,
        uses_tier: number & 4 != 0,
        is_healing: number & 8 != 0,
    })
}

#[test]
fn data_is_dropped_early_only_on_request_and_never_by_a_standby_or_a_durable_copy() {
    for facts in all_facts() {
        let is_standby = matches!(facts.source, Source::Site(_) | Source::Foreign(_));
        let is_durable = facts.source == Source::Member && facts.is_durable_copy;
        let wants_flush = matches!(
            facts.mode,
            DisklessLoad::FlushBeforeLoad | DisklessLoad::FlushDb
        );
        let step = Step::first(facts);
        let may_flush = wants_flush && !is_standby && !is_durable && !facts.is_healing;
        assert_eq!(step == Flush, may_flush, "{facts:?}");
        assert_eq!(
            step == FlushIfEmpty,
            facts.mode == DisklessLoad::OnEmptyDb && !is_durable,
            "{facts:?}"
        );
        // Otherwise two datasets would be in memory.
        if !facts.is_empty {
            assert_eq!(
                step == LoadFromSocket,
                facts.mode == DisklessLoad::SwapDb && !facts.uses_tier,
                "{facts:?}"
            );
        } else if facts.mode == DisklessLoad::Disabled {
            assert_eq!(step, LoadFromSocket);
        }
    }
}

fn steps_after(mut step: Step, failing: Option<Step>) -> Vec<Step> {
    let (mut machine, mut steps) = (Replacement::default(), Vec::new());
    let outcome = |step| {
        if Some(step) == failing {
            Outcome::Failed
        } else {
            Outcome::Done
        }
    };
    while let Some(next) = machine.after(step, outcome(step)) {
        steps.push(next);
        step = next;
    }
    steps
}

#[test]
fn the_dataset_stays_until_the_snapshot_is_valid() {
    assert_eq!(steps_after(Validate, Some(Validate)), []);
    assert_eq!(
        Replacement::default().after(FlushIfEmpty, Outcome::Kept),
        Some(Validate)
    );
}

#[test]
fn a_snapshot_that_has_arrived_is_installed_by_steps_that_outlive_the_link() {
    let steps = [
        Record,
        Discard,
        LoadFile,
        Suspend,
        Install,
        DisconnectReplicas,
        ReplaceFiles,
    ];
    assert_eq!(steps_after(Validate, None), steps.map(Local));
}

#[test]
fn the_replication_id_is_recorded_before_the_files_change_and_replicas_leave_once_the_data_has() {
    for first in [Flush, FlushIfEmpty, LoadFromSocket, Validate] {
        let steps = steps_after(first, None);
        let at = |step| steps.iter().position(|&it| it == Local(step)).unwrap();
        assert!(at(Record) < at(Suspend), "{steps:?}");
        assert_eq!(at(DisconnectReplicas), at(Install) + 1, "{steps:?}");
    }
}

#[test]
fn a_failure_ends_the_suspension_and_cancels_a_discard() {
    let install = Some(Local(Install));
    assert_eq!(
        steps_after(LoadFromSocket, install),
        [Record, Suspend, Install, Resume].map(Local)
    );
    assert!(steps_after(Validate, install).ends_with(&[Install, Resume, Cancel].map(Local)));
    assert_eq!(
        steps_after(Flush, Some(LoadFromSocket)),
        [LoadFromSocket, Local(Cancel)]
    );
    assert_eq!(
        Replacement::default().after(Local(Install), Outcome::ShuttingDown),
        None
    );
}

#[test]
fn a_node_that_leaves_its_shard_during_the_load_installs_nothing() {
    // The engine refuses the steps of a link whose role has ended.
    assert_eq!(
        steps_after(Validate, Some(Local(Discard))),
        [Record, Discard].map(Local)
    );
    assert!(!steps_after(Validate, Some(Local(Install))).contains(&Local(ReplaceFiles)));
}

#[test]
fn replicas_take_turns_for_a_resync_that_is_not_urgent() {
    let mut topology = deployment(&[1, 2, 3]);
    for node in [2, 3].map(node_id) {
        let primary = node_id(1);
        topology
            .apply(&Change::Replicate { node, primary })
            .unwrap();
    }
    let turn = |number, is_linked| optional_turn(&topology, node_id(number), 1, |_| is_linked);
    assert_eq!([turn(2, true), turn(3, true)], [Some(0), Some(1)]);
    assert_eq!([turn(2, false), turn(3, false), turn(1, true)], [None; 3]);
}
