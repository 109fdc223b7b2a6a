//! The move of a whole database to another shard.

use std::collections::BTreeSet;
use std::fmt;

use almandine_protocol::Value;
use anyhow::{Context, Result, bail};

use crate::client::{Connector, Fields};
use crate::deployment::Node;
use crate::members::operation::Operation;
use crate::output;

pub(crate) struct Move {
    pub(crate) db: usize,
    pub(crate) bytes: u64,
    pub(crate) source: Node,
    pub(crate) target: Node,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Move {
            db, source, target, ..
        } = self;
        let size = output::bytes(self.bytes);
        write!(
            f,
            "database {db}, with about {size}, from {source} to {target}"
        )
    }
}

impl Move {
    pub(crate) fn run(&self, operation: &mut Operation) -> Result<()> {
        let (db, source, target) = (self.db, &self.source, &self.target);
        let home = operation.deployment.homes().get(db);
        let home = home.with_context(|| format!("database {db} is not whole"))?;
        let (connector, slot) = (operation.connector.clone(), home.to_string());
        let name = |it: &Fields| it.get("name").map(str::to_owned);
        let earlier = BTreeSet::from_iter(migrations(&connector, source, &slot)?.iter().map(name));
        operation.call(
            source,
            &[
                "CLUSTER",
                "MIGRATESLOTS",
                "SLOTSRANGE",
                &slot,
                &slot,
                "NODE",
                &target.id,
            ],
        )?;
        operation.wait_for("the database to arrive", |now| {
            // Either shard can fail over meanwhile.
            let Some(owner) = now.owner_of_database(db).filter(|it| it.info.is_ok()) else {
                return Ok(false);
            };
            let known = migrations(&connector, owner, &slot).unwrap_or_default();
            let Some(migration) = known.iter().find(|it| !earlier.contains(&name(it))) else {
                return Ok(false);
            };
            match migration.get("state").unwrap_or_default() {
                state @ ("failed" | "cancelled") => bail!(
                    "the database stays on {owner}, because its migration has {}: {}",
                    if state == "failed" {
                        "failed"
                    } else {
                        "been cancelled"
                    },
                    output::printable(migration.get("message").unwrap_or_default())
                ),
                state => Ok(state == "success"),
            }
        })?;
        output::line(format_args!("Moved database {db}."));
        Ok(())
    }
}

/// Returns the migrations of one slot that `node` knows, the newest first.
fn migrations(connector: &Connector, node: &Node, slot: &str) -> Result<Vec<Fields>> {
    let reply = connector
        .connect(&node.address)?
        .call(&["CLUSTER", "GETSLOTMIGRATIONS"])?;
    let all = Value::elements(reply)
        .unwrap_or_default()
        .into_iter()
        .map(Fields::from_pairs);
    let range = format!("{slot}-{slot}");
    Ok(all
        .filter(|it| it.get("slot_ranges") == Some(&range))
        .collect())
}
