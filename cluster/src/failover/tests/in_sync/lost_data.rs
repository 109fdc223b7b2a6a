//! A primary that has restarted without its data.
//!
//! `finish_loading(false)` reports incomplete data; `publish_as(false)` delivers a topology that may be stale.

use super::*;

#[test]
fn keeps_replicas_in_sync_set() {
    let mut fixture = Fixture::durable();
    // It is killed and its files are gone, so no replica syncs from it.
    fixture.restart(fixture.settings);
    fixture.publish();
    fixture.is_linked = [false; 3];
    fixture.run(5000);
    assert_eq!(fixture.proposed, [], "the primary is still loading");
    fixture.finish_loading(false);
    fixture.run(5000);
    assert_eq!(fixture.proposed, []);
    assert_eq!(fixture.in_sync(), [1, 2], "the replicas stay promotable");
}

#[test]
fn does_not_accept_data_loss_during_log_replay() {
    let mut fixture = Fixture::durable();
    let latest = fixture.topology.clone();
    // It replays its log from when it was a single-node cluster.
    let alone = ClusterShape {
        shards: vec![1],
        witnesses: 0,
        policy: TwoNodePolicy::PrimarySurvives,
    };
    fixture.topology = build_topology(&alone).0;
    fixture.restart(fixture.settings);
    fixture.finish_loading(false);
    fixture.publish_as(false);
    fixture.topology = latest;
    fixture.publish_as(false);
    fixture.publish();
    assert!(!fixture.failover.primary.is_data_accepted());
    assert!(!fixture.failover.primary.can_claim());
}

#[test]
fn accepts_data_loss_only_after_fresh_pongs() {
    let mut fixture = Fixture::durable();
    fixture.restart(fixture.settings);
    fixture.finish_loading(false);
    fixture.publish();
    let report = Report {
        seq: seq(7),
        data: fixture.failover.local.data(),
        suspects: Vec::new(),
    };
    let receive = |fixture: &mut Fixture, message: Message| {
        for replica in [1, 2] {
            let (from, message) = (node(replica), message.clone());
            fixture.handle(Event::Received { from, message });
        }
        fixture.failover.primary.is_data_accepted()
    };
    // A delayed ping from before the restart.
    let late = Ping {
        report: report.clone(),
        claim: None,
    };
    assert!(!receive(&mut fixture, Message::Ping(late)));
    let ping_seq = fixture.failover.local.seq();
    let before = pong(
        SeqNo {
            number: 0,
            ..ping_seq
        },
        report.clone(),
    );
    assert!(
        !receive(&mut fixture, before),
        "the ping predates the primary role"
    );
    assert!(receive(&mut fixture, pong(ping_seq, report)));
}
