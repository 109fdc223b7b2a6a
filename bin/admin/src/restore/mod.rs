//! `almandine restore`: writes a backup or RDB files into a running deployment of any shape.

mod code;
mod command;
mod history;
mod indexes;
mod inventory;
mod requests;
mod source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, SystemTime};

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::Homes;
use almandine_protocol::Value;
use almandine_storage::formats::rdb::Item;
use anyhow::{Context, Result, bail, ensure};

use self::code::Existing;
pub use self::command::{CommandLookup, RecordedCommand};
use self::history::History;
use self::inventory::Inventory;
use self::source::Source;
use crate::backup::recording::{Playback, Until};
use crate::backup::{Origin, Series, Settings};
use crate::client::{Connector, Fields, Target};
use crate::deployment::{Deployment, Mode, Node, POLL_INTERVAL};
use crate::interrupt;
use crate::loader::{Job, KindFlags, Loader, Plan, Replayer, SourceKinds};
use crate::output;
use crate::store::Location;

/// The primaries are not counted at the same instant, so one count can miss slots that are changing owner.
const COUNT_ATTEMPTS: usize = 10;
/// Frees the keys in the background, so that a large node does not stall.
const FLUSH: &[&[u8]] = &[b"FLUSHALL", b"ASYNC"];

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A backup or a series of them, or RDB files of Almandine, Redis or Valkey; also as s3://, gs:// or az:// URLs
    #[arg(value_name = "DIR|FILE|URL", required = true)]
    paths: Vec<PathBuf>,
    /// First delete all keys and function libraries of the target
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
}

impl Contents {
    fn summary(&self) -> String {
        let keys = match &self.history {
            Some(history) => format!(
                "the keys as of {} ({})",
                history.time(),
                output::count(history.writes, "recorded write")
            ),
            None => output::count(self.inventory.live, "key"),
        };
        match self.inventory.code.libraries().len() {
            0 => keys,
            1 => format!("{keys} and 1 function library"),
            count => format!("{keys} and {count} function libraries"),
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
    let summary = format!(
        "{} into {}",
        contents.summary(),
        output::count(before.primaries().count(), "shard")
    );
    let deleted = (flags.flush && before.keys() > 0).then(|| output::count(before.keys(), "key"));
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
    interrupt::explain(format!("The target is partly restored; {remedy}."));
    write(flags, &connector, &contents, &mut loader)
        .and_then(|()| check_result(&connector, &before, &contents))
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
    Source::open(&[dir.to_owned()])?.read("Checking", |_, item| {
        keys += u64::from(matches!(item, Item::Entry(_)));
        Ok(())
    })?;
    Ok(format!("backup with {}", output::count(keys, "key")))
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
    let must_be_empty = !flags.flush && !flags.replace;
    let connect = || {
        let loader = Loader::connect(connector, &connector.seed)?;
        let keys = loader.deployment().keys();
        ensure!(
            keys == 0 || !must_be_empty,
            not_empty(flags, &output::count(keys, "key"))
        );
        Ok(loader)
    };
    let (limits, homes) = connect().map(|it| {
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
        .map(|it| History::read(it, &mut inventory, lookup))
        .transpose()?;
    // Reading the files can take minutes, in which the target may have changed.
    let mut loader = connect()?;
    let kinds = plan_kinds(flags, &source, &inventory, loader.deployment())?;
    let (homes, mode) = (kinds.homes(loader.deployment())?, loader.deployment().mode);
    if mode == Mode::Cluster {
        inventory.indexes.check_cluster_limits()?;
        inventory.warn_of_cross_slot_rules(&homes);
    }
    if let Some(history) = &history {
        history.check((mode == Mode::Cluster).then_some(&homes), limits)?;
        history.check_commands(&mut loader)?;
    }
    if must_be_empty && !inventory.code.libraries().is_empty() {
        let lists = loader.broadcast(&[b"FUNCTION", b"LIST"])?;
        ensure!(
            lists.iter().all(|list| *list == Value::Array(Vec::new())),
            not_empty(flags, "function libraries")
        );
    }
    check_capacity(loader.deployment(), &inventory, &homes)?;
    Ok((
        Contents {
            source,
            inventory,
            history,
            kinds,
        },
        loader,
    ))
}

fn check_capacity(target: &Deployment, inventory: &Inventory, homes: &Homes) -> Result<()> {
    for primary in target.primaries() {
        let needed = inventory.bytes_in(&primary.slots, homes);
        if let Some(limit) = primary.capacity().filter(|limit| *limit < needed) {
            bail!(
                "{} would receive {}, but its {} is {}",
                primary.address,
                output::bytes(needed),
                primary.capacity_name(),
                output::bytes(limit)
            );
        }
    }
    Ok(())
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
    let mut sizes = BTreeMap::from_iter(homes.iter().map(|(db, _)| (db, 0)).chain(sizes));
    sizes.retain(|_, _| flags.slots.is_none());
    let copies = sizes.into_iter().map(|(db, bytes)| (db, db, bytes));
    flags.kinds.plan(&kinds, copies, target, flags.flush)
}

fn not_empty(flags: &Flags, contents: &str) -> String {
    let advice = match (flags.until, &flags.slots) {
        (Some(_), _) => "pass --flush to empty it first",
        (_, Some(_)) => "pass --replace to overwrite keys of the same name in those slots",
        _ => {
            "pass --flush to empty it first, or --replace to merge. Both roll back every shard: to refill only a lost one, pass --slots RANGES --replace"
        }
    };
    format!("the target has {contents}; {advice}")
}

fn describe(
    flags: &Flags,
    Contents {
        source,
        inventory,
        history,
        kinds,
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
    if !flags.settings && source.settings().is_some_and(Settings::is_worth_restoring) {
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
    contents.inventory.code.load(loader, existing)?;
    if let Some(history) = &contents.history {
        let mut replayer = Replayer::start(loader)?;
        if flags.flush {
            let mut job = Job::new(0, b"");
            job.push(FLUSH);
            replayer.broadcast(&job)?;
            await_freed(loader)?;
        }
        ensure!(
            loader.deployment().refresh(connector)?.keys() == 0,
            "a client has written to the target"
        );
        loader.make_whole(&contents.kinds)?;
        history.replay(&contents.source, replayer, loader)?;
    } else {
        if flags.flush {
            loader.broadcast(FLUSH)?;
            await_freed(loader)?;
        }
        loader.make_whole(&contents.kinds)?;
        contents.source.read("Restoring", |_, item| match item {
            Item::Entry(entry) => loader.write(requests::job_for(&entry, loader.limits())?),
            _ => Ok(()),
        })?;
    }
    loader.flush()?;
    let existing = if flags.flush || flags.replace {
        existing
    } else {
        Existing::Keep
    };
    contents.inventory.indexes.create(loader, existing)?;
    loader.finish()
}

/// Waits until the memory of flushed keys is available.
fn await_freed(loader: &mut Loader) -> Result<()> {
    let _spinner = output::spinner("Deleting");
    let is_freeing =
        |info: String| Fields::parse(&info).number("lazyfree_pending_objects") > Some(0);
    while loader
        .broadcast(&[b"INFO", b"memory"])?
        .iter()
        .filter_map(Value::text)
        .any(is_freeing)
    {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Fails if the target has dropped keys that it acknowledged.
fn check_result(connector: &Connector, before: &Deployment, contents: &Contents) -> Result<()> {
    let inventory = &contents.inventory;
    let has_ttls = contents.history.is_some() || inventory.permanent < inventory.live;
    // A cache beside the restored keys evicts all the time.
    let may_evict_them = |node: &&Node| {
        let policy = node.get("maxmemory_policy").unwrap_or_default();
        has_ttls || !policy.starts_with("volatile-")
    };
    let mut found = 0;
    for _ in 0..COUNT_ATTEMPTS {
        let after = before.refresh(connector)?;
        for node in after.nodes.iter().filter(may_evict_them) {
            let earlier = before
                .by_id(&node.id)
                .and_then(|node| node.number("evicted_keys"));
            ensure!(
                node.number("evicted_keys") <= earlier.or(Some(0)),
                "{} has evicted keys; raise its maxmemory",
                node.address
            );
        }
        found = after.keys();
        if found >= inventory.permanent {
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
    bail!(
        "the target has {found} keys instead of at least {}; a node failed, or a client deleted keys",
        inventory.permanent
    )
}
