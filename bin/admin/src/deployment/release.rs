//! Refuses a node of a release before 0.10.0, and gives the upgrade step.

use crate::client::{Address, Fields};

/// The major and minor number of the oldest release whose commands and reports the subcommands rely on.
const OLDEST: (u32, u32) = (0, 10);

#[derive(Debug, thiserror::Error)]
#[error(
    "{address} runs Almandine {version}, and this tool needs 0.10.0 or later. Upgrade the nodes to 0.10.0 first, \
     one at a time, or stop all nodes and start them with this release. Until then, use the tool of their release."
)]
pub(crate) struct TooOld {
    address: Address,
    version: String,
}

/// Accepts servers other than Almandine, which can be the primary or a replica of a standalone node.
pub(super) fn check(address: &Address, info: &Fields) -> anyhow::Result<()> {
    let is_too_old = |version: &&str| parse(version).is_some_and(|release| release < OLDEST);
    let Some(version) = info.get("almandine_version").filter(is_too_old) else {
        return Ok(());
    };
    let (address, version) = (address.clone(), version.to_owned());
    Err(TooOld { address, version }.into())
}

fn parse(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|it| it.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
