//! Waits until the loaded keys are on the replicas and disks that the target has.

use std::thread;
use std::time::{Duration, SystemTime};

use almandine_cluster::slot::Slot;
use almandine_protocol::Value;
use anyhow::{Context, Result, ensure};

use super::Loader;
use crate::client::{Connection, Fields, Wording};
use crate::deployment::{Deployment, Node, Role};
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of one WAIT or WAITAOF, in milliseconds.
const WAIT_MS: &str = "5000";

impl Loader {
    /// Sends the queued jobs, and waits until every reachable replica has all writes and every node that persists
    /// data has fsynced them. Prints a warning for each replica that is down.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.flush()?;
        let _spinner = output::spinner("Waiting for replicas and disks");
        self.refresh()?;
        let db = self.only_database();
        self.on_each_primary(|connection, primary, all| await_shard(connection, primary, all, db))?;
        for node in self
            .deployment
            .nodes
            .iter()
            .filter(|node| matches!(node.role, Role::Primary | Role::Replica))
        {
            if node.info.is_err() {
                output::line(format!(
                    "warning: {} is unreachable and may lack the keys",
                    node.address
                ));
            } else if !has_aof(node) {
                save(&mut self.connector.connect(&node.address)?)?;
            }
        }
        self.refresh()
    }
}

pub(super) fn has_aof(node: &Node) -> bool {
    node.number("aof_enabled") == Some(1)
}

/// `only` is the one database that has been written, if there is one.
fn await_shard(
    connection: &mut Connection,
    primary: &Node,
    deployment: &Deployment,
    only: Option<u32>,
) -> Result<()> {
    // WAIT covers only the stream up to this connection's last write, and keys may also have arrived through an
    // earlier connection, a failover or a migration. Writing a marker extends it to the entire stream.
    let homes = deployment.homes();
    let is_served = |db: &usize| homes.get(*db).is_none_or(|it| primary.slots.contains(it));
    let mut written = only.map_or(0..deployment.database_count(), |db| {
        db as usize..db as usize + 1
    });
    match written.find(is_served) {
        // All of them are whole, and on other shards.
        None => return Ok(()),
        Some(0) => {}
        Some(db) => drop(connection.call(&["SELECT", &db.to_string()])?),
    }
    let time = SystemTime::UNIX_EPOCH.elapsed()?.as_nanos();
    let marker = (0..u32::MAX)
        .map(|suffix| format!("almandine-marker:{time}:{suffix}"))
        .find(|key| primary.slots.contains(Slot::of(key.as_bytes())))
        .context("a primary has no slots")?;
    connection.call(&["SET", &marker, "", "PX", WAIT_MS])?;
    connection.call(&["DEL", &marker])?;

    let replicas: Vec<&Node> = deployment
        .replicas_of(primary)
        .filter(|node| node.info.is_ok())
        .collect();
    let confirmed = connection.call(&["WAIT", &replicas.len().to_string(), WAIT_MS])?;
    ensure!(
        confirmed.integer() >= Some(replicas.len() as i64),
        "a replica of {} has not received all keys",
        primary.address
    );

    let local = i64::from(has_aof(primary));
    let remote = replicas.iter().filter(|node| has_aof(node)).count() as i64;
    let synced = connection
        .call(&["WAITAOF", &local.to_string(), &remote.to_string(), WAIT_MS])?
        .elements();
    ensure!(
        matches!(synced.as_deref(), Some(&[Value::Integer(own), Value::Integer(peers)]) if own >= local && peers >= remote),
        "{} or one of its replicas has not fsynced its AOF",
        primary.address
    );
    Ok(())
}

/// Writes a snapshot if the node has save points.
fn save(connection: &mut Connection) -> Result<()> {
    connection.set_timeout(super::link::REPLY_TIMEOUT)?;
    if connection.parameter("save")?.is_empty() {
        return Ok(());
    }
    loop {
        // A snapshot that is already running may lack the last writes.
        let before = wait_for_save(connection)?.number("rdb_saves");
        if let Err(error) = connection.call(&["BGSAVE"]) {
            if !Wording::SaveIsBusy.caused(&error) {
                return Err(error);
            }
            thread::sleep(POLL_INTERVAL);
            continue;
        }
        let info = wait_for_save(connection)?;
        ensure!(
            info.get("rdb_last_bgsave_status") == Some("ok"),
            "{} cannot write its snapshot; see its log",
            connection.address()
        );
        // BGSAVE CANCEL leaves the status `ok`, so only the count shows that the snapshot was written.
        let was_cancelled = before.is_some() && info.number("rdb_saves") == before;
        if !was_cancelled {
            return Ok(());
        }
    }
}

/// Returns INFO persistence once no snapshot is running.
fn wait_for_save(connection: &mut Connection) -> Result<Fields> {
    loop {
        let info = connection.fields(&["INFO", "persistence"])?;
        if info.number("rdb_bgsave_in_progress") != Some(1) {
            return Ok(info);
        }
        thread::sleep(POLL_INTERVAL);
    }
}
