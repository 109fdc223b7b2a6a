//! Redis and Valkey config directives that are not parameters, including obsolete ones that are ignored.

/// The action of a directive that does not set a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// `include file`, given as a flag. Includes inside a file are expanded by the parser.
    Include,
    /// `rename-command name new-name`.
    RenameCommand,
    /// `user name rule...` or `role name rule...`.
    Account(AccountKind),
    /// `loadmodule file argument...`.
    LoadModule,
    /// Ignored with a warning that gives this reason.
    Nothing(&'static str),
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
    pub fn word(self) -> &'static str {
        match self {
            AccountKind::User => "user",
            AccountKind::Role => "role",
        }
    }
}

const PACKED_LISTS: Order = Order::Nothing("see list-max-listpack-size");
const THREADS: Order = Order::Nothing("every thread reads and writes");
const TESTS: Order = Order::Nothing("it is for tests of the server that knows it");
const MODULES: Order = Order::Nothing("there are no modules");

/// All non-parameter directives, by name.
pub static ORDERS: &[(&str, Order)] = &[
    ("include", Order::Include),
    ("rename-command", Order::RenameCommand),
    ("user", Order::Account(AccountKind::User)),
    ("role", Order::Account(AccountKind::Role)),
    ("loadmodule", Order::LoadModule),
    ("loadmodule-ex", Order::LoadModule),
    (
        "sentinel",
        Order::Refused(
            "sentinel directive while not in sentinel mode; start without it: a replication group needs no separate Sentinel, use --replication-group NAME --sentinel-port 26379 on the data nodes",
        ),
    ),
    ("list-max-ziplist-entries", PACKED_LISTS),
    ("list-max-ziplist-value", PACKED_LISTS),
    (
        "lua-replicate-commands",
        Order::Nothing("scripts are always replicated by what they have written"),
    ),
    ("gopher-enabled", Order::Nothing("there is no Gopher")),
    (
        "config-rewrite-source-aware",
        Order::Nothing("CONFIG REWRITE writes what is in force"),
    ),
    ("io-threads-do-reads", THREADS),
    ("io-threads-always-active", THREADS),
    ("events-per-io-thread", THREADS),
    ("min-io-threads-avoid-copy-reply", THREADS),
    ("min-string-size-avoid-copy-reply", THREADS),
    ("min-string-size-avoid-copy-reply-threaded", THREADS),
    ("watchdog-period", TESTS),
    ("use-exit-on-panic", TESTS),
    ("key-load-delay", TESTS),
    ("rdb-key-save-delay", TESTS),
    ("loading-process-events-interval-bytes", TESTS),
    ("debug-context", TESTS),
];

/// Parameter prefixes of the modules bundled with Redis.
const OF_MODULES: &[&str] = &["search-", "ts-", "bf-", "cf-", "json-"];
/// Modules bundled with Redis. They are safe to skip: they only add commands and types, so a client that needs one gets
/// an error.
const MODULES_OF_REDIS: &[&[u8]] = &[
    b"redisbloom.so",
    b"redisearch.so",
    b"rejson.so",
    b"redistimeseries.so",
];

/// Looks up a directive by its lowercase name.
pub fn find(name: &str) -> Option<Order> {
    let known = ORDERS.iter().find(|(known, _)| *known == name);
    let is_of_module = || OF_MODULES.iter().any(|prefix| name.starts_with(prefix));
    known
        .map(|(_, order)| *order)
        .or_else(|| is_of_module().then_some(MODULES))
}

/// Returns the warning for ignoring `loadmodule` of a bundled module.
///
/// # Errors
/// Rejects any other module, because it might enforce access control.
pub(super) fn load_module(words: &[&[u8]]) -> Result<String, String> {
    let path = words.first().copied().unwrap_or_default();
    let file = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let shown = file.escape_ascii();
    match MODULES_OF_REDIS.contains(&file) {
        true => Ok(format!(
            "there are no modules, so the commands of {shown} are unknown"
        )),
        false => Err(format!(
            "modules are not supported: remove the line if nobody needs {shown}"
        )),
    }
}
