//! Bad input: every case gets the right error, keeps or closes the connection as Redis does, and leaks no memory.
//!
//! ```text
//!   corpus.rs         malformed requests with the expected reply and connection state
//!   runner.rs         runs the corpus against Almandine and the reference servers
//!   fixture.rs        a node whose memory growth is tracked
//!   collisions.rs     keys and strings chosen to have the same hash
//!   many_clients.rs   many idle or slow clients at once
//!   client_limits.rs  single clients that use excessive memory
//!   requests.rs       extreme numbers, overflowing IDs and runaway scripts, run concurrently
//!   work_limits.rs    requests just below and above each limit on work
//! ```
//!
//! `HOSTILE_CONNECTS=100000` lengthens the connection storm, and `HOSTILE_SHOW=1` with `--nocapture` prints the
//! measurements.

mod client_limits;
mod collisions;
mod corpus;
mod fixture;
mod many_clients;
mod requests;
mod runner;
mod work_limits;

use almandine_tests::process::{Server, ServerBuilder, ServerProcess, TestNode};
use almandine_tests::resp::Client;

use crate::bad_input::runner::Target;

const PASSWORD: &[&str] = &["--requirepass", "secret"];

/// Runs the corpus against one server without a password and one with.
#[track_caller]
fn run_corpus(open: &ServerProcess, protected: &ServerProcess) {
    let target = Target {
        server: open,
        control: open.client(),
        before: PONG,
        after: PONG,
    };
    let mut failures = runner::run_all(target, &corpus::without_password());
    for (cases, after) in [
        (corpus::unauthenticated(), NO_AUTH),
        (corpus::after_auth(), PONG),
    ] {
        let target = Target {
            server: protected,
            control: authenticated(protected),
            before: NO_AUTH,
            after,
        };
        failures.extend(runner::run_all(target, &cases));
    }
    assert!(
        failures.is_empty(),
        "{} cases failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

const PONG: &str = "+PONG\r\n";
const NO_AUTH: &str = "-NOAUTH Authentication required.\r\n";

fn authenticated(server: &ServerProcess) -> Client {
    let mut client = server.client();
    let reply = client.call(&["AUTH", "secret"]).expect("a reply to AUTH");
    assert!(!reply.is_error(), "{reply:?}");
    client
}

#[test]
fn almandine_passes_corpus() {
    let mut open = TestNode::start();
    let mut protected = TestNode::start_with(PASSWORD);
    for node in [&mut open, &mut protected] {
        node.allow_warning("SECURITY ATTACK");
    }
    run_corpus(&open, &protected);
}

/// Validates the expectations against Redis.
#[test]
#[ignore = "needs Redis 7"]
fn redis_passes_corpus() {
    check_peer(Server::redis());
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn newer_peers_pass_corpus() {
    Server::newer_peers().into_iter().for_each(check_peer);
}

fn check_peer(peer: Server) {
    let start = |args: &[&str]| {
        let started = ServerBuilder::new(peer.clone()).args(args).run();
        started.unwrap_or_else(|error| panic!("{error}"))
    };
    run_corpus(&start(&[]), &start(PASSWORD));
}
