//! `almandine quarantine`.
//!
//! ```text
//!   files.rs     finds the files of both sites, and downloads them
//!   losses.rs    the keys of a file, in the groups that must be restored together
//!   state.rs     what a key held
//!   evidence.rs  which keys clients have written since
//!   verdict/     decides about each group
//!   restorer.rs  reads the current keys, and writes the groups
//! ```

mod evidence;
mod files;
mod losses;
mod restorer;
mod state;
mod verdict;

use std::fs;
use std::io;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use self::files::{Download, File, Sites};
use self::restorer::Restorer;
use self::verdict::{Options, Row, Verdict};
use crate::client::Target;
use crate::output::{self, count};
use crate::restore::CommandLookup;
use crate::time::Time;

const UNGROUPED: &str = "does not show which keys a transaction has changed together; to apply it anyway, add --key-by-key";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List the quarantine files of all nodes at both sites
    List(ListFlags),
    /// Show the keys of files, each with its quarantined and its current state
    Show(ShowFlags),
    /// Restore the keys that no client has written since, and list the others as conflicts
    Apply(ApplyFlags),
    /// Download files, with the states of their keys
    Export(ExportFlags),
    /// Delete files from their nodes
    Drop(DropFlags),
}

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
struct Selection {
    /// The IDs that `list` prints, or the names of the files
    #[arg(value_name = "FILE", required_unless_present = "all")]
    files: Vec<String>,
    /// Select all files
    #[arg(long, conflicts_with = "files")]
    all: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct ShowFlags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, clap::Args)]
pub struct ApplyFlags {
    /// Print what would be restored, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also restore missing keys if it is unknown whether a client has deleted them
    #[arg(long)]
    missing: bool,
    /// Also restore keys that have their earlier value if it is unknown whether a client has written that again
    #[arg(long)]
    unchanged: bool,
    /// Also apply files that hold whole keys, although that may restore only some keys of a transaction
    #[arg(long)]
    key_by_key: bool,
    #[command(flatten)]
    show: ShowFlags,
}

#[derive(Debug, clap::Args)]
pub struct ExportFlags {
    /// The directory for the files
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, clap::Args)]
pub struct DropFlags {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    selection: Selection,
}

/// The result for one file.
#[derive(Debug, Default, Serialize)]
struct Report {
    id: String,
    /// Set if the file was skipped, because that one has all its writes.
    covered_by: Option<String>,
    /// Whether `--all` has skipped the file, because it does not show which keys belong together.
    needs_id: bool,
    restored: u64,
    added_entries: u64,
    equal: u64,
    conflicts: u64,
    /// The commands that have no key, such as FLUSHALL. They are never applied.
    other_commands: Vec<String>,
    keys: Vec<Row>,
}

pub(crate) fn run(action: &Action, lookup: CommandLookup) -> Result<()> {
    match action {
        Action::List(flags) => list(flags),
        Action::Show(flags) => review(flags, None, lookup),
        Action::Apply(flags) => review(&flags.show, Some(flags), lookup),
        Action::Export(flags) => export(flags),
        Action::Drop(flags) => drop_files(flags),
    }
}

fn list(flags: &ListFlags) -> Result<()> {
    let sites = Sites::find(&flags.target)?;
    if flags.json {
        output::json(&sites.files);
    } else if sites.files.is_empty() {
        sites.require_complete()?;
        output::line("No writes are in quarantine.");
    } else {
        let rows = sites.files.iter().map(|file| {
            vec![
                file.id.clone(),
                Time(file.time_ms as i64).to_string(),
                file.node.to_string(),
                file.site.clone().unwrap_or("-".to_owned()),
                file.kind.to_string(),
                output::bytes(file.bytes),
                file.covered_by.clone().unwrap_or("-".to_owned()),
            ]
        });
        let header = [
            "ID",
            "TIME",
            "NODE",
            "SITE",
            "CONTENTS",
            "SIZE",
            "COVERED BY",
        ];
        output::line(output::table(&header, rows));
    }
    sites.require_complete()
}

impl Selection {
    /// Returns the newest file first, so that its writes take precedence.
    fn of<'a>(&self, sites: &'a Sites) -> Result<Vec<&'a File>> {
        let is_named = |file: &File, name: &String| file.id == *name || file.name == *name;
        for name in &self.files {
            let exists = sites.files.iter().any(|file| is_named(file, name));
            ensure!(
                exists,
                "no node has the file {}; see `almandine quarantine list`",
                output::printable(name)
            );
        }
        let files = sites.files.iter().rev();
        Ok(files
            .filter(|file| self.all || self.files.iter().any(|it| is_named(file, it)))
            .collect())
    }
}

/// Compares the files with the active site, and restores their keys if `apply` says so.
fn review(flags: &ShowFlags, apply: Option<&ApplyFlags>, lookup: CommandLookup) -> Result<()> {
    let sites = Sites::find(&flags.selection.target)?;
    let options = Options {
        writes: apply.is_some_and(|it| !it.dry_run),
        restores_missing: apply.is_some_and(|it| it.missing),
        restores_unchanged: apply.is_some_and(|it| it.unchanged),
    };
    let files = flags.selection.of(&sites)?;
    let is_skipped =
        |file: &File| apply.is_some_and(|it| !it.key_by_key) && file.kind != files::Kind::Writes;
    if let Some(file) = files
        .iter()
        .find(|it| is_skipped(it) && !flags.selection.all)
    {
        bail!("the file {} {UNGROUPED}", file.id);
    }
    let mut reports = Vec::new();
    for file in files {
        let mut report = Report {
            id: file.id.clone(),
            covered_by: file.covered_by.clone(),
            needs_id: is_skipped(file),
            ..Report::default()
        };
        if report.covered_by.is_none() && !report.needs_id {
            let mut restorer = Restorer::new(&sites, file, options, lookup)?;
            let others = losses::read(&sites, file, lookup, |groups| {
                let rows = restorer.restore(groups)?;
                // A snapshot has all keys, and few of them differ.
                let shows_equal = apply.is_none() && file.kind == files::Kind::Writes;
                rows.into_iter()
                    .for_each(|row| report.add(row, shows_equal));
                Ok(())
            });
            report.other_commands = others.with_context(|| {
                format!(
                    "stopped in the file {}; the command can be repeated",
                    file.id
                )
            })?;
        }
        if !flags.json {
            report.print(file, options);
        }
        reports.push(report);
    }
    if flags.json {
        output::json(&reports);
    } else if reports.is_empty() {
        sites.require_complete()?;
        output::line("No writes are in quarantine.");
    }
    flags.selection.require_complete(&sites)
}

impl Selection {
    fn require_complete(&self, sites: &Sites) -> Result<()> {
        match self.all {
            true => sites.require_complete(),
            false => Ok(()),
        }
    }
}

impl Report {
    fn add(&mut self, row: Row, shows_equal: bool) {
        self.added_entries += row.added_entries;
        match row.verdict {
            Verdict::Restore => self.restored += 1,
            Verdict::Merge => {}
            Verdict::Equal => self.equal += 1,
            Verdict::Conflict => self.conflicts += 1,
        }
        if shows_equal || row.verdict != Verdict::Equal || row.reason.is_some() {
            self.keys.push(row);
        }
    }

    fn print(&self, file: &File, options: Options) {
        let name = format!("File {} of {}", file.id, file.node);
        if let Some(other) = &self.covered_by {
            return output::line(format_args!(
                "{name} is skipped, because {other} has all its writes."
            ));
        }
        if self.needs_id {
            return output::line(format_args!("{name} is skipped, because it {UNGROUPED}."));
        }
        output::line(format_args!("{name}:"));
        if !self.keys.is_empty() {
            let header = ["DB", "KEY", "QUARANTINED", "CURRENT", "ACTION"];
            output::line(output::table(&header, self.keys.iter().map(Row::cells)));
        }
        if !self.other_commands.is_empty() {
            output::line(format_args!(
                "Not applied: {}.",
                output::list(&self.other_commands)
            ));
        }
        output::line(format_args!(
            "{} {} and {}. {} equal, {}.",
            if options.writes {
                "Restored"
            } else {
                "Would restore"
            },
            count(self.restored, "key"),
            match self.added_entries {
                1 => "1 stream entry".to_owned(),
                entries => format!("{entries} stream entries"),
            },
            count(self.equal, "key"),
            count(self.conflicts, "conflict"),
        ));
    }
}

fn export(flags: &ExportFlags) -> Result<()> {
    let sites = Sites::find(&flags.selection.target)?;
    let dir = &flags.to;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    for file in flags.selection.of(&sites)? {
        for &part in file.parts() {
            let Some(mut download) = Download::open(&sites.connector, file, part)? else {
                continue;
            };
            let path = dir.join(part.name_of(file));
            let mut save = || {
                let mut copy = fs::File::create(&path)?;
                io::copy(&mut download, &mut copy)?;
                almandine_platform::fs::sync_all(&copy)
            };
            save().with_context(|| format!("cannot export {}", path.display()))?;
            output::line(path.display());
        }
    }
    flags.selection.require_complete(&sites)
}

fn drop_files(flags: &DropFlags) -> Result<()> {
    let sites = Sites::find(&flags.selection.target)?;
    let files = flags.selection.of(&sites)?;
    let ids = output::list(files.iter().map(|file| &file.id));
    if !flags.yes && !files.is_empty() {
        output::confirm(&format!(
            "Delete {ids}? No other copy of these writes may exist."
        ))?;
    }
    for file in &files {
        let mut connection = sites.connector.connect(&file.node)?;
        connection.call(&["CLUSTER", "QUARANTINE", "DROP", &file.name])?;
    }
    output::line(format_args!("Deleted {}.", count(files.len(), "file")));
    flags.selection.require_complete(&sites)
}
