//! Configuration parameters. Flags, config file parsing, CONFIG and the manual are all generated from one table.
//!
//! ```text
//!   table/           one entry per parameter, by topic    entry.rs          entry type and the table macros
//!   kind.rs          parsing and printing of scalars      compound.rs       multi-word values
//!   enums.rs         enumerated values                    group_name.rs     replication group names
//!   node_timeout.rs  adaptive or fixed node timeout       sentinel_port.rs  Sentinel port validation
//!   text.rs          file encodings and line endings      conf.rs           config file syntax
//!   directives.rs    directives that are not parameters   password.rs       password hashes
//!   layers/          default < file < environment < flag  rewrite.rs        CONFIG REWRITE
//!   version.rs       the reported Redis version           sharing.rs        cluster-wide parameters
//!   modules.rs       `loadmodule` lines                   switch.rs         keywords that mean `yes`
//!   security.rs      token login and the audit log        successor.rs      what a primary's successor must match
//!   endpoint.rs      endpoint validation                  secret_files.rs   secrets that are read from files
//!   per_database.rs  values for single databases          probability.rs    error rates of filters
//!   time_series.rs   defaults of time series              tls_only.rs       what a TLS-only port implies
//!   defaults.rs      defaults that depend on the node     explicit.rs       which parameters have been set
//!   min_insync.rs    an automatic or fixed minimum
//! ```
//!
//! Every source uses the same parser for a parameter, so CONFIG SET accepts whatever CONFIG GET prints.

pub mod compound;
pub mod conf;
mod defaults;
pub mod directives;
mod endpoint;
mod entry;
pub mod enums;
mod explicit;
pub mod group_name;
pub mod kind;
pub mod layers;
mod min_insync;
mod modules;
pub mod node_timeout;
mod password;
mod per_database;
mod probability;
pub mod rewrite;
pub mod secret_files;
mod security;
mod sentinel_port;
mod sharing;
mod size_limit;
mod successor;
mod switch;
mod table;
#[cfg(test)]
mod tests;
pub mod text;
mod time_series;
mod tls_only;
mod version;

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use almandine_platform::fs::canonicalize;
use almandine_platform::{SYSTEM, System};
use almandine_protocol::Limits;
use almandine_storage::formats::rdb::{ChecksumMode, Compression, Family, LoadChecks, Verify};
use almandine_storage::{Access, Databases, Thresholds};

pub use self::time_series::{AutomaticRule, CompactionPolicy};
pub use crate::params::compound::{OutputLimit, OutputLimits, SavePoint, ShutdownOptions};
pub use crate::params::entry::{Change, Param, Support};
pub use crate::params::enums::{
    AckMode, CertificateUser, ClientAuth, DefaultChannels, DisklessLoad, Fsync, IoUring, LogFormat,
    LogLevel, Permission, Policy, PreferredEndpoint, Supervised, SyslogFacility, TwoNodePolicy,
};
pub use crate::params::kind::{Bytes, MemoryOrPercent};
pub use crate::params::min_insync::MinInsync;
pub use crate::params::password::{PasswordHash, sha256_hex};
pub use crate::params::per_database::{ByDatabase, DATABASE_LIMITS, DATABASE_POLICIES};
pub use crate::params::successor::Successor;
pub use crate::params::table::{Params, TABLE};
pub use crate::params::version::{RedisVersion, ValkeyVersion};

/// Offset from the client port to the default cluster bus port, as in Redis.
pub const BUS_OFFSET: u16 = 10_000;

/// Number of CPUs available to this process. Cached because counting them reads system files.
static CPU_COUNT: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, usize::from));

/// Memory limits of the journal, the stream of writes that feeds the AOF and the replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalLimits {
    /// Backlog size in bytes (`repl-backlog-size`).
    pub backlog: usize,
    /// Maximum bytes retained for a lagging reader of the journal, such as a replica, before it is dropped.
    pub reader: u64,
}

/// How durable a batch of writes must be before its replies are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AofDurability {
    /// Replies do not wait for the AOF.
    Nothing,
    /// Written to the page cache; survives a process crash.
    Written,
    /// Fsynced; survives a power loss.
    Synced,
}

/// The reason that a value was rejected, worded to follow `CONFIG SET failed (...) - `.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParamError(Cow<'static, str>);

/// Parameters that have an effect only in a cluster or replication group.
const NEED_PEERS: [&str; 3] = ["cluster-seeds", "cluster-primaries", "witness"];

/// Returns whether `text` is a plausible host name. Allows underscores, as Docker Compose does in service names.
pub fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.len() <= 255
        && text.bytes().all(is_allowed)
        && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

impl Params {
    /// Looks up a parameter by name or alias, ignoring case. Also returns the table's spelling of the name that
    /// matched.
    pub fn find(name: &[u8]) -> Option<(&'static Param, &'static str)> {
        static BY_NAME: LazyLock<HashMap<&[u8], (&Param, &str)>> = LazyLock::new(|| {
            let entries = |param: &'static Param| {
                param
                    .names()
                    .map(move |name| (name.as_bytes(), (param, name)))
            };
            TABLE.iter().flat_map(entries).collect()
        });
        BY_NAME.get(name.to_ascii_lowercase().as_slice()).copied()
    }

    /// Sets one parameter.
    ///
    /// # Errors
    /// Fails if the name is unknown or the value is invalid.
    pub fn set(&mut self, name: &str, words: &[&[u8]]) -> Result<(), ParamError> {
        match Params::find(name.as_bytes()) {
            Some((param, _)) => param.set(self, words),
            None => Err(ParamError::UNKNOWN),
        }
    }

    /// Returns a value as CONFIG GET prints it, or `None` if the name is unknown.
    pub fn get(&self, name: &str) -> Option<Vec<u8>> {
        Params::find(name.as_bytes()).map(|(param, _)| param.get(self))
    }

    /// Validates the merged parameters and makes `dir` absolute.
    ///
    /// # Errors
    /// Fails if parameters conflict or `dir` cannot be resolved.
    pub fn resolve(&mut self) -> Result<(), ParamError> {
        let has_port = self.port != 0 || self.tls_port != 0;
        if !has_port && self.unixsocket.is_empty() {
            return Err(ParamError::new(
                "there is nothing to listen on: port is 0 and there is no unixsocket",
            ));
        }
        if has_port && self.bind.is_empty() && self.unixsocket.is_empty() {
            return Err(ParamError::new(
                "there is nothing to listen on: bind is empty and there is no unixsocket",
            ));
        }
        if self.cluster_enabled && self.is_in_group() {
            return Err(ParamError::new(
                "cluster-enabled and replication-group are mutually exclusive; remove one of them",
            ));
        }
        self.check_system(SYSTEM)?;
        if (1..64 << 20).contains(&self.tier_size) {
            return Err(ParamError::new("tier-size must be at least 64mb"));
        }
        if self.tier_size > 0 && self.tier_dir.is_empty() {
            return Err(ParamError::new("tier-size needs tier-dir"));
        }
        self.check_endpoint()?;
        self.check_security()?;
        self.check_sentinel_port()?;
        if self.runs_raft() {
            self.check_peer_settings()?;
        }
        self.resolve_dir()?;
        secret_files::SecretFiles::read(self)?.apply(self);
        Ok(())
    }

    /// Makes `dir` an absolute path without symbolic links.
    ///
    /// # Errors
    /// The directory does not exist, or its path is not UTF-8.
    pub fn resolve_dir(&mut self) -> Result<(), ParamError> {
        let dir = canonicalize(Path::new(&self.dir));
        let dir = dir.map_err(|error| ParamError::text(format!("dir {}: {error}", self.dir)))?;
        self.dir = dir
            .into_os_string()
            .into_string()
            .map_err(|_| ParamError::new("the path of dir is not UTF-8"))?;
        Ok(())
    }

    /// Whether cold values move to disk.
    pub fn has_tier(&self) -> bool {
        !self.tier_dir.is_empty() && !self.witness
    }

    fn check_system(&self, system: System) -> Result<(), ParamError> {
        let is_supervised = matches!(self.supervised, Supervised::Systemd | Supervised::Upstart);
        Err(ParamError::new(match system {
            System::Linux => return Ok(()),
            _ if self.io_uring == IoUring::Yes => "io-uring yes works only on Linux; remove it",
            System::Windows if !self.unixsocket.is_empty() => {
                "unixsocket is not supported on Windows; use port with bind 127.0.0.1"
            }
            System::Windows if self.daemonize => {
                "daemonize is not supported on Windows; use `almandine service install`"
            }
            System::Windows if is_supervised => {
                "supervised is not supported on Windows; use `almandine service install`"
            }
            System::Windows | System::MacOs => return Ok(()),
        }))
    }

    fn check_peer_settings(&self) -> Result<(), ParamError> {
        if self.replicaof.is_some() {
            return Err(ParamError::new(match self.is_in_group() {
                true => {
                    "replicaof cannot be combined with replication-group; remove it, and run REPLICAOF on the group's primary to replicate from an external server"
                }
                false => "replicaof directive not allowed in cluster mode",
            }));
        }
        if self.port == 0 && self.tls_port == 0 {
            return Err(ParamError::new(
                "a cluster or replication group node needs port or tls-port",
            ));
        }
        if self.cluster_port == 0 && self.client_port().checked_add(BUS_OFFSET).is_none() {
            return Err(ParamError::new(
                "the default cluster bus port (port + 10000) exceeds 65535; set cluster-port",
            ));
        }
        if self
            .announced_name()
            .is_some_and(|name| !is_host_name(name))
        {
            return Err(ParamError::new(
                "cluster-announce-ip is not an address or a host name",
            ));
        }
        Ok(())
    }

    /// Returns the name of each non-default parameter that has no effect, and the reason.
    pub fn without_effect(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        TABLE.iter().filter_map(|param| match param.support {
            Support::Inert(reason) if !param.is_default(self) => Some((param.name, reason)),
            _ if param.name == "cluster-manual-failover-timeout"
                && self.cluster_manual_failover_timeout > 5000 =>
            {
                Some((param.name, "a switchover pauses writes for at most 5000 ms"))
            }
            _ if NEED_PEERS.contains(&param.name)
                && !self.runs_raft()
                && !param.is_default(self) =>
            {
                Some((
                    param.name,
                    "this node is standalone; add --replication-group or --cluster",
                ))
            }
            _ => None,
        })
    }

    /// Returns `cluster-announce-ip` unless it is empty or an IP address.
    pub fn announced_name(&self) -> Option<&str> {
        let text = self.cluster_announce_ip.as_str();
        (!text.is_empty() && text.parse::<IpAddr>().is_err()).then_some(text)
    }

    /// Returns the number of threads that serve connections.
    pub fn worker_threads(&self) -> usize {
        match self.threads {
            0 => *CPU_COUNT,
            threads => threads,
        }
    }

    /// Returns the most threads that may execute commands at once.
    pub fn shard_limit(&self) -> usize {
        let limit = match self.command_threads {
            0 => self.worker_threads(),
            shards => shards,
        };
        limit.min(almandine_storage::GROUPS)
    }

    /// Returns the client port from which the default bus port is derived.
    pub fn client_port(&self) -> u16 {
        match self.port {
            0 => self.tls_port,
            port => port,
        }
    }

    /// Returns the cluster bus port.
    pub fn bus_port(&self) -> u16 {
        match self.cluster_port {
            0 => self.client_port().saturating_add(BUS_OFFSET),
            port => port,
        }
    }

    /// Returns whether certificates must be loaded. A cluster node that has a certificate loads it even with
    /// `tls-cluster no`, because its peers may already have switched to TLS.
    pub fn uses_tls(&self) -> bool {
        let preload = self.cluster_enabled && !self.tls_cert_file.is_empty();
        self.tls_port != 0 || self.tls_replication || self.tls_cluster || self.http_tls || preload
    }

    /// Returns the AOF durability that a write needs before its reply is sent.
    pub fn durability(&self) -> AofDurability {
        match (self.appendonly, self.appendfsync) {
            (false, _) => AofDurability::Nothing,
            (true, Fsync::Always) => AofDurability::Synced,
            (true, Fsync::EverySecond | Fsync::No) => AofDurability::Written,
        }
    }

    /// Returns the journal's memory limits. The per-replica limit is never below the backlog size.
    pub fn journal_limits(&self) -> JournalLimits {
        let backlog = self.repl_backlog_size;
        JournalLimits {
            backlog: usize::try_from(backlog).unwrap_or(usize::MAX),
            reader: match self.client_output_buffer_limit.replica.hard {
                0 => u64::MAX,
                limit => limit.max(backlog),
            },
        }
    }

    /// Sets the clock of `dbs`, and how they record accesses at the time `access_ms`. `random` is called only for LFU.
    #[inline]
    pub fn set_clock(
        &self,
        dbs: &mut Databases,
        now_ms: i64,
        access_ms: i64,
        random: impl FnOnce() -> u32,
    ) {
        let has_policies = !self.database_maxmemory_policy.is_empty();
        let needs_random = has_policies || self.maxmemory_policy.is_lfu();
        let lfu = Access::Lfu {
            now_s: u64::try_from(access_ms / 1000).unwrap_or(0),
            log_factor: self.lfu_log_factor,
            decay_minutes: self.lfu_decay_time,
            random: if needs_random { random() } else { 0 },
        };
        dbs.set_now(now_ms, lfu.with_tracking(self.maxmemory_policy.tracking()));
        if has_policies {
            dbs.set_lfu(lfu);
        }
    }

    /// Makes each database record the accesses that its policy needs.
    pub fn configure_tracking(&self, dbs: &mut Databases) {
        let common = self.maxmemory_policy.tracking();
        dbs.set_tracking(|db| Some(self.policy_of(db).tracking()).filter(|it| *it != common));
    }

    /// Whether `value-compression` is `always`.
    pub fn compresses_all_values(&self) -> bool {
        self.value_compression == almandine_storage::keyspace::compression::Compression::Always
    }

    /// Whether a setting for tests compresses or spills the values after each command.
    pub fn encodes_all_values(&self) -> bool {
        self.compresses_all_values() || self.tier_spill_all
    }

    /// Whether the node can free memory for a write, by evicting, spilling or compressing.
    pub fn can_make_room(&self) -> bool {
        let compresses = self.value_compression != Default::default();
        self.allows_eviction() || self.has_tier() || compresses
    }

    /// Returns the compression selected by `rdbcompression`.
    pub fn rdb_compression(&self) -> Compression {
        match self.rdbcompression {
            true => Compression::Lzf,
            false => Compression::None,
        }
    }

    /// Returns the RDB variant selected by `rdb-family`.
    pub fn rdb_target_family(&self) -> Family {
        self.rdb_family
    }

    /// Returns the RDB load checks selected by `rdbchecksum` and `rdb-version-check`.
    pub fn rdb_load_checks(&self) -> LoadChecks {
        LoadChecks {
            verify: match self.rdbchecksum {
                true => Verify::Yes,
                false => Verify::No,
            },
            versions: self.rdb_version_check,
        }
    }

    /// Returns the checksum mode for writing RDB files.
    pub fn rdb_checksum(&self) -> ChecksumMode {
        match self.rdbchecksum {
            true => ChecksumMode::Crc64,
            false => ChecksumMode::Zeros,
        }
    }

    /// Returns the size limits of the compact collection encodings.
    pub fn thresholds(&self) -> Thresholds {
        Thresholds {
            list_max_listpack_size: self.list_max_listpack_size,
            hash_max_listpack_entries: self.hash_max_listpack_entries,
            hash_max_listpack_value: self.hash_max_listpack_value,
            set_max_intset_entries: self.set_max_intset_entries,
            set_max_listpack_entries: self.set_max_listpack_entries,
            set_max_listpack_value: self.set_max_listpack_value,
            zset_max_listpack_entries: self.zset_max_listpack_entries,
            zset_max_listpack_value: self.zset_max_listpack_value,
            stream_node_max_bytes: self.stream_node_max_bytes,
            stream_node_max_entries: self.stream_node_max_entries,
        }
    }

    /// Returns the request size limits.
    pub fn limits(&self) -> Limits {
        Limits {
            bulk: self.proto_max_bulk_len,
            ..Limits::default()
        }
    }

    /// Returns the output buffer limit of a normal or pub/sub client.
    pub fn output_limit(&self, is_subscribed: bool) -> OutputLimit {
        if is_subscribed {
            self.client_output_buffer_limit.pubsub
        } else {
            self.client_output_buffer_limit.normal
        }
    }
}

impl ParamError {
    /// Wrong number of arguments.
    pub const WORD_COUNT: ParamError = ParamError::new("wrong number of arguments");
    /// An unsigned parameter is negative or exceeds `i64::MAX`.
    pub const NEGATIVE: ParamError = ParamError::new("argument must be greater or equal to 0");
    /// No such parameter.
    pub const UNKNOWN: ParamError = ParamError::new("Bad directive or wrong number of arguments");

    /// Creates an error from a static message.
    pub const fn new(text: &'static str) -> Self {
        ParamError(Cow::Borrowed(text))
    }

    /// Creates an error from an owned message.
    pub fn text(text: impl Into<String>) -> Self {
        ParamError(Cow::Owned(text.into()))
    }

    /// Creates an error that lists the allowed values.
    pub fn not_one_of<'a>(words: impl Iterator<Item = &'a str>) -> Self {
        let words: Vec<&str> = words.collect();
        let words = words.join(", ");
        ParamError::text(format!("argument(s) must be one of the following: {words}"))
    }
}
