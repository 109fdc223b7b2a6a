//! Backups in MinIO, an S3 server.

use std::{fs, thread};

use almandine_tests::process::{
    BackgroundProcess, Directory, Output, Proxy, TestNode, Tool, wait_until,
};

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
    fn start() -> Option<S3> {
        let (minio, dir) = (Tool::from_variable("MINIO")?, Directory::new());
        let [address, console] = [(); 2].map(|()| {
            std::net::SocketAddr::from((
                [127, 0, 0, 1],
                almandine_probe::free_port().expect("a free port"),
            ))
        });
        fs::create_dir_all(dir.path("data/bucket")).expect("create the bucket");
        let variables = format!(
            "MINIO_ROOT_USER=test MINIO_ROOT_PASSWORD={SECRET} MINIO_UPDATE=off MINIO_BROWSER=off HOME={}",
            path(&dir, "")
        );
        let line = format!(
            "server {} --address {address} --console-address {console}",
            path(&dir, "data")
        );
        let server = minio
            .with_environment(&variables)
            .args(line.split(' '))
            .start_with_log(&dir.path("minio.log"));
        wait_for_text(&dir.path("minio.log"), "API:");
        Some(S3 {
            _server: server,
            proxy: Proxy::to(address),
            metadata: Proxy::to(address),
            dir,
        })
    }

    fn tool(&self, secret: &str, node: &TestNode, line: &str) -> Tool {
        let variables = format!(
            "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY={secret} AWS_ENDPOINT_URL=http://{} AWS_METADATA_ENDPOINT=http://{} HOME={}",
            self.proxy.address(),
            self.metadata.address(),
            path(&self.dir, "")
        );
        Tool::almandine()
            .with_environment(&variables)
            .args(format!("{line} --node {} --connect-timeout 20", port(node)).split(' '))
    }

    fn run(&self, node: &TestNode, line: &str) -> Output {
        self.tool(SECRET, node, line).run(b"")
    }
}

#[test]
fn a_series_survives_wrong_keys_and_interrupted_uploads_and_is_pruned() {
    const BACKUP: &str = "backup s3://bucket/daily --keep 1";
    let Some(s3) = S3::start() else { return };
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
    assert!(!s3.run(&source, BACKUP).success().contains("Deleted"));
    assert_eq!(s3.metadata.connections(), 0);
}

#[test]
fn a_recording_continues_into_the_next_backup() {
    let Some(s3) = S3::start() else { return };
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
