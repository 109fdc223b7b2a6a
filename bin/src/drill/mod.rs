//! `almandine drill`: starts a temporary cluster, kills its primaries under load and reports each step.
//!
//! ```text
//!   flags.rs     command-line flags
//!   scenario.rs  failover scenarios
//!   endpoint.rs  failovers that plain clients must not notice
//!   cluster.rs   cluster setup and role queries
//!   nodes.rs     node processes, which exit with the drill
//!   report.rs    timestamped steps and the summary table
//! ```
//! The writers and the check for lost writes are in `almandine_probe`.

mod cluster;
mod endpoint;
mod flags;
mod nodes;
mod report;
mod scenario;

use std::fs;
use std::process::{self, ExitCode};

pub(crate) use self::flags::Options;
pub(crate) use self::nodes::{Processes, exit_with_parent, last_log_line, node_command};
use self::report::Report;
use crate::signals;
use crate::temp_dir::create_temp_dir;

/// The arguments that precede the flags of a node that `drill` or `dev` starts.
pub(crate) const CHILD_NODE: [&str; 2] = ["drill", "node"];

/// Conventional exit code after SIGINT.
const INTERRUPTED: i32 = 130;

/// Runs the drill and returns its exit code.
pub(crate) fn run(options: &Options) -> ExitCode {
    let mut report = Report::new();
    match run_drill(options, &mut report) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            report.print_failure(&reason);
            ExitCode::FAILURE
        }
    }
}

fn run_drill(options: &Options, report: &mut Report) -> Result<(), String> {
    let dir = create_temp_dir("drill")?;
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
    let outcome = if options.uses_endpoint {
        endpoint::run(options, &dir, &processes, report)
    } else {
        let result = scenario::run(options, &dir, &processes, report);
        report.table();
        result.and_then(|()| report.verdict())
    };
    drop(processes.kill_all());
    match &outcome {
        Ok(()) if !options.keep_dir => {
            fs::remove_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        }
        Ok(()) | Err(_) => report.print_kept_dir(&dir),
    }
    outcome
}
