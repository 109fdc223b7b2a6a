//! `almandine restore`: writes a backup or RDB files into a running deployment of any shape.

mod checks;
mod code;
mod command;
mod history;
mod indexes;
mod inventory;
mod limits;
mod requests;
mod source;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_protocol::Value;
use almandine_storage::formats::rdb::Item;
use anyhow::{Context, Result, bail, ensure};

use self::checks::{check_capacity, check_existing_keys, check_result, keys_in, not_empty};
use self::code::Existing;
pub use self::command::{CommandLookup, RecordedCommand};
use self::history::History;
use self::inventory::Inventory;
use self::limits::{Evictions, check_database_limits, read_database_settings};
use self::source::{OneDatabase, Source};
use crate::backup::recording::{Playback, Until};
use crate::backup::{Origin, Series, Settings};
use crate::client::{Connector, Fields, Target};
use crate::deployment::{Deployment, Mode, POLL_INTERVAL, Usages};
use crate::interrupt;
use crate::loader::{KindFlags, Loader, Plan, Replayer, SourceKinds};
use crate::output;
use crate::store::Location;

/// How long the restore of one database waits for the memory of its flushed keys.
const FREEING_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A backup or a series of them, or RDB files of Almandine, Redis or Valkey; also as s3://, gs:// or az:// URLs
    #[arg(value_name = "DIR|FILE|URL", required = true)]
    paths: Vec<PathBuf>,
    /// Restore only this database, and leave all others and the function libraries alone
    #[arg(long, value_name = "NUMBER", conflicts_with = "settings")]
    db: Option<u32>,
    /// Write the keys of --db to this database
    #[arg(long, value_name = "NUMBER", conflicts_with = "slots")]
    into_db: Option<u32>,
    /// First delete all keys and function libraries of the target; for one database, only its keys
    #[arg(long, conflicts_with = "replace")]
    flush: bool,
    /// Overwrite keys and libraries of the same name, and keep the rest
    #[arg(long)]
    replace: bool,
    /// Restore a recording as of this time, such as 2026-03-01T14:30:00Z, or `latest`
    #[arg(long, value_name = "TIME", conflicts_with_all = ["replace", "slots"])]
    until: Option<Until>,
    /// Restore only the keys of these slots, such as 0-5460,9000
    #[arg(long, value_name = "RANGES", value_parser = parse_slots, conflicts_with = "flush")]
    slots: Option<SlotSet>,
    /// Also restore the ACL users and roles, and the cluster-wide parameters
    #[arg(long)]
    settings: bool,
    #[command(flatten)]
    kinds: KindFlags,
    /// Do not prompt before --flush deletes keys
    #[arg(short, long)]
    yes: bool,
    /// Check the files and the target, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

impl Flags {
    fn needs_empty_target(&self) -> bool {
        !self.flush && !self.replace
    }
}

fn parse_slots(text: &str) -> Result<SlotSet> {
    let mut slots = SlotSet::default();
    for range in text.split([',', ' ']).filter(|it| !it.is_empty()) {
        let found = Slot::parse_range(range)
            .map(SlotSet::from_iter)
            .filter(|it| !it.is_empty());
        slots.union_with(
            &found.context("give ascending ranges of slots up to 16383, such as 0-5460,9000")?,
        );
    }
    ensure!(!slots.is_empty(), "it names no slot");
    Ok(slots)
}

/// What to restore, once it has passed all checks.
struct Contents {
    source: Source,
    inventory: Inventory,
    history: Option<History>,
    kinds: Plan,
    /// The databases that will be at their limits, and may evict some of the restored keys.
    full_caches: BTreeSet<usize>,
}

impl Contents {
    fn summary(&self, target: &Deployment) -> String {
        let keys = match &self.history {
            Some(history) => format!(
                "the keys as of {} ({})",
                history.time(),
                output::count(history.writes, "recorded write")
            ),
            None => output::count(self.inventory.live, "key"),
        };
        if let Some(OneDatabase { from, to }) = self.source.database {
            return format!("{keys} of database {from} into database {to}");
        }
        let shards = output::count(target.primaries().count(), "shard");
        match self.inventory.code.libraries().len() {
            0 => format!("{keys} into {shards}"),
            1 => format!("{keys} and 1 function library into {shards}"),
            count => format!("{keys} and {count} function libraries into {shards}"),
        }
    }
}

pub(crate) fn run(flags: &Flags, lookup: CommandLookup) -> Result<()> {
    let connector = flags.target.connector()?;
    interrupt::explain("Nothing was changed.");
    let (contents, mut loader) =
        prepare(flags, &connector, lookup).context("nothing was changed")?;
    describe(flags, &contents)?;
    let before = loader.deployment().clone();
    let (summary, db) = (contents.summary(&before), contents.source.target_db());
    let deleted = (flags.flush && keys_in(&before, db) > 0).then(|| {
        let place = db.map(|db| format!(" of database {db}"));
        output::count(keys_in(&before, db), "key") + &place.unwrap_or_default()
    });
    if flags.dry_run {
        let deletion = deleted
            .map(|keys| format!("delete {keys}, then "))
            .unwrap_or_default();
        output::line(format!("Would {deletion}restore {summary}."));
        return Ok(());
    }
    if let Some(deleted) = deleted.filter(|_| !flags.yes) {
        output::confirm(&format!(
            "This deletes {deleted} from the deployment of {}.",
            connector.seed
        ))?;
    }
    // Read-only access to the backups must be enough for a restore.
    if let Err(error) = hold_later_backup(&connector, &before, &contents) {
        output::notice(format!(
            "warning: later backups of the target may be pruned as usual: {error:#}"
        ));
    }
    let remedy = match (flags.until, &flags.slots) {
        (Some(_), _) => "repeat it with --flush",
        (_, Some(_)) => "repeat it with --replace",
        _ => "repeat it with --replace or --flush",
    };
    let evictions = Evictions::read(&connector, &before, &contents)?;
    interrupt::explain(format!("The target is partly restored; {remedy}."));
    write(flags, &connector, &contents, &mut loader)
        .and_then(|()| check_result(&connector, (&before, evictions), &contents))
        .with_context(|| format!("the restore is incomplete ({remedy})"))?;
    output::line(format!("Restored {summary}."));
    // Last, so that applications cannot log in while keys are missing.
    match contents.source.settings().filter(|_| flags.settings) {
        Some(settings) => settings
            .restore(&connector, loader.deployment())
            .context("the keys are restored, but not all settings"),
        None => Ok(()),
    }
}

/// Protects the data that the restore rolls back. To the target, a restore is just more writes.
fn hold_later_backup(
    connector: &Connector,
    target: &Deployment,
    contents: &Contents,
) -> Result<()> {
    if let Some(dir) = &contents.source.dir
        && let Some(series) = Series::around(dir)?
    {
        let time = contents.history.as_ref().map(History::time);
        series.hold_before_restore(&Origin::read(connector, target)?, dir, time)?;
    }
    Ok(())
}

/// Compares the files of a backup with its manifest, and describes it.
///
/// # Errors
/// Names the file that is damaged or missing.
pub fn check_backup(dir: &Path) -> Result<String> {
    let mut keys = 0_u64;
    let mut source = Source::open(&[dir.to_owned()])?;
    source.choose_database(None, None)?;
    source.read("Checking", |_, item| {
        keys += u64::from(matches!(item, Item::Entry(_)));
        Ok(())
    })?;
    let only = source.target_db().map(|db| format!(" of database {db}"));
    Ok(format!(
        "backup{} with {}",
        only.unwrap_or_default(),
        output::count(keys, "key")
    ))
}

fn prepare(
    flags: &Flags,
    connector: &Connector,
    lookup: CommandLookup,
) -> Result<(Contents, Loader)> {
    let playback = match (flags.until, &flags.paths[..]) {
        (None, _) => None,
        (Some(until), [root]) => Some(Playback::find(&Location::parse(root)?, until)?),
        _ => bail!("--until takes one backup or series"),
    };
    let mut source = playback
        .as_ref()
        .map_or_else(|| Source::open(&flags.paths), history::snapshots)?;
    ensure!(
        !flags.settings || source.settings().is_some(),
        "the backup has no settings"
    );
    source.choose_database(flags.db, flags.into_db)?;
    let db = source.target_db();
    let (limits, homes) = connect(flags, connector, db).map(|it| {
        let target = it.deployment();
        (
            it.limits(),
            (target.mode == Mode::Cluster).then(|| target.homes()),
        )
    })?;
    if let Some(slots) = &flags.slots {
        source.restrict_to(slots, homes);
    }
    let mut inventory = Inventory::take(&source, limits)?;
    let history = playback
        .map(|it| History::read(it, &source, &mut inventory, lookup))
        .transpose()?;
    // Reading the files can take minutes, in which the target may have changed.
    let mut loader = connect(flags, connector, db)?;
    let kinds = plan_kinds(flags, &source, &inventory, loader.deployment())?;
    let (homes, mode) = (kinds.homes(loader.deployment())?, loader.deployment().mode);
    if mode == Mode::Cluster {
        inventory.indexes.check_cluster_limits()?;
        inventory.warn_of_cross_slot_rules(&homes);
    }
    if let Some(history) = &history {
        let warnings = history.check((mode == Mode::Cluster).then_some(&homes), limits)?;
        inventory.warnings.extend(warnings);
        history.check_commands(&mut loader)?;
    }
    if flags.needs_empty_target() && !inventory.code.libraries().is_empty() {
        let lists = loader.broadcast(&[b"FUNCTION", b"LIST"])?;
        ensure!(
            lists.iter().all(|list| *list == Value::Array(Vec::new())),
            not_empty(flags, db, "function libraries")
        );
    }
    let target = loader.deployment();
    let params = read_database_settings(connector, target)?;
    let full_caches = check_database_limits(&params, target, &inventory, &homes)?;
    let read_usages = || Usages::read(connector, target);
    let warnings = check_capacity(flags, target, &inventory, &homes, db, read_usages)?;
    let may_evict =
        |db| format!("database {db} will be at its limit, and may evict some restored keys");
    inventory.warnings.extend(warnings);
    inventory.warnings.extend(full_caches.iter().map(may_evict));
    Ok((
        Contents {
            source,
            inventory,
            history,
            kinds,
            full_caches,
        },
        loader,
    ))
}

/// Connects to a target that may be written. `db` is the only database that changes, if there is one.
fn connect(flags: &Flags, connector: &Connector, db: Option<u32>) -> Result<Loader> {
    let mut loader = Loader::connect(connector, &connector.seed)?;
    if let Some(db) = db {
        ensure!(
            (db as usize) < loader.limits().databases,
            "the target has no database {db}; choose another with --into-db, or raise databases or cluster-databases"
        );
        loader.use_database(db);
    }
    check_existing_keys(flags, loader.deployment(), db)?;
    Ok(loader)
}

/// A file without a manifest may be one shard's, so it does not count as a single server's.
fn plan_kinds(
    flags: &Flags,
    source: &Source,
    inventory: &Inventory,
    target: &Deployment,
) -> Result<Plan> {
    let homes = source.homes.as_ref().unwrap_or(&inventory.homes);
    let kinds =
        match source.manifest.is_some() && source.files.len() == 1 && !inventory.is_from_cluster {
            true => SourceKinds::AllWhole,
            false => SourceKinds::Cluster(homes.clone()),
        };
    let sizes = inventory.databases.iter().map(|(&db, it)| (db, it.bytes()));
    let sizes = BTreeMap::from_iter(homes.iter().map(|(db, _)| (db, 0)).chain(sizes));
    let mut copies = match source.database {
        Some(OneDatabase { from, to }) => {
            let (from, to) = (from as usize, to as usize);
            vec![(from, to, sizes.get(&to).copied().unwrap_or(0))]
        }
        None => Vec::from_iter(sizes.into_iter().map(|(db, bytes)| (db, db, bytes))),
    };
    copies.retain(|_| flags.slots.is_none());
    (flags.kinds).plan(&kinds, copies.into_iter(), target, flags.flush)
}

fn describe(
    flags: &Flags,
    Contents {
        source,
        inventory,
        history,
        kinds,
        ..
    }: &Contents,
) -> Result<()> {
    kinds.print();
    if let Some(started_at) = source.manifest.as_ref().map(|it| it.started_at) {
        let age = SystemTime::UNIX_EPOCH
            .elapsed()?
            .saturating_sub(Duration::from_secs(started_at));
        output::line(format!(
            "The backup is intact and {} old.",
            indicatif::HumanDuration(age)
        ));
    }
    if inventory.expired > 0 && history.is_none() {
        output::line(format!(
            "Skipping {}.",
            output::count(inventory.expired, "expired key")
        ));
    }
    if let Some(OneDatabase { from, .. }) = source.database {
        if inventory.databases.is_empty() {
            output::line(format!(
                "warning: the backup has no keys in database {from}"
            ));
        }
    } else if !flags.settings && source.settings().is_some_and(Settings::is_worth_restoring) {
        output::line("Leaving out its users and settings; --settings includes them.");
    }
    for (file, name) in inventory.code.conflicts() {
        output::line(format!(
            "warning: {}: library {name} differs from that of an earlier file, which is used",
            source.files[file].path
        ));
    }
    for warning in &inventory.warnings {
        output::line(format!("warning: {warning}"));
    }
    Ok(())
}

fn write(
    flags: &Flags,
    connector: &Connector,
    contents: &Contents,
    loader: &mut Loader,
) -> Result<()> {
    let existing = match flags.slots {
        Some(_) => Existing::Keep,
        None if flags.flush => Existing::Delete,
        None => Existing::Overwrite,
    };
    // The libraries go first, so that a bad one costs no keys.
    if contents.source.has_code() {
        contents.inventory.code.load(loader, existing)?;
    }
    let db = contents.source.target_db();
    if let Some(history) = &contents.history {
        let mut replayer = Replayer::start(loader)?;
        if flags.flush {
            replayer.delete_keys(loader)?;
            await_freed(loader)?;
        }
        ensure!(
            keys_in(&loader.deployment().refresh(connector)?, db) == 0,
            "a client has written to the target"
        );
        loader.make_whole(&contents.kinds)?;
        history.replay(&contents.source, replayer, loader)?;
    } else {
        if flags.flush {
            loader.delete_keys()?;
            await_freed(loader)?;
        }
        loader.make_whole(&contents.kinds)?;
        contents.source.read("Restoring", |_, item| match item {
            Item::Entry(entry) => loader.write(requests::job_for(&entry, loader.limits())?),
            _ => Ok(()),
        })?;
    }
    loader.flush()?;
    let existing = if flags.needs_empty_target() {
        Existing::Keep
    } else {
        existing
    };
    // Search indexes cover database 0.
    if db.is_none_or(|db| db == 0) {
        contents.inventory.indexes.create(loader, existing)?;
    }
    loader.finish()
}

/// Waits until the memory of flushed keys is available.
fn await_freed(loader: &mut Loader) -> Result<()> {
    let _spinner = output::spinner("Deleting");
    // The applications in other databases may never stop deleting.
    let deadline = loader.only_database().map(|_| Instant::now() + FREEING_MAX);
    let is_freeing =
        |info: String| Fields::parse(&info).number("lazyfree_pending_objects") > Some(0);
    while loader
        .broadcast(&[b"INFO", b"memory"])?
        .iter()
        .filter_map(Value::text)
        .any(is_freeing)
        && deadline.is_none_or(|it| Instant::now() < it)
    {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
