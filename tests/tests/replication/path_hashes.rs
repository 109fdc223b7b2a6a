//! Persistence and replication of path hashes, between Almandine nodes only: no other server accepts them yet.

use almandine_tests::contents::{differences, fill, held_by, path_hashes};
use almandine_tests::process::{TestNode, wait_until};

use crate::stage::{PATIENCE, assert_same, field, follow};

#[test]
fn path_hashes_reach_replicas_and_both_forms_of_files() {
    for preamble in ["yes", "no"] {
        let args = ["--appendonly", "yes", "--aof-use-rdb-preamble", preamble];
        let mut primary = TestNode::start_with(&args);
        let mut replica = TestNode::start();
        for node in [&mut primary, &mut replica] {
            node.announce_lost_links();
        }
        primary.announce_torn_end();
        let mut client = primary.client();
        fill(&mut client, &path_hashes());
        let reply = client.line("BGREWRITEAOF").expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
        let is_written = || field(&mut client, "aof_rewrite_in_progress") == "0";
        assert!(wait_until(PATIENCE, is_written));
        follow(&replica, primary.address());
        assert_same(&primary, &replica);
        for line in [
            "PHSET late p FIELDS 1 f v",
            "PHDEL late p",
            "PHMSET paths:odd p FIELDS 1 f v q FIELDS 1 f v",
            "PHSET paths:odd p FNX FIELDS 1 f w",
            "PHPATHDEL paths:many /a/1 WITHSUBPATHS",
        ] {
            let reply = client.line(line).expect("an answer");
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
        assert_same(&primary, &replica);
        let expected = held_by(&mut client);
        assert!(!differences(&expected, &path_hashes()).is_empty());
        primary.restart(&[]);
        let found = || differences(&expected, &held_by(&mut primary.client()));
        assert!(wait_until(PATIENCE, || found().is_empty()), "{:?}", found());
    }
}
