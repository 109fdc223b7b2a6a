//! Two Almandine sites of one node each: which of them wins, and what the standby then claims.

use almandine_catalog::OwnedRequest;
use almandine_cluster::site::{Marker, Report, SiteStatus};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{
    Change, Claim, PeerKind, SiteCause, SiteChange, SiteRole, Topology,
};
use almandine_cluster::view::EndpointType;
use almandine_link::mirror::{Effect, Mirror, Progress, Situation};
use almandine_storage::Rng;

use crate::script::{node_id, slot_of};
use crate::standby::{deployment, follow, shard_id};

fn apply(topology: &mut Topology, change: SiteChange) {
    topology.apply(&topology.site_entry(change, 1)).unwrap();
}

fn tell(sites: &mut [Topology; 2], from: usize) {
    let mut report = Report::of(&sites[from], EndpointType::Ip, true);
    report.is_current = true;
    let to = &mut sites[1 - from];
    assert_eq!(report.check(to, true), Ok(()));
    if let Some(change) = report.reaction(to) {
        apply(to, change);
    }
}

/// The second site is a complete copy of the first.
fn paired() -> [Topology; 2] {
    let mut sites = [1, 2].map(|number| deployment(&[number]));
    let (node, slots) = (node_id(1), SlotSet::full());
    sites[0]
        .apply(&Change::AddSlots {
            node,
            slots: slots.clone(),
        })
        .unwrap();
    apply(&mut sites[1], follow());
    for from in [1, 0] {
        tell(&mut sites, from);
    }
    for (site, [shard, peer]) in sites
        .iter_mut()
        .zip([[1, 2], [2, 1]].map(|it| it.map(shard_id)))
    {
        apply(site, SiteChange::Pair { shard, peer });
    }
    let (node, claim) = (node_id(2), Claim { version: 1, slots });
    apply(&mut sites[1], SiteChange::Claim { node, claim });
    sites
}

/// What CLUSTER STANDBY PROMOTE FORCE proposes.
fn promote(site: &mut Topology, now_ms: u64) {
    if site.standby().is_some() {
        apply(site, SiteChange::Promote { is_forced: true });
    }
    let dated = site.site().unwrap().date_promotion(site.cluster, now_ms);
    apply(site, dated.unwrap());
}

fn active(sites: &mut [Topology; 2]) -> Vec<usize> {
    for from in [0, 1, 0] {
        tell(sites, from);
    }
    Vec::from_iter((0..2).filter(|&at| sites[at].standby().is_none()))
}

#[test]
fn the_latest_promotion_wins_whatever_the_sites_have_learned_of_the_earlier_ones() {
    for seed in 0..300 {
        let (mut rng, mut sites, mut latest) = (Rng::new(seed), paired(), 0);
        for step in 1..10 {
            match (rng.below(3), rng.below(2)) {
                (0, from) => tell(&mut sites, from),
                (_, site) => {
                    promote(&mut sites[site], 1000 * step);
                    latest = site;
                }
            }
        }
        assert_eq!(active(&mut sites), [latest], "seed {seed}");
    }
}

#[test]
fn a_slow_clock_does_not_undo_a_promotion_and_equal_clocks_leave_one_active_site() {
    let mut sites = paired();
    promote(&mut sites[1], 9000);
    assert_eq!(active(&mut sites), [1]);
    promote(&mut sites[0], 5);
    assert_eq!(active(&mut sites), [0]);
    for site in [0, 1] {
        promote(&mut sites[site], 20_000);
    }
    assert_eq!(active(&mut sites).len(), 1);
}

#[test]
fn a_site_that_cannot_log_in_yields_to_a_higher_epoch_alone() {
    let mut sites = paired();
    assert_eq!(sites[0].site().unwrap().yield_to(1), None);
    promote(&mut sites[1], 9000);
    let change = sites[0]
        .site()
        .unwrap()
        .yield_to(sites[1].site().unwrap().epoch);
    apply(&mut sites[0], change.unwrap());
    assert!(sites[0].is_mirror(shard_id(1)));
    assert_eq!(active(&mut sites), [1]);
    // It is no complete copy yet, so it gives up the writes that the promoted site lacks.
    assert_eq!(
        SiteStatus::default().settled_offset(&sites[0], shard_id(1), 77),
        0
    );
}

fn step(mirror: &mut Mirror, topology: &Topology, stored_offset: u64) -> (Progress, Vec<Effect>) {
    let situation = Situation {
        topology,
        status: &SiteStatus::default(),
        now_ms: 1,
        timeout_ms: 1000,
        offset: 50,
        stored_offset,
        is_handing_over: false,
        consumed: 0,
        buffered: &[],
    };
    let mut effects = Vec::new();
    (mirror.step(&situation, &mut effects), effects)
}

fn receive_marker(standby: &Topology, site_epoch: u64, claim: Claim) -> Mirror {
    let marker = Marker {
        site_epoch,
        claim,
        has_open_slots: false,
    };
    let request = OwnedRequest::new([&b"PING"[..], &marker.encode()].into_iter());
    let mut mirror = Mirror::new(standby, node_id(2)).unwrap();
    // After an error during the hold, the link tries to apply what has arrived.
    for _ in 0..2 {
        assert_eq!(mirror.admit([(request.args(), 9)].into_iter()), 0);
    }
    mirror
}

#[test]
fn a_marker_in_the_middle_of_a_batch_ends_the_part_that_may_be_applied() {
    let [_, standby] = paired();
    let marker = Marker {
        site_epoch: 1,
        claim: Claim {
            version: 2,
            slots: SlotSet::default(),
        },
        has_open_slots: false,
    };
    let requests = [
        [&b"INCR"[..], b"a"],
        [b"PING", &marker.encode()],
        [b"DEL", b"a"],
    ]
    .map(|words| OwnedRequest::new(words.into_iter()));
    let from = |first| requests.iter().map(OwnedRequest::args).zip(1..).skip(first);
    let mut mirror = Mirror::new(&standby, node_id(2)).unwrap();
    assert_eq!([0, 1, 2].map(|first| mirror.admit(from(first))), [1, 0, 0]);
    assert!(matches!(
        step(&mut mirror, &standby, 50).0,
        Progress::Held(_)
    ));
}

#[test]
fn a_claim_waits_until_its_keys_would_survive_a_failover() {
    let [_, mut standby] = paired();
    let (node, slots) = (node_id(2), SlotSet::full());
    apply(
        &mut standby,
        SiteChange::Release {
            node,
            slots: slots.clone(),
        },
    );
    let claim = Claim { version: 2, slots };
    let mut mirror = receive_marker(&standby, 1, claim.clone());
    assert_eq!(step(&mut mirror, &standby, 49).1, [Effect::Fsync]);
    let change = SiteChange::Claim { node, claim };
    let (progress, effects) = step(&mut mirror, &standby, 50);
    assert!(matches!(progress, Progress::Held(_)) && effects == [Effect::Propose(change.clone())]);
    apply(&mut standby, change);
    assert_eq!(
        step(&mut mirror, &standby, 50),
        (Progress::Open, Vec::new())
    );
}

#[test]
fn slots_that_moved_before_the_active_site_was_promoted_again_are_given_up() {
    let mut sites = paired();
    let mut outdated = Mirror::new(&sites[1], node_id(2)).unwrap();
    promote(&mut sites[0], 9000);
    assert_eq!(active(&mut sites), [0]);
    assert_eq!(step(&mut outdated, &sites[1], 50).0, Progress::EpochChanged);
    let (node, slots) = (node_id(2), SlotSet::from_iter([slot_of("b")]));
    let claim = Claim {
        version: 2,
        slots: SlotSet::full().without(&slots),
    };
    let (_, effects) = step(&mut receive_marker(&sites[1], 1, claim), &sites[1], 50);
    assert!(effects.contains(&Effect::Propose(SiteChange::Release { node, slots })));
}

#[test]
fn a_node_that_has_lost_its_copy_gives_up_all_slots() {
    let [_, standby] = paired();
    let (node, slots) = (node_id(2), SlotSet::full());
    let mut mirror = Mirror::new(&standby, node).unwrap();
    mirror.on_lost_copy();
    assert_eq!(
        step(&mut mirror, &standby, 0).1,
        [Effect::Propose(SiteChange::Release { node, slots })]
    );
}

#[test]
fn a_server_that_could_fail_over_to_the_standby_never_sees_it_caught_up_until_it_stops() {
    for (peer, expected) in [
        (PeerKind::Server, 49),
        (PeerKind::Sentinel("m".into()), 49),
        (PeerKind::Cluster, 50),
    ] {
        let mut standby = deployment(&[2]);
        apply(&mut standby, follow());
        let (role, cause, pairs) = (SiteRole::Standby, SiteCause::Follow, [].into());
        apply(
            &mut standby,
            SiteChange::Adopt {
                epoch: 1,
                paired_ms: 1,
                role,
                cause,
                peer,
                pairs,
            },
        );
        let (mirror, mut status) = (
            Mirror::new(&standby, node_id(2)).unwrap(),
            SiteStatus::default(),
        );
        assert_eq!(mirror.acknowledgement(50, &status), expected);
        assert_eq!(mirror.acknowledgement(0, &status), 50 - expected);
        status.is_source_stopping = true;
        assert_eq!(mirror.acknowledgement(50, &status), 50);
    }
}
