//! Per-command cache of a user's permissions, built on the first request after a change. Most checks then cost one
//! table lookup and a pattern match for one key.

use std::sync::Arc;

use almandine_catalog::{Args, Channels, CommandId, CommandIndex, keys};

use super::databases::Databases;
use super::keys::Permissions;
use super::selector::Selector;

/// Indexed by command ID.
#[derive(Debug, Clone)]
pub(super) struct Decisions(Vec<Decision>);

/// The check that a command still needs at request time.
#[derive(Debug, Clone, Copy)]
enum Decision {
    /// No check is needed.
    Allowed,
    /// The selector at this index must grant these permissions on the key in the first argument.
    FirstArgument(u8, Permissions),
    /// All selectors must be evaluated.
    FullCheck,
}

impl Decisions {
    pub(super) fn new(commands: &CommandIndex, selectors: &[Arc<Selector>]) -> Self {
        Decisions(commands.ids().map(|id| decide(id, selectors)).collect())
    }

    /// Returns `true` if the request is certainly allowed, and `false` if it needs the full check. `selectors` must be
    /// the ones that the cache was built from.
    #[inline]
    pub(super) fn allows(
        &self,
        selectors: &[Arc<Selector>],
        id: CommandId,
        args: Args<'_>,
    ) -> bool {
        match self.0.get(id.index()) {
            Some(Decision::Allowed) => true,
            Some(Decision::FirstArgument(index, permissions)) => {
                let keys = &selectors[usize::from(*index)].keys;
                args.get(1)
                    .is_some_and(|key| keys.allows(key, *permissions))
            }
            Some(Decision::FullCheck) | None => false,
        }
    }
}

/// Returns the cheapest decision among all selectors.
fn decide(id: CommandId, selectors: &[Arc<Selector>]) -> Decision {
    let numbered = (0..=u8::MAX).zip(selectors);
    let decisions = numbered.map(|(index, selector)| decide_for_selector(id, index, selector));
    let best = decisions.reduce(|best, next| match (best, next) {
        (_, Decision::Allowed) | (Decision::FullCheck, _) => next,
        _ => best,
    });
    best.unwrap_or(Decision::FullCheck)
}

fn decide_for_selector(id: CommandId, index: u8, selector: &Selector) -> Decision {
    let command = &selector.commands.index[id];
    let only_keys_matter = selector.databases == Databases::All
        && selector.commands.has(id)
        && (selector.channels.all_allowed || command.channels == Channels::None);
    // EXEC can take conditions, as in Valkey (`EXEC IFEQ key value`), whose keys its key specs do not cover.
    let has_keys = keys::has_keys(command) || command.runs_transaction();
    match keys::single_key_flags(command) {
        _ if !only_keys_matter => Decision::FullCheck,
        _ if selector.keys.all_allowed || !has_keys => Decision::Allowed,
        Some(flags) => Decision::FirstArgument(index, Permissions::needed(flags)),
        None => Decision::FullCheck,
    }
}
