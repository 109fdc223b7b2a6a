use std::collections::BTreeMap;

use super::*;
use crate::id::{ClusterId, NodeId};
use crate::id_generator::IdGenerator;
use crate::nodes_conf::{self, ParsedFile};
use crate::refusal::Refusal;
use crate::slot::Slot;
use crate::topology::{
    Address, Admission, Change, Claim, Kind, SiteChange, SiteRefusal, SiteRole, SwitchStage,
    Topology,
};
use crate::version::ClusterVersion;
use crate::view::EndpointType;

const LOW: &str = "0-8191";
const HIGH: &str = "8192-16383";

fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

fn shard(number: u8) -> ShardId {
    ShardId::new([number; 20])
}

fn slots(range: &str) -> SlotSet {
    Slot::parse_range(range).unwrap().collect()
}

/// The nodes `first` and `first + 1`, each with half of the slots.
fn deployment(first: u8) -> Topology {
    let admission = |number| Admission {
        node: node(number),
        join_seq: 1,
        kind: Kind::Data,
        address: Address {
            ip: Some([10, 0, 0, number].into()),
            port: 6379,
            bus_port: 16379,
            hostname: String::new(),
            tls_port: 0,
        },
    };
    let mut topology =
        Topology::single_node(ClusterId::new([first; 20]), shard(first), admission(first));
    topology.admit(shard(first + 1), admission(first + 1));
    for (number, range) in [(first, LOW), (first + 1, HIGH)] {
        topology
            .apply(&Change::AddSlots {
                node: node(number),
                slots: slots(range),
            })
            .unwrap();
    }
    topology.raise_version(ClusterVersion(13));
    topology
}

fn apply(topology: &mut Topology, change: SiteChange) -> Result<(), Refusal> {
    topology.apply(&topology.site_entry(change, 7))?;
    assert_eq!(topology.check(), Ok(()));
    Ok(())
}

fn report(topology: &Topology) -> Report {
    let mut report = Report::of(topology, EndpointType::Ip, true);
    report.is_current = true;
    report
}

fn receive(topology: &mut Topology, report: &Report) {
    if report.check(topology, true).is_ok()
        && let Some(change) = report.reaction(topology)
    {
        apply(topology, change).unwrap();
    }
}

fn claim(number: u8, version: u64, range: &str) -> SiteChange {
    SiteChange::Claim {
        node: node(number),
        claim: Claim {
            version,
            slots: slots(range),
        },
    }
}

/// The nodes 3 and 4 mirror the nodes 1 and 2.
fn paired() -> [Topology; 2] {
    let [mut active, mut standby] = [1, 3].map(deployment);
    let seeds = vec![ExternalPrimary::parse("10.0.0.1:6379").unwrap()];
    apply(
        &mut standby,
        SiteChange::Follow {
            seeds,
            sentinel_name: None,
        },
    )
    .unwrap();
    receive(&mut active, &report(&standby));
    receive(&mut standby, &report(&active));
    for (source, mirror, range) in [(1, 3, LOW), (2, 4, HIGH)] {
        apply(
            &mut active,
            SiteChange::Pair {
                shard: shard(source),
                peer: shard(mirror),
            },
        )
        .unwrap();
        apply(
            &mut standby,
            SiteChange::Pair {
                shard: shard(mirror),
                peer: shard(source),
            },
        )
        .unwrap();
        apply(&mut standby, claim(mirror, 1, range)).unwrap();
    }
    [active, standby]
}

#[test]
fn no_order_of_entries_and_stale_reports_makes_both_sites_writable() {
    let mut switches = 0;
    for seed in 0..200 {
        let mut random = IdGenerator::new(seed);
        let mut sites = paired();
        let mut sent = sites.each_ref().map(|site| vec![report(site)]);
        for _ in 0..300 {
            let [side, action, choice, ..] = random.id();
            let side = usize::from(side % 2);
            let topology = &mut sites[side];
            let site = topology.site().unwrap().clone();
            let (number, stage) = (site.switch.number, site.switch.stage.clone());
            let node = node(1 + 2 * side as u8 + choice % 2);
            match action % 16 {
                0 => apply(
                    topology,
                    SiteChange::AbortSwitch {
                        number,
                        reason: String::new(),
                    },
                )
                .unwrap(),
                1 => apply(topology, SiteChange::StartSwitch { number: number + 1 }).unwrap(),
                2..10 if site.switch.is_running() && !site.is_standby() => {
                    apply(
                        topology,
                        SiteChange::ConfirmSwitch {
                            node,
                            number,
                            stage,
                        },
                    )
                    .unwrap();
                }
                _ => {
                    let reports = &sent[1 - side];
                    receive(
                        topology,
                        &reports[reports.len().saturating_sub(1 + usize::from(choice % 20))],
                    );
                }
            }
            sent[side].push(report(topology));
            assert!(
                sites.iter().any(|site| site.standby().is_some()),
                "seed {seed}"
            );
        }
        switches += sites[0].site().unwrap().epoch - 1;
    }
    assert!(switches > 200, "{switches}");
}

#[test]
fn a_confirmation_after_an_abort_does_not_yield() {
    let [mut active, _] = paired();
    let confirm = |number, stage| SiteChange::ConfirmSwitch {
        node: node(number),
        number: 1,
        stage,
    };
    for change in [
        SiteChange::StartSwitch { number: 1 },
        confirm(1, SwitchStage::Preparing),
        confirm(2, SwitchStage::Preparing),
        confirm(1, SwitchStage::Draining),
        SiteChange::AbortSwitch {
            number: 1,
            reason: String::new(),
        },
    ] {
        apply(&mut active, change).unwrap();
    }
    assert_eq!(
        apply(&mut active, confirm(2, SwitchStage::Draining)),
        Err(SiteRefusal::Stale.into())
    );
    assert!(!active.site().unwrap().stops_writes());
}

#[test]
fn a_slot_stays_with_the_latest_claim() {
    let [_, mut standby] = paired();
    let loss = Claim {
        version: 3,
        slots: slots("0-7999"),
    };
    assert_eq!(loss.slots_at_risk(&standby, shard(3)), slots("8000-8191"));
    apply(&mut standby, claim(4, 3, "8000-16383")).unwrap();
    apply(&mut standby, claim(3, 2, LOW)).unwrap();
    assert!(loss.slots_at_risk(&standby, shard(3)).is_empty());
    assert_eq!(standby.complete_slots(shard(4)), slots("8000-16383"));
}

#[test]
fn a_replaced_site_is_not_promoted_before_it_has_synced() {
    let [mut old, mut new] = paired();
    let promote = SiteChange::Promote { is_forced: false };
    apply(&mut new, promote.clone()).unwrap();
    receive(&mut old, &report(&new));
    apply(&mut old, claim(1, 1, LOW)).unwrap();
    assert_eq!(
        apply(&mut old, promote.clone()),
        Err(SiteRefusal::Unsynced(8192).into())
    );
    apply(&mut old, claim(2, 1, HIGH)).unwrap();
    apply(&mut old, promote).unwrap();
    assert_eq!(
        old.site().map(|site| (site.epoch, site.role)),
        Some((3, SiteRole::Active))
    );
}

#[test]
fn a_report_from_an_earlier_pairing_changes_no_role() {
    let [mut active, mut standby] = paired();
    apply(&mut standby, SiteChange::Promote { is_forced: false }).unwrap();
    apply(&mut active, SiteChange::Detach).unwrap();
    let accept = SiteChange::Accept {
        cluster: standby.cluster,
        seeds: Vec::new(),
    };
    active.apply(&active.site_entry(accept, 8)).unwrap();
    assert_eq!(
        report(&standby).check(&active, true),
        Err(Mismatch::Stranger)
    );
}

#[test]
fn a_redis_shard_keeps_its_identity_through_a_failover() {
    let [_, standby] = paired();
    let mut site = standby.site().unwrap().clone();
    let mut read = |primary: u8, replica: u8| {
        let [first, second] = [primary, replica].map(node);
        let text = format!(
            "{first} 10.0.0.{primary}:1@2 myself,master - 0 0 1 connected {LOW}\n{second} 10.0.0.{replica}:1@2 slave {first} 0 0 1 connected"
        );
        let Ok(ParsedFile::Foreign(conf)) = nodes_conf::read(&text) else {
            panic!("{text}")
        };
        let mut poll_result = PollResult::default();
        foreign::read_cluster(&site, &conf, "host", &mut poll_result)?;
        let found = poll_result.shards.unwrap().remove(0);
        site.peer_shards = BTreeMap::from([(found.id, found.nodes)]);
        Ok(found.id)
    };
    assert_eq!(read(5, 6), read(6, 7));
    assert_eq!(read(8, 9), Err(Mismatch::Stranger));
}

#[test]
fn damaged_reports_and_markers_never_break_the_topology() {
    let [active, standby] = paired();
    let originals = [
        report(&active).encode(),
        Marker::of(&active, node(1)).unwrap().encode(),
    ];
    let mut accepted = 0;
    for seed in 0..20_000 {
        let [which, high, low, byte, ..] = IdGenerator::new(seed).id();
        let mut bytes = originals[usize::from(which % 2)].clone();
        let at = usize::from(u16::from_be_bytes([high, low])) % bytes.len();
        bytes[at] = byte;
        let mut topology = standby.clone();
        if let Some(report) = Report::decode(&bytes, "host", false) {
            receive(&mut topology, &report);
            report.into_poll_result(standby.site().unwrap(), None, &mut PollResult::default());
            accepted += 1;
        } else if let Some(Marker { claim, .. }) = Marker::decode(&bytes) {
            assert_eq!(
                apply(
                    &mut topology,
                    SiteChange::Claim {
                        node: node(3),
                        claim
                    }
                ),
                Ok(()),
                "seed {seed}"
            );
        }
    }
    assert!(accepted > 1000, "{accepted}");
}

#[test]
fn the_formats_of_cluster_version_13_keep_their_bytes() {
    let [active, standby] = paired();
    let stored = rmp_serde::to_vec(&standby).unwrap();
    assert_eq!(rmp_serde::from_slice::<Topology>(&stored).unwrap(), standby);
    let mut report = report(&standby);
    // Later versions add this field, which a receiver at version 13 ignores.
    report.databases = None;
    let all = [
        stored,
        rmp_serde::to_vec(&standby.site_entry(claim(3, 2, LOW), 7)).unwrap(),
        report.encode(),
        Marker::of(&active, node(1)).unwrap().encode(),
    ];
    let hex =
        |bytes: Vec<u8>| Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat();
    let golden = include_str!("../../../tests/data/golden/sites-13.hex");
    assert_eq!(Vec::from_iter(golden.lines()), all.map(hex));
}
