//! A primary that has restarted without its data.

use super::*;

#[test]
fn a_primary_that_has_lost_its_data_lets_nobody_go_who_has_it() {
    let mut stage = Stage::durable();
    // It is killed and its files are gone, so no replica syncs from it.
    stage.start_again(stage.settings);
    stage.publish();
    stage.is_linked = [false; 3];
    stage.run(5000);
    assert_eq!(stage.proposed, [], "it reads its files");
    stage.own(false);
    stage.run(5000);
    assert_eq!(stage.proposed, []);
    assert_eq!(stage.in_sync(), [1, 2], "one of them may follow it");
}

#[test]
fn a_primary_that_has_lost_its_data_is_not_alone_because_it_does_not_know_of_others_yet() {
    let mut stage = Stage::durable();
    let latest = stage.topology.clone();
    // It replays its log from when it was a single-node cluster.
    let alone = Plan {
        shards: vec![1],
        witnesses: 0,
        policy: TwoNodePolicy::PrimarySurvives,
    };
    stage.topology = found(&alone).0;
    stage.start_again(stage.settings);
    stage.own(false);
    stage.publish_as(false);
    stage.topology = latest;
    stage.publish_as(false);
    stage.publish();
    assert!(!stage.failover.has_all_there_is());
    assert!(!stage.failover.is_fit_to_lead());
}

#[test]
fn a_primary_that_has_lost_its_data_goes_on_by_what_others_answer_not_by_what_they_said_long_ago() {
    let mut stage = Stage::durable();
    stage.start_again(stage.settings);
    stage.own(false);
    stage.publish();
    let report = Report {
        beat: beat(7),
        own: stage.failover.own,
        suspects: Vec::new(),
    };
    let hear = |stage: &mut Stage, message: Message| {
        for replica in [1, 2] {
            let (from, message) = (node(replica), message.clone());
            stage.tell(Event::Received { from, message });
        }
        stage.failover.has_all_there_is()
    };
    // A delayed ping from before the restart.
    let late = Ping {
        report: report.clone(),
        claim: None,
    };
    assert!(!hear(&mut stage, Message::Ping(late)));
    let asked = stage.failover.beat;
    let before = pong(Beat { number: 0, ..asked }, report.clone());
    assert!(!hear(&mut stage, before), "it did not lead then");
    assert!(hear(&mut stage, pong(asked, report)));
}
