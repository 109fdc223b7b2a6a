//! Sharded and whole databases in a cluster. The simulator covers the crash points, and `endpoint` the commands and libraries.

mod bystander;
mod copies;
mod kinds;
mod limits;
mod moves;
mod neighbours;
mod restores;
mod sites;
mod strays;

use almandine_tests::cluster::Plan;
use serde_json::Value as Json;

use crate::endpoint::connection::Connection;
use crate::fixture::run;
use crate::standby::fixture::{Site, plan};

const KEYS: usize = 100;

fn with_databases() -> Plan {
    plan().endpoints().args(&["--cluster-databases", "4"])
}

/// Starts two shards. Database 3 is whole, and on the second.
fn start(plan: Plan, replicas: usize) -> Site {
    let cluster = Site::cluster(plan, 2, replicas, 0);
    operate(
        &cluster,
        &format!("database whole 3 --wait --on {}", cluster.id(1)),
    );
    cluster
}

#[track_caller]
fn operate(site: &Site, line: &str) -> String {
    run(site.port(0), line).success()
}

/// Returns the row of a database in `almandine database list`.
fn row(site: &Site, db: usize) -> Json {
    let rows: Json = serde_json::from_str(&operate(site, "database list --json")).unwrap();
    rows[db].clone()
}

fn endpoint(site: &Site, db: usize) -> Connection {
    Connection::open(site.endpoint(0)).after(&[&format!("SELECT {db}")])
}

fn direct(site: &Site, node: usize, db: usize) -> Connection {
    Connection::open(site.address(node)).after(&[&format!("SELECT {db}")])
}

/// Every database gets the same names, with its number as the value.
fn fill(site: &Site, dbs: &[usize]) {
    for db in dbs {
        let pairs = String::from_iter((0..KEYS).map(|key| format!(" key{key} {db}")));
        endpoint(site, *db).check(&format!("MSET{pairs}"), "OK");
    }
}

#[track_caller]
fn check_filled(site: &Site, db: usize, value: usize) {
    let names = String::from_iter((0..KEYS).map(|key| format!(" key{key}")));
    let values = vec![value.to_string(); KEYS].join(", ");
    endpoint(site, db).check(&format!("MGET{names}"), &format!("[{values}]"));
}
