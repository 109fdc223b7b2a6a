//! Permission checks for requests.

use almandine_catalog::channels::Kind;
use almandine_catalog::databases::{self, Database};
use almandine_catalog::{
    Args, Channels as Places, Command, CommandId, Description, Fault, OwnedRequest, conditions,
    keys,
};

use super::databases::Databases;
use super::decisions::Decisions;
use super::keys::Rights;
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
    pub at: usize,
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
            .get_or_init(|| Decisions::new(self.commands(), &self.all));
        match decisions.allow(&self.all, request.id, request.args) {
            true => Ok(()),
            false => self.check_selectors(request),
        }
    }

    #[inline(never)]
    pub(super) fn check_selectors(&self, request: &Request<'_>) -> Result<(), Denial> {
        let mut told = None;
        for selector in &self.all {
            match selector.check(request) {
                Ok(()) => return Ok(()),
                Err(denial) => told = told.max(Some(denial)),
            }
        }
        Err(told.unwrap_or(denied(Reason::Command, 0)))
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
        let is_enough = |selector: &Selector| {
            selector.keys.allow_all(Rights::READ) && selector.check(request).is_ok()
        };
        self.may_all() || self.all.iter().any(|selector| is_enough(selector))
    }

    /// Builds the NOPERM reply for `denial`.
    pub fn refusal<H>(&self, denial: Denial, command: &Command<H>) -> Fault {
        match denial.reason {
            Reason::Command => {
                let end = format!(" has no permissions to run the '{}' command", command.name);
                Fault::quoting("NOPERM User ", &self.name, &end)
            }
            Reason::Key => Fault::new("NOPERM No permissions to access a key"),
            Reason::Channel => Fault::new("NOPERM No permissions to access a channel"),
            Reason::Database => Fault::new("NOPERM No permissions to access database"),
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
        if !self.keys.are_all {
            let mut forbidden = None;
            // If the keys cannot be extracted, the handler rejects the request.
            let _ = keys::each(command, args, |key| {
                if forbidden.is_none()
                    && !self.keys.allow(args.at(key.at), Rights::needed(key.flags))
                {
                    forbidden = Some(key.at);
                }
            });
            // The keys of EXEC are in its conditions, which key specs cannot describe.
            if command.runs_transaction() {
                let mut keys = conditions::keys(args);
                let unseen = keys.find(|(_, key)| !self.keys.allow(key, Rights::READ));
                forbidden = forbidden.or(unseen.map(|(at, _)| at));
            }
            if let Some(at) = forbidden {
                return Err(denied(Reason::Key, at));
            }
        }
        if !self.channels.are_all && command.channels != Places::None {
            self.check_channels(command.channels, args)?;
        }
        Ok(())
    }

    #[cold]
    fn check_databases(&self, command: &Description, request: &Request<'_>) -> Result<(), Denial> {
        let is_allowed = |db: usize| u32::try_from(db).is_ok_and(|db| self.databases.allow(db));
        let mut forbidden = None;
        databases::each(command, request.args, |database| {
            let (at, is_allowed) = match database {
                Database::Selected => (0, is_allowed(request.db)),
                Database::All => (0, (0..request.db_count).all(is_allowed)),
                // The handler rejects databases that do not exist.
                Database::Named { at, number } => {
                    let exists = usize::try_from(number).is_ok_and(|db| db < request.db_count);
                    (at, !exists || self.databases.allow(number))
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
    fn check_channels(&self, places: Places, args: Args<'_>) -> Result<(), Denial> {
        let (count, kind) = match places {
            Places::None => (0, Kind::Channel),
            Places::First => (1, Kind::Channel),
            Places::All => (usize::MAX, Kind::Channel),
            Places::Patterns => (usize::MAX, Kind::Pattern),
        };
        let mut named = args.from(1).take(count);
        match named.position(|name| !self.channels.allow(kind, name)) {
            Some(place) => Err(denied(Reason::Channel, 1 + place)),
            None => Ok(()),
        }
    }
}

fn denied(reason: Reason, at: usize) -> Denial {
    Denial { reason, at }
}
