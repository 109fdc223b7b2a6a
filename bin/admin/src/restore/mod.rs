//! `almandine restore`: writes a backup or RDB files into a running deployment of any shape.

mod inventory;
mod requests;
mod source;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, SystemTime};

use almandine_protocol::Value;
use almandine_storage::rdb::{self, Item};
use anyhow::{Context, Result, bail, ensure};

use self::inventory::Inventory;
use self::source::Source;
use crate::client::{Connector, Fields, Target};
use crate::deployment::{Deployment, POLL_INTERVAL};
use crate::loader::Loader;
use crate::output;

/// The primaries are not counted at the same instant, so one count can miss slots that are changing owner.
const COUNT_ATTEMPTS: usize = 10;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A directory from `almandine backup`, or RDB files of Almandine, Redis or Valkey
    #[arg(value_name = "DIR|FILE", required = true)]
    paths: Vec<PathBuf>,
    /// First delete all keys and function libraries of the target
    #[arg(long, conflicts_with = "replace")]
    flush: bool,
    /// Overwrite keys and libraries of the same name, and keep the rest
    #[arg(long)]
    replace: bool,
    /// Do not prompt before --flush deletes keys
    #[arg(short, long)]
    yes: bool,
    /// Check the files and the target, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let connector = flags.target.connector()?;
    let (source, inventory, mut loader) =
        prepare(flags, &connector).context("nothing was changed")?;
    describe(&source, &inventory)?;
    let before = loader.deployment().clone();
    let summary = format!(
        "{}{} into {}",
        output::count(inventory.live, "key"),
        match inventory.libraries.len() {
            0 => String::new(),
            1 => " and 1 function library".to_owned(),
            count => format!(" and {count} function libraries"),
        },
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
    write(flags, &source, &inventory, &mut loader)
        .and_then(|()| check_result(&connector, &before, &inventory))
        .context("the restore is incomplete (repeat it with --replace or --flush)")?;
    output::line(format!("Restored {summary}."));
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

fn prepare(flags: &Flags, connector: &Connector) -> Result<(Source, Inventory, Loader)> {
    ensure!(
        flags
            .paths
            .iter()
            .all(|it| it.exists() || !it.to_string_lossy().contains("://")),
        "the source must be on this host; name the target with --node"
    );
    let source = Source::open(&flags.paths)?;
    let must_be_empty = !flags.flush && !flags.replace;
    let connect = || {
        let loader = Loader::connect(connector, &connector.seed)?;
        let keys = loader.deployment().keys();
        ensure!(
            keys == 0 || !must_be_empty,
            not_empty(&output::count(keys, "key"))
        );
        Ok(loader)
    };
    let inventory = Inventory::take(&source, connect()?.limits())?;
    // Reading the files can take minutes, in which the target may have changed.
    let mut loader = connect()?;
    if must_be_empty && !inventory.libraries.is_empty() {
        let lists = loader.broadcast(&[b"FUNCTION", b"LIST"])?;
        ensure!(
            lists.iter().all(|list| *list == Value::Array(Vec::new())),
            not_empty("function libraries")
        );
    }
    for primary in loader.deployment().primaries() {
        let needed: u64 = primary
            .slots
            .iter()
            .map(|slot| inventory.slot_bytes[slot.index()])
            .sum();
        if let Some(limit) = primary
            .number("maxmemory")
            .filter(|limit| (1..needed).contains(limit))
        {
            bail!(
                "{} would receive {}, but its maxmemory is {}",
                primary.address,
                output::bytes(needed),
                output::bytes(limit)
            );
        }
    }
    Ok((source, inventory, loader))
}

fn not_empty(contents: &str) -> String {
    format!("the target has {contents}; pass --flush to empty it first, or --replace to merge")
}

fn describe(source: &Source, inventory: &Inventory) -> Result<()> {
    if let Some(started_at) = source.started_at {
        let age = SystemTime::UNIX_EPOCH
            .elapsed()?
            .saturating_sub(Duration::from_secs(started_at));
        output::line(format!(
            "The backup is intact and {} old.",
            indicatif::HumanDuration(age)
        ));
    }
    if inventory.expired > 0 {
        output::line(format!(
            "Skipping {}.",
            output::count(inventory.expired, "expired key")
        ));
    }
    for warning in &inventory.warnings {
        output::line(format!("warning: {warning}"));
    }
    Ok(())
}

fn write(flags: &Flags, source: &Source, inventory: &Inventory, loader: &mut Loader) -> Result<()> {
    // Only a node can compile the libraries. They go first, in one atomic command, so a bad one costs no keys.
    if flags.flush || !inventory.libraries.is_empty() {
        let mut payload = Vec::new();
        rdb::dump_functions(
            inventory.libraries.values().map(Vec::as_slice),
            &mut payload,
        );
        let policy = if flags.flush { "FLUSH" } else { "REPLACE" };
        loader
            .broadcast(&[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()])
            .context("cannot load the function libraries")?;
    }
    // A user that may restore keys need not be allowed to load scripts.
    let load = |source: &Vec<u8>| loader.broadcast(&[b"SCRIPT", b"LOAD", source]).map(drop);
    if let Err(error) = inventory.scripts.iter().try_for_each(load) {
        output::line(format!(
            "warning: cannot load the cached scripts: {error:#}"
        ));
    }
    if flags.flush {
        flush(loader)?;
    }
    source.read("Restoring", |_, item| match item {
        Item::Entry(entry) => loader.write(requests::job_for(&entry, loader.limits())?),
        _ => Ok(()),
    })?;
    loader.finish()
}

/// Frees the keys in the background, so that a large node does not stall, and waits until their memory is available.
fn flush(loader: &mut Loader) -> Result<()> {
    let _spinner = output::spinner("Deleting");
    loader.broadcast(&[b"FLUSHALL", b"ASYNC"])?;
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
fn check_result(connector: &Connector, before: &Deployment, inventory: &Inventory) -> Result<()> {
    let mut found = 0;
    for _ in 0..COUNT_ATTEMPTS {
        let after = before.refresh(connector)?;
        for node in &after.nodes {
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
