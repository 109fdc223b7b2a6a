//! Tests the console on the fixture cluster: nodes 1 to 3 are primaries, and node 4 is a replica of node 1.

use almandine_catalog::params::Params;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::testing::{cluster_view, node as id};
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_health::{self as health, WriteRefusal};

use super::assessment::Health;
use super::timeline::EVENTS_MAX;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the report of node 1, with all slots assigned and the nodes in `failed` down.
fn report(failed: &[u8]) -> NodeReport {
    let node = Node::new(Params::default(), table::index(), 1).in_cluster(cluster_view(1), true);
    let mut report = NodeReport::collect(&node);
    report.server.is_cluster = true;
    let members = report.members.as_mut().unwrap();
    (members.has_quorum, members.may_act_as_primary) = (true, true);
    members.shards[2].slots += 1;
    (report.own.state, report.own.write_refusal) = (health::State::Up, None);
    for member in members.shards.iter_mut().flat_map(|it| &mut it.members) {
        if failed.iter().any(|&number| id(number) == member.id) {
            member.verdict = Verdict::Failed;
        }
    }
    report
}

fn view(console: &Console, now: Instant, report: &NodeReport) -> Deployment {
    console.deployment(now, report, &Summary::new(Phase::Serving, report, None))
}

fn reply(json: &str) -> Reply {
    Reply::decode(json.as_bytes()).unwrap()
}

#[test]
fn health_is_unavailable_only_if_slots_or_the_quorum_are_down() {
    let health = |report| {
        view(&Console::default(), Instant::now(), &report)
            .assessment
            .health
    };
    assert_eq!(health(report(&[])), Health::Healthy);
    assert_eq!(health(report(&[4])), Health::Degraded);
    assert_eq!(health(report(&[4, 2])), Health::Unavailable);
    let (mut isolated, mut uncovered) = (report(&[]), report(&[]));
    isolated.own.state = health::State::NoQuorum;
    isolated.own.write_refusal = Some(WriteRefusal::NoLease);
    assert_eq!(health(isolated), Health::Unavailable);
    uncovered.members.as_mut().unwrap().shards[0].slots -= 1;
    assert_eq!(health(uncovered), Health::Unavailable);
}

#[test]
fn a_peers_problem_counts_until_its_summary_expires() {
    let (mut console, now) = (Console::default(), Instant::now());
    let message = r#"{"summary":{"state":"later","write_refusal":"later","cause":"disk full","problem":"disk full","added_later":1}}"#;
    console.record_reply(now, id(2), reply(message));
    let problems = |now| view(&console, now, &report(&[])).assessment.problems;
    assert_eq!(
        problems(now)[0].text,
        "Primary 127.0.0.2:7000 reports a problem, which affects 5,462 slots: disk full"
    );
    assert!(problems(now + MAX_AGE + SECOND).is_empty());
    assert!(console.is_in_use(now) && !console.is_in_use(now + IDLE_TIMEOUT));
}

#[test]
fn a_report_from_before_a_failover_is_no_second_primary() {
    let (mut console, now, report) = (Console::default(), Instant::now(), report(&[]));
    let epoch = report.own.epoch;
    for (epoch, health) in [(epoch, Health::Unavailable), (epoch + 1, Health::Healthy)] {
        let message = format!(r#"{{"summary":{{"state":"up","epoch":{epoch}}}}}"#);
        console.record_reply(now, id(4), reply(&message));
        assert_eq!(view(&console, now, &report).assessment.health, health);
    }
}

#[test]
fn a_peer_near_its_connection_limit_degrades_the_deployment() {
    let (mut console, now) = (Console::default(), Instant::now());
    for (clients, health) in [(89, Health::Healthy), (90, Health::Degraded)] {
        let message = format!(r#"{{"summary":{{"vitals":{{"clients":[{clients},100]}}}}}}"#);
        console.record_reply(now, id(2), reply(&message));
        assert_eq!(view(&console, now, &report(&[])).assessment.health, health);
    }
}

#[test]
fn totals_include_the_history_from_before_the_first_poll() {
    let (mut console, mut remote, start) =
        (Console::default(), ChartSamples::default(), Instant::now());
    for second in 0..=12 {
        let now = start + SECOND * second;
        console.history.sample(now, u64::from(second), 1);
        remote.sample(now, u64::from(second) * 10, 100);
        if second == 3 || second == 4 {
            let request = console.request(now, id(2));
            let reply = Reply::new(now, request, Summary::default(), None, &remote);
            console.record_reply(now, id(2), reply);
        }
    }
    assert_eq!(console.peers[&id(2)].history.recent.samples().len(), 4);
    let history = view(&console, start + SECOND * 12, &report(&[])).history;
    assert_eq!((history[0], history[11]), ((11_000, 11, 101), (0, 1, 1)));
}

#[test]
fn the_day_includes_what_peers_sampled_while_no_browser_was_open() {
    let (mut console, mut remote, start) =
        (Console::default(), ChartSamples::default(), Instant::now());
    for second in 0..=3600 {
        let now = start + SECOND * second;
        remote.sample(now, u64::from(second) * 10, 100);
        console.history.sample(now, u64::from(second), 1);
    }
    let now = start + SECOND * 3600;
    for _ in 0..2 {
        let request = console.request(now, id(2));
        let reply = Reply::new(now, request, Summary::default(), None, &remote);
        console.record_reply(now, id(2), reply);
    }
    let day = view(&console, now, &report(&[])).day;
    assert_eq!(
        (day.len(), day[0], day[11]),
        (12, (3_300_000, 11, 101), (0, 11, 101))
    );
}

#[test]
fn percentiles_cover_recent_calls_and_survive_a_reset() {
    let (mut window, mut calls, now) = (Window::default(), Histogram::default(), Instant::now());
    calls.0[20] = 1_000_000;
    window.record(now, calls);
    (calls.0[1], calls.0[10]) = (995, 5);
    window.record(now + SECOND, calls);
    let Percentiles { p50, p99, p999 } = window.recent(now + SECOND).percentiles().unwrap();
    assert!(1.0 < p50 && p50 < p99 && p99 < 2.05, "{p50} {p99}");
    assert!((524.0..1049.0).contains(&p999), "{p999}");
    window.record(now + SECOND * 2, Histogram::default());
    assert!(window.recent(now + SECOND * 2).percentiles().is_none());
}

#[test]
fn timeline_records_each_change_once_and_is_bounded() {
    let (mut console, now) = (Console::default(), Instant::now());
    let (up, down) = (report(&[]), report(&[4]));
    for report in [&up, &up, &down, &down] {
        console.tick(now, Phase::Serving, report);
    }
    let events = console.timeline.events(&up).into_iter().map(|it| it.text);
    assert_eq!(
        events.collect::<Vec<_>>(),
        [
            "Degraded. Replica 127.0.0.4:7000 is down",
            "127.0.0.4:7000 lost its connection"
        ]
    );
    for report in [&up, &down].repeat(EVENTS_MAX) {
        console.tick(now, Phase::Serving, report);
    }
    assert_eq!(console.timeline.events(&up).len(), EVENTS_MAX);
}

#[test]
fn malformed_replies_are_rejected_and_extreme_values_saturate() {
    for bad in [
        "",
        "{",
        r#"{"latency":[1]}"#,
        &format!("{{}}{}", " ".repeat(1 << 16)),
    ] {
        assert!(Reply::decode(bad.as_bytes()).is_err());
    }
    let (mut console, now) = (Console::default(), Instant::now());
    let samples = [u32::MAX, 0, 7].map(|age| (age, u64::MAX, u64::MAX)).into();
    console.record_reply(
        now,
        id(2),
        Reply {
            samples,
            ..Reply::default()
        },
    );
    console.history.sample(now, 0, 1);
    console.history.sample(now + SECOND, 1, 1);
    assert_eq!(
        view(&console, now + SECOND, &report(&[])).history,
        [(0, u64::MAX, u64::MAX)]
    );
}
