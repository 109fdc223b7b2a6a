//! The choice of the successor of a primary that cannot serve.

use super::defaults::SYNCED;
use super::*;

/// Advances one tick of an impaired primary. Returns the replicas that it has asked to take over.
fn stall(fixture: &mut Fixture) -> Vec<NodeId> {
    fixture.now += 25;
    fixture.handle(Event::Tick);
    let observed = Event::Observed(HealthSample {
        impairment: Some(Impairment::Isolated),
        ..SYNCED
    });
    let effects = fixture.failover.handle(fixture.clock(), observed);
    let recipient = |effect| match effect {
        Effect::Send {
            to,
            message: Message::StepDown(_),
        } => Some(to),
        _ => None,
    };
    effects.into_iter().filter_map(recipient).collect()
}

fn report(fixture: &mut Fixture, number: usize, offset: u64) {
    let epoch = fixture.topology.shards()[&shard(0)].epoch;
    let report = Report {
        seq: seq(fixture.now),
        data: Some(DataState {
            position: Position { epoch, offset },
            is_linked: true,
            ..data_state(true)
        }),
        suspects: Vec::new(),
    };
    let (from, message) = (node(number), pong(fixture.failover.local.seq(), report));
    fixture.handle(Event::Received { from, message });
}

#[test]
fn an_async_primary_chooses_by_the_offsets_that_follow_the_end_of_its_lease() {
    let mut fixture = Fixture::new(Settings::default());
    fixture.settle();
    while fixture.failover.primary.can_claim() {
        assert!(fixture.now < 20_000, "the primary keeps its lease");
        report(&mut fixture, 1, 100);
        report(&mut fixture, 2, 100);
        assert_eq!(stall(&mut fixture), []);
    }
    report(&mut fixture, 1, 100);
    assert_eq!(stall(&mut fixture), [], "node 2 may have more");
    report(&mut fixture, 2, 200);
    assert_eq!(stall(&mut fixture), [node(2)]);
}
