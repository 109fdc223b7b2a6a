//! The subcommands of `almandine` that operate a running standalone node, replication group or cluster.
//!
//! ```text
//!   client/       addresses, credentials and blocking connections
//!   deployment/   finds all nodes from the address of one
//!   loader/       writes keys into a deployment
//!   store/        directories and object storage
//!   output.rs     tables, progress bars and confirmation
//!
//!   cli/          runs any command, also under the name redis-cli
//!   backup/       copies snapshots, and records the writes after them
//!   restore/      loads a backup or RDB files
//!   quarantine/   reviews and restores the writes that a failover has lost
//!   status/       health, nodes and warnings; past failovers
//!   top/          the same, live in the terminal
//!   probe/        one health check, for containers
//!   verify/       compares the replicas with their primaries
//!   import/       copies another server with read commands
//!   members/      failover, scale, rebalance, drain, remove, recover, repair, database and standby
//!   interrupt.rs  reports what an interrupted task leaves behind
//!   time.rs       wall-clock times, as operators write them
//! ```
//!
//! Architecture invariant: this crate is a RESP client. It holds no state that the deployment depends on, so a
//! subcommand can be interrupted and run again.

mod client;
mod deployment;
mod interrupt;
mod loader;
mod output;
mod store;
mod time;

mod backup;
mod cli;
mod import;
mod members;
mod probe;
mod quarantine;
mod restore;
mod status;
mod top;
mod verify;

use std::process::ExitCode;

pub use self::backup::is_backup;
pub use self::cli::redis_cli;
use self::members::{database, failover, layout, recover, remove, repair, standby};
pub use self::restore::{CommandLookup, RecordedCommand, check_backup};
use self::status::history;

/// An operator task.
#[derive(Debug, clap::Subcommand)]
pub enum Task {
    /// Show the health of a deployment and all of its nodes
    Status(status::Flags),
    /// Check that addresses accept writes, or request an HTTP health check
    Probe(probe::Flags),
    /// Watch health, request rates, latency, slow commands and hot keys
    Top(top::Flags),
    /// List past failovers with their causes, and quarantined writes
    History(history::Flags),
    /// Compare all data of every replica with its primary
    Verify(verify::Flags),
    /// Copy the keys of a running server or cluster that offers no replication
    Import(Box<import::Flags>),
    /// Promote a replica: without loss if the primary runs, and after asking if it does not
    Failover(failover::Flags),
    /// Change the number of shards or replicas
    Scale(layout::ScaleFlags),
    /// Divide the slots evenly, and give spares to shards that lack replicas
    Rebalance(layout::RebalanceFlags),
    /// Move all work off nodes, so that they can be stopped
    Drain(layout::DrainFlags),
    /// Drain nodes, shut them down and remove them from the deployment
    Remove(remove::Flags),
    /// Continue after the quorum or a primary is lost for good
    Recover(recover::Flags),
    /// Move keys that are on the wrong shard, and finish interrupted key-by-key migrations
    Repair(repair::Flags),
    /// List the databases, give one a policy or a limit, make them whole or sharded, or move one
    #[command(subcommand)]
    Database(database::Action),
    /// Follow another site, switch roles with it, or take over from it
    #[command(subcommand)]
    Standby(standby::Action),
    /// Review and restore the writes that a failover or a promotion has lost
    #[command(subcommand)]
    Quarantine(quarantine::Action),
    /// Copy the data of a whole deployment into a directory or to object storage
    Backup(backup::Flags),
    /// Load a backup or RDB files into a running deployment
    Restore(Box<restore::Flags>),
    /// Run a command, or open a prompt
    Cli(cli::Flags),
}

impl Task {
    /// Runs the task, and prints the reason if it fails.
    pub fn run(self, lookup: CommandLookup) -> ExitCode {
        let result = match self {
            Task::Status(flags) => return status::run(&flags),
            Task::Verify(flags) => return verify::run(&flags),
            Task::Cli(flags) => match cli::run(&flags) {
                Ok(code) => return code,
                Err(error) => Err(error),
            },
            Task::Probe(flags) => probe::run(&flags),
            Task::Top(flags) => top::run(&flags),
            Task::History(flags) => history::run(&flags),
            Task::Import(flags) => import::run(&flags),
            Task::Failover(flags) => flags.common.guard(|| failover::run(&flags)),
            Task::Scale(flags) => flags.common.guard(|| layout::scale(&flags)),
            Task::Rebalance(flags) => flags.common.guard(|| layout::rebalance(&flags)),
            Task::Drain(flags) => flags.common.guard(|| layout::drain(&flags)),
            Task::Remove(flags) => flags.common.guard(|| remove::run(&flags)),
            Task::Recover(flags) => flags.common.guard(|| recover::run(&flags)),
            Task::Repair(flags) => flags.common.guard(|| repair::run(&flags)),
            Task::Database(action) => database::run(&action),
            Task::Standby(action) => standby::run(&action),
            Task::Quarantine(action) => quarantine::run(&action, lookup),
            Task::Backup(flags) => backup::run(&flags),
            Task::Restore(flags) => restore::run(&flags, lookup),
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
