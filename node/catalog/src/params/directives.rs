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
];

/// Parameter prefixes of the modules bundled with Redis.
const MODULE_PREFIXES: &[&str] = &["search-", "ts-", "json-"];
/// Libraries of Redis and Valkey whose commands are built in.
const BUILT_IN_MODULES: &[&[u8]] = &[
    b"redisbloom.so",
    b"redisearch.so",
    b"rejson.so",
    b"librejson.so",
    b"libjson.so",
    b"libvalkey_bloom.so",
];
/// Other modules bundled with Redis. They are safe to skip: they only add commands and types, so a client that needs
/// one gets an error.
const MISSING_MODULES: &[&[u8]] = &[b"redistimeseries.so"];

/// Looks up a directive by its lowercase name.
pub fn find(name: &str) -> Option<DirectiveKind> {
    let known = DIRECTIVES.iter().find(|(known, _)| *known == name);
    let is_module_param = || {
        MODULE_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    known
        .map(|(_, directive)| *directive)
        .or_else(|| is_module_param().then_some(MODULES))
}

/// Takes `DEFAULT_DIALECT n` out of the words of a `loadmodule` line for search, and returns `n`.
pub(super) fn take_default_dialect<'a>(words: &mut Vec<&'a [u8]>) -> Option<&'a [u8]> {
    words
        .first()
        .filter(|path| path.ends_with(b"redisearch.so"))?;
    let at = words
        .windows(2)
        .position(|pair| pair[0].eq_ignore_ascii_case(b"DEFAULT_DIALECT"))?;
    words.drain(at..at + 2).next_back()
}

/// Returns the warning for ignoring `loadmodule` of a bundled module.
///
/// # Errors
/// Rejects any other module, because it might enforce access control.
pub(super) fn load_module(words: &[&[u8]]) -> Result<String, String> {
    let path = words.first().copied().unwrap_or_default();
    let file = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let file_name = file.escape_ascii();
    if BUILT_IN_MODULES.contains(&file) {
        let arguments = match words.len() {
            1 => "",
            _ => "; its arguments are ignored, so set the equivalent parameters",
        };
        return Ok(format!(
            "the commands of {file_name} are built in{arguments}"
        ));
    }
    match MISSING_MODULES.contains(&file) {
        true => Ok(format!(
            "modules cannot be loaded, so the commands of {file_name} are unavailable"
        )),
        false => Err(format!(
            "modules cannot be loaded; remove the line if you do not need {file_name}"
        )),
    }
}
