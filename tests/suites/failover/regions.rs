//! Deployments across regions, on real processes. The simulator's `contract --regions` has the latencies and the races.

use std::time::{Duration, Instant};

use almandine_tests::cluster::{Cluster, ClusterMode, Plan, Port};
use almandine_tests::process::LinkFault;
use almandine_tests::resp::Value;
use serde_json::{Value as Json, json};

use crate::fixture::{exit_code, join, run, wait_for_status, wait_until_healthy, with_role};

/// The first node founds the deployment, and is not at home.
const REGIONS: [&str; 5] = ["west", "west", "east", "east", "north"];
const WITNESS: usize = 4;

/// Starts a node in each of `regions`, with a witness in `north`, and waits until the primaries are in `east`.
pub(crate) fn start(plan: Plan, regions: &[&str], args: &[&str]) -> Cluster {
    // A fixed timeout keeps a busy host from causing failovers.
    let common = [
        "--cluster-home-region",
        "east",
        "--cluster-node-timeout",
        "2000",
    ];
    let mut nodes = plan.args(&common).args(args).start(0);
    for (number, &region) in regions.iter().enumerate() {
        let is_witness = if region == "north" { "yes" } else { "no" };
        let own = ["--region", region, "--witness", is_witness];
        match number {
            0 => nodes.add(&own),
            _ => join(&mut nodes, 0, &own),
        };
    }
    wait_for_status(nodes.port(0), |status| {
        status["nodes"].as_array().map(Vec::len) == Some(regions.len())
            && status["health"] == "healthy"
            && region(status, "west")["primaries"] == 0
    });
    nodes
}

fn start_group(args: &[&str]) -> Cluster {
    start(Plan::new().mode(ClusterMode::Group), &REGIONS, args)
}

fn region<'a>(status: &'a Json, name: &str) -> &'a Json {
    let mut regions = status["regions"].as_array().into_iter().flatten();
    regions.find(|it| it["name"] == name).unwrap_or(&Json::Null)
}

/// Waits until a node in `region` accepts a write, and returns it.
fn wait_for_writer(nodes: &Cluster, region: &str) -> usize {
    let mut writer = None;
    nodes.wait(&format!("a primary in {region}"), |it| {
        let mut there = it
            .running()
            .into_iter()
            .filter(|&node| REGIONS[node] == region);
        writer = there.find(|&node| it.try_call(node, "SET probe 1") == Ok(Value::ok()));
        writer.is_some()
    });
    writer.expect("the wait has ended")
}

#[test]
fn a_lost_region_is_replaced_after_the_delay_and_gets_its_primary_back() {
    let delays = [
        "--cluster-region-failover-delay",
        "3000",
        "--cluster-region-return-delay",
        "2000",
    ];
    let mut nodes = start_group(
        &[
            &delays[..],
            &["--appendonly", "yes", "--ack-mode", "durable"],
        ]
        .concat(),
    );
    let first = wait_for_writer(&nodes, "east");
    nodes.call_ok(first, "SET before 1");
    let lost_at = Instant::now();
    for node in [first, 5 - first] {
        nodes.kill(node);
    }
    let stand_in = wait_for_writer(&nodes, "west");
    assert!(lost_at.elapsed() >= Duration::from_secs(3));
    nodes.call_ok(stand_in, "SET during 1");
    let status = run(nodes.port(stand_in), "status").out;
    assert!(
        status.contains("outside the home region: no replica there"),
        "{status}"
    );

    let restarted_at = Instant::now();
    for node in [2, 3] {
        nodes.restart(node).expect("the node restarts");
    }
    let last = wait_for_writer(&nodes, "east");
    assert!(restarted_at.elapsed() >= Duration::from_secs(2));
    assert_eq!(
        nodes.call_ok(last, "EXISTS before during"),
        Value::Integer(2)
    );
    let history = run(nodes.port(last), "history").out;
    for expected in [
        "in region east to",
        "in region west to",
        "return to the home region",
    ] {
        assert!(history.contains(expected), "{expected}: {history}");
    }
}

#[test]
fn a_primary_that_stops_or_crashes_is_replaced_by_its_neighbour() {
    let mut nodes = start_group(&["--cluster-region-failover-delay", "600000"]);
    let first = wait_for_writer(&nodes, "east");
    for uses_tool in [true, false] {
        let before = wait_for_writer(&nodes, "east");
        if uses_tool {
            let output = run(nodes.port(before), "failover");
            assert_eq!(exit_code(&output), Some(0), "{output:?}");
        } else {
            nodes.call_ok(before, "FAILOVER");
        }
        nodes.wait("the switchover", |it| {
            with_role(it, "master") == [5 - before]
        });
        wait_until_healthy(nodes.port(0), REGIONS.len());
    }
    nodes.kill(first);
    assert_eq!(wait_for_writer(&nodes, "east"), 5 - first);
}

#[test]
fn changing_the_home_region_on_one_node_evacuates_it_although_a_member_is_down() {
    let mut nodes = start_group(&["--cluster-region-return-delay", "0"]);
    nodes.call_ok(wait_for_writer(&nodes, "east"), "SET kept 1");
    nodes.wait("the lease limit", |it| {
        it.logs().contains("The cluster version was raised")
    });
    nodes.kill(WITNESS);
    nodes.call_ok(0, "CONFIG SET cluster-home-region west");
    let primary = wait_for_writer(&nodes, "west");
    assert_eq!(nodes.call_ok(primary, "EXISTS kept"), Value::Integer(1));
    nodes.restart(WITNESS).expect("the node restarts");
    let status = wait_until_healthy(nodes.port(WITNESS), REGIONS.len());
    assert_eq!(region(&status, "west")["home"], true, "{status}");
    assert_eq!(region(&status, "east")["home"], false, "{status}");
}

#[test]
fn a_cut_between_two_regions_moves_no_primary_and_takes_no_vote() {
    // Links to the seed can bypass the proxies, so it is the node that reaches both sides.
    let plan = Plan::new().mode(ClusterMode::Group).proxies();
    let nodes = start(plan, &["south", "west", "east"], &["--ack-mode", "durable"]);
    let primary = wait_for_writer(&nodes, "east");
    for port in [Port::Bus, Port::Client] {
        nodes.block_between([1, 2], port, LinkFault::Silent);
    }
    // A durable write needs the commit that takes the other region out of the in-sync set.
    assert_eq!(wait_for_writer(&nodes, "east"), primary);
    let status = wait_for_status(nodes.port(0), |status| {
        let mut members = status["nodes"].as_array().into_iter().flatten();
        // The lag is unknown once the replica has noticed that its link is down.
        let lag_ms = region(status, "west")["lag_ms"].as_u64();
        members.any(|it| it["region"] == "south" && it["vote"] == "leader")
            && lag_ms.is_none_or(|ms| ms > 3000)
    });
    assert_eq!(status["health"], "degraded", "{status}");
    assert_eq!(region(&status, "east")["primaries"], 1, "{status}");
    assert_eq!(region(&status, "west")["voters"], 1, "{status}");
}

#[test]
fn status_in_a_region_without_a_quorum_warns_of_a_second_primary() {
    let mut nodes = start_group(&[]);
    let primary = wait_for_writer(&nodes, "east");
    for node in [0, 1, WITNESS] {
        nodes.kill(node);
    }
    let status = wait_for_status(nodes.port(primary), |it| it["health"] == "unavailable");
    assert!(status.to_string().contains("second primary"), "{status}");
}

#[test]
fn a_new_cluster_has_its_primaries_at_home_and_a_copy_and_votes_in_each_region() {
    let layout = ["--cluster-primaries", "3", "--cluster-replicas", "1"];
    let regions = ["west", "north", "west", "east", "east", "west", "east"];
    let nodes = start(Plan::new(), &regions, &layout);
    let status = wait_for_status(nodes.port(0), |status| {
        ["east", "north", "west"]
            .iter()
            .all(|it| region(status, it)["loss_survived"] == true)
    });
    let summary = |name| {
        let region = region(&status, name);
        json!([
            region["home"],
            region["nodes"],
            region["primaries"],
            region["voters"]
        ])
    };
    assert_eq!(summary("east"), json!([true, 3, 3, 2]), "{status}");
    assert_eq!(summary("west"), json!([false, 3, 0, 2]), "{status}");
    assert_eq!(summary("north"), json!([false, 1, 0, 1]), "{status}");
    assert!(
        region(&status, "east")["round_trips_ms"]["west"].is_u64(),
        "{status}"
    );
    let text = run(nodes.port(0), "status").out;
    assert!(text.contains("east (home)  3 of 3"), "{text}");
}

#[test]
fn status_explains_a_missing_third_region_and_an_unknown_home() {
    let nodes = start(Plan::new().mode(ClusterMode::Group), &REGIONS[1..4], &[]);
    let has = |status: &Json, text: &str| status["warnings"].to_string().contains(text);
    wait_for_status(nodes.port(0), |it| {
        has(it, "the loss of region east would leave no quorum") && it["health"] == "healthy"
    });
    nodes.call_ok(0, "CONFIG SET cluster-home-region eats");
    let status = wait_for_status(nodes.port(0), |it| {
        has(it, "no data node is in the home region, eats")
    });
    assert_eq!(status["health"], "degraded", "{status}");
    assert!(nodes.call(0, "CONFIG SET region <b>").is_error());
}
