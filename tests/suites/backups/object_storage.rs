//! Backups in MinIO, an S3 server, and in a mock of one.

use std::{fs, thread};

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{
    BackgroundProcess, Directory, Output, Proxy, TestNode, Tool, wait_until,
};

use crate::backups::mock_bucket::MockBucket;
use crate::fixture::{TIMEOUT, call, digest, path, port, start_node, wait_for_text};

const SECRET: &str = "secret-of-a-test";

struct S3 {
    _server: BackgroundProcess,
    proxy: Proxy,
    /// Stands for the cloud's metadata service, which no test may reach.
    metadata: Proxy,
    dir: Directory,
}

impl S3 {
    fn start() -> S3 {
        S3::start_with("", &Directory::new())
    }

    /// Serves HTTPS if the directory has a certificate.
    fn start_with(variables: &str, certificates: &Directory) -> S3 {
        let (minio, dir) = (Tool::from_variable("MINIO"), Directory::new());
        let [address, console] = [(); 2].map(|()| {
            std::net::SocketAddr::from((
                [127, 0, 0, 1],
                almandine_probe::free_port().expect("a free port"),
            ))
        });
        fs::create_dir_all(dir.path("data/bucket")).expect("create the bucket");
        let variables = format!(
            "MINIO_ROOT_USER=test MINIO_ROOT_PASSWORD={SECRET} MINIO_UPDATE=off MINIO_BROWSER=off HOME={} {variables}",
            path(&dir, "")
        );
        let line = format!(
            "server {} --address {address} --console-address {console} --certs-dir {}",
            path(&dir, "data"),
            path(certificates, "")
        );
        let server = minio
            .with_environment(variables.trim_end())
            .args(line.split(' '))
            .start_with_log(&dir.path("minio.log"));
        wait_for_text(&dir.path("minio.log"), "API:");
        S3 {
            _server: server,
            proxy: Proxy::to(address),
            metadata: Proxy::to(address),
            dir,
        }
    }

    fn tool(&self, secret: &str, node: &TestNode, line: &str) -> Tool {
        self.tool_with(secret, node, line, "")
    }

    /// `more` overrides the other variables.
    fn tool_with(&self, secret: &str, node: &TestNode, line: &str, more: &str) -> Tool {
        let variables = format!(
            "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY={secret} AWS_ENDPOINT_URL=http://{} AWS_METADATA_ENDPOINT=http://{} HOME={} {more}",
            self.proxy.address(),
            self.metadata.address(),
            path(&self.dir, "")
        );
        Tool::almandine()
            .with_environment(variables.trim_end())
            .args(format!("{line} --node {} --connect-timeout 20", port(node)).split(' '))
    }

    fn run(&self, node: &TestNode, line: &str) -> Output {
        self.tool(SECRET, node, line).run(b"")
    }
}

#[test]
#[ignore = "needs MinIO"]
fn a_series_survives_wrong_keys_and_interrupted_uploads_and_is_pruned() {
    const BACKUP: &str = "backup s3://bucket/daily --keep 1";
    let s3 = S3::start();
    let (mut source, target) = (start_node(&["--rdbcompression", "no"]), start_node(&[]));
    source.allow_lost_links();
    s3.run(&source, BACKUP).success();
    let denied = s3.tool("wr0ng", &source, BACKUP).run(b"");
    assert!(
        !denied.succeeded()
            && denied.err.contains("SignatureDoesNotMatch")
            && !denied.err.contains("wr0ng"),
        "{denied:?}"
    );
    assert!(
        s3.run(&source, "backup s3://missing/daily")
            .err
            .contains("NoSuchBucket")
    );

    // This takes two parts.
    call(&source, &["DEBUG", "POPULATE", "100", "k", "100000"]);
    s3.proxy.pause_after(1 << 20);
    let stalled = s3
        .tool(SECRET, &source, BACKUP)
        .start_with_log(&s3.dir.path("log"));
    assert!(wait_until(TIMEOUT, || s3.proxy.has_paused()));
    assert!(stalled.stop(libc::SIGINT).is_some_and(|it| !it.success()));
    wait_for_text(&s3.dir.path("log"), "is not a usable backup");
    s3.proxy.disconnect();
    s3.proxy.resume();
    assert_eq!(s3.run(&source, &format!("{BACKUP} --prune")).success(), "");
    assert!(
        s3.run(&target, "restore s3://bucket/daily")
            .success()
            .contains("Restored 0 keys")
    );

    s3.proxy.pause_after(1 << 20);
    thread::scope(|scope| {
        scope.spawn(|| assert!(s3.run(&source, BACKUP).success().contains("Deleted")));
        assert!(wait_until(TIMEOUT, || s3.proxy.has_paused()));
        s3.proxy.disconnect();
        s3.proxy.resume();
    });
    let list = s3.run(&source, "backup s3://bucket/daily --list").success();
    assert!(
        list.lines()
            .filter_map(|it| it.split_whitespace().nth(1))
            .eq(["STATE", "unfinished", "complete"]),
        "{list}"
    );
    s3.run(&target, "restore s3://bucket/daily").success();
    assert_eq!(digest(&target), digest(&source));
    call(&source, &["FLUSHALL"]);
    let empty = s3.run(&source, BACKUP);
    assert!(
        empty.succeeded() && !empty.out.contains("Deleted") && empty.err.contains("flushed"),
        "{empty:?}"
    );
    assert_eq!(s3.metadata.connections(), 0);
}

#[test]
#[ignore = "needs MinIO"]
fn a_recording_continues_into_the_next_backup() {
    let s3 = S3::start();
    let (mut source, target, log) = (start_node(&[]), start_node(&[]), s3.dir.path("log"));
    source.allow_lost_links();
    let recorder = s3
        .tool(SECRET, &source, "backup s3://bucket --follow --every 2s")
        .start_with_log(&log);
    assert!(wait_until(TIMEOUT, || {
        call(&source, &["INCR", "n"]);
        fs::read_to_string(&log).is_ok_and(|it| it.matches("Recording to").count() > 1)
    }));
    assert!(recorder.stop(libc::SIGTERM).is_some_and(|it| it.success()));
    s3.run(&target, "restore s3://bucket --until latest")
        .success();
    assert_eq!(digest(&target), digest(&source));
}

#[test]
#[ignore = "needs MinIO and curl"]
fn a_bucket_with_object_lock_takes_backups() {
    const RULE: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let s3 = S3::start();
    let curl = Tool::named("curl");
    for (query, body) in [("", ""), ("?object-lock=", RULE)] {
        let line = format!(
            "-sS --fail-with-body --noproxy * -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u test:{SECRET} \
             -H x-amz-content-sha256:UNSIGNED-PAYLOAD -H x-amz-bucket-object-lock-enabled:true \
             -H content-type:text/xml http://{}/locked{query} -d {body}",
            s3.proxy.address()
        );
        curl.clone().args(line.split(' ')).run(b"").success();
    }
    let source = start_node(&["--rdbcompression", "no"]);
    let target = start_node(&[]);
    s3.run(&source, "backup s3://locked --keep 1").success();
    call(&source, &["DEBUG", "POPULATE", "100", "k", "100000"]);
    assert!(
        s3.run(&source, "backup s3://locked --keep 1")
            .success()
            .contains("Deleted")
    );
    s3.run(&target, "restore s3://locked").success();
    assert_eq!(digest(&target), digest(&source));
}

#[test]
fn parts_are_equal_and_have_checksums_only_where_required() {
    let source = start_node(&["--rdbcompression", "no"]);
    call(&source, &["DEBUG", "POPULATE", "170", "k", "100000"]);
    for requires_checksums in [false, true] {
        let bucket = MockBucket::start();
        bucket.state().requires_checksums = requires_checksums;
        assert!(
            bucket
                .run(&source, "backup s3://b/p")
                .success()
                .contains("170 keys")
        );
    }
}

#[test]
fn a_claim_a_completion_and_a_deletion_are_repeated_after_a_timeout() {
    let bucket = MockBucket::start();
    let source = start_node(&[]);
    bucket.run(&source, "backup s3://b --keep 1").success();
    bucket.state().unanswered = vec![("PUT", "claim"), ("POST", "uploadId"), ("POST", "delete")];
    bucket.run(&source, "backup s3://b --keep 1").success();
    assert_eq!(bucket.state().unanswered, []);
    assert_eq!(bucket.state().objects.len(), 3);
}

#[test]
fn an_archived_backup_is_left_alone_and_never_replaced_by_an_older_one() {
    let bucket = MockBucket::start();
    let node = start_node(&[]);
    let back_up = |value| {
        call(&node, &["SET", "k", value]);
        assert!(bucket.run(&node, "backup s3://b --keep 1").succeeded());
        let key = bucket.state().objects.keys().next_back().cloned()?;
        Some(key.split_once('/')?.0.to_owned())
    };
    let oldest = back_up("1");
    bucket.state().archived = oldest;
    back_up("2");
    let newest = back_up("3");
    let list = bucket.run(&node, "backup s3://b --list");
    assert!(
        list.succeeded() && list.err.contains("InvalidObjectState"),
        "{list:?}"
    );
    let list = list.out;
    let states = list
        .lines()
        .filter_map(|line| line.split_whitespace().nth(1));
    assert!(states.eq(["STATE", "unreadable", "complete"]), "{list}");
    let target = start_node(&[]);
    assert!(bucket.run(&target, "restore s3://b").succeeded());
    bucket.state().archived = newest;
    assert!(!bucket.run(&target, "restore s3://b --replace").succeeded());
    assert_eq!(digest(&target), digest(&node));
}

#[test]
fn listing_a_series_skips_the_segments_that_a_tally_counts() {
    let bucket = MockBucket::start();
    let node = start_node(&[]);
    bucket.run(&node, "backup s3://b --keep 1").success();
    let claim = bucket
        .state()
        .objects
        .keys()
        .next()
        .cloned()
        .expect("a backup");
    let add = |name: &str, bytes| {
        bucket
            .state()
            .objects
            .insert(claim.replace("claim", name), vec![0; bytes])
    };
    for number in 0..5010 {
        add(&format!("stream-{number:010}-0-{number}"), 1024);
    }
    for (tally, names) in [
        // As after an interrupted deletion.
        ("recorded-0000006000-6144000", 5010..7000),
        ("recorded-0000005000-5120000", 10..1100),
    ] {
        bucket
            .state()
            .objects
            .retain(|key, _| !key.contains("recorded"));
        add(tally, 0);
        bucket.state().listed = 0;
        let list = bucket.run(&node, "backup s3://b --list").success();
        assert!(
            list.contains("4.89 MiB") && list.contains("00:00:05.009Z"),
            "{list}"
        );
        assert!(names.contains(&bucket.state().listed), "{tally}");
    }
}

#[test]
#[ignore = "needs MinIO"]
fn a_backup_with_server_side_encryption_has_no_clear_text_and_restores() {
    // 32 bytes in Base64.
    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    const MARKER: &str = "a-value-in-clear-text";
    let (authority, dir) = (CertificateAuthority::new(), Directory::new());
    for (from, to) in [("server.crt", "public.crt"), ("server.key", "private.key")] {
        fs::copy(authority.path(from), dir.path(to)).expect("copy the certificate");
    }
    let s3 = S3::start_with(&format!("MINIO_KMS_SECRET_KEY=backups:{KEY}"), &dir);
    let mut source = start_node(&["--rdbcompression", "no"]);
    source.allow_lost_links();
    // This takes two parts.
    call(&source, &["DEBUG", "POPULATE", "100", "k", "100000"]);
    call(&source, &["SET", "marker", MARKER]);
    let run = |node: &TestNode, line: &str, encryption: &str| {
        let variables = format!(
            "AWS_ENDPOINT_URL=https://{} SSL_CERT_FILE={} {encryption}",
            s3.proxy.address(),
            authority.path("ca.crt")
        );
        s3.tool_with(SECRET, node, line, &variables).run(b"")
    };
    let is_readable = |name: &str| {
        let grep = Tool::named("grep").args([
            "-rq",
            MARKER,
            &path(&s3.dir, &format!("data/bucket/{name}")),
        ]);
        grep.run(b"").succeeded()
    };
    let own_key = format!("AWS_SERVER_SIDE_ENCRYPTION=sse-c AWS_SSE_CUSTOMER_KEY_BASE64={KEY}");
    // Under Object Lock, S3 asks for checksums. MinIO does not.
    let with_checksums = format!("{own_key} AWS_CHECKSUM_ALGORITHM=sha256");
    for settings in [
        "AWS_SERVER_SIDE_ENCRYPTION=sse:kms".to_owned(),
        "AWS_SERVER_SIDE_ENCRYPTION=sse-c".to_owned(),
        format!("AWS_SSE_CUSTOMER_KEY_BASE64={KEY}"),
        format!("AWS_SERVER_SIDE_ENCRYPTION=AES256 AWS_SSE_CUSTOMER_KEY_BASE64={KEY}"),
        format!("{own_key} AWS_SSE_KMS_KEY_ID=backups"),
    ] {
        let output = run(&source, "backup s3://bucket/refused", &settings);
        let is_explained = output.err.contains("AWS_SERVER_SIDE_ENCRYPTION");
        assert!(!output.succeeded() && is_explained, "{output:?}");
    }
    for (name, encryption, to_restore) in [
        ("clear", "", ""),
        ("managed", "AWS_SERVER_SIDE_ENCRYPTION=AES256", ""),
        (
            "kms",
            "AWS_SERVER_SIDE_ENCRYPTION=aws:kms AWS_SSE_KMS_KEY_ID=backups",
            "",
        ),
        ("implied", "AWS_SSE_KMS_KEY_ID=backups", ""),
        ("own", &own_key, &own_key),
        ("checksums", &with_checksums, &own_key),
    ] {
        for _ in 0..2 {
            run(
                &source,
                &format!("backup s3://bucket/{name} --keep 1"),
                encryption,
            )
            .success();
        }
        assert_eq!(is_readable(name), name == "clear", "{name}");
        let (target, restore) = (start_node(&[]), format!("restore s3://bucket/{name}"));
        assert!(to_restore.is_empty() || !run(&target, &restore, "").succeeded());
        run(&target, &restore, to_restore).success();
        assert_eq!(digest(&target), digest(&source), "{name}");
    }
}
