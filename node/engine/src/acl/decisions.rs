//! What the rules of a user say of each command, prepared when the first request after a change comes: most others then cost a
//! look at one entry, and at the patterns for one key.

use std::sync::Arc;

use almandine_catalog::{Args, Channels, CommandId, CommandIndex, keys};

use super::databases::Databases;
use super::keys::Rights;
use super::selector::Selector;

/// One for each number of a command.
#[derive(Debug, Clone)]
pub(super) struct Decisions(Vec<Decision>);

/// What is left to be asked before a command may run.
#[derive(Debug, Clone, Copy)]
enum Decision {
    /// Nothing.
    Allowed,
    /// Whether the selector of this number gives these rights for the first argument.
    FirstArgument(u8, Rights),
    /// Everything.
    Open,
}

impl Decisions {
    pub(super) fn new(commands: &CommandIndex, selectors: &[Arc<Selector>]) -> Self {
        Decisions(commands.ids().map(|id| decide(id, selectors)).collect())
    }

    /// Whether a request is certainly allowed by one of the same selectors. One that is not may be allowed all the same.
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

/// What the selector says that leaves least to be asked.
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
    // The conditions of EXEC name keys of which the table does not know.
    let has_keys = keys::has_keys(command) || command.runs_transaction();
    match keys::only_first(command) {
        _ if !is_settled => Decision::Open,
        _ if selector.keys.are_all || !has_keys => Decision::Allowed,
        Some(flags) => Decision::FirstArgument(number, Rights::needed(flags)),
        None => Decision::Open,
    }
}
