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

mod cluster;
mod flags;
mod nodes;
mod report;
mod scenario;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::{self, ExitCode};

use self::flags::Options;
pub(crate) use self::nodes::{Processes, exit_with_parent, node_command};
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
    let mut report = Report::new();
    match run_drill(&options, &mut report) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            report.print_failure(&reason);
            ExitCode::FAILURE
        }
    }
}

fn run_drill(options: &Options, report: &mut Report) -> Result<(), String> {
    let dir = create_temp_dir()?;
    let processes = Processes::default();
    let (running, cleanup_dir, keep_dir) = (processes.clone(), dir.clone(), options.keep_dir);
    let installed = signals::on_exit_signal(move || {
        let _spawn_guard = running.kill_all();
        if !keep_dir {
            // Best-effort cleanup of the temporary directory.
            let _ = fs::remove_dir_all(cleanup_dir);
        }
        process::exit(INTERRUPTED);
    });
    installed.map_err(|error| format!("cannot install signal handlers: {error}"))?;
    report.step(&format!(
        "seed {}; logs and data are in {}",
        options.seed,
        dir.display()
    ));
    let run_result = scenario::run(options, &dir, &processes, report);
    drop(processes.kill_all());
    report.table();
    let outcome = run_result.and_then(|()| report.verdict());
    match &outcome {
        Ok(()) if !options.keep_dir => {
            fs::remove_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        }
        Ok(()) | Err(_) => report.print_kept_dir(&dir),
    }
    outcome
}

fn create_temp_dir() -> Result<PathBuf, String> {
    let parent = std::env::temp_dir();
    let candidate =
        |number: u32| parent.join(format!("almandine-drill-{}-{number}", process::id()));
    // An earlier process with the same PID may have left a directory behind.
    let dir = (0..).map(candidate).find(|dir| !dir.exists());
    let dir = dir.unwrap_or(parent);
    match fs::create_dir(&dir) {
        Ok(()) => Ok(dir),
        Err(error) => Err(format!("{}: {error}", dir.display())),
    }
}
