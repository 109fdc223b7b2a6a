//! The handshake of a bus that a password protects.

use almandine_acl::Protection;
use almandine_catalog::params::PasswordHash;
use almandine_cluster::id;

use super::*;

fn protection(passwords: &[&str]) -> Protection {
    let hashes = passwords.iter().map(|it| PasswordHash::of(it.as_bytes()));
    Protection {
        passwords: hashes.collect(),
        ..Protection::default()
    }
}

fn access(protection: Protection) -> Access {
    Access {
        protection: Some(Arc::new(protection)),
        ..Access::default()
    }
}

fn protected(node: NodeId, protection: Protection) -> Node {
    Node::start(BusSettings {
        access: access(protection),
        ..settings(node)
    })
}

/// A node of 0.10.0, whose password does not protect its bus.
fn previous_release(node: NodeId) -> Node {
    Node::start(BusSettings {
        version: ClusterVersion(18),
        ..BusSettings::new(node, CLUSTER, Vec::new())
    })
}

async fn assert_linked((dialler, from): (&mut Node, NodeId), (listener, to): (&mut Node, NodeId)) {
    dialler.keep_link(to, &listener.address);
    dialler.expect_up(to).await;
    listener.expect_up(from).await;
    dialler.post(to, Kind::Member, b"there");
    listener.expect_frame(from, Kind::Member, b"there").await;
    listener.post(from, Kind::Member, b"back");
    dialler.expect_frame(to, Kind::Member, b"back").await;
}

async fn assert_refused(dialler: &mut Node, (listener, to): (&mut Node, NodeId)) {
    dialler.keep_link(to, &listener.address);
    for node in [dialler, listener] {
        node.wait_for_drops(DropReason::Tag, 2).await;
        assert!(node.reports.try_recv().is_err());
    }
}

#[test]
fn one_common_password_is_enough() {
    run(async {
        let mut a = protected(A, protection(&["only a", "common"]));
        let mut b = protected(B, protection(&["only b", "other", "common"]));
        assert_linked((&mut a, A), (&mut b, B)).await;
        assert_refused(&mut protected(C, protection(&["wrong"])), (&mut b, B)).await;
    });
}

#[test]
fn a_shared_secret_outlasts_the_password_but_not_the_membership() {
    run(async {
        let sharing_with = |peer, password| Protection {
            shared_secrets: [(id::NodeId::new(peer), [7; 32])].into(),
            ..protection(&[password])
        };
        let mut a = protected(A, sharing_with(B, "old"));
        let mut b = protected(B, sharing_with(A, "new"));
        assert_refused(&mut protected(C, sharing_with(B, "old")), (&mut b, B)).await;
        assert_linked((&mut a, A), (&mut b, B)).await;
        b.bus
            .do_send(messages::SetAccess(access(protection(&["new"]))));
        b.expect_lost(A).await;
    });
}

#[test]
fn a_node_without_a_password_is_admitted_only_as_an_earlier_member() {
    run(async {
        let earlier = BTreeSet::from([id::NodeId::new(B)]);
        let start = || {
            let (members, exempt) = (earlier.clone(), earlier.clone());
            protected(
                A,
                Protection {
                    members,
                    exempt,
                    ..protection(&["p"])
                },
            )
        };
        assert_linked((&mut start(), A), (&mut previous_release(B), B)).await;
        assert_linked((&mut previous_release(B), B), (&mut start(), A)).await;
        assert_refused(&mut start(), (&mut previous_release(C), C)).await;
        assert_refused(&mut previous_release(C), (&mut start(), A)).await;
    });
}

#[test]
fn a_stranger_receives_nothing_that_depends_on_the_password() {
    run(async {
        let a = protected(A, protection(&["p"]));
        let version = ClusterVersion::SUPPORTED;
        let own = greeting(C, ProcessId([1; 8]), version, Purpose::Control, true).unwrap();
        let mut stream = TcpStream::connect(&a.address).await.unwrap();
        let offer = [&own[..], &[1], &[0; 32]].concat();
        stream.write_all(&offer).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        let mut frames = BytesMut::from(&received[GREETING_LEN..]);
        let mut decoder = FrameDecoder::new(vec![codec::Key([0; 32])]);
        let refusal = decoder.decode(&mut frames).unwrap().unwrap();
        assert_eq!((refusal.cluster, frames.len()), ([0; 20], 0));
    });
}
