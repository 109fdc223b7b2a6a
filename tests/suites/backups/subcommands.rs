//! `almandine backup` and `restore`, and restoring a cluster's files by hand.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use almandine_storage::formats::rdb::Verify;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::Cluster;
use almandine_tests::contents::{LIBRARY, fill, read_file, samples};
use almandine_tests::process::{Directory, TestNode, Tool, wait_until};
use almandine_tests::resp::{Value, info_field};
use almandine_tests::scaling::{Router, Stage};

use crate::fixture::{
    TIMEOUT, assert_refused, call, copy_files, digest, path, plan, port, run, start_group,
    start_node, total_keys, with_role,
};

const GOLDEN: &str = "../tests/data/golden/backup-1";

#[test]
fn three_shards_under_load_restore_into_two_and_five() {
    let (source, dir) = (plan().start_shards(3, 0), Directory::new());
    let (backup, seed, acknowledged) = (path(&dir, "b"), source.port(1), AtomicUsize::new(0));
    let before_backup = thread::scope(|scope| {
        let task = scope.spawn(|| {
            assert!(wait_until(TIMEOUT, || acknowledged.load(Ordering::SeqCst) >= 3000));
            let count = acknowledged.load(Ordering::SeqCst);
            run(seed, &format!("backup {backup}")).success();
            count
        });
        let mut router = Router::new(&source);
        while !task.is_finished() {
            let next = acknowledged.load(Ordering::SeqCst);
            let requests = Vec::from_iter(
                (next..next + 20).map(|n| vec!["SET".to_owned(), format!("k:{n}"), n.to_string()]),
            );
            if router
                .pipeline(&requests)
                .iter()
                .all(|reply| *reply == Ok(Value::ok()))
            {
                acknowledged.store(next + 20, Ordering::SeqCst);
            }
        }
        task.join().expect("the backup succeeds")
    });
    drop(source);
    for shards in [2, 5] {
        let target = plan().start_shards(shards, 0);
        run(target.port(0), &format!("restore {backup}")).success();
        target.assert_filled("k", 0..before_backup);
    }
}

#[test]
fn damaged_or_incomplete_backup_changes_nothing() {
    type Damage = fn(Vec<u8>) -> Option<Vec<u8>>;
    let flip: Damage = |mut bytes| {
        let at = bytes.len() - 10;
        bytes[at] ^= 1;
        Some(bytes)
    };
    // The file stays valid RDB, so only the manifest reveals this change.
    let clear_crc: Damage = |bytes| Some([&bytes[..bytes.len() - 8], &[0; 8]].concat());
    let truncate: Damage = |bytes| Some(bytes[..bytes.len() / 2].to_vec());
    let remove: Damage = |_| None;
    let check = |dir: &str| Tool::almandine().args(["check", dir]).run(b"");
    assert!(check(GOLDEN).success().contains("backup with"));
    let node = start_node(&[]);
    call(&node, &["SET", "mine", "1"]);
    let before = digest(&node);
    for (file, damage, reason) in [
        ("shard-2.rdb", flip, "checksum mismatch"),
        ("shard-2.rdb", clear_crc, "checksum in the manifest"),
        ("shard-2.rdb", truncate, "is damaged"),
        ("shard-2.rdb", remove, "shard-2.rdb"),
        ("manifest.json", truncate, "manifest.json"),
        ("manifest.json", remove, "incomplete"),
    ] {
        let dir = Directory::new();
        copy_files(Path::new(GOLDEN), &dir.path(""));
        match damage(fs::read(dir.path(file)).expect("read the file")) {
            Some(bytes) => fs::write(dir.path(file), bytes),
            None => fs::remove_file(dir.path(file)),
        }
        .expect("damage the file");
        let checked = check(&path(&dir, ""));
        assert!(checked.err.contains(reason), "{checked:?}");
        assert_refused(
            port(&node),
            &format!("restore {} --flush --yes", path(&dir, "")),
            reason,
        );
        assert_eq!(digest(&node), before, "{reason}");
    }
}

#[test]
fn existing_keys_change_only_as_the_flags_allow() {
    let mut node = start_node(&["--save", "3600 1"]);
    let (port, restore) = (port(&node), |flags| format!("restore {GOLDEN} {flags}"));
    call(&node, &["MSET", "mine", "1", "k:1", "mine"]);
    let before = digest(&node);
    assert_refused(port, &restore(""), "the target has 2 keys");
    assert_refused(port, &restore("--flush"), "--yes");
    assert_refused(
        port,
        &format!("restore --replace {GOLDEN}/shard-1.rdb {GOLDEN}/shard-1.rdb"),
        "is in both",
    );
    assert!(
        run(port, &restore("--flush --dry-run"))
            .success()
            .contains("Would delete 2 keys, then restore 20 keys")
    );
    assert_eq!(digest(&node), before);

    run(port, &restore("--replace")).success();
    assert_eq!(
        call(&node, &["MGET", "mine", "k:1"]),
        Value::Array(vec![Value::bulk("1"); 2])
    );
    run(port, &restore("--flush --yes")).success();
    node.kill();
    node.restart(&[]);
    assert_eq!(call(&node, &["DBSIZE"]), Value::Integer(20));
    assert_eq!(call(&node, &["FCALL", "one", "0"]), Value::Integer(1));
}

#[test]
fn all_databases_and_libraries_are_copied_with_tls_and_a_password() {
    let (authority, dir) = (CertificateAuthority::new(), Directory::new());
    let (node, address) = authority.node(&["--enable-debug-command", "yes"]);
    let mut client = node.client();
    fill(&mut client, &samples());
    call(&node, &["FUNCTION", "LOAD", LIBRARY]);
    let before = digest(&node);
    call(&node, &["CONFIG", "SET", "requirepass", "secret"]);
    let mut line = |line| client.line(line).expect("the node replies");
    line("AUTH secret");
    let [ca, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|name| authority.path(name));
    let (port, args) = (
        address.port(),
        format!(
            "{} --cacert {ca} --cert {cert} --key {key}",
            path(&dir, "b")
        ),
    );

    assert_refused(port, &format!("backup {args}"), "NOAUTH");
    run(port, &format!("backup {args} -a secret --dry-run")).success();
    assert!(!dir.path("b").exists());
    run(port, &format!("backup {args} -a secret")).success();
    assert_refused(port, &format!("backup {args} -a secret"), "not empty");
    line("FLUSHALL");
    assert_refused(
        port,
        &format!("restore {args} -a secret"),
        "function libraries",
    );
    line("FUNCTION FLUSH");
    run(port, &format!("restore {args} -a secret")).success();
    assert_eq!(line("DEBUG DIGEST"), before);
    assert_eq!(line("FCALL one 0"), Value::Integer(1));

    let cluster = plan().start_shards(2, 0);
    assert_refused(
        cluster.port(0),
        &format!("restore {}", path(&dir, "b")),
        "last database of the target is 0",
    );
    assert_eq!(total_keys(&cluster), 0);
}

#[test]
fn rdb_files_restore_to_what_a_node_loads_from_them() {
    let target = start_node(&[]);
    for file in fs::read_dir("../tests/data/golden/rdb")
        .expect("list the files")
        .flatten()
    {
        let dir = Directory::new();
        fs::copy(file.path(), dir.path("dump.rdb")).expect("copy the file");
        let expected = TestNode::start_in(&dir, &["--enable-debug-command", "yes"]);
        run(
            port(&target),
            &format!("restore {} --flush --yes", file.path().display()),
        )
        .success();
        assert_eq!(digest(&target), digest(&expected), "{file:?}");
    }
}

#[test]
fn values_above_the_bulk_limit_are_split_or_refused_in_advance() {
    const SCRIPT: &str = "
        for i = 1, 1100 do
            local text = ''
            for j = 1, 125 do text = text .. struct.pack('i4i4', math.random(2e9), math.random(2e9)) end
            redis.call('RPUSH', 'list', text)
            redis.call('HSETEX', 'hash', 'EXAT', 4e9 + i, 'FIELDS', 1, i, text)
            redis.call('ZADD', 'zset', i / 3, text)
            redis.call('XADD', 'stream', i, 'f', text)
        end
        redis.call('XGROUP', 'CREATE', 'stream', 'g', 0)
        redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 5, 'STREAMS', 'stream', '>')
        redis.call('XDEL', 'stream', 1)
        redis.call('SETRANGE', 'zeros', 2e6, 'x')
        redis.call('EXPIREAT', 'list', 4e9)";
    let (source, target, dir) = (
        start_node(&[]),
        start_node(&["--proto-max-bulk-len", "1mb"]),
        Directory::new(),
    );
    call(&source, &["EVAL", SCRIPT, "0"]);
    call(&source, &["BLESS", "SET", "list", "NO-EVICT"]);
    run(port(&source), &format!("backup {}", path(&dir, "a"))).success();
    let restore = |name| format!("restore {} --flush --yes", path(&dir, name));
    run(port(&target), &restore("a")).success();
    for line in [
        "DEBUG DIGEST",
        "EXPIRETIME list",
        "BLESS GET list",
        "HEXPIRETIME hash FIELDS 1 7",
        "XPENDING stream g",
    ] {
        let args = Vec::from_iter(line.split(' '));
        assert_eq!(call(&target, &args), call(&source, &args), "{line}");
    }

    let groups = |node| {
        let mut fields = call(node, &["XINFO", "STREAM", "stream", "FULL"]).elements()?;
        fields.pop()
    };
    assert_eq!(
        groups(&target).expect("groups"),
        groups(&source).expect("groups")
    );

    let before = digest(&target);
    let concatenate =
        "redis.call('SET', 'string', table.concat(redis.call('LRANGE', 'list', 0, -1)))";
    call(&source, &["EVAL", concatenate, "0"]);
    run(port(&source), &format!("backup {}", path(&dir, "b"))).success();
    assert_refused(port(&target), &restore("b"), "raise proto-max-bulk-len");
    call(&target, &["CONFIG", "SET", "maxmemory", "2mb"]);
    assert_refused(port(&target), &restore("a"), "its maxmemory is");
    assert_eq!(digest(&target), before);
}

#[test]
fn restore_continues_on_the_new_primary_of_a_group() {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    let primary = with_role(&group, "master")[0];
    let seed = group.port(primary);
    group.call_ok(primary, "CLIENT PAUSE 600000 WRITE");
    let (dir, node) = (Directory::new(), start_node(&[]));
    call(&node, &["DEBUG", "POPULATE", "500"]);
    run(port(&node), &format!("backup {}", path(&dir, "a"))).success();
    let line = format!("restore {}", path(&dir, "a"));
    let task = thread::spawn(move || run(seed, &line).success());
    group.wait("the first write", |group| {
        info_field(
            &group
                .call_ok(primary, "INFO clients")
                .text()
                .unwrap_or_default(),
            "blocked_clients",
        ) == Some("1")
    });
    group.kill(primary);
    assert!(
        task.join()
            .expect("the restore succeeds")
            .contains("is unreachable")
    );
    for member in group.running() {
        assert_eq!(group.call_ok(member, "DBSIZE"), Value::Integer(500));
    }
    let line = format!("backup {}", path(&dir, "b"));
    assert!(
        run(group.port(with_role(&group, "slave")[0]), &line)
            .success()
            .contains("500 keys")
    );
}

#[test]
fn backup_waits_for_a_split_slot_and_follows_a_failover() {
    let (mut cluster, dir) = (plan().start_shards(2, 1), Directory::new());
    // The tag {b} is in slot 3300, on node 0.
    cluster.fill("{b}", 0..2);
    cluster.fill("k", 0..100);
    let (from, to) = (cluster.id(0), cluster.id(1));
    cluster.call_ok(1, &format!("CLUSTER SETSLOT 3300 IMPORTING {from}"));
    cluster.call_ok(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {to}"));
    let destination = cluster.port(1);
    let migrate = |key| format!("MIGRATE 127.0.0.1 {destination} {key} 0 60000");
    cluster.call_ok(0, &migrate("{b}:0"));
    cluster.wait_until_replicas_match();

    let (seed, line) = (cluster.port(0), format!("backup {}", path(&dir, "b")));
    let task = thread::spawn(move || run(seed, &line).success());
    assert!(wait_until(TIMEOUT, || dir.path("b/shard-1.rdb").exists()));
    cluster.kill(0);
    cluster.wait("the new primary to move the other key", |cluster| {
        !cluster.call(2, &migrate("{b}:1")).is_error()
    });
    assert!(!dir.path("b/manifest.json").exists());
    for node in [1, 2] {
        cluster.wait("the slot to move", |cluster| {
            !cluster
                .call(node, &format!("CLUSTER SETSLOT 3300 NODE {to}"))
                .is_error()
        });
    }
    assert!(
        task.join()
            .expect("the backup succeeds")
            .contains("102 keys")
    );

    let node = start_node(&[]);
    run(port(&node), &format!("restore {}", path(&dir, "b"))).success();
    assert_eq!(call(&node, &["DBSIZE"]), Value::Integer(102));
}

/// Returns two shards with 500 keys. Node 1 also has hidden copies of some, and of one that has since been deleted.
fn cluster_in_migration() -> Cluster {
    let cluster = plan().proxies().start_shards(2, 0);
    cluster.fill("k", 0..499);
    cluster.call_ok(0, "SET b deleted");
    // The migration stalls in this value, whose slot comes after that of `b`.
    cluster.call_ok(0, "SETRANGE c 3000000 x");
    cluster.hold_migration(1, Stage::Snapshot, || cluster.import(1, 0..=8000));
    cluster.wait("the copies", |cluster| {
        cluster.call(1, "SAVE") == Value::ok() && {
            let bytes = fs::read(cluster.dir(1).path("dump.rdb")).expect("read the snapshot");
            read_file(&bytes, Verify::Yes)
                .expect("it is valid")
                .contents
                .contains_key(&(0, b"b".to_vec()))
        }
    });
    cluster.call_ok(0, "DEL b");
    cluster
}

#[test]
fn copies_of_migrating_slots_are_not_restored() {
    let (cluster, node, dir) = (cluster_in_migration(), start_node(&[]), Directory::new());
    run(cluster.port(0), &format!("backup {}", path(&dir, "b"))).success();
    run(port(&node), &format!("restore {}", path(&dir, "b"))).success();
    assert_eq!(call(&node, &["DBSIZE"]), Value::Integer(500));
}

#[test]
fn sealed_files_form_a_cluster_with_their_slots() {
    let old = cluster_in_migration();
    for node in 0..2 {
        old.call_ok(node, "BACKUP START");
        old.wait("the seal", |old| {
            old.call(node, "BACKUP SEAL") == Value::ok()
        });
    }
    let mut new = plan()
        .args(&["--cluster-primaries", "2", "--appendonly", "yes"])
        .start(4);
    // A replica can connect before its primary has finished joining.
    new.allow_warning("-WRONGNODE");
    let seeds = new.seeds();
    for node in 0..4 {
        new.kill(node);
        new.erase(node).expect("empty the directory");
        new.add_args(node, &["--cluster-seeds", &seeds]);
    }
    // The first seed is empty and starts last, so the other nodes could form a cluster without it.
    for (from, to) in [(0, 3), (1, 2)] {
        copy_files(
            &old.dir(from).path("backupdir"),
            &new.dir(to).path("appendonlydir"),
        );
    }
    drop(old);
    for node in (0..4).rev() {
        new.restart(node).expect("the node starts");
    }
    let topology =
        new.wait_for_topology("two replicas", |topology| topology.replicas().count() == 2);
    assert!(
        new.shards_in(&topology)
            .iter()
            .all(|shard| shard.len() == 2)
    );
    new.wait_until_ok();
    new.wait_until_replicas_match();
    new.assert_filled("k", 0..499);
    assert_eq!(total_keys(&new), 500);

    // The copies were also deleted from the files.
    let dir = Directory::new();
    copy_files(
        &new.dir(2).path("appendonlydir"),
        &dir.path("appendonlydir"),
    );
    let reloaded = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    assert_eq!(call(&reloaded, &["DBSIZE"]), new.call_ok(2, "DBSIZE"));
}

#[test]
fn sealed_files_without_an_rdb_preamble_keep_libraries() {
    let (node, dir) = (
        start_node(&["--aof-use-rdb-preamble", "no"]),
        Directory::new(),
    );
    call(&node, &["FUNCTION", "LOAD", LIBRARY]);
    call(&node, &["BACKUP", "START"]);
    assert!(wait_until(TIMEOUT, || node
        .client()
        .line("BACKUP SEAL")
        .is_ok_and(|reply| reply == Value::ok())));
    copy_files(&node.dir().join("backupdir"), &dir.path("appendonlydir"));
    let restored = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    assert_eq!(call(&restored, &["FCALL", "one", "0"]), Value::Integer(1));
}

#[test]
fn settings_are_restored_on_request_and_need_no_permission_to_be_left_out() {
    let (source, target, dir) = (start_group(2, &[]), start_group(1, &[]), Directory::new());
    let primary = with_role(&source, "master")[0];
    for line in [
        "ACL SETROLE reader ~a* +get",
        "ACL SETUSER app on >p role=reader (~b* +set)",
        "ACL SETUSER backup on >p +info +ping +psync +replconf +cluster|voters",
        "ACL SETUSER weak on >p +info +ping +replconf +cluster|voters",
        "CONFIG SET maxmemory-policy allkeys-lru",
        "PROPAGATE YES",
    ] {
        source.call_ok(primary, &format!("CLUSTER SETTINGS {line}"));
    }
    source.call_ok(primary, "MSET a 1 b 2");
    let (seed, [all, keys]) = (
        source.port(primary),
        ["all", "keys"].map(|it| path(&dir, it)),
    );
    assert_refused(
        seed,
        &format!("backup {keys} --user weak -a p --dry-run"),
        "psync",
    );
    assert!(
        run(seed, &format!("backup {keys} --user backup -a p"))
            .success()
            .contains("left out")
    );
    assert_refused(
        target.port(0),
        &format!("restore {keys} --settings"),
        "no settings",
    );
    let out = run(seed, &format!("backup {all} --prefer-replica")).success();
    assert!(out.contains(&source.host_port(1 - primary)), "{out}");
    // Only `b` is in these slots.
    assert!(
        run(
            target.port(0),
            &format!("restore {all} --slots 1,3000-4000")
        )
        .success()
        .contains("--settings")
    );
    assert_eq!(
        target.call(0, "KEYS *"),
        Value::Array(vec![Value::bulk("b")])
    );
    run(
        target.port(0),
        &format!("restore {all} --replace --settings"),
    )
    .success();
    for line in ["CLUSTER SETTINGS LIST", "ACL LIST", "DBSIZE"] {
        assert_eq!(target.call(0, line), source.call(primary, line), "{line}");
    }
}

#[test]
fn restoring_a_large_string_does_not_lower_its_etag() {
    let (node, dir) = (start_node(&[]), Directory::new());
    call(&node, &["SETWITHETAG", "k", &"v".repeat(17 << 20)]);
    run(port(&node), &format!("backup {}", path(&dir, "b"))).success();
    call(&node, &["SETIFGREATER", "k", "later", "50"]);
    run(
        port(&node),
        &format!("restore {} --replace", path(&dir, "b")),
    )
    .success();
    assert_eq!(call(&node, &["STRLEN", "k"]).integer(), Some(17 << 20));
    assert!(call(&node, &["SETWITHETAG", "k", "v"]).integer() > Some(51));
}
