//! `almandine dev`: runs a local replication group or cluster for development until Ctrl-C.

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
use crate::{signals, tell};

/// The subcommand name.
pub(crate) const NAME: &str = "dev";

/// Time allowed for the nodes to become ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// Number of shards with `--cluster`. Each has one replica.
const SHARDS: usize = 3;

/// Starts the nodes and runs until SIGINT or SIGTERM.
pub(crate) fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let outcome = match flags::parse(args) {
        Ok(options) => play(&options),
        Err(error) => error.exit(),
    };
    match outcome {
        Ok(never) => match never {},
        Err(reason) => {
            tell(&reason);
            ExitCode::FAILURE
        }
    }
}

/// Starts the nodes and blocks. Returns only on error.
fn play(options: &Options) -> Result<std::convert::Infallible, String> {
    let begun = Instant::now();
    let (dir, is_ours) = match &options.dir {
        Some(dir) => (dir.clone(), false),
        None => {
            let name = format!("almandine-dev-{}", process::id());
            (std::env::temp_dir().join(name), true)
        }
    };
    let failed = |error: io::Error| format!("{}: {error}", dir.display());
    fs::create_dir_all(&dir).map_err(failed)?;
    let dir = dir.canonicalize().map_err(failed)?;
    let processes = Processes::default();
    let (running, left) = (processes.clone(), dir.clone());
    let caught = signals::on_end(move || {
        let _nobody_starts_more = running.end();
        if is_ours {
            // Best-effort cleanup of the temporary directory.
            let _ = fs::remove_dir_all(left);
        }
        process::exit(0);
    });
    caught.map_err(|error| format!("signals cannot be caught: {error}"))?;
    let ready = start(options, &dir, &processes);
    if let Err(reason) = ready {
        drop(processes.end());
        return Err(format!("{reason}; the logs are in {}", dir.display()));
    }
    print(options, &dir, begun.elapsed());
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
fn page_port(options: &Options) -> u16 {
    options.port + ports(options).count() as u16
}

fn start(options: &Options, dir: &Path, processes: &Processes) -> Result<(), String> {
    let seeds: Vec<String> = ports(options)
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    for port in ports(options) {
        let own = dir.join(port.to_string());
        let failed =
            |error: io::Error| format!("the node at port {port} cannot be started: {error}");
        fs::create_dir_all(&own).map_err(failed)?;
        let mut command = node_command(&own, port, port + BUS_OFFSET).map_err(failed)?;
        match options.is_cluster {
            true => command
                .args(["--cluster-enabled", "yes"])
                .args(["--cluster-primaries", &SHARDS.to_string()]),
            false => command.arg("--replication-group"),
        };
        command.arg("--cluster-seeds").args(&seeds);
        if port == options.port {
            let page = page_port(options).to_string();
            command.args(["--http-port", &page]);
        }
        processes.start(&mut command).map_err(failed)?;
    }
    let (primaries, what) = match options.is_cluster {
        true => (SHARDS, "every primary has its replica"),
        false => (1, "one node leads and the others follow"),
    };
    wait(processes, what, || {
        let roles: Vec<String> = ports(options).map(role).collect();
        is_whole(&roles, primaries) && (!options.is_cluster || ports(options).all(is_served))
    })
}

/// Waits for `condition`. Fails on timeout or if a node exits.
fn wait(processes: &Processes, what: &str, mut is_so: impl FnMut() -> bool) -> Result<(), String> {
    let mut has_ended = false;
    let has_come = wait_until(READY_MAX, || {
        has_ended = processes.has_any_ended();
        has_ended || is_so()
    });
    match (has_ended, has_come) {
        (true, _) => Err("a node has ended at once: is its port in use?".to_owned()),
        (false, true) => Ok(()),
        (false, false) => Err(format!("it has not come to that in time: {what}")),
    }
}

fn ask(port: u16, words: &[&str]) -> Option<Value> {
    let mut client = Client::connect(SocketAddr::from(([127, 0, 0, 1], port))).ok()?;
    let answer = client.call(words).ok()?;
    (!answer.is_error()).then_some(answer)
}

/// Returns `master` for a primary, the link state (such as `connected`) for a replica, or an empty string if ROLE
/// fails.
fn role(port: u16) -> String {
    let role = ask(port, &["ROLE"]).and_then(Value::elements);
    let role = role.unwrap_or_default();
    let word = |at: usize| role.get(at).and_then(Value::text).unwrap_or_default();
    match word(0).as_str() {
        "slave" => word(3),
        other => other.to_owned(),
    }
}

fn is_whole(roles: &[String], primaries: usize) -> bool {
    let count = |wanted: &str| roles.iter().filter(|role| *role == wanted).count();
    count("master") == primaries && count("connected") == roles.len() - primaries
}

/// Returns whether the node reports `cluster_state:ok`.
fn is_served(port: u16) -> bool {
    let info = ask(port, &["CLUSTER", "INFO"]).and_then(|info| info.text());
    info.is_some_and(|info| info.lines().any(|line| line.trim() == "cluster_state:ok"))
}

/// Prints connection instructions.
fn print(options: &Options, dir: &Path, took: Duration) {
    let places: Vec<String> = ports(options)
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let primary = ports(options).find(|port| role(*port) == "master");
    let primary = primary.unwrap_or(options.port);
    let (what, how) = match options.is_cluster {
        true => (
            "A cluster of three primaries with a replica each".to_owned(),
            format!("redis-cli -c -p {primary}"),
        ),
        false => (
            format!(
                "The replication group '{}' of three nodes",
                group_name::DEFAULT
            ),
            format!("redis-cli -p {primary}"),
        ),
    };
    let lines = [
        format!("{what} is ready after {:.1} s.", took.as_secs_f64()),
        format!("  connect    {how}"),
        format!("  nodes      {}", places.join(" ")),
        format!("  page       http://127.0.0.1:{}/", page_port(options)),
        format!("  data, logs {}", dir.display()),
        "Ctrl-C ends it.".to_owned(),
    ];
    // The nodes remain usable if stdout is closed.
    let _ = writeln!(io::stdout().lock(), "{}", lines.join("\n"));
}
