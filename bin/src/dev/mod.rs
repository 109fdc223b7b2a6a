//! `almandine dev`: runs a local replication group or cluster for development until Ctrl-C.
//!
//! A *replication group* is a single shard that clients use like a standalone server.

mod flags;

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{self, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use almandine_catalog::params::BUS_OFFSET;
use almandine_catalog::params::group_name;
use almandine_probe::{Client, Value, wait_until};

use self::flags::Options;
use crate::drill::{Processes, node_command};
use crate::{print_error, signals};

/// The subcommand name.
pub(crate) const NAME: &str = "dev";

/// Time allowed for the nodes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of shards with `--cluster`. Each has one replica.
const SHARDS: usize = 3;

/// Starts the nodes and runs until SIGINT or SIGTERM.
pub(crate) fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let result = match flags::parse(args) {
        Ok(options) => run_nodes(&options),
        Err(error) => error.exit(),
    };
    match result {
        Ok(never) => match never {},
        Err(reason) => {
            print_error(&reason);
            ExitCode::FAILURE
        }
    }
}

/// Starts the nodes and blocks. Returns only on error.
fn run_nodes(options: &Options) -> Result<std::convert::Infallible, String> {
    let started_at = Instant::now();
    let (dir, is_temporary) = match &options.dir {
        Some(dir) => (dir.clone(), false),
        None => {
            let name = format!("almandine-dev-{}", process::id());
            (std::env::temp_dir().join(name), true)
        }
    };
    let describe_error = |error: io::Error| format!("{}: {error}", dir.display());
    fs::create_dir_all(&dir).map_err(describe_error)?;
    let dir = dir.canonicalize().map_err(describe_error)?;
    let processes = Processes::default();
    let (running, cleanup_dir) = (processes.clone(), dir.clone());
    let installed = signals::on_exit_signal(move || {
        let _spawn_guard = running.kill_all();
        if is_temporary {
            // Best-effort cleanup of the temporary directory.
            let _ = fs::remove_dir_all(cleanup_dir);
        }
        process::exit(0);
    });
    installed.map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let ready = start(options, &dir, &processes);
    if let Err(reason) = ready {
        drop(processes.kill_all());
        return Err(format!("{reason}; see the logs in {}", dir.display()));
    }
    print_summary(options, &dir, started_at.elapsed());
    loop {
        // The signal handler exits the process.
        thread::park();
    }
}

fn ports(options: &Options) -> impl Iterator<Item = u16> + use<> {
    let count = match options.is_cluster {
        true => 2 * SHARDS as u16,
        false => 3,
    };
    options.port..options.port + count
}

/// Returns the HTTP port of the status page.
fn http_port(options: &Options) -> u16 {
    options.port + ports(options).count() as u16
}

fn start(options: &Options, dir: &Path, processes: &Processes) -> Result<(), String> {
    let seeds: Vec<String> = ports(options)
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    for port in ports(options) {
        let node_dir = dir.join(port.to_string());
        let describe_error =
            |error: io::Error| format!("cannot start the node on port {port}: {error}");
        fs::create_dir_all(&node_dir).map_err(describe_error)?;
        let mut command =
            node_command(&node_dir, port, port + BUS_OFFSET).map_err(describe_error)?;
        match options.is_cluster {
            true => command
                .args(["--cluster-enabled", "yes"])
                .args(["--cluster-primaries", &SHARDS.to_string()]),
            false => command.arg("--replication-group"),
        };
        command.arg("--cluster-seeds").args(&seeds);
        if port == options.port {
            let page = http_port(options).to_string();
            command.args(["--http-port", &page]);
        }
        processes.start(&mut command).map_err(describe_error)?;
    }
    let (primaries, description) = match options.is_cluster {
        true => (SHARDS, "every primary has a connected replica"),
        false => (1, "the group has a primary and two connected replicas"),
    };
    wait(processes, description, || {
        let roles: Vec<String> = ports(options).map(role).collect();
        all_replicas_connected(&roles, primaries)
            && (!options.is_cluster || ports(options).all(is_cluster_ok))
    })
}

/// Waits for `condition`. Fails on timeout or if a node exits.
fn wait(
    processes: &Processes,
    description: &str,
    mut condition: impl FnMut() -> bool,
) -> Result<(), String> {
    let mut has_exited = false;
    let in_time = wait_until(READY_TIMEOUT, || {
        has_exited = processes.has_any_exited();
        has_exited || condition()
    });
    match (has_exited, in_time) {
        (true, _) => Err(
            "a node exited during startup (if its port is in use, choose another with --port)"
                .to_owned(),
        ),
        (false, true) => Ok(()),
        (false, false) => Err(format!("timed out waiting until {description}")),
    }
}

fn call(port: u16, words: &[&str]) -> Option<Value> {
    let mut client = Client::connect(SocketAddr::from(([127, 0, 0, 1], port))).ok()?;
    let reply = client.call(words).ok()?;
    (!reply.is_error()).then_some(reply)
}

/// Returns `master` for a primary, the link state (such as `connected`) for a replica, or an empty string if ROLE
/// fails.
fn role(port: u16) -> String {
    let role = call(port, &["ROLE"]).and_then(Value::elements);
    let role = role.unwrap_or_default();
    let word = |at: usize| role.get(at).and_then(Value::text).unwrap_or_default();
    match word(0).as_str() {
        "slave" => word(3),
        other => other.to_owned(),
    }
}

fn all_replicas_connected(roles: &[String], primaries: usize) -> bool {
    let count = |wanted: &str| roles.iter().filter(|role| *role == wanted).count();
    count("master") == primaries && count("connected") == roles.len() - primaries
}

/// Returns whether the node reports `cluster_state:ok`.
fn is_cluster_ok(port: u16) -> bool {
    let info = call(port, &["CLUSTER", "INFO"]).and_then(|info| info.text());
    info.is_some_and(|info| info.lines().any(|line| line.trim() == "cluster_state:ok"))
}

/// Prints connection instructions.
fn print_summary(options: &Options, dir: &Path, elapsed: Duration) {
    let addresses: Vec<String> = ports(options)
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let primary = ports(options).find(|port| role(*port) == "master");
    let primary = primary.unwrap_or(options.port);
    let (description, connect_command) = match options.is_cluster {
        true => (
            "Cluster (3 primaries, 3 replicas)".to_owned(),
            format!("redis-cli -c -p {primary}"),
        ),
        false => (
            format!(
                "Replication group '{}' (1 primary, 2 replicas)",
                group_name::DEFAULT
            ),
            format!("redis-cli -p {primary}"),
        ),
    };
    let lines = [
        format!(
            "{description} is ready after {:.1} s.",
            elapsed.as_secs_f64()
        ),
        format!("  connect    {connect_command}"),
        format!("  nodes      {}", addresses.join(" ")),
        format!("  page       http://127.0.0.1:{}/", http_port(options)),
        format!("  data, logs {}", dir.display()),
        "Ctrl-C stops all nodes.".to_owned(),
    ];
    // The nodes remain usable if stdout is closed.
    let _ = writeln!(io::stdout().lock(), "{}", lines.join("\n"));
}
