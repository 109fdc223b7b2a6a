//! `almandine check`: reads a node's files with the code that reads them at startup, and changes none of them.
//!
//! ```text
//!   kind.rs           recognizes the type of a path
//!   configuration.rs  configuration and ACL files
//!   data.rs           snapshots, AOFs and cluster state
//! ```

mod configuration;
mod data;
mod kind;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, io, iter};

use clap::ValueEnum;

pub(crate) use self::configuration::Scope;
use self::kind::Kind;
use crate::cli::{self, EarlyExit, StartupConfig};
use crate::{mistakes, print_error, print_line};

const FLAGS: &str = "flags and environment";
const AFTER_HELP: &str = "\
Nothing is changed, so the node may be running. Checking data takes as much memory as the node.
Instead of PATH, give a node's flags to check them with the environment: almandine check --maxmemory 1gb
Exits with 0 if a node would accept everything, and otherwise with 1.";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// A configuration file, ACL file, data directory, backup, RDB file, AOF or AOF manifest
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// For a configuration file, also load the dataset that the node would load
    #[arg(long)]
    data: bool,
    /// The type of every PATH; by default it is recognized by name and contents
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<Kind>,
    /// With a node's flags, check only the parameters, and not the certificates, directories and ACL file that they name
    #[arg(long, conflicts_with_all = ["paths", "data"])]
    no_files: bool,
}

/// Prints findings and remembers whether any was an error.
#[derive(Debug, Default)]
struct Report {
    has_failed: bool,
}

impl Report {
    /// Prints the description of a valid `subject`, or the error.
    fn record(&mut self, subject: &Path, result: Result<String, String>) {
        let subject = subject.display();
        match result {
            Ok(description) => print_line(&format!("ok       {subject}: {description}")),
            Err(reason) => {
                self.has_failed = true;
                print_error(&format!("error    {subject}: {}", reason.trim()));
            }
        }
    }

    fn exit_code(&self) -> ExitCode {
        ExitCode::from(u8::from(self.has_failed))
    }
}

fn warn(subject: &Path, warning: &str) {
    print_line(&format!("warning  {}: {warning}", subject.display()));
}

pub(crate) fn run(options: &Options) -> ExitCode {
    let mut report = Report::default();
    for path in &options.paths {
        let checked = match options.paths.len() {
            1 => check(path, options, &mut report),
            _ => check_in_child(path, options, &mut report),
        };
        if let Err(error) = checked {
            report.record(path, Err(error.to_string()));
        }
    }
    report.exit_code()
}

/// Runs `check` if its `args` are those of a node.
pub(crate) fn run_for_flags(args: &[OsString]) -> Option<ExitCode> {
    let is_for_paths = |arg: &OsString| {
        let name = arg.as_encoded_bytes().split(|byte| *byte == b'=').next();
        matches!(name, Some(b"--type" | b"--help" | b"--"))
    };
    let is_flag = |arg: &OsString| arg.as_encoded_bytes().starts_with(b"--") && arg != "--data";
    if args.iter().any(is_for_paths) || !args.iter().any(is_flag) {
        return None;
    }
    let is_own = |arg: &OsString| arg == "--no-files" || arg == "--data";
    let (own, flags): (Vec<_>, Vec<_>) = args.iter().cloned().partition(is_own);
    let scope = match &own[..] {
        [] => Scope::Files,
        [flag] if flag == "--data" => Scope::Dataset,
        [_] => Scope::Parameters,
        _ => return None,
    };
    let parsed = cli::parse(iter::once("--check-config".into()).chain(flags.iter().cloned()));
    let reason = match parsed.map_err(|exit| mistakes::explain(exit, &flags)) {
        Ok(config) => return Some(run_for_config(config, scope)),
        Err(EarlyExit::Configuration(reason)) => reason,
        Err(EarlyExit::Usage(error)) => {
            let text = error.to_string();
            let reason = text.split("\nUsage:").next().unwrap_or_default();
            reason.trim_start_matches("error: ").to_owned()
        }
    };
    let mut report = Report::default();
    report.record(Path::new(FLAGS), Err(reason));
    Some(report.exit_code())
}

/// Implements `--check-config`.
pub(crate) fn run_for_config(config: StartupConfig, scope: Scope) -> ExitCode {
    let mut report = Report::default();
    let subject = config.config_file.clone().unwrap_or_else(|| FLAGS.into());
    report.record(&subject, configuration::check(&subject, config, scope));
    report.exit_code()
}

fn check(path: &Path, options: &Options, report: &mut Report) -> io::Result<()> {
    // A node starts without its data files, but a mistyped path must not pass.
    path.metadata()?;
    match options.kind.map_or_else(|| Kind::detect(path), Ok)? {
        Kind::Config => report.record(path, configuration::check_file(path, options.data)),
        Kind::Acl => report.record(path, configuration::check_acl_file(path)),
        Kind::Directory if almandine_admin::is_backup(path) => {
            let result = almandine_admin::check_backup(path);
            report.record(path, result.map_err(|error| format!("{error:#}")));
        }
        Kind::Directory => data::check_all(data::find(path)?, report)?,
        kind => data::check_all(vec![(kind, path.to_owned())], report)?,
    }
    Ok(())
}

/// Uses a separate process, because a check sets the working directory, the hash seed and the command names.
fn check_in_child(path: &Path, options: &Options, report: &mut Report) -> io::Result<()> {
    let kind = options.kind.and_then(|kind| kind.to_possible_value());
    let status = Command::new(env::current_exe()?)
        .arg("check")
        .args(options.data.then_some("--data"))
        .args(kind.map(|kind| format!("--type={}", kind.get_name())))
        .arg("--")
        .arg(path)
        .status()?;
    report.has_failed |= !status.success();
    match status.code() {
        Some(_) => Ok(()),
        None => Err(io::Error::other(format!(
            "the check was stopped ({status})"
        ))),
    }
}
