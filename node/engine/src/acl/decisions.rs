//! Per-command cache of a user's permissions, built on the first request after a change. Most checks then cost one
//! table lookup and a pattern match for one key.

use std::sync::Arc;

use almandine_catalog::{Args, Channels, CommandId, CommandIndex, keys};

use super::databases::Databases;
use super::keys::Rights;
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
    FirstArgument(u8, Rights),
    /// All selectors must be evaluated.
    Open,
}

impl Decisions {
    pub(super) fn new(commands: &CommandIndex, selectors: &[Arc<Selector>]) -> Self {
        Decisions(commands.ids().map(|id| decide(id, selectors)).collect())
    }

    /// Returns `true` if the request is certainly allowed, and `false` if it needs the full check. `selectors` must be
    /// the ones that the cache was built from.
    #[inline]
    pub(super) fn allow(&self, selectors: &[Arc<Selector>], id: CommandId, args: Args<'_>) -> bool {
        match self.0.get(id.index()) {
            Some(Decision::Allowed) => true,
            Some(Decision::FirstArgument(number, rights)) => {
                let keys = &selectors[usize::from(*number)].keys;
                args.get(1).is_some_and(|key| keys.allow(key, *rights))
            }
            Some(Decision::Open) | None => false,
        }
    }
}

/// Returns the cheapest decision among all selectors.
fn decide(id: CommandId, selectors: &[Arc<Selector>]) -> Decision {
    let numbered = (0..=u8::MAX).zip(selectors);
    let decisions = numbered.map(|(number, selector)| decide_by(id, number, selector));
    let best = decisions.reduce(|best, next| match (best, next) {
        (_, Decision::Allowed) | (Decision::Open, _) => next,
        _ => best,
    });
    best.unwrap_or(Decision::Open)
}

fn decide_by(id: CommandId, number: u8, selector: &Selector) -> Decision {
    let command = &selector.commands.index[id];
    let is_settled = selector.databases == Databases::All
        && selector.commands.has(id)
        && (selector.channels.are_all || command.channels == Channels::None);
    // The conditions of EXEC name keys that its key specs do not cover.
    let has_keys = keys::has_keys(command) || command.runs_transaction();
    match keys::only_first(command) {
        _ if !is_settled => Decision::Open,
        _ if selector.keys.are_all || !has_keys => Decision::Allowed,
        Some(flags) => Decision::FirstArgument(number, Rights::needed(flags)),
        None => Decision::Open,
    }
}
