//! `almandine recover`: continues without nodes that are gone for good.

use anyhow::{Result, bail};

use crate::deployment::Site;
use crate::members::operation::{CommonFlags, Operation};
use crate::members::recovery::{Choices, Purpose, Recovery};
use crate::output;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Promote these nodes instead of those with the highest replication offset
    #[arg(long, value_name = "NODE", num_args = 1..)]
    promote: Vec<String>,
    /// Give the slots of each shard that has lost all its nodes to a spare, without their keys
    #[arg(long)]
    abandon_lost_shards: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let mut operation = Operation::start(&flags.common)?;
    let recovery = Recovery {
        purpose: Purpose::Recover,
        choices: Choices {
            promote: &flags.promote,
            shards: None,
            abandons_lost_shards: flags.abandon_lost_shards,
        },
        is_confirmed: flags.yes,
        common: &flags.common,
    };
    if !recovery.await_automatic_failover(&mut operation)? {
        return recovery.run(&mut operation);
    }
    if let Some(error) = operation.deployment.standby().and_then(Site::peer_error) {
        bail!(
            "this standby is intact, but cannot reach its source: {error}\nIf the source is gone, run `almandine standby promote` to accept writes here."
        );
    }
    output::line("Nothing to do: every shard has a primary, and no quorum is lost.");
    Ok(())
}
