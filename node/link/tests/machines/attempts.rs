//! The way to PSYNC, for each kind of source.

use almandine_cluster::dataset::{Divergence, Source};
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::topology::MirrorState::{Refusing, Synced, Syncing};
use almandine_link::attempt::{Attempt, Comparison, Effect, Event, Preserved, PsyncReply};

const SUFFIX: Divergence = Divergence::Suffix { from: 4 };
const PRESERVED: Preserved = Preserved { offset: 9 };

fn attempt(
    source: Source,
    reported: Divergence,
    is_requested: bool,
) -> impl FnMut(Event) -> Effect {
    let facts = Comparison {
        source,
        history: History::new(Id::new(1)),
        end: 9,
        reported: Some(reported),
        source_history: None,
        is_requested,
        settled: 4,
        reused_id: None,
    };
    let mut attempt = Attempt::default();
    move |event| attempt.step(event, &facts)
}

#[test]
fn a_member_quarantines_and_tries_to_rewind_before_psync() {
    let mut step = attempt(Source::Member, SUFFIX, false);
    assert_eq!(step(Event::Compared), Effect::Quarantine(SUFFIX));
    assert_eq!(
        step(Event::Preserved(PRESERVED)),
        Effect::PrepareHealing(true)
    );
    assert_eq!(
        step(Event::HealingPrepared(false)),
        Effect::Rewind(PRESERVED, 4)
    );
    assert_eq!(step(Event::NotRewound), Effect::Psync);
}

#[test]
fn a_standalone_node_quarantines_once_a_full_resync_is_certain_unless_an_operator_wants_it() {
    for (is_requested, saved) in [(false, SUFFIX), (true, Divergence::None)] {
        let mut step = attempt(Source::Standalone, SUFFIX, is_requested);
        assert_eq!(step(Event::Compared), Effect::PrepareHealing(false));
        assert_eq!(step(Event::HealingPrepared(false)), Effect::Psync);
        let reply = PsyncReply::FullResync(Id::new(2), 20);
        assert_eq!(step(Event::Replied(reply)), Effect::CheckMismatch);
        assert_eq!(step(Event::NoMismatch), Effect::Quarantine(saved));
        let last = step(Event::Preserved(PRESERVED));
        assert!(matches!(last, Effect::FullResync(PRESERVED, _, 20)));
    }
}

#[test]
fn a_source_with_older_or_unrelated_data_is_refused_unless_an_operator_has_named_it() {
    let older = Divergence::Suffix { from: 3 };
    // Whether each of the divergences is refused.
    for (source, is_requested, expected) in [
        (Source::Member, false, [false, false, false]),
        (Source::External, false, [true, true, true]),
        (Source::External, true, [false, false, false]),
        (Source::Site(Syncing), false, [false, false, false]),
        (Source::Site(Synced), false, [false, true, true]),
        (Source::Site(Refusing), true, [false, true, true]),
        (Source::Foreign(Synced), false, [false, true, true]),
    ] {
        for (lost, is_refused) in [SUFFIX, older, Divergence::Dataset]
            .into_iter()
            .zip(expected)
        {
            let mut step = attempt(source, lost, is_requested);
            if is_refused {
                assert_eq!(step(Event::Compared), Effect::Inspect(lost), "{source:?}");
                assert_eq!(step(Event::Inspected(lost, true)), Effect::Refuse(lost));
                assert_eq!(
                    step(Event::Inspected(lost, false)),
                    Effect::Quarantine(lost)
                );
            } else {
                assert_eq!(
                    step(Event::Compared),
                    Effect::Quarantine(lost),
                    "{source:?}"
                );
            }
        }
    }
}

#[test]
fn a_refused_source_that_has_kept_its_id_stays_refused_when_its_stream_is_as_long_again() {
    for (id, expected) in [
        (1, Effect::Inspect(Divergence::Dataset)),
        (2, Effect::Quarantine(Divergence::None)),
    ] {
        let facts = Comparison {
            source: Source::Site(Refusing),
            history: History::new(Id::new(1)),
            end: 9,
            reported: Some(Divergence::None),
            source_history: Some(History::new(Id::new(id))),
            is_requested: false,
            settled: 9,
            reused_id: None,
        };
        assert_eq!(Attempt::default().step(Event::Compared, &facts), expected);
    }
}

#[test]
fn a_stream_that_has_shrunk_under_its_id_is_refused_despite_consent_and_so_are_its_descendants() {
    let [reused, restarted, reset] = [1, 2, 3].map(Id::new);
    let descendant = History::restore(restarted, vec![(reused, 20)]);
    let refusal = || Effect::RefuseId(reused);
    for (theirs, reported, reused_id, expected) in [
        (History::new(reused), SUFFIX, None, refusal()),
        (
            History::new(reused),
            Divergence::None,
            Some(reused),
            refusal(),
        ),
        (descendant, Divergence::None, Some(reused), refusal()),
        (
            History::new(reset),
            Divergence::Dataset,
            Some(reused),
            Effect::Quarantine(Divergence::Dataset),
        ),
    ] {
        let facts = Comparison {
            source: Source::Foreign(Syncing),
            history: History::new(reused),
            end: 9,
            reported: Some(reported),
            source_history: Some(theirs),
            is_requested: false,
            settled: 0,
            reused_id,
        };
        assert_eq!(Attempt::default().step(Event::Compared, &facts), expected);
    }
}
