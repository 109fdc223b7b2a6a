//! Loading an AOF: legacy layouts, an existing RDB file, newer commands and DEBUG LOADAOF.

use super::*;

/// A replica's AOF is its primary's replication stream, which may use newer commands. If one cannot be applied, the
/// node refuses to start.
#[test]
fn the_stream_of_a_newer_primary_is_loaded_or_refused() {
    let requests: &[&[&str]] = &[
        &["SELECT", "0"],
        &["HSETEX", "h", "KEEPTTL", "FIELDS", "1", "f", "1.5"],
        &["SET", "s", "v"],
        &["PING"],
        &["REPLCONF", "GETACK", "*"],
        &["APPEND", "s", "w"],
        &["FUNCTION", "LOAD", LIBRARY],
        &["SET", "s", "x", "IFXX", "w"],
    ];
    let written = |count: usize| {
        let (dir, mut bytes) = (Directory::new(), Vec::new());
        for request in &requests[..count] {
            encode_request(request, &mut bytes);
        }
        fs::write(dir.path("appendonly.aof"), bytes).expect("a file");
        dir
    };
    let dir = written(requests.len() - 1);
    let node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    let mut client = connect_when_loaded(&node);
    assert_eq!(ok(&mut client, "HGET h f"), Value::bulk("1.5"));
    assert_eq!(ok(&mut client, "FCALL one 0"), Value::Integer(1));
    assert_eq!(ok(&mut client, "GET s"), Value::bulk("vw"));
    let dir = written(requests.len());
    let start = ServerBuilder::new(Server::Almandine).dir(&dir);
    let Err(StartError::Exited { log, .. }) = start.args(["--appendonly", "yes"]).run() else {
        panic!("the node started although it could not apply a write");
    };
    let refused = r#"at offset 307 SET "s" was refused: ERR syntax error"#;
    assert!(log.contains(refused), "{log}");
}

/// Release 0.4.0 wrote these commands: it saw the member and the first idempotent ID as expired, without journalling that.
#[test]
fn commands_that_conflict_with_the_data_are_named_and_saved() {
    let encode = |lines: &[&str]| {
        let mut bytes = Vec::new();
        for line in lines {
            encode_request(&Vec::from_iter(line.split(' ')), &mut bytes);
        }
        bytes
    };
    let dir = Directory::new();
    let aof = encode(&[
        "XADD orders IDMP shop a 1000-0 n 1",
        "XADD orders IDMP shop b 200000-0 n 2",
        "XIDMPRECORD orders shop a 200000-0",
        "ZADD scores 1 ann",
        "SADDEX banned PXAT 1000 MEMBERS 1 ann",
        "ZDIFFSTORE draft 2 scores banned",
        "RENAME draft ranking",
        "SET last 1",
    ]);
    fs::write(dir.path("appendonly.aof"), aof).expect("a file");
    // The second start finds the files of the first.
    for _ in 0..2 {
        let start = ServerBuilder::new(Server::Almandine).dir(&dir);
        let node = start
            .args(["--appendonly", "yes"])
            .run()
            .expect("the node starts");
        let mut client = connect_when_loaded(&node);
        assert_eq!(ok(&mut client, "GET last"), Value::bulk("1"));
        assert_eq!(ok(&mut client, "XLEN orders"), Value::Integer(2));
        let names_keys = || {
            ["orders", "draft", "ranking"]
                .iter()
                .all(|key| node.log().contains(key))
        };
        assert!(wait_until(TIMEOUT, names_keys), "{}", node.log());
        let skipped = fs::read(dir.path("skipped-appendonly.aof-407.resp")).expect("a copy");
        assert_eq!(skipped, encode(&["SELECT 0", "RENAME draft ranking"]));
    }
}

/// DEBUG LOADAOF neither loses nor duplicates concurrent writes.
#[test]
fn the_append_only_file_is_loaded_while_the_node_runs() {
    let mut node = TestNode::start_with(&["--appendonly", "yes"]);
    let mut client = node.client();
    fill(&mut client, &samples());
    ok(&mut client, "SELECT 3");
    ok(&mut client, "SET in-three 1");
    ok(&mut client, "BGREWRITEAOF");
    wait_for_field(&mut client, "aof_rewrite_in_progress", "0");
    ok(&mut client, "RPUSH list 0");
    let expected = read_contents(&mut node.client());
    let writer = std::thread::spawn({
        let mut other = node.client();
        move || {
            for number in 0..2000 {
                ok(&mut other, &format!("SELECT {}", number % 2 * 5));
                ok(&mut other, &format!("RPUSH busy {number}"));
            }
        }
    });
    for _ in 0..5 {
        let words = ["RPUSH list 1", "DEBUG LOADAOF", "RPOP list"];
        let requests = words.map(|line| line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let replies = client.pipeline(&requests).expect("a reply");
        let expected = [Value::Integer(2), Value::ok(), Value::bulk("1")];
        assert_eq!(replies, expected);
    }
    writer.join().expect("the writer does not panic");
    for is_restarted in [false, true] {
        if is_restarted {
            node.restart(&[]);
        }
        let mut client = connect_when_loaded(&node);
        for db in [0, 5] {
            ok(&mut client, &format!("SELECT {db}"));
            let busy = ok(&mut client, "LRANGE busy 0 -1");
            let wanted = (0..2000).filter(|number| number % 2 * 5 == db);
            let wanted = wanted.map(|number| Value::bulk(number.to_string()));
            assert_eq!(busy, Value::Array(wanted.collect()));
            ok(&mut client, "DEL busy");
        }
        assert_holds(&mut client, &expected, "the node itself");
        if !is_restarted {
            ok(&mut client, "DEBUG LOADAOF");
            assert_holds(&mut client, &expected, "after DEBUG LOADAOF");
            for number in 0..2000 {
                ok(&mut client, &format!("SELECT {}", number % 2 * 5));
                ok(&mut client, &format!("RPUSH busy {number}"));
            }
        }
    }
}

#[test]
fn an_old_append_only_file_moves_into_the_directory() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &[]);
    ok(&mut node.client(), "SET a 1");
    ok(&mut node.client(), "SAVE");
    shut_down(&mut node, "SHUTDOWN NOSAVE");
    drop(node);
    let mut file = Vec::new();
    let mut snapshot = fs::File::open(dir.path("dump.rdb")).expect("a file");
    snapshot
        .read_to_end(&mut file)
        .expect("the snapshot is readable");
    file.write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n2\r\n")
        .expect("writing to a Vec cannot fail");
    fs::write(dir.path("appendonly.aof"), file).expect("a file");
    for _ in 0..2 {
        let node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
        let mut client = connect_when_loaded(&node);
        let both = [b"1", b"2"].map(|text| Value::Bulk(text.to_vec()));
        assert_eq!(ok(&mut client, "MGET a b"), Value::Array(both.to_vec()));
        assert!(!dir.path("appendonly.aof").exists());
    }
}

fn check_first_aof(reader: Server) {
    let dir = Directory::new();
    let expected = samples();
    let mut node = TestNode::start_in(&dir, &[]);
    let mut client = node.client();
    fill(&mut client, &expected);
    ok(&mut client, "SELECT 0");
    ok(&mut client, "SET short old PX 1500");
    ok(&mut client, "SAVE");
    let expired = wait_until(TIMEOUT, || ok(&mut client, "GET short") == Value::NilBulk);
    assert!(expired, "the key did not expire");
    shut_down(&mut node, "SHUTDOWN NOSAVE");
    drop(node);
    let snapshot = fs::read(dir.path("dump.rdb")).expect("a snapshot");

    let args = ["--appendonly", "yes"];
    let mut node = TestNode::start_in(&dir, &args);
    let mut client = connect_when_loaded(&node);
    assert_holds(&mut client, &expected, "from the snapshot");
    ok(&mut client, "SELECT 0");
    // The expired key must be absent when the AOF is replayed, too.
    ok(&mut client, "SETNX short new");
    ok(&mut client, "RPUSH added later");
    node.kill();
    drop(node);
    assert!(fs::read(dir.path("dump.rdb")).expect("the snapshot is kept") == snapshot);
    // From now on the snapshot is not needed.
    fs::remove_file(dir.path("dump.rdb")).expect("the file is removed");
    let running = ServerBuilder::new(reader)
        .args(args)
        .dir(&dir)
        .run()
        .expect("the server starts");
    let mut client = connect_when_loaded(&running);
    assert_eq!(ok(&mut client, "GET short"), Value::bulk("new"));
    assert_eq!(ok(&mut client, "LLEN added"), Value::Integer(1));
    assert_eq!(ok(&mut client, "GETDEL short"), Value::bulk("new"));
    ok(&mut client, "SET short new");
}

#[test]
fn first_aof_starts_from_existing_rdb() {
    check_first_aof(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 7"]
fn redis_loads_the_first_aof_instead_of_the_rdb() {
    check_first_aof(Server::redis());
}
