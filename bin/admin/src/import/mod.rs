//! `almandine import`: copies a running server or cluster that offers no replication.
//!
//! ```text
//!   source.rs       finds the source's primaries; scan.rs lists their keys
//!   geo.rs          Garnet's geo indexes
//!   reader.rs       pipelined reads from the source or the target
//!   content.rs      values as ordinary commands read and write them; also stream.rs and time_series.rs
//!   copy.rs         the first pass
//!   verify.rs       the second pass
//!   functions.rs    function libraries
//!   indexes.rs      search indexes, synonyms and dictionaries
//!   checkpoint.rs   the position to resume from
//! ```

mod checkpoint;
mod content;
mod copy;
mod functions;
mod geo;
mod indexes;
mod reader;
mod scan;
mod source;
mod stream;
mod time_series;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use almandine_storage::formats::disk::parent;
use anyhow::{Context, Result, ensure};

use self::checkpoint::Checkpoint;
use self::content::{Kind, Table};
use self::functions::{Conflict, Libraries};
use self::geo::Geo;
use self::reader::{Bytes, groups};
use self::scan::{Cursor, Scan};
use self::source::{Shard, SourceFlags, is_garnet, key_count};
use crate::client::Target;
use crate::deployment::homes_in;
use crate::interrupt;
use crate::loader::{Job, KindFlags, Loader, Plan, SourceKinds};
use crate::output::{self, Unit, count, line};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Overwrite keys that the target already has, and unless databases are named, function libraries
    #[arg(long)]
    replace: bool,
    /// Write the source's only database, or the one in --db, to this database
    #[arg(long, value_name = "NUMBER")]
    into_db: Option<u32>,
    #[command(flatten)]
    kinds: KindFlags,
    /// Copy this spelling dictionary, which the source cannot list; may be repeated
    #[arg(long = "dictionary", value_name = "NAME")]
    dictionaries: Vec<String>,
    #[command(flatten)]
    geo: Geo,
    /// Show what would be copied, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Where to record the progress, so that an interrupted import resumes
    #[arg(long, value_name = "FILE", default_value = "almandine-import.json")]
    checkpoint: PathBuf,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    target: Target,
}

impl Flags {
    /// Finds the source's shards, and checks that the target can take their keys.
    fn shards(&self, loader: &Loader) -> Result<Vec<Shard>> {
        let shards = self
            .source
            .discover(self.target.connect_timeout, parent(&self.checkpoint))
            .context("cannot read the source")?;
        let databases = BTreeSet::from_iter(shards.iter().flat_map(|it| it.databases.keys()));
        ensure!(
            self.into_db.is_none() || databases.len() <= 1,
            "--into-db takes one database; choose it with --db"
        );
        for shard in &shards {
            ensure!(
                self.geo.patterns.is_empty() || is_garnet(&shard.info),
                "the source is not Garnet, so --geo would move its places; omit the flag"
            );
            let mut run_ids = loader
                .deployment()
                .nodes
                .iter()
                .filter_map(|node| node.get("run_id"));
            ensure!(
                self.into_db.is_some_and(|db| !databases.contains(&db))
                    || run_ids.all(|id| shard.info.get("run_id") != Some(id)),
                "the source is part of the target; name the target with --node, or another database with --into-db"
            );
            let available = loader.limits().databases;
            for &db in shard.databases.keys() {
                ensure!(
                    (self.into_db.unwrap_or(db) as usize) < available,
                    "the source has keys in database {db}, but the target has only {}; \
                     choose the databases to copy with --db, copy one of them with --into-db 0, or raise databases or cluster-databases",
                    count(available, "database")
                );
            }
        }
        Ok(shards)
    }

    /// Returns the source's databases that the import covers, whether or not they have keys.
    fn copied_databases(&self, shards: &[Shard]) -> BTreeSet<u32> {
        let chosen = self.source.chosen();
        if !chosen.is_empty() {
            return BTreeSet::from_iter(chosen);
        }
        let mut databases =
            BTreeSet::from_iter(shards.iter().flat_map(|it| it.databases.keys().copied()));
        if self.into_db.is_none() || databases.is_empty() {
            databases.insert(0);
        }
        databases
    }

    fn names_databases(&self) -> bool {
        self.into_db.is_some() || !self.source.chosen().is_empty()
    }

    fn library_conflict(&self) -> Conflict {
        if self.names_databases() {
            Conflict::Keep
        } else if self.replace {
            Conflict::Replace
        } else {
            Conflict::Fail
        }
    }

    fn plan_kinds(&self, shards: &[Shard], loader: &Loader) -> Result<Plan> {
        let cluster = shards
            .first()
            .filter(|it| it.info.number("cluster_enabled") == Some(1));
        let source = cluster.map_or(SourceKinds::AllWhole, |it| {
            SourceKinds::Cluster(homes_in(&it.info))
        });
        let keys = key_count(shards).max(1);
        let bytes: u64 = shards.iter().map(Shard::data_bytes).sum();
        // An empty database keeps its kind too. A drained queue, for example, needs a whole one.
        let mut counts = BTreeMap::new();
        if self.names_databases() {
            counts.extend(self.copied_databases(shards).into_iter().map(|db| (db, 0)));
        } else if let SourceKinds::Cluster(homes) = &source {
            counts.extend(homes.iter().map(|(db, _)| (db as u32, 0)));
        }
        for (&db, &count) in shards.iter().flat_map(|it| &it.databases) {
            *counts.entry(db).or_default() += count;
        }
        let copies = counts.into_iter().map(|(db, count)| {
            let into = self.into_db.unwrap_or(db);
            (db as usize, into as usize, bytes / keys * count)
        });
        let plan = self
            .kinds
            .plan(&source, copies, loader.deployment(), false)?;
        plan.check_room(loader.deployment())?;
        Ok(plan)
    }
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let connector = flags.target.connector()?;
    let mut loader =
        Loader::connect(&connector, &connector.seed).context("cannot use the target")?;
    if let Some(db) = flags.into_db {
        loader.use_database(db);
    }
    let shards = flags.shards(&loader)?;
    line(format!(
        "Source: {}, {} in {}",
        flags.source.from.addresses[0],
        count(key_count(&shards), "key"),
        count(shards.len(), "shard")
    ));
    line(format!(
        "Target: {}, {} in {}",
        connector.seed,
        count(loader.deployment().keys(), "key"),
        count(loader.deployment().primaries().count(), "shard")
    ));
    line("Writes to the source during the copy may be missed. Stop them for an exact copy.");
    if !shards.iter().any(|shard| is_garnet(&shard.info)) {
        line(
            "If the source allows PSYNC, `almandine standby follow` moves it without stopping them.",
        );
    }
    warn_of_eviction(&loader);
    let libraries = functions::read(&shards)?;
    let kinds = flags.plan_kinds(&shards, &loader)?;
    kinds.print();
    if flags.dry_run {
        return preview(flags, &shards, &libraries, &mut loader);
    }
    let mut checkpoint = Checkpoint::open(
        &flags.checkpoint,
        &flags.source.from.addresses[0],
        loader.deployment(),
    )?;
    if !checkpoint.scans.is_empty() || !checkpoint.unfinished.is_empty() {
        line(format!(
            "Resuming from {}; rewriting {}.",
            flags.checkpoint.display(),
            count(checkpoint.unfinished.len(), "unfinished key")
        ));
    }
    loader.make_whole(&kinds)?;
    interrupt::explain("The target has some of the keys; run the same command to resume.");
    let failed = transfer(flags, &shards, &libraries, &mut loader, &mut checkpoint)
        .context("the import stopped (run the same command to resume)")?;
    checkpoint.remove()?;
    ensure!(
        failed == 0,
        "the import is incomplete, with {}. To overwrite what differs, stop writes to the \
         source and run it again with --replace",
        count(failed, "failure")
    );
    Ok(())
}

/// Copies and verifies. Returns the number of keys, libraries and indexes that failed.
fn transfer(
    flags: &Flags,
    shards: &[Shard],
    libraries: &Libraries,
    loader: &mut Loader,
    checkpoint: &mut Checkpoint,
) -> Result<u64> {
    let failed_libraries = functions::copy(libraries, loader, flags.library_conflict())?;
    let failed_indexes = indexes::copy(shards, loader, flags)?;
    let copied = copy::run(shards, loader, checkpoint, flags.replace, &flags.geo)?;
    loader.finish()?;
    line(format!(
        "Copied {} with DUMP and {} with read commands.",
        count(copied.dumped, "key"),
        count(copied.rebuilt, "key")
    ));
    if copied.kept > 0 {
        line(format!(
            "Kept {} that the target already had.",
            count(copied.kept, "key")
        ));
    }

    // A database may have received its first key meanwhile.
    let verified = verify::run(&flags.shards(loader)?, loader, &copied.reasons, &flags.geo)?;
    let latest = flags.shards(loader)?;
    ensure!(
        latest
            .iter()
            .map(Shard::identity)
            .eq(shards.iter().map(Shard::identity)),
        "the source restarted, failed over or moved slots"
    );
    line(format!("Verified {}.", count(verified.equal, "key")));
    report_geo(&flags.geo, &verified);
    if verified.opaque > 0 {
        line(format!(
            "warning: only the type and TTL of {} could be verified",
            count(verified.opaque, "more key")
        ));
    }
    let target = loader.deployment();
    let keys = flags
        .into_db
        .map_or(target.keys(), |db| target.keys_in(db as usize));
    if let extra @ 1.. = keys.saturating_sub(key_count(&latest)) {
        line(format!(
            "warning: the target has {} than the source; deletions are not copied",
            count(extra, "more key")
        ));
    }
    Ok(failed_libraries + failed_indexes + verified.failed)
}

fn preview(
    flags: &Flags,
    shards: &[Shard],
    libraries: &Libraries,
    loader: &mut Loader,
) -> Result<()> {
    let bar = output::progress("Scanning", key_count(shards), Unit::Keys);
    let (mut kinds, mut existing) = (BTreeMap::<_, u64>::new(), 0);
    for shard in shards {
        for &db in shard.databases.keys() {
            let mut scan = shard.scan(db, Cursor::Start)?;
            while let Some(names) = scan.next_page()? {
                let described = scan.reader.describe(&names)?;
                if is_garnet(&shard.info) {
                    let sorted_sets = described
                        .keys
                        .iter()
                        .filter(|key| key.kind == Kind::Table(Table::Zset));
                    let names = Vec::from_iter(sorted_sets.map(|key| key.name.clone()));
                    for text in preview_geo(&flags.geo, &mut scan, &names)? {
                        bar.suspend(|| line(text));
                    }
                }
                for key in described.keys {
                    *kinds.entry((db, key.kind.name().to_owned())).or_default() += 1;
                }
                for (name, reason) in described.failures {
                    let label = Job::new(db, &name).label();
                    bar.suspend(|| line(format!("would fail: {label}: {reason}")));
                }
                bar.inc(names.len() as u64);
                existing += names.len() - copy::absent(loader, db, names)?.len();
            }
        }
    }
    drop(bar);
    let rows = kinds
        .into_iter()
        .map(|((db, kind), keys)| vec![db.to_string(), kind, keys.to_string()]);
    line(format!(
        "\n{}\n",
        output::table(&["DATABASE", "TYPE", "KEYS"], rows)
    ));
    for name in libraries.keys() {
        line(format!("Would copy function library {name}."));
    }
    let action = if flags.replace { "overwrite" } else { "keep" };
    line(format!(
        "Would {action} {} that the target already has. Nothing was changed.",
        count(existing, "key")
    ));
    Ok(())
}

fn warn_of_eviction(loader: &Loader) {
    let evicts = loader.deployment().nodes.iter().any(|node| {
        node.get("maxmemory").is_some_and(|bytes| bytes != "0")
            && node.get("maxmemory_policy") != Some("noeviction")
    });
    if evicts {
        line(
            "warning: if the data exceeds the target's maxmemory, it evicts keys, including those that it already has",
        );
    }
}

fn report_geo(geo: &Geo, verified: &verify::Summary) {
    if !geo.patterns.is_empty() {
        line(format!(
            "Converted the places of {}.",
            count(verified.converted, "key")
        ));
    }
    verified.geo_warnings.iter().for_each(line);
    if verified.geo_like > 0 {
        line(format!(
            "warning: {} may need --geo PATTERN --replace; --dry-run names them all",
            count(verified.geo_like, "key")
        ));
    }
}

/// Returns a line for each of these sorted sets that `--geo` matches or may have to.
fn preview_geo(geo: &Geo, scan: &mut Scan, names: &[Bytes]) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    let db = scan.reader.db;
    for group in groups(&scan.reader.measure(names)?.keys) {
        for (key, content) in group.iter().zip(scan.reader.contents(&group)?) {
            let label = Job::new(db, &key.name).label();
            let Some(content) = content.transpose() else {
                continue;
            };
            match content
                .and_then(|mut content| geo.convert(&key.name, &mut content).map(|()| content))
            {
                Err(reason) => lines.push(format!(
                    "would fail: {label}: {}",
                    output::printable(&reason)
                )),
                Ok(_) if geo.matches(&key.name) => {
                    lines.push(format!("Would convert the places of {label}."))
                }
                Ok(content) => lines.extend(geo.warning(db, &key.name, &content)),
            }
        }
    }
    Ok(lines)
}
