//! Persistence and replication of path hashes, between Almandine nodes only: no other server accepts them yet.
//!
//! A path hash is Valkey 9.2's type that maps paths to sets of fields and values.

use almandine_tests::contents::{differences, fill, path_hashes, read_contents};
use almandine_tests::process::{TestNode, wait_until};

use crate::fixture::{TIMEOUT, assert_same, field, replicate_from};

#[test]
fn path_hashes_reach_replicas_and_both_forms_of_files() {
    for preamble in ["yes", "no"] {
        let args = ["--appendonly", "yes", "--aof-use-rdb-preamble", preamble];
        let mut primary = TestNode::start_with(&args);
        let mut replica = TestNode::start();
        for node in [&mut primary, &mut replica] {
            node.allow_lost_links();
        }
        primary.allow_torn_aof();
        let mut client = primary.client();
        fill(&mut client, &path_hashes());
        let reply = client.line("BGREWRITEAOF").expect("a reply");
        assert!(!reply.is_error(), "{reply:?}");
        let is_written = || field(&mut client, "aof_rewrite_in_progress") == "0";
        assert!(wait_until(TIMEOUT, is_written));
        replicate_from(&replica, primary.address());
        assert_same(&primary, &replica);
        for line in [
            "PHSET late p FIELDS 1 f v",
            "PHDEL late p",
            "PHMSET paths:odd p FIELDS 1 f v q FIELDS 1 f v",
            "PHSET paths:odd p FNX FIELDS 1 f w",
            "PHPATHDEL paths:many /a/1 WITHSUBPATHS",
        ] {
            let reply = client.line(line).expect("a reply");
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
        assert_same(&primary, &replica);
        let expected = read_contents(&mut client);
        assert!(!differences(&expected, &path_hashes()).is_empty());
        primary.restart(&[]);
        let found = || differences(&expected, &read_contents(&mut primary.client()));
        assert!(wait_until(TIMEOUT, || found().is_empty()), "{:?}", found());
    }
}
