//! `almandine dev`: runs a local replication group or cluster for development until Ctrl-C, and prints its failovers.

mod flags;
mod node;
mod ports;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{self, ExitCode};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use almandine_catalog::params::{BUS_OFFSET, group_name};
use almandine_platform::fs::canonicalize;
use almandine_platform::process::KILL_COMMAND;
use almandine_probe::{Client, free_port, wait_for};

pub(crate) use self::flags::Options;
use self::node::{DevNode, State};
use self::ports::Ports;
use crate::drill::{Processes, last_log_line, node_command};
use crate::temp_dir::create_temp_dir;
use crate::{fail, print_line, signals};

/// Time allowed for the nodes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough to watch the failover.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// Number of shards with `--cluster`. Each has one replica.
const SHARDS: u16 = 3;

/// Starts the nodes and runs until SIGINT or SIGTERM.
pub(crate) fn run(options: &Options) -> ExitCode {
    let Err(reason) = run_nodes(options);
    fail(&reason)
}

/// Returns only on error: otherwise the signal handler exits the process.
fn run_nodes(options: &Options) -> Result<Infallible, String> {
    let started_at = Instant::now();
    ports(options).ensure_free()?;
    let dir = match &options.dir {
        Some(dir) => dir.clone(),
        None => create_temp_dir("dev")?,
    };
    let describe_error = |error: io::Error| format!("{}: {error}", dir.display());
    fs::create_dir_all(&dir).map_err(describe_error)?;
    let dir = canonicalize(&dir).map_err(describe_error)?;
    let processes = Processes::default();
    let (running, temporary_dir) = (
        processes.clone(),
        options.dir.is_none().then(|| dir.clone()),
    );
    let installed = signals::on_exit_signal(move || {
        let _spawn_guard = running.kill_all();
        if let Some(dir) = temporary_dir {
            // Cleanup is best effort.
            let _ = fs::remove_dir_all(dir);
        }
        process::exit(0);
    });
    installed.map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let reason = match start(options, &dir, &processes) {
        Ok(nodes) => {
            print_summary(options, &nodes, &dir, started_at.elapsed());
            thread::scope(|scope| {
                for node in nodes {
                    scope.spawn(|| supervise(options, node, &dir, &processes, started_at));
                }
            });
            "all nodes have exited".to_owned()
        }
        Err(reason) => reason,
    };
    drop(processes.kill_all());
    Err(format!("{reason}; see the logs in {}", dir.display()))
}

/// Restarts the node whenever it exits, unless it has never replied.
fn supervise(
    options: &Options,
    mut node: DevNode,
    dir: &Path,
    processes: &Processes,
    started_at: Instant,
) {
    let port = node.address.port();
    while node.watch(processes, started_at) {
        thread::sleep(RESTART_DELAY);
        match spawn(options, port, &dir.join(port.to_string()), processes) {
            Ok(restarted) => node = restarted,
            Err(error) => {
                return print_line(&format!("cannot restart the node on port {port}: {error}"));
            }
        }
    }
}

fn ports(options: &Options) -> Ports {
    Ports {
        first: options.port,
        node_count: if options.is_cluster { 2 * SHARDS } else { 3 },
    }
}

/// Starts the nodes and waits until they are ready.
fn start(options: &Options, dir: &Path, processes: &Processes) -> Result<Vec<DevNode>, String> {
    let node_dir = |port: u16| dir.join(port.to_string());
    let mut nodes = Vec::new();
    for port in ports(options).nodes().chain([ports(options).witness()]) {
        let node = spawn(options, port, &node_dir(port), processes);
        nodes.push(node.map_err(|error| format!("cannot start the node on port {port}: {error}"))?);
    }
    let outcome = wait_for(READY_TIMEOUT, || {
        for node in &mut nodes {
            node.poll(processes);
            if node.state == State::Exited {
                let reason = last_log_line(&node_dir(node.address.port()));
                return Some(Err(format!(
                    "{} exited during startup: {reason}",
                    node.address
                )));
            }
        }
        are_ready(options, &mut nodes).then_some(Ok(()))
    });
    outcome.ok_or("timed out waiting for the replicas to connect")??;
    Ok(nodes)
}

fn spawn(options: &Options, port: u16, dir: &Path, processes: &Processes) -> io::Result<DevNode> {
    fs::create_dir_all(dir)?;
    let ports = ports(options);
    let is_witness = port == ports.witness();
    // Only the witness's endpoint outlives every suggested kill, so the others are not shown.
    let endpoint_port = if is_witness {
        ports.endpoint()
    } else {
        free_port()?
    };
    let mut command = node_command(dir, port, port + BUS_OFFSET, endpoint_port)?;
    match options.is_cluster {
        // The witness needs the layout too, in case the others join its cluster.
        true => command
            .args(["--cluster-enabled", "yes"])
            .args(["--cluster-primaries", &SHARDS.to_string()]),
        false => command.arg("--replication-group"),
    };
    let seeds = ports.nodes().map(|port| format!("127.0.0.1:{port}"));
    command.arg("--cluster-seeds").args(seeds);
    match is_witness {
        true => command.args(["--witness", "yes"]),
        false => command.args(["--http-port", &ports.http(port).to_string()]),
    };
    Ok(DevNode::new(
        port,
        processes.start(&mut command)?,
        is_witness,
    ))
}

fn are_ready(options: &Options, nodes: &mut [DevNode]) -> bool {
    let (shards, replicas) = if options.is_cluster {
        (SHARDS, 1)
    } else {
        (1, 2)
    };
    let in_sync = format!("insync_replicas:{replicas}");
    let primaries = nodes.iter().filter(|node| node.state == State::Primary);
    primaries.count() == usize::from(shards)
        && nodes.iter_mut().all(|node| {
            // Another server may have taken the port since it was found free.
            let identity = format!("process_id:{}", node.pid);
            node.reports("INFO server", &identity)
                && (!options.is_cluster || node.reports("CLUSTER INFO", "cluster_state:ok"))
                && match node.state {
                    State::Primary => node.reports("INFO replication", &in_sync),
                    State::Replica(_) | State::Witness => true,
                    State::Disconnected | State::Unresponsive | State::Exited => false,
                }
        })
        && Client::connect((Ipv4Addr::LOCALHOST, ports(options).endpoint()).into())
            .is_ok_and(|mut client| client.line("DBSIZE").is_ok_and(|reply| !reply.is_error()))
}

/// Prints connection instructions.
fn print_summary(options: &Options, nodes: &[DevNode], dir: &Path, elapsed: Duration) {
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.to_string()).collect();
    let primary = nodes.iter().find(|node| node.state == State::Primary);
    let primary = primary.expect("ready nodes include a primary");
    // A replica's console stays available when the primary is killed.
    let replica = nodes.iter().find(|node| node.state != State::Primary);
    let console = ports(options).http(replica.unwrap_or(primary).address.port());
    let description = match options.is_cluster {
        true => "Cluster (3 primaries, 3 replicas, 1 witness)".to_owned(),
        false => format!(
            "Replication group '{}' (1 primary, 2 replicas, 1 witness)",
            group_name::DEFAULT
        ),
    };
    let endpoint = ports(options).endpoint();
    let lines = [
        format!(
            "{description} is ready after {:.1} s.",
            elapsed.as_secs_f64()
        ),
        format!("  url        redis://127.0.0.1:{endpoint}"),
        format!("  connect    redis-cli -p {endpoint}"),
        format!("  primary    {}", primary.address),
        format!("  nodes      {}", addresses.join(" ")),
        format!("  console    http://127.0.0.1:{console}/"),
        format!("  fail over  {KILL_COMMAND} {}", primary.pid),
        format!("  data, logs {}", dir.display()),
        "Clients of the URL stay connected through a failover.".to_owned(),
        "Ctrl-C stops all nodes. A killed node restarts after 5 s. Role changes are shown below."
            .to_owned(),
    ];
    print_line(&lines.join("\n"));
}
