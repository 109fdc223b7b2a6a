//! Refuses a node of a release before 0.10.0, and gives the upgrade step.

use anyhow::{Result, ensure};

use crate::client::{Address, Fields};

/// The major and minor number of the oldest release whose commands and reports the subcommands rely on.
const OLDEST: (u32, u32) = (0, 10);

/// Accepts servers other than Almandine, which can be the primary or a replica of a standalone node.
pub(super) fn check(address: &Address, info: &Fields) -> Result<()> {
    let Some(version) = info.get("almandine_version") else {
        return Ok(());
    };
    let (major, minor) = OLDEST;
    ensure!(
        parse(version).is_none_or(|release| release >= OLDEST),
        "{address} runs Almandine {version}, and this tool needs {major}.{minor}.0 or later. Upgrade the nodes to \
         {major}.{minor}.0 first, one at a time, or stop all nodes and start them with this release."
    );
    Ok(())
}

fn parse(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|it| it.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
