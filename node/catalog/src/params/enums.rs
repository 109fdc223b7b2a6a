//! Enumerated parameter values.

use almandine_storage::Tracking;
use almandine_storage::formats::rdb::{Family, Versions};
use almandine_storage::keyspace::compression::Compression;

use crate::params::kind::Keywords;

/// The eviction policy (`maxmemory-policy`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Policy {
    /// Reject writes instead of evicting.
    #[default]
    NoEviction,
    /// Evict the least recently used keys.
    AllkeysLru,
    /// Evict the least recently used keys with a TTL.
    VolatileLru,
    /// Evict the least recently modified keys.
    AllkeysLrm,
    /// Evict the least recently modified keys with a TTL.
    VolatileLrm,
    /// Evict random keys.
    AllkeysRandom,
    /// Evict random keys with a TTL.
    VolatileRandom,
    /// Evict the keys that expire soonest.
    VolatileTtl,
    /// Evict the least frequently used keys.
    AllkeysLfu,
    /// Evict the least frequently used keys with a TTL.
    VolatileLfu,
}

impl Policy {
    /// Returns whether keys are ranked by access frequency.
    pub fn is_lfu(self) -> bool {
        matches!(self, Policy::AllkeysLfu | Policy::VolatileLfu)
    }

    /// Returns whether keys are ranked by modification time.
    pub fn is_lrm(self) -> bool {
        matches!(self, Policy::AllkeysLrm | Policy::VolatileLrm)
    }

    #[inline]
    pub fn tracking(self) -> Tracking {
        match self {
            _ if self.is_lfu() => Tracking::Lfu,
            _ if self.is_lrm() => Tracking::Lrm,
            _ => Tracking::Lru,
        }
    }

    /// Returns whether the policy needs per-key usage metadata.
    pub fn tracks_usage(self) -> bool {
        let is_lru = matches!(self, Policy::AllkeysLru | Policy::VolatileLru);
        self.is_lfu() || self.is_lrm() || is_lru
    }

    /// Returns whether keys without a TTL are exempt from eviction.
    pub fn only_volatile(self) -> bool {
        !matches!(
            self,
            Policy::AllkeysLru | Policy::AllkeysLrm | Policy::AllkeysRandom | Policy::AllkeysLfu
        )
    }
}

impl Keywords for Policy {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("volatile-lru", Policy::VolatileLru),
        ("volatile-lfu", Policy::VolatileLfu),
        ("volatile-random", Policy::VolatileRandom),
        ("volatile-ttl", Policy::VolatileTtl),
        ("volatile-lrm", Policy::VolatileLrm),
        ("allkeys-lru", Policy::AllkeysLru),
        ("allkeys-lfu", Policy::AllkeysLfu),
        ("allkeys-random", Policy::AllkeysRandom),
        ("allkeys-lrm", Policy::AllkeysLrm),
        ("noeviction", Policy::NoEviction),
    ];
}

/// `loglevel`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogLevel {
    /// All messages.
    Debug,
    /// Includes per-connection events.
    Verbose,
    /// Normal operational events.
    #[default]
    Notice,
    /// Only problems that need attention.
    Warning,
    /// Logging is disabled.
    Nothing,
}

impl Keywords for LogLevel {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("debug", LogLevel::Debug),
        ("verbose", LogLevel::Verbose),
        ("notice", LogLevel::Notice),
        ("warning", LogLevel::Warning),
        ("nothing", LogLevel::Nothing),
    ];
}

/// `log-format`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
    /// `name=value` pairs.
    Logfmt,
}

impl Keywords for LogFormat {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("text", LogFormat::Text),
        ("json", LogFormat::Json),
        ("logfmt", LogFormat::Logfmt),
        ("legacy", LogFormat::Text),
    ];
}

impl Keywords for Compression {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("no", Compression::Off),
        ("yes", Compression::On),
        ("always", Compression::Always),
    ];
}

/// `io-uring`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IoUring {
    /// Use io_uring if the kernel allows it.
    #[default]
    Auto,
    /// Refuse to start without io_uring.
    Yes,
    /// Always use epoll.
    No,
}

impl Keywords for IoUring {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("auto", IoUring::Auto),
        ("yes", IoUring::Yes),
        ("no", IoUring::No),
    ];
}

/// The clients allowed by `enable-debug-command` or `enable-protected-configs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Permission {
    /// No clients.
    #[default]
    No,
    /// All clients.
    Yes,
    /// Only clients on this host.
    Local,
}

impl Permission {
    /// Returns whether a client is allowed. `is_local` means a Unix socket or loopback connection.
    pub fn allows(self, is_local: bool) -> bool {
        self == Permission::Yes || (self == Permission::Local && is_local)
    }
}

impl Keywords for Permission {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("no", Permission::No),
        ("yes", Permission::Yes),
        ("local", Permission::Local),
    ];
}

/// The AOF fsync policy (`appendfsync`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Fsync {
    /// Once a second.
    #[default]
    EverySecond,
    /// Before replying to a write.
    Always,
    /// Leave flushing to the kernel.
    No,
}

impl Keywords for Fsync {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("everysec", Fsync::EverySecond),
        ("always", Fsync::Always),
        ("no", Fsync::No),
    ];
}

/// The service manager to notify (`supervised`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Supervised {
    /// No service manager.
    #[default]
    No,
    /// Upstart.
    Upstart,
    /// systemd.
    Systemd,
    /// Detect it from the environment.
    Auto,
}

impl Keywords for Supervised {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("upstart", Supervised::Upstart),
        ("systemd", Supervised::Systemd),
        ("auto", Supervised::Auto),
        ("no", Supervised::No),
    ];
}

/// How a replica loads a full resync (`repl-diskless-load`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DisklessLoad {
    #[default]
    Disabled,
    OnEmptyDb,
    SwapDb,
    FlushBeforeLoad,
    /// Redis's name for Valkey's `FlushBeforeLoad`.
    FlushDb,
}

impl Keywords for DisklessLoad {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("disabled", DisklessLoad::Disabled),
        ("on-empty-db", DisklessLoad::OnEmptyDb),
        ("swapdb", DisklessLoad::SwapDb),
        ("flush-before-load", DisklessLoad::FlushBeforeLoad),
        ("flushdb", DisklessLoad::FlushDb),
    ];
}

/// `syslog-facility`. The discriminants are the codes of RFC 5424.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SyslogFacility {
    User = 1,
    #[default]
    Local0 = 16,
    Local1 = 17,
    Local2 = 18,
    Local3 = 19,
    Local4 = 20,
    Local5 = 21,
    Local6 = 22,
    Local7 = 23,
}

impl Keywords for SyslogFacility {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("user", SyslogFacility::User),
        ("local0", SyslogFacility::Local0),
        ("local1", SyslogFacility::Local1),
        ("local2", SyslogFacility::Local2),
        ("local3", SyslogFacility::Local3),
        ("local4", SyslogFacility::Local4),
        ("local5", SyslogFacility::Local5),
        ("local6", SyslogFacility::Local6),
        ("local7", SyslogFacility::Local7),
    ];
}

/// The channels that a new ACL user may access (`acl-pubsub-default`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DefaultChannels {
    All,
    #[default]
    None,
}

impl Keywords for DefaultChannels {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("allchannels", DefaultChannels::All),
        ("resetchannels", DefaultChannels::None),
    ];
}

impl Keywords for Family {
    const KEYWORDS: &'static [(&'static str, Self)] =
        &[("redis", Family::Redis), ("valkey", Family::Valkey)];
}

impl Keywords for Versions {
    const KEYWORDS: &'static [(&'static str, Self)] =
        &[("strict", Versions::Known), ("relaxed", Versions::Any)];
}

/// What a restarted primary does while the only other voter is unreachable (`two-node-policy`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TwoNodePolicy {
    /// Resume serving its data.
    #[default]
    PrimarySurvives,
    /// Wait for the other voter.
    Consistent,
}

impl Keywords for TwoNodePolicy {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("primary-survives", TwoNodePolicy::PrimarySurvives),
        ("consistent", TwoNodePolicy::Consistent),
    ];
}

/// The configured `ack-mode`. The mode that is in effect for a shard is stored in the cluster's topology.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AckMode {
    /// Acknowledge a write once the primary has applied it.
    #[default]
    Async,
    /// Acknowledge a write once every in-sync replica has it too.
    Durable,
}

impl AckMode {
    /// Returns whether acknowledgements wait for the in-sync replicas.
    pub fn is_durable(self) -> bool {
        self == AckMode::Durable
    }
}

impl Keywords for AckMode {
    const KEYWORDS: &'static [(&'static str, Self)] =
        &[("async", AckMode::Async), ("durable", AckMode::Durable)];
}

/// The kind of address in redirects and CLUSTER SLOTS (`cluster-preferred-endpoint-type`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PreferredEndpoint {
    #[default]
    Ip,
    Hostname,
    /// No address, so that clients reuse the host that they connected to.
    Unknown,
}

impl Keywords for PreferredEndpoint {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("ip", PreferredEndpoint::Ip),
        ("hostname", PreferredEndpoint::Hostname),
        ("unknown-endpoint", PreferredEndpoint::Unknown),
    ];
}

/// Whether TLS clients need a certificate (`tls-auth-clients`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    No,
    /// A valid certificate is required.
    #[default]
    Required,
    /// A certificate is verified if the client presents one.
    Optional,
}

impl Keywords for ClientAuth {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("no", ClientAuth::No),
        ("yes", ClientAuth::Required),
        ("optional", ClientAuth::Optional),
    ];
}

/// The field of a client certificate that names the ACL user (`tls-auth-clients-user`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateUser {
    CommonName,
    /// A subject alternative name.
    Uri,
    /// A certificate does not authenticate a user.
    #[default]
    Off,
}

impl Keywords for CertificateUser {
    const KEYWORDS: &'static [(&'static str, Self)] = &[
        ("CN", CertificateUser::CommonName),
        ("URI", CertificateUser::Uri),
        ("off", CertificateUser::Off),
    ];
}
