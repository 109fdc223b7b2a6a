//! Decides which commands are recorded, and as which event.

use almandine_catalog::params::Params;
use almandine_catalog::{Acl, Args, Command, CommandId, CommandIndex, Flags, Handlers};

use crate::Event;

/// A request that `almandine history` lists with its author, even without an audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Role,
    Setting,
}

fn possible_order(name: &str) -> Option<Order> {
    match name {
        "cluster|failover" | "cluster|standby" | "failover" | "replicaof" | "secondaryof"
        | "sentinel|failover" | "slaveof" => Some(Order::Role),
        "acl|delrole" | "acl|deluser" | "acl|load" | "acl|setrole" | "acl|setuser"
        | "cluster|settings" | "config|set" => Some(Order::Setting),
        _ => None,
    }
}

pub fn order_of(name: &str, args: Args<'_>) -> Option<Order> {
    possible_order(name).filter(|_| !only_reads(name, args))
}

/// For the commands whose arguments say whether they change anything.
fn only_reads(name: &str, args: Args<'_>) -> bool {
    let actions: &[&str] = match name {
        "cluster|settings" => &["list", "diff"],
        "cluster|layout" => &["show"],
        "cluster|migration" => &["status"],
        "cluster|quarantine" => &["list", "read", "show", "stream"],
        _ => &[],
    };
    actions.iter().any(|action| args.is(2, action))
}

/// Returns the event of a command that is recorded for every user.
fn default_event(name: &str, is_admin: bool) -> Option<Event> {
    let subcommand = name.split_once('|').map(|(_, it)| it);
    Some(match name {
        "flushall" | "flushdb" | "swapdb" | "cluster|flushslot" | "trimslots" => Event::Flush,
        "sync" | "psync" | "migrate" | "backup|start" => Event::Copy,
        "function|delete" | "function|flush" | "function|kill" | "function|load"
        | "function|restore" | "ft.dropindex" | "script|flush" | "script|kill" => Event::Admin,
        _ if !is_admin || subcommand == Some("help") => return None,
        "acl|digest"
        | "acl|dryrun"
        | "acl|getrole"
        | "acl|getuser"
        | "acl|log"
        | "acl|roles"
        | "acl|users"
        | "backup|replay"
        | "client|no-evict"
        | "cluster|count-failure-reports"
        | "cluster|getslotmigrations"
        | "cluster|mtasks"
        | "cluster|replicas"
        | "cluster|sitelink"
        | "cluster|slaves"
        | "cluster|slotstate"
        | "lastsave"
        | "replconf"
        | "role" => Event::Inspection,
        "latency|reset" => Event::Admin,
        _ if ["diagnose|", "health|", "latency|"]
            .iter()
            .any(|it| name.starts_with(it)) =>
        {
            Event::Inspection
        }
        _ if matches!(subcommand, Some("get" | "len" | "list" | "status")) => Event::Inspection,
        _ => Event::Admin,
    })
}

/// Returns the event of a request that is recorded for every user.
pub fn event_of(command: &Command<impl Handlers>, args: Args<'_>) -> Option<Event> {
    match only_reads(command.name, args) {
        true => Some(Event::Inspection),
        false if command.name == "acl|log" && args.is(2, "reset") => Some(Event::Admin),
        false => default_event(command.name, is_admin(command)),
    }
}

fn is_admin(command: &Command<impl Handlers>) -> bool {
    command.categories().contains(Acl::ADMIN)
}

/// The commands that a node records. It is fixed at startup, so that no client can turn the log off.
#[derive(Debug)]
pub struct Policy {
    /// By command ID: whether some of its requests are recorded, in the audit log or the history.
    is_watched: Box<[bool]>,
    users: Vec<String>,
    categories: Acl,
}

impl Policy {
    pub fn new(params: &Params, index: &CommandIndex) -> Policy {
        let mut policy = Policy {
            is_watched: Box::default(),
            users: params.audit_users.clone(),
            categories: params.audited_categories(),
        };
        let is_watched = |command: &Command<()>| {
            let is_audited = default_event(command.name, is_admin(command)).is_some()
                || !policy.users.is_empty()
                || policy.categories.intersects(command.categories());
            (is_audited && params.has_audit_log()) || possible_order(command.name).is_some()
        };
        policy.is_watched = index.ids().map(|id| is_watched(&index[id])).collect();
        policy
    }

    #[inline]
    pub fn watches(&self, id: CommandId) -> bool {
        self.is_watched.get(id.index()) == Some(&true)
    }

    #[inline]
    pub fn records_data(&self) -> bool {
        !self.users.is_empty() || !self.categories.is_empty()
    }

    /// Returns the event of a request of `user`, if it is recorded. A login has a separate record.
    pub fn event(
        &self,
        command: &Command<impl Handlers>,
        args: Args<'_>,
        user: &[u8],
    ) -> Option<Event> {
        let is_chosen = self.users.iter().any(|it| it.as_bytes() == user)
            || self.categories.intersects(command.categories());
        let is_data = is_chosen && !command.flags.contains(Flags::NO_AUTH);
        event_of(command, args).or(is_data.then_some(Event::Data))
    }
}
