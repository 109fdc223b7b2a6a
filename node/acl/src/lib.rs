//! Access control: users, their rules, and roles that several users share. Pure except for the lock in [`Accounts`].
//!
//! ```text
//!   rule texts ── rules.rs ──▶ Selector ── user.rs, role.rs ──▶ AclSnapshot ── accounts.rs ──▶ all threads
//!                              │ commands.rs  keys.rs  channels.rs  databases.rs
//!   request ── check.rs ───────┴──▶ allowed, or a Denial ──▶ log.rs        decisions.rs: per-command cache
//!
//!   login.rs    a connection's auth state         file.rs   users in ACL files and in the config file
//!   shared.rs   cluster-wide users and roles    absent.rs commands that only other servers have
//!   member.rs   logins of members                 protection.rs   what members prove without a cluster secret
//!   definitions.rs   edits of the configured users      rewrite.rs   users in CONFIG REWRITE
//!   ordered_set.rs   a user's passwords and token rules
//! ```
//!
//! Before any command handler runs, the engine checks the request with this crate. Requests of unrestricted
//! users skip the check: [`Login`] caches their access level.
//!
//! Architecture invariant: this crate sees commands only through a `CommandIndex`, and has no socket or thread.

mod absent;
mod accounts;
mod channels;
mod check;
mod commands;
mod databases;
mod decisions;
mod definitions;
pub mod file;
mod keys;
mod log;
mod login;
pub mod member;
mod ordered_set;
mod protection;
pub mod rewrite;
mod role;
mod rules;
mod selector;
mod shared;
mod snapshot;
#[cfg(test)]
mod tests;
mod token_rule;
mod user;

pub use accounts::Accounts;
pub use check::{Denial, Reason, Request};
pub use definitions::Definitions;
pub use keys::Permissions;
pub use log::{Context, Entry, Event};
pub use login::{Access, Login};
pub use ordered_set::OrderedSet;
pub use protection::{PASSWORDS_MAX, Protection};
pub use role::Role;
use rules::join_selectors;
pub use rules::{Defaults, RuleError};
pub use selector::{RuleFormat, Selector};
pub use snapshot::{AclSnapshot, ChangeError};
pub use token_rule::TokenRule;
pub use user::User;

/// The user of connections that have not authenticated.
pub const DEFAULT_USER: &[u8] = b"default";
