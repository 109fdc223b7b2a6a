//! `almandine repair`: moves keys to the shard that should have them, with MIGRATE.
//!
//! MIGRATE deletes a key only after its target has stored it, so an interruption loses nothing.

use std::time::Duration;

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_protocol::{Value, write_request};
use anyhow::{Context, Result, bail, ensure};

use crate::client::{Connection, Connector, Wording};
use crate::deployment::{Deployment, Mode, Node};
use crate::members::operation::{CommonFlags, Operation};
use crate::{interrupt, output};

/// Keys per MIGRATE.
const BATCH_KEYS: usize = 100;
const MIGRATE_TIMEOUT: Duration = Duration::from_secs(60);
const WINDOW_BYTES: usize = 16 << 10;
/// How many conflicting keys are named.
const NAMED_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Overwrite a key that the owner of the slot has too [default: keep both, and fail]
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

/// Slots whose keys belong on another node.
struct Transfer<'a> {
    from: &'a Node,
    to: &'a Node,
    /// The slot of a key-by-key migration, or `None` if `to` owns the slots already.
    migrating: Option<Slot>,
    parts: Vec<Part>,
}

/// The keys of one database in one slot.
struct Part {
    db: u32,
    slot: Slot,
    keys: i64,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let operation = Operation::start(&flags.common)?;
    let (connector, deployment) = (&operation.connector, &operation.deployment);
    ensure!(
        deployment.mode == Mode::Cluster,
        "this is not a cluster, so no key can be on the wrong shard"
    );
    deployment.check_all_slots_served()?;
    let transfers = plan(connector, deployment)?;
    if transfers.is_empty() {
        output::line("Nothing to repair.");
        return Ok(());
    }
    output::line(output::table(
        &["FROM", "TO", "DATABASES", "SLOTS", "KEYS", "CAUSE"],
        transfers.iter().map(Transfer::row),
    ));
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    interrupt::explain("No key was lost. Run the command again to finish.");
    let mut conflicts = Vec::new();
    for transfer in &transfers {
        let Transfer { from, to, .. } = transfer;
        let left = transfer.run(connector, flags.replace);
        conflicts.extend(left.with_context(|| format!("cannot move keys from {from} to {to}"))?);
    }
    conflicts.iter().take(NAMED_MAX).for_each(output::line);
    ensure!(
        conflicts.is_empty(),
        "the owners of their slots also have {}, so both versions were kept; overwrite the owners' with --replace, or delete the stray ones with TRIMSLOTS",
        output::count(conflicts.len(), "key")
    );
    output::line("Every key is on the shard that owns its slot.");
    Ok(())
}

/// Migrations come first, because the source of one refuses new keys in its slot.
fn plan<'a>(connector: &Connector, deployment: &'a Deployment) -> Result<Vec<Transfer<'a>>> {
    let (mut migrations, mut strays) = (Vec::new(), Vec::new());
    for from in deployment.primaries() {
        let mut connection = connector.connect(&from.address)?;
        for (slot, id) in migrating_slots(&connection.text(&["CLUSTER", "NODES"])?) {
            let to = deployment.by_id(id);
            migrations.push(Transfer {
                from,
                to: to.with_context(|| format!("slot {slot} is moving to an unknown node"))?,
                migrating: Some(slot),
                parts: find_parts(&mut connection, from, &SlotSet::from_iter([slot]))?,
            });
        }
    }
    let holders = deployment.nodes.iter();
    for from in holders.filter(|it| it.health.vitals.stray_keys.is_some()) {
        let mut connection = connector.connect(&from.address)?;
        for to in deployment.primaries().filter(|it| *it != from) {
            let slots = slots_after(to, &migrations);
            strays.push(Transfer {
                from,
                to,
                migrating: None,
                parts: find_parts(&mut connection, from, &slots.without(&from.slots))?,
            });
        }
    }
    strays.retain(|it| !it.parts.is_empty());
    migrations.append(&mut strays);
    Ok(migrations)
}

/// Returns the slots that `node` will own once `migrations` are finished.
fn slots_after(node: &Node, migrations: &[Transfer<'_>]) -> SlotSet {
    let moving = SlotSet::from_iter(migrations.iter().filter_map(|it| it.migrating));
    let mut slots = node.slots.without(&moving);
    let incoming = migrations.iter().filter(|it| it.to == node);
    slots.extend(incoming.filter_map(|it| it.migrating));
    slots
}

/// Returns the slots that the sender of a reply to CLUSTER NODES is moving key by key, with the IDs of their targets.
fn migrating_slots(nodes: &str) -> Vec<(Slot, &str)> {
    let own = nodes.lines().filter(|line| line.contains("myself"));
    let marks = own.flat_map(str::split_whitespace).filter_map(|word| {
        let (slot, id) = word
            .strip_prefix('[')?
            .strip_suffix(']')?
            .split_once("->-")?;
        Some((slot.parse().ok()?, id))
    });
    marks.collect()
}

fn find_parts(connection: &mut Connection, node: &Node, slots: &SlotSet) -> Result<Vec<Part>> {
    let requests = Vec::from_iter(slots.iter().map(|slot| {
        let (mut request, slot) = (Vec::new(), slot.to_string());
        let words = ["CLUSTER", "COUNTKEYSINSLOT", &slot];
        write_request(words.into_iter().map(str::as_bytes), &mut request);
        request
    }));
    let mut parts = Vec::new();
    for (db, _) in node.info.iter().flat_map(|info| info.numbered("db")) {
        connection.call(&["SELECT", &db.to_string()])?;
        let replies = connection.pipeline(requests.iter().map(Vec::as_slice), WINDOW_BYTES)?;
        for (slot, reply) in slots.iter().zip(replies) {
            match reply {
                Value::Integer(0) => {}
                Value::Integer(keys) => parts.push(Part { db, slot, keys }),
                other => bail!("{node} cannot count the keys of slot {slot}: {other:?}"),
            }
        }
    }
    Ok(parts)
}

impl Part {
    /// Selects the database, and returns the keys that the node has now.
    fn list(&self, connection: &mut Connection) -> Result<Vec<Vec<u8>>> {
        connection.call(&["SELECT", &self.db.to_string()])?;
        let (slot, count) = (self.slot.to_string(), self.keys.to_string());
        let Value::Array(keys) = connection.call(&["CLUSTER", "GETKEYSINSLOT", &slot, &count])?
        else {
            bail!("the reply to CLUSTER GETKEYSINSLOT is not a list");
        };
        let names = keys.into_iter().filter_map(|key| match key {
            Value::Bulk(name) => Some(name),
            _ => None,
        });
        Ok(names.collect())
    }
}

impl Transfer<'_> {
    fn row(&self) -> Vec<String> {
        let mut dbs = Vec::from_iter(self.parts.iter().map(|it| it.db.to_string()));
        dbs.dedup();
        let slots = self.parts.iter().map(|it| it.slot).chain(self.migrating);
        let cause = match self.migrating {
            Some(slot) => format!("unfinished migration of slot {slot}"),
            None => "stray keys".to_owned(),
        };
        vec![
            self.from.address.to_string(),
            self.to.address.to_string(),
            dbs.join(","),
            SlotSet::from_iter(slots).len().to_string(),
            self.parts.iter().map(|it| it.keys).sum::<i64>().to_string(),
            cause,
        ]
    }

    /// Moves the keys, and describes those that stay because the target has them too.
    fn run(&self, connector: &Connector, replaces: bool) -> Result<Vec<String>> {
        let (from, to) = (self.from, self.to);
        let mut source = connector.connect(&from.address)?;
        source.set_timeout(2 * MIGRATE_TIMEOUT)?;
        let migrating = self.migrating.map(|slot| slot.to_string());
        if let Some(slot) = &migrating {
            let mut target = connector.connect(&to.address)?;
            target.call(&["CLUSTER", "SETSLOT", slot, "IMPORTING", &from.id])?;
        }
        // The source of a migration serves the keys that it has, so its version is the current one.
        let replaces = replaces || migrating.is_some();
        let mut conflicts = Vec::new();
        for part in &self.parts {
            for key in self.migrate(&mut source, connector, part, replaces)? {
                let (key, Part { db, slot, .. }) = (output::word(&key), part);
                conflicts.push(format!("{from} keeps {key} in database {db}, slot {slot}"));
            }
        }
        if let Some(slot) = &migrating {
            source.call(&["CLUSTER", "SETSLOT", slot, "NODE", &to.id])?;
        }
        Ok(conflicts)
    }

    /// Returns the keys that the target has refused, because it has them too.
    fn migrate(
        &self,
        source: &mut Connection,
        connector: &Connector,
        part: &Part,
        replaces: bool,
    ) -> Result<Vec<Vec<u8>>> {
        let mut start = vec![
            "MIGRATE".to_owned(),
            self.to.address.host.clone(),
            self.to.address.port.to_string(),
            String::new(),
            part.db.to_string(),
            MIGRATE_TIMEOUT.as_millis().to_string(),
        ];
        start.extend(replaces.then(|| "REPLACE".to_owned()));
        start.extend(connector.migrate_login()?);
        start.push("KEYS".to_owned());
        let mut has_conflicts = false;
        for batch in part.list(source)?.chunks(BATCH_KEYS) {
            let words = start.iter().map(String::as_bytes);
            match source.call(&Vec::from_iter(
                words.chain(batch.iter().map(Vec::as_slice)),
            )) {
                Ok(_) => {}
                Err(error) if Wording::TargetHasKey.caused(&error) => {
                    has_conflicts = true;
                }
                Err(error) => return Err(error),
            }
        }
        if has_conflicts {
            part.list(source)
        } else {
            Ok(Vec::new())
        }
    }
}
