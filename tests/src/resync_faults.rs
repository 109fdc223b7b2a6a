//! Interrupts full resyncs at random points. The replica must hold either its complete old dataset or the primary's,
//! both in memory and in its AOF.
//!
//! In each round the primary gets different values under the same keys and a new replication ID. The link breaks after
//! a random number of bytes, and the replica is compared key by key, before and after a kill and restart.

use std::fmt;
use std::time::Duration;

use almandine_storage::Rng;

use crate::contents::{
    Content, Contents, KeyState, differences, fill, fill_newer, read_contents, samples,
};
use crate::process::{Proxy, Server, ServerBuilder, ServerProcess, wait_until};
use crate::resp::{Client, info_field};

/// Generous, because tests share the host.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The `repl-diskless-load` modes that keep the old dataset until the new one is complete.
const LOAD_MODES: [&str; 3] = ["disabled", "swapdb", "on-empty-db"];

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The server that acts as the primary.
    pub peer: Server,
    /// Number of rounds.
    pub times: u64,
    /// Seed for the disconnect points.
    pub seed: u64,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// Rounds in which the link broke before the snapshot was complete.
    pub old: u64,
    /// Rounds in which the link broke after the snapshot.
    pub new: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { old, new } = self;
        let times = old + new;
        write!(
            f,
            "{times} disconnects: kept the old dataset {old} times, loaded the new one {new} times, never a mix"
        )
    }
}

/// Runs `plan`.
///
/// # Errors
/// Fails if the replica holds neither the old nor the new dataset.
pub fn run(plan: &Plan, mut progress: impl FnMut(String)) -> Result<Report, String> {
    let start = |server| {
        ServerBuilder::new(server)
            .run()
            .map_err(|error| error.to_string())
    };
    let primary = start(plan.peer.clone())?;
    let node = ServerBuilder::new(Server::Almandine).args(["--appendonly", "yes"]);
    let mut node = node.run().map_err(|error| error.to_string())?;
    call(
        &mut primary.client(),
        "CONFIG SET repl-diskless-sync-delay 0",
    )?;
    let (proxy, mut rng) = (Proxy::to(primary.address()), Rng::new(plan.seed));
    proxy.close();
    let (mut previous, mut report) = (Contents::new(), Report::default());
    for round in 0..plan.times {
        let (offered, size) = prepare(&primary, round)?;
        // Some links break during the handshake, and some after the snapshot.
        let bytes = rng.below(size + size / 4);
        let load_mode = LOAD_MODES[rng.below(LOAD_MODES.len())];
        call(
            &mut node.client(),
            &format!("CONFIG SET repl-diskless-load {load_mode}"),
        )?;
        replicate_until_disconnect(&node, &proxy, bytes)?;
        let case =
            format!("round {round}, {load_mode}, disconnected after {bytes} of {size} bytes");
        let in_memory = replica_contents(&mut node.client());
        let is_new = is_new_dataset(&previous, &offered, &in_memory)
            .map_err(|reason| format!("{case}: {reason}"))?;
        node.restart(&[]);
        let in_file = replica_contents(&mut node.client());
        let in_file_is_new = is_new_dataset(&previous, &offered, &in_file)
            .map_err(|reason| format!("{case}, after a restart: {reason}"))?;
        if in_file_is_new && !is_new {
            return Err(format!(
                "{case}: the AOF has the new dataset, but memory had the old one"
            ));
        }
        progress(format!("{case}: {}", if is_new { "new" } else { "old" }));
        match is_new {
            true => report.new += 1,
            false => report.old += 1,
        }
        previous = in_file;
    }
    Ok(report)
}

/// A replica without keys refuses reads until it has synced.
fn replica_contents(client: &mut Client) -> Contents {
    let keyspace = client.line("INFO keyspace").ok().and_then(|it| it.text());
    match keyspace.is_some_and(|it| !it.contains("keys=")) {
        true => Contents::new(),
        false => read_contents(client),
    }
}

/// Gives the primary a new dataset and replication ID. Returns the contents and the approximate snapshot size.
fn prepare(primary: &ServerProcess, round: u64) -> Result<(Contents, usize), String> {
    let client = &mut primary.client();
    call(client, "FLUSHALL")?;
    fill(client, &data(round));
    fill_newer(client, &primary.identity());
    call(client, "DEBUG CHANGE-REPL-ID")?;
    call(client, "SAVE")?;
    let file = std::fs::metadata(primary.dir().join("dump.rdb"));
    let size = file.map_err(|error| error.to_string())?.len();
    Ok((
        read_contents(client),
        usize::try_from(size).unwrap_or(usize::MAX),
    ))
}

/// Returns the samples plus some large values. Values are rotated, so that a mix of two rounds matches neither.
fn data(round: u64) -> Contents {
    let samples = samples();
    let rotation = usize::try_from(round).unwrap_or(0) % samples.len();
    let values: Vec<KeyState> = samples.values().cloned().collect();
    let values = values[rotation..]
        .iter()
        .chain(&values[..rotation])
        .cloned();
    let mut data: Contents = samples.into_keys().zip(values).collect();
    let list = (0..20_000).map(|n| format!("{round} {n}").into_bytes());
    let mut noise = Rng::new(round);
    let text = (0..100_000).flat_map(|_| noise.bits().to_le_bytes());
    for (name, content) in [
        ("long list", Content::List(list.collect())),
        ("long text", Content::String(text.collect())),
        ("round", Content::String(round.to_string().into_bytes())),
    ] {
        let expire_at = None;
        data.insert((0, name.into()), KeyState { content, expire_at });
    }
    data
}

/// Replicates until the link breaks, then waits for the node to finish processing what it received.
fn replicate_until_disconnect(
    node: &ServerProcess,
    proxy: &Proxy,
    bytes: usize,
) -> Result<(), String> {
    proxy.open();
    proxy.close_after(bytes);
    let (address, mut client) = (proxy.address(), node.client());
    let (ip, port) = (address.ip(), address.port());
    call(&mut client, &format!("REPLICAOF {ip} {port}"))?;
    let field = |client: &mut Client, name: &str| {
        let info = client.call(&["INFO", "everything"]).ok()?.text()?;
        info_field(&info, name).map(str::to_owned)
    };
    let is = |client: &mut Client, name, value: &str| field(client, name).as_deref() == Some(value);
    // The stream may never reach the byte limit after the snapshot.
    let is_over = || proxy.is_closed() || is(&mut client, "master_link_status", "up");
    if !wait_until(TIMEOUT, is_over) {
        return Err(format!(
            "timed out waiting for the replication link:\n{}",
            node.log()
        ));
    }
    proxy.close();
    let is_idle = || {
        let is_down = is(&mut client, "master_link_status", "down");
        let reply = client.call(&["DBSIZE"]).map(|reply| reply.text());
        let is_loaded = reply.is_ok_and(|text| text.is_none_or(|it| !it.starts_with("LOADING")));
        is_down && is_loaded && is(&mut client, "master_sync_in_progress", "0")
    };
    match wait_until(TIMEOUT, is_idle) {
        true => Ok(()),
        false => Err(format!(
            "timed out waiting for the node to become idle:\n{}",
            node.log()
        )),
    }
}

/// Returns `true` if `found` equals `new`, `false` if it equals `old`, and an error otherwise.
fn is_new_dataset(old: &Contents, new: &Contents, found: &Contents) -> Result<bool, String> {
    let from_new = differences(new, found);
    if from_new.is_empty() {
        return Ok(true);
    }
    let from_old = differences(old, found);
    match from_old.is_empty() {
        true => Ok(false),
        false => Err(format!(
            "matches neither the old dataset:\n{}\nnor the new one:\n{}",
            from_old.join("\n"),
            from_new.join("\n")
        )),
    }
}

fn call(client: &mut Client, line: &str) -> Result<(), String> {
    match client.line(line) {
        Ok(reply) if !reply.is_error() => Ok(()),
        Ok(reply) => Err(format!("{line}: {reply:?}")),
        Err(error) => Err(format!("{line}: {error}")),
    }
}
