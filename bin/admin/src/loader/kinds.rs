//! Changes the kind of a cluster's database, and decides which databases of a copy become whole.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Homes;
use anyhow::{Context, Result, bail, ensure};

use super::Loader;
use crate::client::{Connector, ErrorReply};
use crate::deployment::{Deployment, Mode, Node, POLL_INTERVAL};
use crate::output;

/// The database is closed meanwhile, and blocks migrations.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct KindFlags {
    /// In a cluster, do not make these databases whole, such as 0,2
    #[arg(long, value_name = "DATABASES", value_delimiter = ',')]
    sharded: Vec<usize>,
}

/// The kinds of the databases in a source.
pub(crate) enum SourceKinds {
    /// It is a group or a standalone server.
    AllWhole,
    Cluster(Homes),
}

/// The databases to make whole, each with the bytes that it will get.
#[derive(Debug, Default)]
pub(crate) struct Plan(BTreeMap<usize, u64>);

impl KindFlags {
    /// `copies` has the number in the source, that in the target and the size of each database to copy. A cluster with
    /// one database shards the copy of a single server, as it always has.
    pub(crate) fn plan(
        &self,
        source: &SourceKinds,
        copies: impl Iterator<Item = (usize, usize, u64)>,
        target: &Deployment,
        is_flushed: bool,
    ) -> Result<Plan> {
        let (homes, count) = (target.homes(), target.database_count());
        if let Some(db) = self.sharded.iter().find(|db| homes.get(**db).is_some()) {
            bail!("database {db} is whole; empty it, and run `almandine database sharded {db}`");
        }
        let is_whole = |db| match source {
            SourceKinds::AllWhole => count > 1,
            SourceKinds::Cluster(homes) => homes.get(db).is_some(),
        };
        let chosen = copies.filter(|&(from, to, _)| {
            target.mode == Mode::Cluster
                && is_whole(from)
                && to < count
                && !self.sharded.contains(&to)
                && homes.get(to).is_none()
                && (is_flushed || target.keys_in(to) == 0)
        });
        let plan = Plan(chosen.map(|(_, to, bytes)| (to, bytes)).collect());
        // A restore with --flush deletes the keys before it changes a kind.
        for &db in plan.0.keys() {
            target.check_kind_can_change(db)?;
        }
        Ok(plan)
    }
}

impl Plan {
    pub(crate) fn print(&self) {
        if !self.0.is_empty() {
            let numbers = output::list(self.0.keys());
            output::line(format_args!(
                "Databases that become whole: {numbers}; --sharded keeps one on all shards."
            ));
        }
    }

    /// Returns each database with its future primary. The largest are placed first.
    fn placements<'a>(&self, target: &'a Deployment) -> Result<Vec<(usize, &'a Node)>> {
        let mut databases = Vec::from_iter(self.0.iter().map(|(&db, &bytes)| (db, bytes)));
        databases.sort_by_key(|it| std::cmp::Reverse(it.1));
        let mut planned = Vec::new();
        for &(_, bytes) in &databases {
            planned.push((
                target
                    .roomiest(&planned)
                    .context("no shard can take a database")?,
                bytes,
            ));
        }
        Ok(databases
            .iter()
            .zip(planned)
            .map(|(db, place)| (db.0, place.0))
            .collect())
    }

    /// Fails if a database would fill its shard, whose other applications would then get OOM or lose their keys.
    pub(crate) fn check_room(&self, target: &Deployment) -> Result<()> {
        let mut received = BTreeMap::new();
        for (db, primary) in self.placements(target)? {
            let bytes = received.entry(&primary.id).or_insert(0);
            *bytes += self.0[&db];
            ensure!(
                *bytes <= primary.room_for_import(),
                "database {db} would become whole with about {}, which does not fit the {} of {primary}; \
                 raise that, or pass --sharded {db}",
                output::bytes(self.0[&db]),
                primary.capacity_name()
            );
        }
        Ok(())
    }

    /// Returns the target's whole databases after the plan. A new one has some slot of its future shard.
    pub(crate) fn homes(&self, target: &Deployment) -> Result<Homes> {
        let mut homes = target.homes();
        for (db, primary) in self.placements(target)? {
            let is_free = |slot: &Slot| homes.database_in(*slot).is_none();
            homes.set(db, primary.slots.iter().find(is_free));
        }
        Ok(homes)
    }
}

impl Loader {
    pub(crate) fn make_whole(&mut self, plan: &Plan) -> Result<()> {
        if plan.0.is_empty() {
            return Ok(());
        }
        self.refresh()?;
        for (db, primary) in plan.placements(&self.deployment)? {
            change_kind(&self.connector, &self.deployment, db, Some(primary))?;
        }
        self.refresh()
    }
}

/// Makes `db` whole on the shard of `primary`, or sharded without one. Returns once all primaries serve it.
pub(crate) fn change_kind(
    connector: &Connector,
    deployment: &Deployment,
    db: usize,
    primary: Option<&Node>,
) -> Result<Deployment> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let proposer = primary
        .or(deployment.primaries().find(|it| it.info.is_ok()))
        .context("no primary is reachable")?;
    deployment.check_kind_can_change(db)?;
    let request = |primary: Option<&Node>| {
        let (number, mut connection) = (db.to_string(), connector.connect(&proposer.address)?);
        match primary {
            Some(primary) => {
                connection.call(&["CLUSTER", "DATABASE", "WHOLE", &number, &primary.id])
            }
            None => connection.call(&["CLUSTER", "DATABASE", "SHARDED", &number]),
        }
    };
    while let Err(error) = request(primary) {
        if Instant::now() > deadline || ErrorReply::code_of(&error) != Some("TRYAGAIN") {
            return Err(error.context(format!("cannot change the kind of database {db}")));
        }
        thread::sleep(POLL_INTERVAL);
    }
    let has_kind = |node: &Node| node.homes().get(db).is_some() == primary.is_some();
    let is_open = |node: &Node| node.info.is_ok() && node.changing_database() != Some(db);
    loop {
        let now = deployment.refresh(connector)?;
        // Only the proposer is known to have seen the change begin.
        if let Some(proposer) = now.by_id(&proposer.id).filter(|it| is_open(it)) {
            ensure!(
                has_kind(proposer),
                "database {db} has keys; only an empty database can change its kind"
            );
            if Instant::now() > deadline || now.primaries().all(|it| is_open(it) && has_kind(it)) {
                return Ok(now);
            }
        } else if Instant::now() > deadline {
            let reason = format!(
                "not every node of this cluster and its standby has confirmed the change of database {db}"
            );
            let owner = deployment
                .owner_of_database(db)
                .filter(|_| primary.is_none());
            request(owner)
                .with_context(|| format!("{reason}, and it stays closed; repeat the command"))?;
            bail!(
                "{reason}, so that is being undone; see `almandine status` and `almandine database list`"
            );
        }
        thread::sleep(POLL_INTERVAL / 5);
    }
}
