//! A deployment with only a password shows nothing to a stranger: not on a port, in a file, in the process list or, with
//! only a TLS port, on the network.
//!
//! `deployment.rs` starts each kind of deployment and makes it copy a marked key. `stranger.rs` discovers the ports and
//! the files, so new ones are searched too.

mod deployment;
mod stranger;

use std::process::{Command, Stdio};

use almandine_tests::process::{Tool, wait};
use almandine_tests::sys::capture::Capture;

use self::deployment::{Deployment, Kind};

/// A value, a message and part of a key's name. It is too short for the compression of snapshots.
const MARK: &str = "mark-Zt4Qw8";
/// The key whose value is the mark. An error reply may repeat its name.
const KEY: &str = "{key}";
const PASSWORD: &str = "pw-7Hq2xVd9Lk";
const PASSWORD_SHA256: &str = "9ed80966cd9be67269480a77c9b4011f1945d075a3c2d7e1ca0db823bd7b5b7c";

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|it| it == text.as_bytes())
}

/// Returns the first secret that `bytes` contain.
fn secret_in(bytes: &[u8]) -> Option<&'static str> {
    let secrets = [MARK, PASSWORD, PASSWORD_SHA256];
    secrets.into_iter().find(|it| contains(bytes, it))
}

fn check(kind: Kind) {
    let mut deployment = Deployment::new(kind).with_password();
    deployment.start();
    deployment.exercise();
    assert_eq!(stranger::search(&deployment), [""; 0]);
}

/// Starts and exercises a deployment, and returns the secret that its traffic shows.
fn capture(deployment: &mut Deployment) -> Option<&'static str> {
    let capture = Capture::in_new_network().expect("permission to create a network namespace");
    deployment.start();
    deployment.exercise();
    secret_in(&capture.finish().expect("all packets"))
}

fn check_tls(kind: Kind) {
    let mut deployment = Deployment::new(kind).with_password().with_only_tls();
    assert_eq!(capture(&mut deployment), None);
    assert_eq!(stranger::search(&deployment), [""; 0]);
}

macro_rules! for_each_kind {
    ($($name:ident: $kind:ident,)*) => {$(
        mod $name {
            #[test]
            fn shows_nothing_without_the_password() {
                super::check(super::Kind::$kind);
            }

            #[test]
            #[ignore = "needs root and ip"]
            fn sends_nothing_in_clear_with_only_a_tls_port() {
                super::check_tls(super::Kind::$kind);
            }
        }
    )*};
}

for_each_kind! {
    standalone: Standalone,
    with_replica: WithReplica,
    group: Group,
    cluster: Cluster,
    standby_site: StandbySite,
}

#[test]
fn the_search_finds_what_is_exposed() {
    let mut deployment = Deployment::new(Kind::Group);
    deployment.start();
    deployment.exercise();
    let chmod = Tool::named("chmod").args(["-R", "go+rX"]);
    chmod.args([deployment.root()]).run(b"").success();
    let found = stranger::search(&deployment);
    for place in [
        "commands",
        "SYNC",
        "PSYNC",
        "/diagnosis.json",
        "joins",
        "dump.rdb",
        "appendonlydir",
        "quarantine",
        "backup",
    ] {
        let is_found = found.iter().any(|it| it.contains(place));
        assert!(is_found, "{place}: {found:#?}");
    }
    let mut cat = Command::new("cat");
    let cat = cat.args(["-", PASSWORD]).stdin(Stdio::piped());
    let mut cat = cat.stderr(Stdio::null()).spawn().expect("start cat");
    wait("the argument", || {
        stranger::search_process_list(cat.id()).is_some()
    });
    cat.wait().expect("cat exits");
}

#[test]
#[ignore = "needs root and ip"]
fn the_capture_finds_the_mark_without_tls() {
    assert_eq!(capture(&mut Deployment::new(Kind::Standalone)), Some(MARK));
}
