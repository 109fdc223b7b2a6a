//! Tests of Sentinel records and events.

use super::*;
use crate::events::{Event, between};

fn event_lines(events: &[Event]) -> Vec<String> {
    let line = |event: &Event| format!("{} {}", event.channel, event.message);
    events.iter().map(line).collect()
}

#[test]
fn record_fields_are_in_sentinel_order() {
    let group_view = group_view(group(), &[]);
    let builder = RecordBuilder {
        group_view: &group_view,
        local_ip: "",
        now_ms: 1_000_600,
        down_after_ms: 2000,
    };
    let names = |record: &records::Record| {
        let names: Vec<&str> = record.fields().iter().map(|(name, _)| *name).collect();
        names.join(" ")
    };
    let common = "name ip port runid flags link-pending-commands link-refcount last-ping-sent last-ok-ping-reply \
                  last-ping-reply down-after-milliseconds";
    let data = "info-refresh role-reported role-reported-time";
    assert_eq!(
        names(&builder.primary()),
        format!(
            "{common} {data} config-epoch num-slaves num-other-sentinels quorum failover-timeout parallel-syncs"
        )
    );
    let replica = builder.replica(&group_view.replicas[0]);
    assert_eq!(
        names(&replica),
        format!(
            "{common} {data} master-link-down-time master-link-status master-host master-port slave-priority \
             slave-repl-offset replica-announced"
        )
    );
    assert_eq!(
        names(&builder.sentinel(&group_view.sentinels[0])),
        format!("{common} last-hello-message voted-leader voted-leader-epoch")
    );
    let value = |name: &str| {
        let mut fields = replica.fields().iter();
        let field = fields.find(|(known, _)| *known == name);
        field.map(|(_, value)| value.clone()).expect(name)
    };
    assert_eq!(value("name"), "10.0.0.2:7000");
    assert_eq!(value("runid"), name(2));
    assert_eq!(
        (value("flags"), value("master-host")),
        ("slave".into(), "10.0.0.1".into())
    );
    assert_eq!(
        (value("master-link-status"), value("slave-repl-offset")),
        ("ok".into(), "102".into())
    );
    assert_eq!(
        (value("last-ok-ping-reply"), value("last-ping-sent")),
        ("600".into(), "0".into())
    );
}

#[test]
fn only_down_instances_have_down_flags_and_times() {
    let verdicts = [(1, Verdict::Failed), (2, Verdict::Suspected)];
    let group_view = group_view(group(), &verdicts);
    let builder = RecordBuilder {
        group_view: &group_view,
        local_ip: "",
        now_ms: 1_000_700,
        down_after_ms: 2000,
    };
    let down_fields = |record: &records::Record| {
        let shown = ["flags", "failover-state", "s-down-time", "o-down-time"];
        let fields = record.fields().iter();
        let fields = fields.filter(|(name, _)| shown.contains(name));
        fields
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        down_fields(&builder.primary()),
        [
            "flags=s_down,o_down,master,disconnected,failover_in_progress",
            "failover-state=select_slave",
            "s-down-time=200",
            "o-down-time=200"
        ]
    );
    let [two, three] = [0, 1].map(|at| down_fields(&builder.replica(&group_view.replicas[at])));
    assert_eq!(two, ["flags=s_down,slave,disconnected", "s-down-time=200"]);
    assert_eq!(three, ["flags=slave"]);
}

#[test]
fn killed_primary_is_disconnected_before_sdown() {
    let mut group_view = group_view(group(), &[]);
    group_view.primary.is_connected = false;
    let builder = RecordBuilder {
        group_view: &group_view,
        local_ip: "",
        now_ms: 1_000_600,
        down_after_ms: 2000,
    };
    let flags = ("flags", "master,disconnected".to_owned());
    assert!(builder.primary().fields().contains(&flags));
}

#[test]
fn failover_emits_full_event_sequence() {
    let [healthy, suspected, failed] = [
        group_view(group(), &[]),
        group_view(group(), &[(1, Verdict::Suspected)]),
        group_view(group(), &[(1, Verdict::Failed)]),
    ];
    let failed_over = group_view(promoted(), &[(1, Verdict::Failed)]);
    let recovered = group_view(promoted(), &[]);
    assert_eq!(between(&healthy, &healthy), []);
    let old = "master mymaster 10.0.0.1 7000";
    let suffix = "@ mymaster 10.0.0.1 7000";
    let sentinel_down = format!("+sdown sentinel {} 10.0.0.1 26379 {suffix}", name(1));
    let sdown_events = event_lines(&between(&healthy, &suspected));
    assert_eq!(sdown_events, [format!("+sdown {old}"), sentinel_down]);
    let epoch = failed_over.epoch;
    assert_eq!(
        event_lines(&between(&suspected, &failed)),
        [
            format!("+odown {old} #quorum 2/2"),
            format!("+new-epoch {epoch}"),
            format!("+try-failover {old}"),
            format!("+elected-leader {old}"),
        ]
    );
    let suffix = "@ mymaster 10.0.0.2 7000";
    let [one, three] = [1, 3].map(|n| format!("slave 10.0.0.{n}:7000 10.0.0.{n} 7000 {suffix}"));
    let two = "slave 10.0.0.2:7000 10.0.0.2 7000 @ mymaster 10.0.0.1 7000";
    assert_eq!(
        event_lines(&between(&failed, &failed_over)),
        [
            format!("+selected-slave {two}"),
            format!("+promoted-slave {two}"),
            format!("+failover-end {old}"),
            "+switch-master mymaster 10.0.0.1 7000 10.0.0.2 7000".to_owned(),
            format!("+slave {one}"),
            format!("+slave {three}"),
            format!("+sdown {one}"),
        ]
    );
    let sentinel = format!("-sdown sentinel {} 10.0.0.1 26379 {suffix}", name(1));
    assert_eq!(
        event_lines(&between(&failed_over, &recovered)),
        [
            format!("-sdown {one}"),
            format!("+slave-reconf-done {one}"),
            sentinel,
        ]
    );
}

#[test]
fn switchover_emits_election_events() {
    let events = between(&group_view(group(), &[]), &group_view(promoted(), &[]));
    let channels: Vec<&str> = events.iter().map(|event| event.channel).collect();
    assert_eq!(
        channels,
        [
            "+new-epoch",
            "+try-failover",
            "+elected-leader",
            "+selected-slave",
            "+promoted-slave",
            "+failover-end",
            "+switch-master",
            "+slave",
            "+slave"
        ]
    );
}

#[test]
fn primary_address_change_emits_switch_master() {
    let mut topology = group();
    let address = Address {
        ip: Some(IpAddr::V4(Ipv4Addr::new(10, 0, 9, 1))),
        ..admission(1).address
    };
    let node = node(1);
    apply(&mut topology, vec![Change::SetAddress { node, address }]);
    let events = event_lines(&between(
        &group_view(group(), &[]),
        &group_view(topology, &[]),
    ));
    assert_eq!(
        events[0],
        "+switch-master mymaster 10.0.0.1 7000 10.0.9.1 7000"
    );
    assert!(
        events[1].ends_with("@ mymaster 10.0.9.1 7000"),
        "{events:?}"
    );
    assert!(events[3].starts_with("+sentinel sentinel "), "{events:?}");
}
