//! The choices that `docs/guides/runbooks/quorum-lost.md` and the runbooks on a lost quorum and a missing primary describe.

use almandine_health::NodeHealth;

use super::*;
use crate::deployment::Vote;

/// A prefix of a node ID must have six characters.
const OLD: &str = "primary";
const FIRST: &str = "replica1";
const SECOND: &str = "replica2";

fn data_node(name: &str, role: Role, offset: u64, keys: u64) -> Node {
    let info = format!("master_repl_offset:{offset} db0:keys={keys}");
    let mut node = Node::example(name, role, &info);
    node.vote = Some(Vote::Learner);
    node
}

fn primary(offset: u64) -> Node {
    data_node(OLD, Role::Primary, offset, 1).owning("0-8191")
}

fn replica(name: &str, offset: u64) -> Node {
    let mut node = data_node(name, Role::Replica, offset, 1);
    node.primary = Some(OLD.to_owned());
    node
}

fn spare(name: &str, keys: u64) -> Node {
    data_node(name, Role::Spare, 0, keys)
}

fn other_primary() -> Node {
    data_node("neighbour", Role::Primary, 5, 1).owning("8192-16383")
}

fn in_state(mut node: Node, state: State) -> Node {
    node.health.state = state;
    node
}

fn unpromotable(mut node: Node) -> Node {
    node.health.failover.as_mut().unwrap().is_promotable = false;
    node
}

fn voter(mut node: Node) -> Node {
    node.vote = Some(Vote::Voter);
    node
}

fn suspected(mut node: Node) -> Node {
    node.is_suspected = true;
    node
}

fn silent(mut node: Node) -> Node {
    node.info = Err("no reply".to_owned());
    node.health = NodeHealth::default();
    node
}

fn dead(node: Node) -> Node {
    suspected(silent(node))
}

/// Adds a witness, whose vote makes the quorum.
fn with_quorum(nodes: impl Into<Vec<Node>>) -> Deployment {
    let mut nodes = nodes.into();
    nodes.push(voter(Node::example("witness", Role::Witness, "")));
    Deployment {
        mode: Mode::Cluster,
        nodes,
        layout: None,
    }
}

fn without_quorum(nodes: impl Into<Vec<Node>>) -> Deployment {
    let mut deployment = with_quorum(nodes);
    let witness = deployment.nodes.pop().unwrap();
    deployment.nodes.push(dead(witness));
    deployment
}

/// Describes the plan, or the refusal, for the words of a command line.
fn outcome(deployment: &Deployment, words: &[&str]) -> String {
    let names = words.iter().filter(|it| !it.starts_with("--"));
    let choices = Choices {
        promote: &Vec::from_iter(names.map(|it| it.to_string())),
        shards: None,
        abandons_lost_shards: words.contains(&"--abandon-lost-shards"),
    };
    describe(plan(deployment, &choices))
}

fn describe(plan: Result<Vec<Repair>>) -> String {
    let step = |repair: &Repair| match &repair.action {
        Action::Promote(node) => node.id.clone(),
        Action::Abandon(node) => format!("empty {}", node.id),
        Action::None => "stays down".to_owned(),
    };
    match plan {
        Ok(repairs) => Vec::from_iter(repairs.iter().map(step)).join(", "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_replica_with_the_most_data_is_promoted() {
    for (case, better, worse) in [
        ("a higher offset", replica(FIRST, 20), replica(SECOND, 10)),
        (
            "unfit, but ahead",
            unpromotable(replica(FIRST, 20)),
            replica(SECOND, 10),
        ),
        (
            "fit, and as far",
            replica(FIRST, 10),
            unpromotable(replica(SECOND, 10)),
        ),
        (
            "the other differs",
            replica(FIRST, 10),
            in_state(replica(SECOND, 10), State::Differs),
        ),
        (
            "the other is dead",
            replica(FIRST, 0),
            dead(replica(SECOND, 20)),
        ),
    ] {
        for [a, b] in [[&better, &worse], [&worse, &better]] {
            let nodes = [dead(primary(30)), a.clone(), b.clone()];
            assert_eq!(outcome(&with_quorum(nodes.clone()), &[]), FIRST, "{case}");
            assert_eq!(outcome(&without_quorum(nodes), &[]), FIRST, "{case}");
        }
    }
}

#[test]
fn a_surviving_primary_is_kept_unless_it_has_stopped_serving_and_lacks_writes() {
    for (state, offset, expected) in [
        (State::NoQuorum, 20, OLD),
        (State::NoQuorum, 10, OLD),
        // It has restarted without its latest writes.
        (State::NoQuorum, 5, FIRST),
        (State::Waiting, 0, FIRST),
        // It serves, so the offset of the replica was only read later.
        (State::Up, 5, OLD),
        (State::NoReplicas, 5, OLD),
    ] {
        let nodes = [in_state(primary(offset), state), replica(FIRST, 10)];
        assert_eq!(
            outcome(&without_quorum(nodes), &[]),
            expected,
            "{state} at {offset}"
        );
    }
}

#[test]
fn the_operator_can_choose_one_running_node_of_a_shard_that_is_down() {
    let deployment = with_quorum([
        dead(primary(30)),
        replica(FIRST, 20),
        unpromotable(replica(SECOND, 10)),
        other_primary(),
    ]);
    assert_eq!(outcome(&deployment, &[SECOND]), SECOND);
    for names in [&[OLD][..], &["witness"], &["neighbour"], &[FIRST, SECOND]] {
        let outcome = outcome(&deployment, names);
        assert!(
            outcome.contains("cannot be promoted"),
            "{names:?}: {outcome}"
        );
    }
}

#[test]
fn a_shard_that_serves_is_left_alone_while_there_is_a_quorum() {
    let healthy = [primary(10), replica(FIRST, 10), other_primary()];
    assert_eq!(outcome(&with_quorum(healthy), &[]), "");
    let nodes = [dead(primary(10)), replica(FIRST, 10), other_primary()];
    assert_eq!(outcome(&with_quorum(nodes.clone()), &[]), FIRST);
    assert_eq!(outcome(&without_quorum(nodes), &[]), "replica1, neighbour");
}

#[test]
fn a_failover_ignores_other_shards_while_there_is_a_quorum() {
    let nodes = [
        dead(primary(10)),
        replica(FIRST, 10),
        in_state(other_primary(), State::Loading),
    ];
    let choices = Choices {
        promote: &[],
        shards: Some(nodes[0].slots.clone()),
        abandons_lost_shards: false,
    };
    assert_eq!(describe(plan(&with_quorum(nodes.clone()), &choices)), FIRST);
    assert!(describe(plan(&without_quorum(nodes), &choices)).contains("still loading"));
}

#[test]
fn only_a_shard_without_any_node_is_abandoned_and_only_on_request() {
    const ABANDON: &[&str] = &["--abandon-lost-shards"];
    let empty = || spare("spare1", 0);
    for (others, words, expected) in [
        (vec![empty()], &[][..], "stays down"),
        (vec![empty()], ABANDON, "empty spare1"),
        (vec![], ABANDON, "stays down"),
        (vec![spare("spare1", 3)], ABANDON, "stays down"),
        (vec![dead(empty())], ABANDON, "stays down"),
        (vec![replica(FIRST, 0), empty()], ABANDON, FIRST),
        (
            vec![dead(other_primary()), empty()],
            ABANDON,
            "empty spare1, stays down",
        ),
        (
            vec![dead(other_primary()), empty(), spare("spare2", 0)],
            ABANDON,
            "empty spare1, empty spare2",
        ),
    ] {
        let deployment = with_quorum([vec![dead(primary(10))], others].concat());
        assert_eq!(outcome(&deployment, words), expected);
    }
}

#[test]
fn nothing_is_promoted_while_a_node_may_still_have_more_data() {
    let second = || replica(SECOND, 20);
    for (node, expected) in [
        (suspected(second()), "is running but cut off"),
        (in_state(second(), State::Loading), "is still loading"),
        (voter(silent(second())), "seems to be running"),
    ] {
        let nodes = [dead(primary(30)), replica(FIRST, 10), node];
        for deployment in [with_quorum(nodes.clone()), without_quorum(nodes)] {
            let outcome = outcome(&deployment, &[FIRST]);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }
    // Without a quorum, a dead learner is never marked as down, and must not block the recovery.
    let nodes = [dead(primary(30)), replica(FIRST, 10), silent(second())];
    assert!(outcome(&with_quorum(nodes.clone()), &[]).contains("seems to be running"));
    assert_eq!(outcome(&without_quorum(nodes), &[]), FIRST);
}

#[test]
fn the_plan_states_what_may_be_lost() {
    let with_recency = |recency| {
        let mut node = replica(FIRST, 10);
        node.health.recency = recency;
        node
    };
    let measured = Recency::Measured {
        age_ms: 25_000,
        silence_ms: 24_500,
    };
    for (promoted, replicas, expected) in [
        (primary(10), vec![replica(FIRST, 10)], "nothing"),
        (
            primary(10),
            vec![replica(FIRST, 20)],
            "writes that only a replica has",
        ),
        (
            primary(10),
            vec![dead(replica(FIRST, 0))],
            "writes that only a replica has",
        ),
        (
            data_node(FIRST, Role::Replica, 0, 0),
            vec![],
            "ALL KEYS: this node is empty",
        ),
        (
            with_recency(measured),
            vec![],
            "1 s of writes if the primary stopped when it last answered, and at most the last 25 s",
        ),
        (
            with_recency(Recency::Unknown),
            vec![],
            "all writes that it has not received; it cannot tell since when",
        ),
    ] {
        let loss = possible_loss(&without_quorum(replicas), &primary(10), &promoted);
        assert_eq!(loss, expected);
    }
}

#[test]
fn a_longer_stream_does_not_displace_the_writes_of_a_later_primary() {
    // The stream has the ID `id`, and had `earlier` up to `branch`.
    let node = |name, offset: u64, id: &str, earlier: &str, branch: i64| {
        let info = format!(
            "master_repl_offset:{offset} master_replid:{} master_replid2:{} second_repl_offset:{}",
            id.repeat(40),
            earlier.repeat(40),
            branch + 1
        );
        let mut node = replica(name, offset);
        node.info = Node::example(name, Role::Replica, &info).info;
        node
    };
    let old = |offset| node(FIRST, offset, "a", "0", -2);
    let restarted = |offset: u64| node(FIRST, offset, "c", "a", offset as i64);
    let new = |offset| node(SECOND, offset, "b", "a", 100);
    let refusal = "after a later failover";
    for (first, second, words, expected) in [
        (old(500), new(200), &[][..], refusal),
        (restarted(500), new(200), &[], refusal),
        (old(500), new(200), &[FIRST], FIRST),
        (old(500), new(200), &[SECOND], SECOND),
        (old(500), new(100), &[], FIRST),
        (old(150), new(200), &[], SECOND),
        (old(100), new(200), &[], SECOND),
    ] {
        let deployment = without_quorum([dead(primary(0)), first, second]);
        let outcome = outcome(&deployment, words);
        let is_expected = if expected == refusal {
            outcome.contains(refusal)
        } else {
            outcome == expected
        };
        assert!(is_expected, "{outcome} instead of {expected}");
    }
}
