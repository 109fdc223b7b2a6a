//! How the endpoint treats each command. Most of it follows from the command table; the exceptions are named here.

use almandine_catalog::{
    Args, CommandError, CommandId, CommandIndex, Description, Flags, Group, Secrets, Traits,
};

bitflags::bitflags! {
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct Effects: u16 {
        /// Must not run twice.
        const WRITES = 1 << 0;
        /// Has an effect outside the journal, which no receipt can prove.
        const UNJOURNALLED = 1 << 1;
        /// May change the session.
        const SESSION = 1 << 2;
        /// Its request or reply may hold a secret, which must stay out of the journal.
        const PRIVATE = 1 << 3;
        const SCRIPT = 1 << 4;
        /// Writes at once, but may delay its `OK`.
        const FLUSHES = 1 << 5;
        /// Changes the script cache, which reaches the replicas only while writes are not paused.
        const CACHES_SCRIPTS = 1 << 6;
        /// Reports on the session's earlier writes.
        const CONFIRMS = 1 << 7;
        const WATCHES = 1 << 8;
        /// May take a cursor.
        const SCANS = 1 << 9;
        /// Redis needs a module for it.
        const MODULE = 1 << 10;
        /// In a cluster it leaves out the shards that are down. Libraries send it before requests that need only one.
        const SKIPS_DOWN_SHARDS = 1 << 11;
    }
}

/// Where a command runs in a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Placement {
    /// On the owner of slot 0.
    #[default]
    Home,
    /// On the same shard, or on another while that one is down. Clients send these to open a connection.
    Any,
    /// On the owner of its keys, possibly at the same time as neighbouring requests on other shards.
    Keys,
    /// On the owner of its keys, after all earlier requests.
    Ordered,
    /// Once for each slot of its keys.
    Split(Merge),
    /// On every shard.
    Everywhere(Merge),
    /// On the owner of the slot in its cursor.
    Cursor,
    /// Nowhere, in a group either: it administers one node.
    Refused,
}

/// How the replies of several shards become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    /// The first, if none is an error.
    All,
    /// The first that is not an error.
    Any,
    Sum,
    /// The least integer, or the least of each position in arrays.
    Min,
    Concatenate,
    /// One element for each key, in the order of the request.
    ByKey,
    /// One that is not null.
    Pick,
    /// The first, with the key counts of all.
    Info,
    /// The newest entries of all logs.
    Log,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Policy {
    pub effects: Effects,
    pub placement: Placement,
}

/// The policies of all commands.
#[derive(Debug)]
pub struct Policies {
    index: &'static CommandIndex,
    by_id: Vec<Policy>,
    pub is_cluster: bool,
}

impl Policies {
    pub fn new(index: &'static CommandIndex, is_cluster: bool) -> Policies {
        let policy = |id| Policy {
            effects: effects(&index[id], is_cluster),
            placement: placement(&index[id], is_cluster),
        };
        Policies {
            index,
            by_id: index.ids().map(policy).collect(),
            is_cluster,
        }
    }

    #[inline]
    pub fn get(&self, id: CommandId) -> Policy {
        self.by_id[id.index()]
    }

    /// Returns `None` for a request that every node rejects.
    #[inline]
    pub fn resolve(&self, args: Args<'_>) -> Option<(&'static Description, Policy)> {
        self.try_resolve(args).ok()
    }

    /// Returns the command and the policy of a request.
    ///
    /// # Errors
    /// Fails if the command is unknown, or has the wrong number of arguments.
    #[inline]
    pub fn try_resolve(
        &self,
        args: Args<'_>,
    ) -> Result<(&'static Description, Policy), CommandError> {
        let id = self.index.resolve(args)?;
        let command = &self.index[id];
        almandine_catalog::index::check_arity(command, args.len())?;
        Ok((command, self.get(id)))
    }

    /// Whether running the request twice could do harm.
    pub fn may_write(&self, args: Args<'_>) -> bool {
        self.resolve(args).is_some_and(|(command, policy)| {
            command.runs_transaction() || policy.effects.contains(Effects::WRITES)
        })
    }
}

fn is_refused(command: &Description, is_cluster: bool) -> bool {
    let container = command.name.split('|').next().unwrap_or_default();
    match (container, command.name) {
        (_, "acl|load" | "acl|save" | "config|rewrite" | "client|member" | "client|reserve") => {
            true
        }
        (
            _,
            "bless|scan" | "client|pause" | "client|unpause" | "commitaof" | "function|flush"
            | "function|restore",
        ) => is_cluster,
        ("asking" | "cluster" | "clusterscan" | "health" | "trimslots", _) => true,
        (
            "acl" | "client" | "commandlog" | "config" | "diagnose" | "ft.config" | "hotkeys"
            | "latency" | "module" | "monitor" | "pfselftest" | "slowlog",
            _,
        ) => false,
        _ => command.flags.contains(Flags::ADMIN),
    }
}

fn placement(command: &Description, is_cluster: bool) -> Placement {
    let ordered = Flags::BLOCKING | Flags::PUBSUB | Flags::SCRIPT_RUNNER;
    match command.name {
        _ if is_refused(command, is_cluster) => Placement::Refused,
        "mget" | "json.mget" | "ts.madd" => Placement::Split(Merge::ByKey),
        "del" | "exists" | "touch" | "unlink" => Placement::Split(Merge::Sum),
        "mset" | "msetex" => Placement::Split(Merge::All),
        "commandlog|reset" | "config|resetstat" | "flushall" | "flushdb" | "memory|purge"
        | "script|flush" | "script|load" | "slowlog|reset" => Placement::Everywhere(Merge::All),
        "acl|log" | "commandlog|get" | "slowlog|get" => Placement::Everywhere(Merge::Log),
        "function|kill" | "script|kill" => Placement::Everywhere(Merge::Any),
        "client|unblock" | "commandlog|len" | "dbsize" | "slowlog|len" => {
            Placement::Everywhere(Merge::Sum)
        }
        "script|exists" | "wait" | "waitaof" => Placement::Everywhere(Merge::Min),
        "keys" => Placement::Everywhere(Merge::Concatenate),
        "randomkey" => Placement::Everywhere(Merge::Pick),
        "info" => Placement::Everywhere(Merge::Info),
        "scan" => Placement::Cursor,
        "migrate" | "watch" => Placement::Ordered,
        "client|kill" | "client|list" => Placement::Home,
        "acl|whoami" | "config|get" | "module|list" | "readonly" | "readwrite" | "time" => {
            Placement::Any
        }
        name if name == "command" || name.starts_with("command|") => Placement::Any,
        _ if matches!(command.group, Group::Connection | Group::Transactions) => Placement::Any,
        _ if command.keys.is_empty() || command.traits.contains(Traits::FOR_SUBSCRIBERS) => {
            Placement::Home
        }
        _ if command.flags.intersects(ordered) => Placement::Ordered,
        _ => Placement::Keys,
    }
}

fn effects(command: &Description, is_cluster: bool) -> Effects {
    let Description { name, flags, .. } = *command;
    let unjournalled = Effects::WRITES | Effects::UNJOURNALLED;
    let changes_index =
        flags.contains(Flags::WRITE) && command.keys.is_empty() && name.contains("ft.");
    let mut effects = match name {
        "acl|delrole" | "acl|deluser" | "acl|setrole" | "acl|setuser" | "client|kill"
        | "config|set" | "migrate" => unjournalled,
        _ if name.starts_with("ft.cursor") => unjournalled,
        // A cluster stores these in the Raft log. Dropping an index can delete its documents in the background.
        "function|delete" | "function|load" if is_cluster => unjournalled,
        _ if changes_index && (is_cluster || name.contains("drop")) => unjournalled,
        "flushall" | "flushdb" => Effects::FLUSHES,
        "script|flush" => Effects::CACHES_SCRIPTS,
        "script|load" => Effects::CACHES_SCRIPTS | Effects::SKIPS_DOWN_SHARDS,
        "wait" | "waitaof" => Effects::CONFIRMS,
        "watch" => Effects::SESSION | Effects::WATCHES,
        "reset" => Effects::SESSION | Effects::PRIVATE,
        "info" | "script|exists" => Effects::SKIPS_DOWN_SHARDS,
        "acl|genpass" => Effects::PRIVATE,
        "echo" | "ping" => Effects::empty(),
        "himport|discard" | "himport|discardall" | "himport|prepare" | "monitor" | "readonly"
        | "readwrite" => Effects::SESSION,
        _ if matches!(command.group, Group::Connection | Group::Transactions) => Effects::SESSION,
        _ if command.traits.contains(Traits::FOR_SUBSCRIBERS) => Effects::SESSION,
        _ if name.contains("scan") => Effects::SCANS,
        _ if flags.contains(Flags::SCRIPT_RUNNER) => Effects::SCRIPT | Effects::SCANS,
        _ => Effects::empty(),
    };
    if flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER)
        && !flags.contains(Flags::READONLY)
    {
        effects |= Effects::WRITES;
    }
    effects.set(Effects::MODULE, command.group == Group::Module);
    if flags.contains(Flags::ADMIN) || command.secrets != Secrets::None {
        effects |= Effects::PRIVATE;
    }
    effects
}
