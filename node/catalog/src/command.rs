//! Types that make up a command table entry.
//!
//! Entries are generic over the handler type `H`, which the engine supplies.

use crate::ValueUse;
use crate::databases::DatabaseSpec;
use crate::keys::KeyParser;

/// One command or subcommand. COMMAND, ACL, routing, arity errors, docs and statistics all read this entry.
#[derive(Debug)]
pub struct Command<H: Handlers> {
    /// Lowercase name. Subcommands include their container: `config|get`.
    pub name: &'static str,
    /// Number of arguments, including the name. `-n` means at least `n`.
    pub arity: i32,
    /// Flags reported by COMMAND INFO.
    pub flags: Flags,
    /// ACL categories in addition to those implied by the flags (see [`Command::categories`]).
    pub acl: Acl,
    /// Positions of the key arguments.
    pub keys: &'static [KeySpec],
    /// Custom key extraction for commands whose keys depend on their options.
    pub key_parser: Option<KeyParser>,
    /// The databases that the command accesses.
    pub databases: DatabaseSpec,
    /// The arguments that are pub/sub channels.
    pub channels: Channels,
    /// The documentation group.
    pub group: Group,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    /// One-line description.
    pub summary: &'static str,
    /// Time complexity, such as `O(1)`.
    pub complexity: &'static str,
    /// The arguments in the synopsis syntax that the `docs` module parses.
    pub args: &'static str,
    /// Internal flags that COMMAND INFO does not report.
    pub traits: Traits,
    pub value_use: ValueUse,
    /// The arguments to redact in logs.
    pub secrets: Secrets,
    /// Command tips for clients and proxies, reported by COMMAND INFO.
    pub tips: &'static [&'static str],
    /// Deprecation version and replacement.
    pub deprecated: Option<Deprecated>,
    /// Per-argument metadata for COMMAND DOCS.
    pub notes: &'static [ArgNote],
    /// The handler and where it runs.
    pub run: Run<H>,
}

/// The handler types of a command table.
pub trait Handlers: Copy + 'static {
    type Key: Copy + std::fmt::Debug;
    type Node: Copy + std::fmt::Debug;
}

impl Handlers for () {
    type Key = ();
    type Node = ();
}

/// A command's handler, whose type determines what it can touch.
#[derive(Debug, Clone, Copy)]
pub enum Run<H: Handlers> {
    /// Gets only the selected database, and may run in parallel with commands on other keys.
    Keyspace(H::Key),
    /// Also gets all databases, the session and the node-wide state.
    Node(H::Node),
    /// Dispatches to the subcommand named by the second argument.
    Container(&'static [Command<H>]),
    /// Like `Container`, with a handler for calls without a subcommand.
    ContainerOr(H::Node, &'static [Command<H>]),
}

/// A table entry without its handler.
pub type Description = Command<()>;

impl<H: Handlers> Command<H> {
    /// Default field values, for use as `..Command::DEFAULTS`.
    pub const DEFAULTS: Self = Command {
        name: "",
        arity: 0,
        flags: Flags::empty(),
        acl: Acl::empty(),
        keys: &[],
        key_parser: None,
        databases: DatabaseSpec::Selected,
        channels: Channels::None,
        group: Group::Generic,
        since: "",
        summary: "",
        complexity: "",
        args: "",
        traits: Traits::empty(),
        value_use: ValueUse::Reads,
        secrets: Secrets::None,
        tips: &[],
        deprecated: None,
        notes: &[],
        run: Run::Container(&[]),
    };

    /// Returns whether the command's only key is its first argument.
    #[inline]
    pub fn has_one_key(&self) -> bool {
        matches!(self.keys, [spec] if spec.is_first_argument())
    }

    /// Returns whether the command runs a queued transaction, as EXEC does.
    #[inline]
    pub fn runs_transaction(&self) -> bool {
        self.traits.contains(Traits::RUNS_TRANSACTION)
    }

    /// Returns the explicit ACL categories and those implied by the flags.
    pub fn categories(&self) -> Acl {
        let flags = self.flags;
        let mut all = self.acl;
        // Read-only script commands are not in @read, because they run arbitrary code.
        let reads = flags.contains(Flags::READONLY) && !self.acl.contains(Acl::SCRIPTING);
        all.set(Acl::READ, all.contains(Acl::READ) || reads);
        for (flag, category) in [
            (Flags::WRITE, Acl::WRITE),
            (Flags::ADMIN, Acl::ADMIN.union(Acl::DANGEROUS)),
            (Flags::PUBSUB, Acl::PUBSUB),
            (Flags::BLOCKING, Acl::BLOCKING),
        ] {
            if flags.contains(flag) {
                all |= category;
            }
        }
        all | match flags.contains(Flags::FAST) {
            true => Acl::FAST,
            false => Acl::SLOW,
        }
    }

    /// Returns the legacy `(first key, last key, step)` triple, or zeros if no such range applies. A negative last key
    /// counts from the end.
    pub fn key_range(&self) -> (i32, i32, i32) {
        if self.traits.contains(Traits::FEIGNS_KEY) {
            return (1, 1, 1);
        }
        let ranges = self.keys.iter().filter_map(KeySpec::range);
        if let [spec] = self.keys {
            return spec.range().unwrap_or_default();
        }
        let mut merged: Option<(i32, i32)> = None;
        for (first, last, step) in ranges {
            match merged {
                // Only adjacent ranges with step 1 can be merged.
                _ if step != 1 => {}
                None => merged = Some((first, last)),
                Some((from, to)) if to == first - 1 => merged = Some((from, last)),
                Some(_) => {}
            }
        }
        merged.map_or((0, 0, 0), |(first, last)| (first, last, 1))
    }

    /// Returns the subcommands, or an empty slice if this is not a container.
    pub fn subcommands(&self) -> &'static [Command<H>] {
        match self.run {
            Run::Container(subcommands) | Run::ContainerOr(_, subcommands) => subcommands,
            Run::Keyspace(_) | Run::Node(_) => &[],
        }
    }

    /// Returns false for a container that requires a subcommand.
    pub fn has_handler(&self) -> bool {
        !matches!(self.run, Run::Container(_))
    }
}

bitflags::bitflags! {
    /// Command flags, named as in COMMAND INFO.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Flags: u32 {
        const WRITE = 1 << 0;
        const READONLY = 1 << 1;
        const DENYOOM = 1 << 2;
        const ADMIN = 1 << 3;
        const PUBSUB = 1 << 4;
        const NOSCRIPT = 1 << 5;
        const BLOCKING = 1 << 6;
        const LOADING = 1 << 7;
        const STALE = 1 << 8;
        const SKIP_MONITOR = 1 << 9;
        const SKIP_SLOWLOG = 1 << 10;
        const ASKING = 1 << 11;
        const FAST = 1 << 12;
        const NO_AUTH = 1 << 13;
        const MAY_REPLICATE = 1 << 14;
        const NO_MANDATORY_KEYS = 1 << 15;
        const NO_ASYNC_LOADING = 1 << 16;
        const NO_MULTI = 1 << 17;
        const MOVABLEKEYS = 1 << 18;
        const ALLOW_BUSY = 1 << 19;
        const SCRIPT_RUNNER = 1 << 20;
        const MODULE = 1 << 21;
    }
}

bitflags::bitflags! {
    /// Internal command flags that COMMAND INFO does not report.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Traits: u32 {
        /// Replies with the string of each key, as MGET does, so different threads can read the keys.
        const GETS_STRINGS = 1 << 0;
        /// Runs immediately inside MULTI instead of being queued.
        const NEVER_QUEUED = 1 << 2;
        /// Allowed in RESP2 subscriber mode, where messages and replies are indistinguishable.
        const FOR_SUBSCRIBERS = 1 << 3;
        /// An internal command, reported as `syscmd` by COMMAND DOCS.
        const SYSTEM = 1 << 4;
        /// Starts queueing subsequent commands.
        const BEGINS_TRANSACTION = 1 << 5;
        /// Stops queueing subsequent commands.
        const ENDS_TRANSACTION = 1 << 6;
        /// Runs the queued commands, and inherits their keys and flags as well as the keys of its conditions, such
        /// as `IFEQ key value`.
        const RUNS_TRANSACTION = 1 << 7;
        /// Served in a migrating slot regardless of which node has its keys.
        const MIGRATES_KEYS = 1 << 8;
        /// Used by health checks, so it fails while disk writes are failing.
        const HEALTH_CHECK = 1 << 9;
        /// Restricted by `enable-debug-command`.
        const PROTECTED = 1 << 10;
        /// Does not reset the CLIENT CACHING flag.
        const KEEPS_CLIENT_CACHING = 1 << 11;
        /// Routed by the slot of its first argument, which is a cursor rather than a key.
        const ROUTED_BY_CURSOR = 1 << 12;
        /// Its reply depends on keys or functions, although Redis gives it neither the READONLY nor the WRITE flag.
        const INSPECTS_DATA = 1 << 13;
        /// Extends a value up to an offset, so a short request can allocate a lot.
        const PADS_VALUE = 1 << 14;
        /// Any node serves it, but COMMAND reports its first argument as a key. Otherwise redis-py cannot choose a node.
        const FEIGNS_KEY = 1 << 15;
        /// May use the source or the destinations of a time series, which the request does not name.
        const FOLLOWS_RULES = 1 << 16;
    }
}

/// The arguments that are subject to ACL channel checks. Unsubscribing is always allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channels {
    /// No channel arguments.
    None,
    /// The first argument is a channel.
    First,
    /// Every argument is a channel.
    All,
    /// Every argument is a channel pattern.
    Patterns,
}

/// The arguments that contain credentials and must be redacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secrets {
    /// No sensitive arguments.
    None,
    /// All arguments after the command name.
    All,
    /// The two arguments after AUTH.
    AfterAuth,
    /// One argument after AUTH, or two after AUTH2.
    MigrateAuth,
    /// All arguments after the subcommand name.
    AfterSubcommand,
    /// Values of sensitive parameters, in the name-value pairs that follow the subcommand.
    ParameterValues,
}

/// A command's deprecation notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deprecated {
    /// The Redis version that deprecated the command.
    pub since: &'static str,
    /// The replacement, as reported by COMMAND DOCS.
    pub replaced_by: &'static str,
}

impl Deprecated {
    /// Builds a value for [`Command::deprecated`].
    pub const fn since(since: &'static str, replaced_by: &'static str) -> Option<Self> {
        Some(Deprecated { since, replaced_by })
    }
}

/// Argument metadata that the synopsis cannot express.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArgNote {
    /// Path to the argument, outermost name first: `expiration/keepttl`.
    pub path: &'static str,
    /// Display text, if different from the name.
    pub display: Option<&'static str>,
    /// The version that introduced the argument, if later than the command.
    pub since: Option<&'static str>,
    /// The version that deprecated it.
    pub deprecated_since: Option<&'static str>,
    /// Key spec index, if it cannot be inferred from the order of the key arguments.
    pub key_spec: Option<usize>,
}

impl ArgNote {
    /// Creates an empty note for the argument at `path`.
    pub const fn on(path: &'static str) -> Self {
        ArgNote {
            path,
            display: None,
            since: None,
            deprecated_since: None,
            key_spec: None,
        }
    }

    /// Sets the display text.
    #[must_use]
    pub const fn display(self, text: &'static str) -> Self {
        let display = Some(text);
        ArgNote { display, ..self }
    }

    /// Sets the version that introduced the argument.
    #[must_use]
    pub const fn since(self, version: &'static str) -> Self {
        let since = Some(version);
        ArgNote { since, ..self }
    }

    /// Sets the version that deprecated the argument.
    #[must_use]
    pub const fn deprecated(self, version: &'static str) -> Self {
        let deprecated_since = Some(version);
        ArgNote {
            deprecated_since,
            ..self
        }
    }

    /// Sets the key spec index.
    #[must_use]
    pub const fn key_spec(self, index: usize) -> Self {
        let key_spec = Some(index);
        ArgNote { key_spec, ..self }
    }
}

bitflags::bitflags! {
    /// ACL categories. READ, WRITE, FAST, SLOW, ADMIN, DANGEROUS, PUBSUB and BLOCKING are implied by command flags.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Acl: u32 {
        const KEYSPACE = 1 << 0;
        const READ = 1 << 1;
        const WRITE = 1 << 2;
        const SET = 1 << 3;
        const SORTEDSET = 1 << 4;
        const LIST = 1 << 5;
        const HASH = 1 << 6;
        const STRING = 1 << 7;
        const ARRAY = 1 << 21;
        const PATHHASH = 1 << 22;
        const BITMAP = 1 << 8;
        const HYPERLOGLOG = 1 << 9;
        const GEO = 1 << 10;
        const STREAM = 1 << 11;
        const PUBSUB = 1 << 12;
        const ADMIN = 1 << 13;
        const FAST = 1 << 14;
        const SLOW = 1 << 15;
        const BLOCKING = 1 << 16;
        const DANGEROUS = 1 << 17;
        const CONNECTION = 1 << 18;
        const TRANSACTION = 1 << 19;
        const SCRIPTING = 1 << 20;
        const JSON = 1 << 23;
        const BLOOM = 1 << 24;
        const CUCKOO = 1 << 25;
        const CMS = 1 << 26;
        const TOPK = 1 << 27;
        const TDIGEST = 1 << 28;
        const SEARCH = 1 << 29;
        const TIMESERIES = 1 << 30;
    }
}

impl Acl {
    /// Looks up a category by name, ignoring case.
    pub fn by_name(name: &[u8]) -> Option<Acl> {
        let mut known = Acl::all().iter_names();
        let found = known.find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
        found.map(|(_, category)| category)
    }
}

bitflags::bitflags! {
    /// Key access flags, named as in COMMAND GETKEYSANDFLAGS.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct KeyFlags: u16 {
        const RO = 1 << 0;
        const RW = 1 << 1;
        const OW = 1 << 2;
        const RM = 1 << 3;
        const ACCESS = 1 << 4;
        const UPDATE = 1 << 5;
        const INSERT = 1 << 6;
        const DELETE = 1 << 7;
        const NOT_KEY = 1 << 8;
        const INCOMPLETE = 1 << 9;
        const VARIABLE_FLAGS = 1 << 10;
    }
}

/// Common combinations. They are outside `bitflags!`, so that replies never name them.
impl KeyFlags {
    pub const RO_ACCESS: Self = Self::RO.union(Self::ACCESS);
    pub const RW_ACCESS_DELETE: Self = Self::RW.union(Self::ACCESS).union(Self::DELETE);
    pub const RW_ACCESS_UPDATE: Self = Self::RW.union(Self::ACCESS).union(Self::UPDATE);
}

/// A Redis key specification, which locates a group of keys in a request.
#[derive(Debug, Clone, Copy)]
pub struct KeySpec {
    /// How the keys are accessed.
    pub flags: KeyFlags,
    /// The `begin_search` step.
    pub begin: BeginSearch,
    /// The `find_keys` step.
    pub find: FindKeys,
}

impl KeySpec {
    /// Describes a single key at argument `at`.
    pub const fn key(at: i32, flags: KeyFlags) -> Self {
        KeySpec::keys(at, 0, flags)
    }

    /// Describes a range of keys starting at `first`. `last` is relative to `first`, or to the end if negative.
    pub const fn keys(first: i32, last: i32, flags: KeyFlags) -> Self {
        KeySpec {
            flags,
            begin: BeginSearch::Index(first),
            find: FindKeys::Range {
                last,
                step: 1,
                limit: 0,
            },
        }
    }

    /// Describes a key count at argument `at`, followed by that many keys.
    pub const fn counted(at: i32, flags: KeyFlags) -> Self {
        KeySpec {
            flags,
            begin: BeginSearch::Index(at),
            find: FindKeys::KeyNum {
                at: 0,
                first: 1,
                step: 1,
            },
        }
    }

    /// Returns whether the spec covers exactly the first argument.
    #[inline]
    fn is_first_argument(&self) -> bool {
        let is_key = !self.flags.contains(KeyFlags::NOT_KEY);
        let starts_at_first = matches!(self.begin, BeginSearch::Index(1));
        is_key && starts_at_first && matches!(self.find, FindKeys::Range { last: 0, .. })
    }

    /// Returns `(first, last, step)` if the spec is a fixed range.
    fn range(&self) -> Option<(i32, i32, i32)> {
        match (self.begin, self.find) {
            (BeginSearch::Index(first), FindKeys::Range { last, step, .. }) if last >= 0 => {
                Some((first, first + last, step))
            }
            (BeginSearch::Index(first), FindKeys::Range { last, step, .. }) => {
                Some((first, last, step))
            }
            _ => None,
        }
    }
}

/// Where the search for a [`KeySpec`]'s keys starts.
#[derive(Debug, Clone, Copy)]
pub enum BeginSearch {
    /// At this argument.
    Index(i32),
    /// After the keyword, searching from the given index (backwards from the end if negative).
    Keyword(&'static str, i32),
    /// Cannot be expressed as a spec.
    Unknown,
}

/// How a [`KeySpec`] finds keys from its start position.
#[derive(Debug, Clone, Copy)]
pub enum FindKeys {
    /// Every `step`-th argument up to `last` (relative to the start, or to the end if negative). A `limit` above 1 uses
    /// only the first `1/limit` of the remaining arguments.
    Range { last: i32, step: i32, limit: i32 },
    /// A key count at `at`, then keys every `step` arguments from `first`. Indexes are relative to the start.
    KeyNum { at: i32, first: i32, step: i32 },
    /// Cannot be expressed as a spec.
    Unknown,
}

/// A command's documentation group, named as in COMMAND DOCS and COMMAND LIST.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// `generic`
    Generic,
    /// `string`
    String,
    /// `list`
    List,
    /// `set`
    Set,
    /// `sorted-set`
    SortedSet,
    /// `hash`
    Hash,
    /// `stream`
    Stream,
    /// `array`
    Array,
    /// `pathhash`
    PathHash,
    /// `module`: the commands of a built-in module.
    Module,
    /// `bitmap`
    Bitmap,
    /// `hyperloglog`
    Hyperloglog,
    /// `geo`
    Geo,
    /// `pubsub`
    Pubsub,
    /// `transactions`
    Transactions,
    /// `connection`
    Connection,
    /// `server`
    Server,
    /// `cluster`
    Cluster,
    /// `scripting`
    Scripting,
    /// `sentinel`
    Sentinel,
}

impl Group {
    /// Returns the name used by COMMAND DOCS.
    pub fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Hash => "hash",
            Group::Stream => "stream",
            Group::Array => "array",
            Group::PathHash => "pathhash",
            Group::Module => "module",
            Group::Bitmap => "bitmap",
            Group::Hyperloglog => "hyperloglog",
            Group::Geo => "geo",
            Group::Pubsub => "pubsub",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Cluster => "cluster",
            Group::Scripting => "scripting",
            Group::Sentinel => "sentinel",
        }
    }
}
