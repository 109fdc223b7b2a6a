//! Permission checks for requests.

use almandine_catalog::channels::Kind;
use almandine_catalog::databases::{self, Database};
use almandine_catalog::{
    Args, Channels as ChannelArgs, Command, CommandError, CommandId, Description, Handlers,
    OwnedRequest, conditions, keys,
};

use super::databases::Databases;
use super::decisions::Decisions;
use super::keys::Permissions;
use super::selector::Selector;
use super::user::User;

/// A request to check against a user's rules.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub id: CommandId,
    /// The arguments, already checked for arity.
    pub args: Args<'a>,
    pub db: usize,
    pub db_count: usize,
}

/// The kind of permission that is missing. If selectors fail for different reasons, the greatest variant is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Database,
    Command,
    Key,
    Channel,
}

/// The reason that a request was denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    pub reason: Reason,
    /// Index of the offending argument, or 0 if there is none.
    pub arg_index: usize,
}

impl User {
    /// Checks that the user may run `request`.
    ///
    /// # Errors
    /// Returns the missing permission.
    #[inline]
    pub fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        let decisions = self
            .decisions
            .get_or_init(|| Decisions::new(self.commands(), &self.effective_selectors));
        match decisions.allows(&self.effective_selectors, request.id, request.args) {
            true => Ok(()),
            false => self.check_selectors(request),
        }
    }

    #[inline(never)]
    pub(super) fn check_selectors(&self, request: &Request<'_>) -> Result<(), Denial> {
        let mut most_specific = None;
        for selector in &self.effective_selectors {
            match selector.check(request) {
                Ok(()) => return Ok(()),
                Err(denial) => most_specific = most_specific.max(Some(denial)),
            }
        }
        Err(most_specific.unwrap_or(denied(Reason::Command, 0)))
    }

    /// Returns whether the user may run the keyless command `words`.
    pub fn may_call(&self, words: &[&[u8]]) -> bool {
        let request = OwnedRequest::new(words.iter().copied());
        self.commands().resolve(request.args()).is_ok_and(|id| {
            let request = Request {
                id,
                args: request.args(),
                db: 0,
                db_count: 1,
            };
            self.check(&request).is_ok()
        })
    }

    /// Returns whether the user may run `request` and also read every key. SORT derives key names that are not among
    /// its arguments.
    pub fn may_read_all_keys(&self, request: &Request<'_>) -> bool {
        let is_sufficient = |selector: &Selector| {
            selector.keys.allows_all(Permissions::READ) && selector.check(request).is_ok()
        };
        self.is_unrestricted()
            || self
                .effective_selectors
                .iter()
                .any(|selector| is_sufficient(selector))
    }

    /// Returns whether one selector grants read permission on every key of every database.
    pub fn may_read_all_databases(&self) -> bool {
        let is_sufficient =
            |it: &Selector| it.databases == Databases::All && it.keys.allows_all(Permissions::READ);
        self.effective_selectors.iter().any(|it| is_sufficient(it))
    }

    /// Returns whether the user may run `request` on all keys with these prefixes.
    pub fn may_access_prefixes(
        &self,
        request: &Request<'_>,
        prefixes: &[Vec<u8>],
        needed: Permissions,
    ) -> bool {
        let is_sufficient = |it: &Selector| {
            it.databases.allows(0)
                && prefixes
                    .iter()
                    .all(|prefix| it.keys.allows_prefix(prefix, needed))
                && it.check(request).is_ok()
        };
        self.effective_selectors.iter().any(|it| is_sufficient(it))
    }

    /// Builds the NOPERM reply for `denial`.
    pub fn denial_error<H: Handlers>(&self, denial: Denial, command: &Command<H>) -> CommandError {
        match denial.reason {
            Reason::Command => {
                let end = format!(" has no permissions to run the '{}' command", command.name);
                CommandError::quoting("NOPERM User ", &self.name, &end)
            }
            Reason::Key => CommandError::new("NOPERM No permissions to access a key"),
            Reason::Channel => CommandError::new("NOPERM No permissions to access a channel"),
            Reason::Database => CommandError::new("NOPERM No permissions to access database"),
        }
    }
}

impl Selector {
    fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        let Request { id, args, .. } = *request;
        let command = &self.commands.index[id];
        if self.databases != Databases::All {
            self.check_databases(command, request)?;
        }
        if !self.commands.allows(id, args) {
            return Err(denied(Reason::Command, 0));
        }
        if !self.keys.all_allowed {
            let mut forbidden = None;
            // If the keys cannot be extracted, the handler rejects the request.
            let _ = keys::for_each(command, args, |key| {
                if forbidden.is_none()
                    && !self
                        .keys
                        .allows(args.at(key.at), Permissions::needed(key.flags))
                {
                    forbidden = Some(key.at);
                }
            });
            // EXEC can take conditions, as in Valkey (`EXEC IFEQ key value`). Key specs cannot describe their keys.
            if command.runs_transaction() {
                let mut keys = conditions::keys(args);
                let unreadable = keys.find(|(_, key)| !self.keys.allows(key, Permissions::READ));
                forbidden = forbidden.or(unreadable.map(|(at, _)| at));
            }
            if let Some(at) = forbidden {
                return Err(denied(Reason::Key, at));
            }
        }
        if !self.channels.all_allowed && command.channels != ChannelArgs::None {
            self.check_channels(command.channels, args)?;
        }
        Ok(())
    }

    #[cold]
    fn check_databases(&self, command: &Description, request: &Request<'_>) -> Result<(), Denial> {
        let is_allowed = |db: usize| u32::try_from(db).is_ok_and(|db| self.databases.allows(db));
        let mut forbidden = None;
        databases::for_each(command, request.args, |database| {
            let (at, is_allowed) = match database {
                Database::Selected => (0, is_allowed(request.db)),
                Database::All => (0, (0..request.db_count).all(is_allowed)),
                // The handler rejects databases that do not exist.
                Database::Named { at, number } => {
                    let exists = usize::try_from(number).is_ok_and(|db| db < request.db_count);
                    (at, !exists || self.databases.allows(number))
                }
            };
            if !is_allowed {
                forbidden.get_or_insert(at);
            }
        });
        match forbidden {
            Some(at) => Err(denied(Reason::Database, at)),
            None => Ok(()),
        }
    }

    #[cold]
    fn check_channels(&self, channel_args: ChannelArgs, args: Args<'_>) -> Result<(), Denial> {
        let (count, kind) = match channel_args {
            ChannelArgs::None => (0, Kind::Channel),
            ChannelArgs::First => (1, Kind::Channel),
            ChannelArgs::All => (usize::MAX, Kind::Channel),
            ChannelArgs::Patterns => (usize::MAX, Kind::Pattern),
        };
        let mut named = args.from(1).take(count);
        match named.position(|name| !self.channels.allows(kind, name)) {
            Some(index) => Err(denied(Reason::Channel, 1 + index)),
            None => Ok(()),
        }
    }
}

fn denied(reason: Reason, arg_index: usize) -> Denial {
    Denial { reason, arg_index }
}
