//! Redis and Valkey config directives that are not parameters, including obsolete ones that are ignored.

/// The action of a directive that does not set a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectiveKind {
    /// `include file`, given as a flag. Includes inside a file are expanded by the parser.
    Include,
    /// `rename-command name new-name`.
    RenameCommand,
    /// `user name rule...` or `role name rule...`.
    Account(AccountKind),
    /// `loadmodule file argument...`.
    LoadModule,
    /// Ignored with a warning that gives this reason.
    Ignored(&'static str),
    /// Rejected with this reason.
    Refused(&'static str),
}

/// The kind of an ACL account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountKind {
    /// An account that clients authenticate as.
    User,
    /// A set of rules shared by users.
    Role,
}

impl AccountKind {
    /// Returns the name of the directive that declares this kind.
    pub fn keyword(self) -> &'static str {
        match self {
            AccountKind::User => "user",
            AccountKind::Role => "role",
        }
    }
}

const PACKED_LISTS: DirectiveKind = DirectiveKind::Ignored("see list-max-listpack-size");
const THREADS: DirectiveKind =
    DirectiveKind::Ignored("every worker thread handles both reads and writes");
const DEBUG_OPTION: DirectiveKind =
    DirectiveKind::Ignored("it is a debugging option of Redis or Valkey");
const CLUSTER: DirectiveKind =
    DirectiveKind::Ignored("Almandine's Raft-based cluster does not implement this setting");
const LUA_API: DirectiveKind = DirectiveKind::Ignored("the Lua sandbox is not configurable");
const MODULES: DirectiveKind = DirectiveKind::Ignored("it configures a module library");

/// All non-parameter directives, by name.
pub static DIRECTIVES: &[(&str, DirectiveKind)] = &[
    ("include", DirectiveKind::Include),
    ("rename-command", DirectiveKind::RenameCommand),
    ("user", DirectiveKind::Account(AccountKind::User)),
    ("role", DirectiveKind::Account(AccountKind::Role)),
    ("loadmodule", DirectiveKind::LoadModule),
    ("loadmodule-ex", DirectiveKind::LoadModule),
    (
        "sentinel",
        DirectiveKind::Refused(
            "sentinel directive while not in sentinel mode; remove this setting: a replication group needs no separate Sentinel, use --replication-group NAME --sentinel-port 26379 on the data nodes",
        ),
    ),
    ("list-max-ziplist-entries", PACKED_LISTS),
    ("list-max-ziplist-value", PACKED_LISTS),
    (
        "lua-replicate-commands",
        DirectiveKind::Ignored("scripts always use effects replication"),
    ),
    (
        "gopher-enabled",
        DirectiveKind::Ignored("Gopher is not supported"),
    ),
    (
        "config-rewrite-source-aware",
        DirectiveKind::Ignored("CONFIG REWRITE always writes the current values"),
    ),
    ("io-threads-do-reads", THREADS),
    ("io-threads-always-active", THREADS),
    ("events-per-io-thread", THREADS),
    ("min-io-threads-avoid-copy-reply", THREADS),
    ("min-string-size-avoid-copy-reply", THREADS),
    ("min-string-size-avoid-copy-reply-threaded", THREADS),
    ("watchdog-period", DEBUG_OPTION),
    ("use-exit-on-panic", DEBUG_OPTION),
    ("key-load-delay", DEBUG_OPTION),
    ("rdb-key-save-delay", DEBUG_OPTION),
    ("loading-process-events-interval-bytes", DEBUG_OPTION),
    ("debug-context", DEBUG_OPTION),
    ("cluster-message-gossip-perc", CLUSTER),
    ("cluster-slot-migration-max-archived-tasks", CLUSTER),
    ("cluster-slot-migration-sync-buffer-drain-timeout", CLUSTER),
    ("lua-enable-deprecated-api", LUA_API),
    ("lua-enable-insecure-api", LUA_API),
    (
        "lazyexpire-nested-arbitrary-keys",
        DirectiveKind::Ignored("expiry inside scripts and transactions is not configurable"),
    ),
    (
        "repl-rdb-channel",
        DirectiveKind::Ignored("the snapshot and the replication stream share one connection"),
    ),
];

/// Parameter prefixes of the modules bundled with Redis and Valkey.
const MODULE_PREFIXES: &[&str] = &[
    "search-",
    "ts-",
    "json-",
    "search.",
    "json.",
    "bf.",
    "lua.",
    "redisgears_2.",
];

/// Looks up a directive by its lowercase name.
pub fn find(name: &str) -> Option<DirectiveKind> {
    let known = DIRECTIVES.iter().find(|(known, _)| *known == name);
    known
        .map(|(_, directive)| *directive)
        .or_else(|| is_ignored_module_param(name).then_some(MODULES))
}

/// Returns whether `name` belongs to a bundled module and is not in the parameter table.
pub fn is_ignored_module_param(name: &str) -> bool {
    MODULE_PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix))
        && super::Params::find(name.as_bytes()).is_none()
}
