//! `almandine drill`: starts a temporary cluster, kills its primaries under load and reports each step.
//!
//! ```text
//!   flags.rs     command-line flags
//!   scenario.rs  failover scenarios
//!   cluster.rs   cluster setup and role queries
//!   nodes.rs     node processes, which exit with the drill
//!   report.rs    timestamped steps and the summary table
//! ```
//! The writers and the check for lost writes are in `almandine_probe`.

mod flags;
mod nodes;
mod report;
mod stage;
mod story;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::{self, ExitCode};

use self::flags::Options;
pub(crate) use self::nodes::{Processes, end_with_drill, node_command};
use self::report::Report;
use crate::signals;

/// The subcommand name.
pub(crate) const NAME: &str = "drill";
/// Hidden subcommand (`drill node`) that runs a child node.
pub(crate) const NODE: &str = "node";

/// Conventional exit code after SIGINT.
const INTERRUPTED: i32 = 130;

/// Runs the drill and returns its exit code.
pub(crate) fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let options = match flags::parse(args) {
        Ok(options) => options,
        Err(error) => error.exit(),
    };
    let mut report = Report::begin();
    match play(&options, &mut report) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            report.failed(&reason);
            ExitCode::FAILURE
        }
    }
}

fn play(options: &Options, report: &mut Report) -> Result<(), String> {
    let dir = fresh_dir()?;
    let processes = Processes::default();
    let (running, left, keeps) = (processes.clone(), dir.clone(), options.keeps_dir);
    let caught = signals::on_end(move || {
        let _nobody_starts_more = running.end();
        if !keeps {
            // Best-effort cleanup of the temporary directory.
            let _ = fs::remove_dir_all(left);
        }
        process::exit(INTERRUPTED);
    });
    caught.map_err(|error| format!("signals cannot be caught: {error}"))?;
    report.step(&format!(
        "seed {}; logs and data are in {}",
        options.seed,
        dir.display()
    ));
    let played = story::play(options, &dir, &processes, report);
    drop(processes.end());
    report.table();
    let outcome = played.and_then(|()| report.verdict());
    match &outcome {
        Ok(()) if !options.keeps_dir => {
            fs::remove_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        }
        Ok(()) | Err(_) => report.kept(&dir),
    }
    outcome
}

fn fresh_dir() -> Result<PathBuf, String> {
    let parent = std::env::temp_dir();
    let named = |number: u32| parent.join(format!("almandine-drill-{}-{number}", process::id()));
    // An earlier process with the same PID may have left a directory behind.
    let dir = (0..).map(named).find(|dir| !dir.exists());
    let dir = dir.unwrap_or(parent);
    match fs::create_dir(&dir) {
        Ok(()) => Ok(dir),
        Err(error) => Err(format!("{}: {error}", dir.display())),
    }
}
