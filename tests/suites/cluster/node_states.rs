//! What every node tells clients about every other: whether it has data, whether it is alive, and its zone.

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::{LinkFault, Server, ServerBuilder};
use almandine_tests::resp::{Client, Value, info_field};

/// Returns all strings of a reply, in order.
fn words(reply: Value) -> Vec<String> {
    match reply {
        Value::Array(elements) => elements.into_iter().flat_map(words).collect(),
        other => Vec::from_iter(other.text()),
    }
}

/// Returns the value of the first field `name` after the node's ID.
fn field_of(reply: Value, id: &str, name: &str) -> Option<String> {
    let entry = words(reply).into_iter().skip_while(|it| it != id);
    entry.skip_while(|it| it != name).nth(1)
}

fn wait_for_replies(cluster: &Cluster, request: &str, is_expected: impl Fn(Value) -> bool) {
    cluster.wait_on_all(request, |node| is_expected(cluster.call(node, request)));
}

#[test]
fn learners_describe_each_other_as_voters_do() {
    let mut cluster = Plan::new().proxies().start_shards(5, 0);
    let [_, replica] = ["a", "b"].map(|zone| cluster.join(&["--availability-zone", zone]));
    let id = cluster.id(replica);
    let wait_for_field = |cluster: &Cluster, request, name, value: &str| {
        wait_for_replies(cluster, request, |reply| {
            field_of(reply, &id, name).as_deref() == Some(value)
        });
    };
    cluster.block_client_port(0, LinkFault::Closed);
    cluster.call_ok(replica, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    wait_for_field(&cluster, "CLUSTER SHARDS", "health", "loading");
    for node in cluster.running() {
        assert!(!words(cluster.call(node, "CLUSTER SLOTS")).contains(&id));
    }
    cluster.heal();
    wait_for_field(&cluster, "CLUSTER SHARDS", "health", "online");
    wait_for_field(&cluster, "CLUSTER SHARDS", "availability-zone", "b");
    wait_for_field(&cluster, "CLUSTER SLOTS", "availability-zone", "b");
    cluster.kill(replica);
    wait_for_field(&cluster, "CLUSTER SHARDS", "health", "fail");
    wait_for_replies(&cluster, "CLUSTER NODES", |reply| {
        let text = reply.text().expect("a text");
        (text.lines()).all(|line| line.starts_with(&id) == line.contains(" disconnected"))
    });
}

/// Returns the zone that each request reports.
fn reported_zones(client: &mut Client, requests: &[&str]) -> Vec<Option<String>> {
    let zone = |request: &&str| {
        let words = words(client.line(request).expect("a reply"));
        let name = match *request {
            "INFO" => return info_field(&words[0], "availability_zone").map(str::to_owned),
            "HELLO 2" => "availability_zone",
            _ => "availability-zone",
        };
        words.into_iter().skip_while(|it| it != name).nth(1)
    };
    requests.iter().map(zone).collect()
}

fn check_own_zone(server: Server) {
    let bus_port = free_port().expect("a free port").to_string();
    let builder = ServerBuilder::new(server).args(["--cluster-enabled", "yes"]);
    let node = builder
        .args(["--cluster-port", &bus_port])
        .run()
        .expect("a server");
    let mut client = node.client();
    let requests = ["INFO", "HELLO 2", "CLUSTER SLOTS", "CLUSTER SHARDS"];
    assert_eq!(
        client.line("CLUSTER ADDSLOTS 0").expect("a reply"),
        Value::ok()
    );
    let unset = [Some(String::new()), None, None, None];
    assert_eq!(reported_zones(&mut client, &requests), unset);
    let reply = client.line("CONFIG SET availability-zone az1");
    assert_eq!(reply.expect("a reply"), Value::ok());
    for (request, zone) in requests.iter().zip(reported_zones(&mut client, &requests)) {
        assert_eq!(zone.as_deref(), Some("az1"), "{request}");
    }
}

#[test]
fn zone_is_reported_once_it_is_set() {
    check_own_zone(Server::Almandine);
}

#[test]
#[ignore = "needs Valkey"]
fn zone_is_reported_once_it_is_set_in_valkey_too() {
    check_own_zone(Server::valkey());
}

#[test]
fn endpoint_reports_no_zone() {
    let plan = Plan::new()
        .endpoints()
        .args(&["--availability-zone", "az1"]);
    let cluster = plan.start_shards(1, 1);
    let mut client = Client::connect(cluster.endpoint(0)).expect("a connection");
    let zones = reported_zones(&mut client, &["INFO", "HELLO 2"]);
    assert_eq!(zones, [Some(String::new()), None]);
}

#[test]
fn the_dead_replica_of_a_pair_is_not_offered() {
    let mut cluster = crate::cluster::fixture::pair(&[]);
    let id = cluster.id(1);
    wait_for_replies(&cluster, "CLUSTER SLOTS", |reply| {
        words(reply).contains(&id)
    });
    cluster.kill(1);
    wait_for_replies(&cluster, "CLUSTER SLOTS", |reply| {
        !words(reply).contains(&id)
    });
    let shards = cluster.call(0, "CLUSTER SHARDS");
    assert_eq!(field_of(shards, &id, "health").as_deref(), Some("fail"));
}
