//! The subcommands of `almandine` that operate a running standalone node, replication group or cluster.
//!
//! ```text
//!   client/       addresses, credentials and blocking connections
//!   deployment/   finds all nodes from the address of one
//!   loader/       writes keys into a deployment
//!   output.rs     tables, progress bars and confirmation
//!
//!   status/       health, nodes and warnings
//! ```
//!
//! Architecture invariant: this crate is a RESP client. It holds no state that the deployment depends on, so a
//! subcommand can be interrupted and run again.

mod client;
mod deployment;
mod loader;
mod output;

mod status;

use std::process::ExitCode;

/// An operator task.
#[derive(Debug, clap::Subcommand)]
pub enum Task {
    /// Show the health of a deployment and all of its nodes
    Status(status::Flags),
}

impl Task {
    /// Runs the task, and prints the reason if it fails.
    pub fn run(self) -> ExitCode {
        let result: anyhow::Result<()> = match self {
            Task::Status(flags) => status::run(&flags),
        };
        match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::error(&error);
                ExitCode::FAILURE
            }
        }
    }
}
