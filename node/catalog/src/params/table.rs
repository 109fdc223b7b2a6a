//! The parameter table. Each line has the field name, Redis and Valkey aliases (`|`), command-line aliases (`~`), type,
//! default, parser, mutability, support level, [rule for a successor](super::Successor) and description.
//!
//! Each description appears alone in `--help-all` and the manual, so it must state its unit and special values.
//!
//! `Live` parameters can be changed by CONFIG SET, `Protected` ones only with `enable-protected-configs`, and `Startup`
//! ones never. `Inert` parameters are accepted but ignored; `Refused` ones reject any value but the default.

use almandine_storage::types::time_series::DuplicatePolicy;

use crate::events::Class;
use almandine_storage::keyspace::compression::Compression;

use crate::params::Successor::{AtLeast, Enabled, Equal, Free, Includes, Limit, Ranked, Rehearsed};
use crate::params::Support;
use crate::params::Support::{Inert, Refused, Works};
use crate::params::compound::{
    Addresses, ClassLimits, EventClasses, HostNames, HostPort, OomScores, OutputLimits,
    Percentiles, SavePoint, SavePoints, Seeds, ShutdownOptions, ShutdownWords,
};
use crate::params::entry::parameters;
use crate::params::enums::{
    DisklessLoad, Fsync, IoUring, LogFormat, LogLevel, Permission, Policy, Supervised,
};
use crate::params::group_name::GroupName;
use crate::params::kind::{
    AnyBytes, Bytes, Choice, FileName, Int, MemoryOrPercent, MemoryShare, OneOf, Text, YesNo,
};
use crate::params::node_timeout::{MillisOrAuto, NodeTimeout};
use crate::params::password::Sha256Hex;
use crate::params::per_database::{ByDatabase, PerDatabase};
use crate::params::probability::Probability;
use crate::params::security::Words;
use crate::params::switch::YesNoOr;
use crate::params::time_series::{CompactionPolicy, Difference, Rules};
use crate::params::version::{DottedVersion, OptionalVersion, RedisVersion, ValkeyVersion};

const I32: i64 = i32::MAX as i64;
const U32: i64 = u32::MAX as i64;
const I64: i64 = i64::MAX;

const CLUSTER: Support = Inert("Almandine's Raft-based cluster does not implement this setting");
const SEARCH_LIMIT: Support =
    Inert("search has fixed limits, and fails instead of truncating a result");
const ALLOCATOR: Support = Inert("memory compaction paces itself");
const TITLE: Support = Inert("the process title is never changed");
const NO_CPU_LIST: Support = Inert("threads are not pinned to CPUs; use taskset");
const NO_RDMA: Support = Inert("RDMA is not supported");
const NO_PRIORITY: Support = Inert("client priorities are not supported");
const NO_ARRAYS: Support = Inert("the array encoding is not configurable");
const NO_TEMPLATES: Support = Inert("hash templates are not implemented");
const NO_HOTKEYS: Support = Inert("hot key tracking is configured with HOTKEYS START");
const CATCH_UP: Support = Inert("a slot migration pauses writes once the target has caught up");
const NO_FORK: Support = Inert("snapshots never fork");

parameters! {
    "Network" {
        port: u16 = "6379", Int::new(0, 65535), Live, Works, Enabled, "TCP port for plaintext client connections. 0 disables it.";
        bind: Vec<String> = "* -::*", Addresses, Live, Works, Rehearsed, "Addresses to listen on. `*` and `::*` mean all IPv4 and all IPv6 addresses. An address prefixed with `-` is skipped if it is unavailable.";
        unixsocket: String = "", Text::ANY, Startup, Works, Free, "Path of a Unix socket to listen on. Empty disables it.";
        unixsocketperm: u32 = "0", Int::octal(0, 0o777), Startup, Works, Free, "Permissions of the Unix socket file, in octal. 0 restricts it to the owner.";
        tcp_backlog: u32 = "511", Int::new(0, I32), Startup, Works, Free, "Maximum number of connections waiting to be accepted (the listen backlog).";
        tcp_keepalive: u64 = "300", Int::new(0, I32), Live, Works, Free, "Idle time in seconds before TCP keepalive probes are sent. 0 disables keepalive.";
        tcp_keepalive_probes: u32 = "3", Int::unsigned(1, 127), Live, Works, Free, "Number of unacknowledged TCP keepalive probes after which a connection is closed.";
        timeout: u64 = "0", Int::new(0, I32), Live, Works, Limit, "Seconds after which an idle client is disconnected. 0 disables the timeout.";
        protected_mode: bool = "yes", YesNo, Live, Works, Rehearsed, "Reject connections from other hosts while the default user has no password.";
        maxclients ~ "network-connection-limit": usize = "10000", Int::unsigned(1, U32), Live, Works, Rehearsed, "Maximum number of simultaneous client connections.";
        client_query_buffer_limit: u64 = "1073741824", Int::memory_from(1 << 20), Live, Works, AtLeast, "Maximum bytes buffered for a client's incomplete request.";
        client_output_buffer_limit: OutputLimits = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60", ClassLimits, Live, Works, Limit, "Output buffer limits per client class, as `class hard soft seconds`. A client is disconnected when its pending replies exceed `hard` bytes, or exceed `soft` bytes for `seconds`. A size of 0 disables that limit.";
        proto_max_bulk_len: u64 = "536870912", Int::memory_from(1 << 20), Live, Works, AtLeast, "Maximum size in bytes of a request argument or string value.";
        max_new_connections_per_cycle: u32 = "10", Int::unsigned(1, 1000), Live, Inert("connections are accepted on a separate thread"), Free, "Maximum number of connections accepted per event loop cycle.";
        max_new_tls_connections_per_cycle: u32 = "1", Int::unsigned(1, 1000), Live, Works, Free, "Number of new TLS connections to accept before letting pending handshakes proceed.";
        bind_source_addr: String = "", Text::ANY, Live, Works, Rehearsed, "Source address for connections to other nodes. Empty lets the kernel choose.";
        socket_mark_id: u32 = "0", Int::unsigned(0, U32), Startup, Inert("sockets are not marked"), Free, "Firewall mark (`SO_MARK`) for sockets. 0 sets no mark.";
        unixsocketgroup: String = "", Text::ANY, Startup, Works, Free, "Name of the group that owns the Unix socket file. Empty keeps the default group.";
        mptcp: bool = "no", YesNo, Startup, Inert("Multipath TCP is not supported"), Free, "Use Multipath TCP for client connections.";
        rdma_port: u16 = "0", Int::new(0, 65535), Startup, NO_RDMA, Free, "Port for RDMA connections. 0 disables it.";
        rdma_bind: Vec<String> = "", Addresses, Startup, NO_RDMA, Free, "Addresses to listen on for RDMA connections.";
        rdma_rx_size: u64 = "1048576", Int::new(65536, 16_777_216), Startup, NO_RDMA, Free, "Size of the RDMA receive buffer in bytes.";
        rdma_completion_vector: i64 = "-1", Int::new(-1, 1024), Startup, NO_RDMA, Free, "RDMA completion vector. -1 picks one at random.";
        priority_subnets: String = "", Text::ANY, Live, NO_PRIORITY, Free, "Subnets whose clients are served with priority.";
        maxclients_reserved: u32 = "0", Int::unsigned(0, U32), Live, NO_PRIORITY, Free, "Number of connections reserved for clients in `priority-subnets`.";
        priority_preemptive_poll_interval_us: u64 = "2000", Int::new(0, I64), Live, NO_PRIORITY, Free, "Interval in microseconds between polls of priority clients.";
    }
    "Monitoring" {
        http_port: u16 = "0", Int::new(0, 65535), Startup, Works, Free, "HTTP port for the console, health checks and Prometheus metrics. 0 disables it.";
        http_bind: Vec<String> = "127.0.0.1", Addresses, Startup, Works, Free, "Addresses that `http-port` listens on, in the same syntax as `bind`.";
        http_tls: bool = "no", YesNo, Startup, Works, Free, "Serve `http-port` over HTTPS, with the certificate in `tls-cert-file`. Only the health checks stay available over plain HTTP.";
        http_metrics_password: Bytes = "", AnyBytes, Live, Works, Free, "Password with which the HTTP user `metrics` reads `/metrics`, and nothing else. Empty disables that user.";
        http_metrics_password_file: String = "", Text::ANY, Startup, Works, Free, "File that overrides `http-metrics-password`. Changes apply without a restart.";
        http_hosts: Vec<String> = "", HostNames, Live, Works, Free, "Host names accepted in HTTP requests, in addition to the node's addresses, `localhost` and its announced names. `*.example.com` matches any subdomain, and `*` any name.";
    }
    "General" {
        databases ~ "max-databases": usize = "16", Int::new(1, I32), Startup, Works, AtLeast, "Number of databases. Cluster mode uses `cluster-databases` instead.";
        threads | "io-threads": usize = "0", Int::new(0, 256).clamped(0, 128), Startup, Works, Free, "Number of worker threads that serve connections. 0 starts one per CPU.";
        command_threads | "shards": usize = "0", Int::new(0, 128), Startup, Works, Free, "Upper limit on the threads that execute commands in parallel under load; at most 64 are used. 0 means `threads`.";
        thread_busy_limit: u32 = "90", Int::new(0, 100), Live, Works, Free, "CPU utilization, in percent, at which a worker thread hands connections to the next thread, provided that a CPU has that much spare capacity. 0 distributes connections evenly, and always executes commands on `command-threads` threads (one if that is 0).";
        busy_poll_us: u64 = "100", Int::new(0, 100_000), Live, Works, Free, "Busy-poll instead of sleeping while a thread's only active client sends requests at most this many microseconds apart. Lowers latency but occupies a full CPU. 0 disables polling.";
        io_uring: IoUring = "auto", OneOf::ANY, Startup, Works, Free, "Use io_uring for client connections. `auto` uses it, if the kernel allows, for all but each thread's first two connections; `yes` uses it for all and refuses to start without it; `no` uses epoll.";
        hz: u32 = "10", Int::new(0, I32).clamped(1, 500), Live, Works, Free, "Number of times per second that periodic housekeeping runs.";
        dynamic_hz: bool = "yes", YesNo, Live, Inert("the housekeeping frequency is fixed by hz"), Free, "Raise `hz` as the number of clients grows.";
        dir ~ "checkpointdir": String = ".", Text::DIRECTORY, Protected, Works, Rehearsed, "Working directory, which holds the RDB file, the AOF and the cluster state.";
        pidfile: String = "", Text::ANY, Startup, Works, Free, "Path of the PID file. If empty, none is written, except that `daemonize` uses `/var/run/redis.pid`.";
        daemonize: bool = "no", YesNo, Startup, Works, Free, "Run in the background. The parent process exits once clients can connect. Ignored under a supervisor (see `supervised`).";
        supervised: Supervised = "no", OneOf::ANY, Startup, Works, Free, "Service manager to notify when the node is loading, ready and stopping. `auto` detects it from the environment.";
        shutdown_timeout: u64 = "10", Int::new(0, I32), Live, Works, Free, "Maximum seconds that shutdown waits for a switchover or for replicas to catch up. 0 does not wait.";
        shutdown_on_sigterm: ShutdownOptions = "default", ShutdownWords, Live, Works, Free, "SHUTDOWN modifiers to apply on SIGTERM. `default` behaves like a plain SHUTDOWN.";
        shutdown_on_sigint: ShutdownOptions = "default", ShutdownWords, Live, Works, Free, "SHUTDOWN modifiers to apply on SIGINT. `default` behaves like a plain SHUTDOWN.";
        busy_reply_threshold | "lua-time-limit": u64 = "5000", Int::new(0, I64), Live, Works, Limit, "Milliseconds that a script or function may run before other clients receive BUSY errors. With 0, they wait until it finishes.";
        always_show_logo: bool = "no", YesNo, Startup, Inert("there is no logo"), Free, "Print the logo at startup.";
        set_proc_title: bool = "yes", YesNo, Startup, TITLE, Free, "Show the server's state in the process title.";
        proc_title_template: String = "{title} {listen-addr} {server-mode}", Text::PROCESS_TITLE, Live, TITLE, Free, "Template for the process title.";
        locale_collate: String = "", Text::ANY, Live, Inert("strings are always sorted in byte order"), Free, "Locale for SORT ALPHA.";
        ignore_warnings: String = "", Text::ANY, Live, Inert("the startup checks that it suppresses are not performed"), Free, "Startup warnings to ignore instead of refusing to start.";
        availability_zone: String = "", Text::ANY, Live, Works, Free, "Availability zone of this node. Raft voters are distributed across zones, then across hosts, and clients can read from their own zone. Empty means unspecified.";
        redis_version: RedisVersion = "8.10.0", DottedVersion, Startup, Works, Equal, "Redis version reported by INFO, HELLO and scripts. Clients and tools choose features by it; the available commands do not change.";
        valkey_version: ValkeyVersion = "", OptionalVersion, Startup, Works, Includes, "Version that INFO reports as `valkey_version`, for clients and tools that look for Valkey. `no` omits the field. Empty means 9.1.0 under a program name such as `valkey-server`, and otherwise `no`.";
        extended_redis_compatibility: bool = "no", YesNo, Live, Inert("the node always identifies itself to clients as Redis"), Free, "Identify the server to clients as Redis.";
        import_mode: bool = "no", YesNo, Live, Inert("import mode is not implemented, so keys expire and are evicted as usual"), Free, "Suspend expiration and eviction while data is imported.";
        hash_seed: String = "", Text::ANY, Startup, Inert("the seed is chosen randomly at every start"), Free, "Fixed seed for hash tables. Empty uses a random seed.";
        lookahead: u32 = "16", Int::new(1, I32), Live, Inert("all buffered requests are parsed as one batch"), Free, "Number of pipelined commands to parse ahead of execution.";
        preload_file: String = "", Text::ANY, Startup, Refused("preloading is not supported (place dump.rdb or appendonlydir in dir instead)"), Free, "Data file to load at startup.";
        off_cpu_tracking: bool = "yes", YesNo, Live, Inert("the slow log does not record CPU time"), Free, "Track the time that slow commands spend off the CPU.";
    }
    "Logging" {
        loglevel ~ "log-level" ~ "logger-level": LogLevel = "notice", OneOf::ANY, Live, Works, Free, "Log verbosity. `nothing` disables logging.";
        log_format: LogFormat = "text", OneOf::ANY, Startup, Works, Free, "Log format: `text` lines, `logfmt` pairs, or one `json` object per line. `legacy` is an alias for `text`.";
        logfile ~ "file-logger": String = "", Text::ANY, Startup, Works, Free, "Path of the log file, which is recreated automatically after rotation. Empty logs to standard output.";
        log_timestamp_format: &'static str = "iso8601", Choice(&["legacy", "iso8601", "milliseconds"]), Live, Inert("timestamps always use RFC 3339"), Free, "Format of log timestamps.";
        syslog_enabled: bool = "no", YesNo, Startup, Works, Free, "Also send the log to syslog. Messages that syslog cannot take at once are dropped there, and their number is reported later.";
        syslog_socket: String = "", Text::ANY, Startup, Works, Free, "Path of the Unix datagram socket of the syslog daemon. Empty uses the system's, which is `/dev/log` on Linux.";
        syslog_ident: String = "almandine", Text::ANY, Startup, Works, Free, "Program name in syslog messages.";
        syslog_facility: &'static str = "local0", Choice(&["user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"]), Startup, Works, Free, "Syslog facility to log to.";
        crash_log_enabled: bool = "yes", YesNo, Live, Inert("a panic is always logged"), Free, "Report crashes in the log.";
        crash_memcheck_enabled: bool = "yes", YesNo, Live, Inert("memory is not tested after a crash"), Free, "Run a memory test after a crash.";
        hide_user_data_from_log: bool = "yes", YesNo, Live, Inert("log redaction is not configurable"), Free, "Redact keys and values in the log.";
    }
    "Security" {
        requirepass ~ "password": Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password of the default user. Empty means no password, unless `requirepass-sha256` is set.";
        requirepass_sha256: Bytes = "", Sha256Hex, Live, Works, Rehearsed, "SHA-256 of the default user's password in lowercase hex, which keeps the plaintext out of config files. Used only while `requirepass` is empty.";
        requirepass_accepted: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Additional password of the default user while `requirepass` is rotated. Ignored if that user has no password.";
        requirepass_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `requirepass`. Changes apply without a restart.";
        requirepass_accepted_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `requirepass-accepted`. It may be missing, or list the old and the new value. Changes apply without a restart.";
        enable_debug_command: Permission = "no", OneOf::ANY, Startup, Works, Free, "Allow the DEBUG command. `local` allows it only over loopback and Unix socket connections.";
        enable_protected_configs: Permission = "no", OneOf::ANY, Startup, Works, Free, "Allow CONFIG SET to change `dir` and `dbfilename`. `local` allows it only over loopback and Unix socket connections.";
        enable_module_command: &'static str = "no", Choice(&["no", "yes", "local"]), Startup, Inert("modules cannot be loaded"), Free, "Allow MODULE LOAD. `local` allows it only over loopback and Unix socket connections.";
        enable_debug_assert: bool = "no", YesNo, Startup, Inert("debug assertions are selected at build time"), Free, "Enable additional debug assertions.";
        aclfile ~ "acl-file": String = "", Text::ANY, Startup, Works, Rehearsed, "Path of the file of users and roles used by ACL LOAD and ACL SAVE. If empty, they are defined in the config file.";
        acllog_max_len: i64 = "128", Int::new(0, I64), Live, Works, Free, "Maximum number of entries in the ACL LOG.";
        acl_implicit_access: bool = "no", YesNo, Startup, Works, Equal, "Give all keys to a user that is defined without key rules, and all channels to one without channel rules, as Garnet does. `--auth ACL` sets it.";
        acl_token_only: bool = "no", YesNo, Startup, Works, Free, "Give every user the rules `resetpass` and `token`, so that no password works. `--auth AclWithAad` sets it.";
        acl_pubsub_default: &'static str = "resetchannels", Choice(&["allchannels", "resetchannels"]), Live, Works, Equal, "Pub/sub channels that a new ACL user may access: all (`allchannels`) or none (`resetchannels`).";
        sanitize_dump_payload: &'static str = "no", Choice(&["no", "yes", "clients"]), Live, Inert("payloads are always validated"), Free, "Fully validate RESTORE payloads.";
    }
    "Token login" {
        token_issuer: Vec<String> = "", Words::ANY, Startup, Works, Includes, "Issuers (`iss`) whose JSON Web Tokens may take the place of a password. They must share their signing keys. Empty disables token login.";
        token_audience: Vec<String> = "", Words::ANY, Startup, Works, Includes, "Audiences (`aud`), of which a token must have one.";
        token_user_claim: Vec<String> = "sub", Words::ANY, Startup, Works, Includes, "Claims, of which one must name the user for the ACL rule `token`.";
        token_required_claims: Vec<String> = "", Words::CLAIMS, Startup, Works, Equal, "Conditions of the form `claim=value` for every token. Of several values for one claim, any will do. `claim=` means that the claim is absent.";
        token_keys_file: String = "", Text::ANY, Startup, Works, Free, "File with the issuer's public keys, as a JWK set. Changes apply without a restart. If empty, the keys come from the discovery document.";
        token_discovery_url: String = "", Text::ANY, Startup, Works, Free, "HTTPS URL of the OpenID discovery document. If empty, it is the first issuer followed by `/.well-known/openid-configuration`.";
        token_ca_cert_file: String = "", Text::ANY, Startup, Works, Free, "PEM file of the CAs that are trusted for the discovery document and its keys. If empty, those of the operating system are.";
    }
    "Audit log" {
        audit_log: String = "", Text::ANY, Startup, Works, Enabled, "File to which audit records are appended, one JSON object per line. Empty writes no file.";
        audit_log_max_size: u64 = "268435456", Int::memory(), Startup, Works, Free, "Size in bytes at which `audit-log` is renamed to the same name with `.1`, replacing that file. 0 leaves rotation to another program.";
        audit_syslog: bool = "no", YesNo, Startup, Works, Free, "Send audit records to syslog, with `syslog-socket`, `syslog-ident` and `syslog-facility`.";
        audit_users: Vec<String> = "", Words::ANY, Startup, Works, Free, "Users whose data commands are recorded too.";
        audit_categories: Vec<String> = "", Words::CATEGORIES, Startup, Works, Free, "ACL categories, such as `write`, whose commands are recorded for every user.";
    }
    "Memory" {
        maxmemory ~ "memory": u64 = "0", Int::memory(), Live, Works, Rehearsed, "Memory limit in bytes, above which `maxmemory-policy` applies. 0 means no limit.";
        maxmemory_policy: Policy = "noeviction", OneOf::ANY, Live, Works, Equal, "Eviction policy when `maxmemory` is reached. `volatile-*` policies evict only keys with a TTL; `noeviction` rejects writes that need memory.";
        database_maxmemory: ByDatabase<u64> = "", PerDatabase(Int::memory()), Live, Works, Equal, "Memory limits of single databases, such as `2 100mb 3 1gb`. A database at its limit evicts its own keys or rejects writes, as its policy says.";
        database_maxmemory_policy: ByDatabase<Policy> = "", PerDatabase(OneOf::ANY), Live, Works, Equal, "Eviction policies of single databases, such as `1 noeviction 2 allkeys-lru`. The other databases follow `maxmemory-policy`.";
        value_compression: Compression = "no", OneOf::ANY, Live, Works, Rehearsed, "Compress idle strings, small hashes and JSON documents in memory, with a dictionary that the node trains on its data. `always` is for tests: it compresses every value after each command, even if that saves nothing.";
        tier_dir: String = "", Text::ANY, Startup, Works, Rehearsed, "Directory on a local SSD to which the coldest values move above `maxmemory`. A relative path starts at `dir`. If empty, all values stay in memory.";
        tier_size: u64 = "0", Int::memory(), Startup, Works, Rehearsed, "Maximum size in bytes of the file in `tier-dir`, of which values can fill two thirds. At least 64mb; 0 means half of the space that is free at startup or taken by the node's data files.";
        tier_spill_all: bool = "no", YesNo, Live, Works, Free, "For tests: after each command, write every value that can move to the tier, whatever its size.";
        search_timeout: u64 = "10000", Int::new(0, 86_400_000), Live, Works, Limit, "Milliseconds after which a search query without TIMEOUT fails. 0 means no limit.";
        search_default_dialect: u8 = "1", Int::new(1, 4), Live, Works, Equal, "Dialect of search queries without DIALECT.";
        search_on_timeout: String = "fail", Text::ANY, Live, Inert("a query that times out always fails"), Free, "Whether a search query that times out fails or returns a partial result.";
        search_min_prefix: i64 = "1", Int::new(-1, i64::MAX), Live, SEARCH_LIMIT, Free, "Shortest prefix in a search query.";
        search_max_prefix_expansions: i64 = "200000", Int::new(-1, i64::MAX), Live, SEARCH_LIMIT, Free, "Limit on the terms that the patterns of a search query match.";
        search_max_search_results: i64 = "1000000", Int::new(-1, i64::MAX), Live, Works, Equal, "Limit on each number of FT.SEARCH's LIMIT. -1 means none.";
        search_max_aggregate_results: i64 = "2147483648", Int::new(-1, i64::MAX), Live, SEARCH_LIMIT, Free, "Limit on the results of FT.AGGREGATE.";
        search_query_memory: u64 = "536870912", Int::memory(), Live, Works, AtLeast, "Limit on the results that running search queries and open cursors hold together, in addition to `maxmemory`. Above 32mb, at most a quarter of `maxmemory` is used.";
        maxmemory_samples: usize = "5", Int::new(1, 64), Live, Works, Free, "Number of keys sampled per eviction. Higher values are more accurate but use more CPU.";
        maxmemory_clients: MemoryOrPercent = "0", MemoryShare, Live, Works, Equal, "Limit on the total memory of client connections, in bytes or as a percentage of `maxmemory`. The largest clients are disconnected first. 0 means no limit.";
        maxmemory_eviction_tenacity: u32 = "10", Int::new(0, 100), Live, Inert("eviction paces itself to match incoming writes"), Free, "Effort spent on each eviction cycle, from 0 to 100.";
        maxmemory_scripts: MemoryOrPercent = "0", MemoryShare, Live, Inert("the EVAL cache is limited to 500 scripts instead"), Free, "Memory limit for cached EVAL scripts, in bytes or as a percentage of `maxmemory`. 0 means no limit.";
        lfu_log_factor: u32 = "10", Int::new(0, I32), Live, Works, Free, "Logarithmic factor of the LFU access counter. Higher values need more accesses to increment it.";
        lfu_decay_time: u32 = "1", Int::new(0, I32), Live, Works, Free, "Idle minutes per decrement of a key's LFU counter. 0 disables decay.";
        active_expire_effort: u32 = "1", Int::new(1, 10), Live, Inert("active expiry paces itself"), Free, "Effort spent on active expiration, from 1 to 10.";
        lazyfree_lazy_eviction: bool = "yes", YesNo, Live, Works, Free, "Free large evicted collections on a background thread.";
        lazyfree_lazy_expire: bool = "yes", YesNo, Live, Works, Free, "Free large expired collections on a background thread.";
        lazyfree_lazy_server_del: bool = "yes", YesNo, Live, Works, Free, "Free large collections that a command overwrites or deletes in passing on a background thread.";
        lazyfree_lazy_user_del: bool = "yes", YesNo, Live, Works, Free, "Make DEL free large collections on a background thread.";
        lazyfree_lazy_user_flush: bool = "yes", YesNo, Live, Works, Free, "Make FLUSHALL and FLUSHDB default to ASYNC.";
        activerehashing: bool = "yes", YesNo, Live, Inert("hash tables grow one bucket at a time"), Free, "Rehash tables incrementally while the server is idle.";
        activedefrag: bool = "yes", YesNo, Live, Works, Free, "Compact memory in the background, so that the resident size follows the data.";
        active_defrag_ignore_bytes: u64 = "104857600", Int::memory_from(1), Live, ALLOCATOR, Free, "Minimum fragmentation, in bytes, at which active defragmentation starts.";
        active_defrag_threshold_lower: u32 = "10", Int::new(0, 1000), Live, ALLOCATOR, Free, "Minimum fragmentation, in percent, at which active defragmentation starts.";
        active_defrag_threshold_upper: u32 = "100", Int::new(0, 1000), Live, ALLOCATOR, Free, "Fragmentation, in percent, at which active defragmentation uses maximum effort.";
        active_defrag_cycle_min: u32 = "1", Int::new(1, 99), Live, ALLOCATOR, Free, "Minimum percentage of CPU time for active defragmentation.";
        active_defrag_cycle_max: u32 = "25", Int::new(1, 99), Live, ALLOCATOR, Free, "Maximum percentage of CPU time for active defragmentation.";
        active_defrag_cycle_us: u32 = "500", Int::new(0, 100_000), Live, ALLOCATOR, Free, "Duration of one active defragmentation cycle in microseconds.";
        active_defrag_max_scan_fields: u64 = "1000", Int::new(1, I64), Live, ALLOCATOR, Free, "Maximum number of collection elements defragmented in one step.";
        jemalloc_bg_thread: bool = "yes", YesNo, Live, ALLOCATOR, Free, "Let jemalloc release memory on a background thread. Almandine uses mimalloc.";
        disable_thp: bool = "yes", YesNo, Startup, Works, Free, "Disable transparent huge pages for this process, which avoids latency spikes on page faults.";
        oom_score_adj: &'static str = "no", Choice(&["no", "yes", "relative", "absolute"]), Live, Inert("the OOM score is never changed; set it in the service manager"), Free, "Adjust the process's OOM killer score according to `oom-score-adj-values`.";
        oom_score_adj_values: [i32; 3] = "0 200 800", OomScores, Live, Inert("the OOM score is never changed; set it in the service manager"), Free, "OOM score adjustments for a primary, a replica and a background child, each from -2000 to 2000.";
        tracking_table_max_keys: u64 = "1000000", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of keys tracked for client-side caching. Excess keys are invalidated. 0 means no limit.";
        prefetch_batch_max_size: u32 = "16", Int::new(0, 128), Live, Inert("prefetching is automatic"), Free, "Maximum number of commands whose keys are prefetched together. 0 disables prefetching.";
        key_memory_histograms: bool = "no", YesNo, Live, Inert("key memory histograms are not implemented"), Free, "Collect histograms of memory usage per key.";
        hotkeys_top_k: u32 = "0", Int::new(0, 1000), Live, NO_HOTKEYS, Free, "Number of hot keys to track. 0 disables tracking.";
        hotkeys_sampling_percentage: u32 = "1", Int::new(1, 100), Live, NO_HOTKEYS, Free, "Percentage of requests sampled for hot key tracking.";
        hotkeys_window_seconds: u32 = "1", Int::new(1, 300), Live, NO_HOTKEYS, Free, "Length of the hot key tracking window in seconds.";
    }
    "Time series" {
        ts_retention_policy: u64 = "0", Int::new(0, I64), Live, Works, Equal, "Default retention period of a new time series, in milliseconds. 0 keeps all samples.";
        ts_duplicate_policy: DuplicatePolicy = "block", OneOf::ANY, Live, Works, Equal, "Handling of a second sample for the same time, in a series that has no policy.";
        ts_chunk_size_bytes: u32 = "4096", Int::new(48, 1 << 20), Live, Works, Free, "Default chunk size of a new time series, rounded up to a multiple of 8. No chunk grows beyond 4096 bytes.";
        ts_ignore_max_time_diff: u64 = "0", Int::new(0, I64), Live, Works, Equal, "Default time difference of IGNORE for a new time series, in milliseconds.";
        ts_ignore_max_val_diff: f64 = "0", Difference, Live, Works, Equal, "Default value difference of IGNORE for a new time series.";
        ts_compaction_policy: CompactionPolicy = "", Rules, Live, Works, Equal, "Rules that a time series gets when TS.ADD, TS.INCRBY or TS.DECRBY creates it, such as `avg:1M:7d;max:1h:0`.";
        ts_encoding: &'static str = "compressed", Choice(&["compressed", "uncompressed"]), Live, Inert("samples in memory are always compressed"), Free, "Default encoding of a new time series.";
        ts_num_threads: u16 = "3", Int::new(1, 16), Startup, Inert("label queries run on the command thread"), Free, "Number of threads for label queries in a cluster.";
    }
    "Filters" {
        bf_error_rate: f64 = "0.01", Probability, Live, Works, Equal, "Default false positive rate of a new Bloom filter. Rates above 0.25 count as 0.25.";
        bf_initial_size: u64 = "100", Int::new(1, 1 << 30), Live, Works, Equal, "Default capacity of a new Bloom filter, in items.";
        bf_expansion_factor: u16 = "2", Int::new(0, 32_768), Live, Works, Equal, "Default capacity of each layer of a new Bloom filter, relative to the previous layer. 0 disables growth.";
        cf_initial_size: u64 = "1024", Int::new(2, 1 << 30), Live, Works, Equal, "Default capacity of a new cuckoo filter, in items. A filter has at least two buckets.";
        cf_bucket_size: u16 = "2", Int::new(1, 255), Live, Works, Equal, "Default number of items per bucket of a new cuckoo filter.";
        cf_max_iterations: u16 = "20", Int::new(1, 65_535), Live, Works, Equal, "Default number of items that an insertion may move before a new cuckoo filter grows.";
        cf_expansion_factor: u16 = "1", Int::new(0, 32_768), Live, Works, Equal, "Default capacity of each layer of a new cuckoo filter, relative to the previous layer. 0 disables growth.";
        cf_max_expansions: usize = "32", Int::new(1, 65_536), Live, Works, AtLeast, "Number of layers at which a cuckoo filter refuses new items.";
    }
    "Encodings" {
        list_max_listpack_size | "list-max-ziplist-size": i32 = "-2", Int::new(i32::MIN as i64, I32), Live, Works, Free, "Maximum size of each listpack in a list. A positive value counts elements; -1, -2, -3, -4 and -5 mean 4, 8, 16, 32 and 64 KiB.";
        list_compress_depth: u32 = "0", Int::new(0, I32), Live, Inert("lists are not compressed"), Free, "Number of nodes left uncompressed at each end of a list. 0 disables compression.";
        hash_max_listpack_entries | "hash-max-ziplist-entries": usize = "512", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of fields in a listpack-encoded hash.";
        hash_max_listpack_value | "hash-max-ziplist-value": usize = "64", Int::memory(), Live, Works, Free, "Maximum size in bytes of a field or value in a listpack-encoded hash.";
        set_max_intset_entries: usize = "512", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of members in an intset-encoded set.";
        set_max_listpack_entries: usize = "128", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of members in a listpack-encoded set.";
        set_max_listpack_value: usize = "64", Int::unsigned(0, I64), Live, Works, Free, "Maximum size in bytes of a member of a listpack-encoded set.";
        zset_max_listpack_entries | "zset-max-ziplist-entries": usize = "128", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of members in a listpack-encoded sorted set.";
        zset_max_listpack_value | "zset-max-ziplist-value": usize = "64", Int::memory(), Live, Works, Free, "Maximum size in bytes of a member of a listpack-encoded sorted set.";
        hll_sparse_max_bytes: usize = "3000", Int::memory(), Live, Works, Free, "Size in bytes above which a sparse HyperLogLog is converted to the dense encoding.";
        stream_node_max_bytes: usize = "4096", Int::memory(), Live, Works, Free, "Maximum size in bytes of one stream node. 0 uses the built-in maximum.";
        stream_node_max_entries: usize = "100", Int::unsigned(0, I64), Live, Works, Free, "Maximum number of entries in one stream node. 0 means no limit.";
        vset_force_single_threaded_execution: bool = "no", YesNo, Live, Inert("vector set commands never use background threads"), Free, "Run vector set commands without background threads.";
        stream_idmp_duration: u64 = "100", Int::new(1, 86_400), Live, Works, AtLeast, "Seconds for which a stream remembers idempotent IDs to deduplicate XADD. XCFGSET overrides it per stream.";
        stream_idmp_maxsize: usize = "100", Int::unsigned(1, I32), Live, Works, AtLeast, "Maximum number of idempotent IDs that a stream remembers per producer. XCFGSET overrides it per stream.";
        stream_stats: bool = "no", YesNo, Live, Inert("INFO has no stream statistics"), Free, "Report stream statistics in INFO.";
        array_slice_size: u32 = "4096", Int::new(256, 65_536), Live, NO_ARRAYS, Free, "Number of elements per array slice.";
        array_sparse_kmin: u32 = "5", Int::new(0, 256), Live, NO_ARRAYS, Free, "Number of elements below which an array slice becomes sparse.";
        array_sparse_kmax: u32 = "10", Int::new(0, 256), Live, NO_ARRAYS, Free, "Number of elements above which an array slice becomes dense.";
        bitmap_default_roaring: bool = "no", YesNo, Live, Inert("bitmaps are always stored as strings"), Free, "Store new bitmaps in the compressed Roaring format.";
        hash_min_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, Free, "Minimum number of fields for a hash to share its field names through a template.";
        hash_max_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, Free, "Maximum number of fields for a hash to share its field names through a template.";
        hash_rdb_load_min_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, Free, "Minimum number of fields for a hash loaded from an RDB file to use a template.";
        hash_rdb_load_max_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, Free, "Maximum number of fields for a hash loaded from an RDB file to use a template.";
        hash_rdb_load_template_disassembly_threshold: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, Free, "Minimum number of hashes that must share a template for it to be kept after loading an RDB file.";
    }
    "Keyspace events, slow log and latency" {
        notify_keyspace_events: Class = "", EventClasses, Live, Works, Equal, "Classes of keyspace events to publish, using the same letters as Redis (for example `KEA`). Empty disables notifications.";
        slowlog_log_slower_than | "commandlog-execution-slower-than": i64 = "10000", Int::new(-1, I64), Live, Works, Free, "Execution time in microseconds at which a command enters the slow log. 0 logs every command; -1 disables the log.";
        slowlog_max_len | "commandlog-slow-execution-max-len": u64 = "128", Int::new(0, I64), Live, Works, Free, "Maximum number of entries in the slow log.";
        slowlog_entry_max_argc: u32 = "32", Int::new(2, I32), Live, Works, Free, "Maximum number of arguments stored per slow log entry.";
        slowlog_entry_max_string_len: u64 = "128", Int::new(1, I64), Live, Works, Free, "Maximum bytes stored per argument in a slow log entry.";
        commandlog_request_larger_than: i64 = "1048576", Int::new(-1, I64), Live, Works, Free, "Request size in bytes at which a command enters the large-request COMMANDLOG. -1 disables that log.";
        commandlog_large_request_max_len: u64 = "128", Int::new(0, I64), Live, Works, Free, "Maximum number of entries in the large-request COMMANDLOG.";
        commandlog_reply_larger_than: i64 = "1048576", Int::new(-1, I64), Live, Works, Free, "Reply size in bytes at which a command enters the large-reply COMMANDLOG. -1 disables that log.";
        commandlog_large_reply_max_len: u64 = "128", Int::new(0, I64), Live, Works, Free, "Maximum number of entries in the large-reply COMMANDLOG.";
        latency_monitor_threshold: u64 = "0", Int::new(0, I64), Live, Works, Free, "Minimum duration in milliseconds of the events that the LATENCY monitor records. 0 disables the monitor.";
        latency_tracking: bool = "yes", YesNo, Live, Works, Free, "Collect per-command latency histograms.";
        latency_tracking_info_percentiles: Vec<f64> = "50 99 99.9", Percentiles, Live, Works, Free, "Latency percentiles reported by INFO latencystats.";
    }
    "Snapshots" {
        save: Vec<SavePoint> = "3600 1 300 100 60 10000", SavePoints, Live, Works, Enabled, "Save points, as `seconds changes` pairs: write an RDB snapshot after that many seconds if at least that many changes occurred, and on shutdown. Empty disables automatic snapshots.";
        dbfilename: String = "dump.rdb", FileName { what: "dbfilename", noun: "filename", is_required: false }, Protected, Works, Free, "Name of the RDB snapshot file in `dir`.";
        rdbcompression: bool = "yes", YesNoOr(&["lzf", "lz4", "zstd"]), Live, Works, Free, "Compress strings with LZF in RDB files and DUMP payloads. The name of any algorithm means `yes`.";
        rdbchecksum: bool = "yes", YesNo, Startup, Works, Free, "Write a CRC64 checksum to RDB files and verify it when loading.";
        rdb_save_incremental_fsync: bool = "yes", YesNo, Live, Works, Free, "Fsync incrementally while writing an RDB file, instead of only at the end.";
        rdb_del_sync_files: bool = "no", YesNo, Live, Inert("temporary replication files are always removed"), Free, "Delete RDB files that were created only for replication.";
        rdb_family: &'static str = "redis", Choice(&["redis", "valkey"]), Live, Works, Equal, "Encoding of hash field TTLs in RDB files and DUMP payloads: `redis` is readable by Redis 7.4 and later, `valkey` by Valkey 9 and later.";
        rdb_version_check: &'static str = "strict", Choice(&["strict", "relaxed"]), Live, Works, Free, "Handling of RDB files with an unknown, newer version: `strict` rejects them; `relaxed` loads them unless they contain unknown data.";
        stop_writes_on_bgsave_error: bool = "yes", YesNo, Live, Works, Free, "Reject writes if the last background save failed.";
        forkless_infrastructure_enabled: bool = "no", YesNo, Startup, NO_FORK, Free, "Enable support for snapshots without a forked child process.";
        forkless_policy: &'static str = "require-fork", Choice(&["require-fork", "prefer-forkless"]), Live, NO_FORK, Free, "Whether background saves fork a child process.";
        backupdirname: String = "backupdir", FileName { what: "backupdirname", noun: "dirname", is_required: true }, Startup, Works, Free, "Name of the directory in `dir` that BACKUP writes to.";
        backup_sealed_ttl: u64 = "0", Int::new(0, I64), Live, Works, Free, "Seconds for which a sealed BACKUP is kept. 0 keeps it indefinitely.";
    }
    "Append-only file" {
        appendonly ~ "aof": bool = "no", YesNo, Live, Works, Enabled, "Log every write to the append-only file (AOF).";
        appendfilename: String = "appendonly.aof", FileName { what: "appendfilename", noun: "filename", is_required: true }, Startup, Works, Free, "Prefix of the AOF file names.";
        appenddirname: String = "appendonlydir", FileName { what: "appenddirname", noun: "dirname", is_required: true }, Startup, Works, Free, "Name of the directory in `dir` that holds the AOF files.";
        appendfsync: Fsync = "everysec", OneOf::ANY, Live, Works, Ranked(&["no", "everysec", "always"]), "How often the AOF is fsynced: `always` before replying to a write, `everysec` once per second, `no` when the kernel decides.";
        no_appendfsync_on_rewrite: bool = "no", YesNo, Live, Works, Free, "Skip the `everysec` AOF fsync while a snapshot or AOF rewrite is running.";
        auto_aof_rewrite_percentage: u32 = "100", Int::new(0, I32), Live, Works, Free, "Growth of the AOF since its last rewrite, in percent, that triggers a rewrite. 0 disables automatic rewrites.";
        auto_aof_rewrite_min_size: u64 = "67108864", Int::memory_from(0), Live, Works, Free, "Minimum AOF size in bytes for an automatic rewrite.";
        aof_load_truncated: bool = "yes", YesNo, Live, Works, Free, "If the AOF ends with an incomplete command, truncate it and continue loading instead of refusing to start.";
        aof_use_rdb_preamble: bool = "yes", YesNo, Live, Works, Free, "Write the AOF base file in RDB format instead of as commands.";
        aof_timestamp_enabled: bool = "no", YesNo, Live, Inert("timestamps are not written to the AOF"), Free, "Write timestamp annotations to the AOF.";
        aof_rewrite_incremental_fsync: bool = "yes", YesNo, Live, Works, Free, "Fsync incrementally during an AOF rewrite, instead of only at the end.";
        aof_load_corrupt_tail_max_size: u64 = "0", Int::memory(), Live, Works, Free, "If the last AOF file is corrupt at most this many bytes before its end, move the rest to a separate file and start without those writes. With 0 the node refuses to start.";
        aof_disable_auto_gc: bool = "no", YesNo, Live, Inert("obsolete AOF files are always removed"), Free, "Keep obsolete AOF files after a rewrite.";
    }
    "Replication" {
        replicaof | "slaveof": Option<(String, u16)> = "", HostPort, Startup, Works, Free, "Host and port of the primary to replicate from. Empty or `no one` starts as a primary. Not allowed in a cluster or replication group.";
        masterauth | "primaryauth": Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password with which a replica authenticates to its primary. Empty sends no password.";
        masterauth_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `masterauth`. Changes apply without a restart.";
        masteruser | "primaryuser": Bytes = "", AnyBytes, Live, Works, Rehearsed, "ACL user that a replica authenticates as, with `masterauth`. Empty means the default user.";
        replica_serve_stale_data | "slave-serve-stale-data": bool = "yes", YesNo, Live, Works, Free, "Let a replica serve possibly stale data while its link to the primary is down.";
        replica_read_only | "slave-read-only": bool = "yes", YesNo, Live, Works, Free, "Reject client writes on a replica.";
        replica_priority | "slave-priority": u32 = "100", Int::new(0, I32), Live, Works, Rehearsed, "Promotion priority of this replica; lower is preferred. In a failover it only breaks ties between equally up-to-date replicas. 0 prevents automatic promotion.";
        replica_announced: bool = "yes", YesNo, Live, Works, Free, "Include this replica in the lists that Sentinel clients see.";
        replica_announce_ip | "slave-announce-ip": String = "", Text::ANY, Live, Works, Free, "Address that this replica reports to its primary. Empty uses the connection's source address.";
        replica_announce_port | "slave-announce-port": u16 = "0", Int::new(0, 65535), Live, Works, Free, "Port that this replica reports to its primary. 0 uses the listening port.";
        replica_ignore_maxmemory | "slave-ignore-maxmemory": bool = "yes", YesNo, Live, Works, Rehearsed, "Do not evict keys on a replica; it applies the primary's evictions instead.";
        replica_ignore_disk_write_errors: bool = "no", YesNo, Live, Inert("a replica with a full disk waits for free space"), Free, "Keep applying replicated writes when a replica cannot write to disk.";
        replica_lazy_flush | "slave-lazy-flush": bool = "yes", YesNo, Live, Inert("the old dataset is always freed in the background"), Free, "Free a replica's old dataset in the background during a full resync.";
        replica_full_sync_buffer_limit: u64 = "0", Int::memory(), Live, Inert("the primary buffers the replication stream during a full resync"), Free, "Maximum bytes of the replication stream that a replica buffers during a full resync. 0 uses the replica output buffer limit.";
        repl_backlog_size: u64 = "10485760", Int::memory_from(1), Live, Works, Free, "Size in bytes of the replication backlog, which lets reconnecting replicas do a partial resync.";
        repl_backlog_ttl: u64 = "3600", Int::new(0, I64), Live, Works, Free, "Seconds without any replica after which the replication backlog is freed. 0 keeps it indefinitely.";
        repl_spill_limit: u64 = "17179869184", Int::memory_from(0), Live, Works, Free, "Maximum disk space in bytes for buffering one replica's full resync, or one backup that delays no other work. Applies separately to the unsent snapshot and, without an AOF, to the writes that follow it. 0 disables spilling to disk.";
        replica_auto_heal: bool = "yes", YesNo, Live, Works, Free, "Quarantine and resync the data of a member whose key counts differ from its primary's. With no, the replica waits for an operator and cannot be promoted meanwhile.";
        repl_timeout: u32 = "60", Int::new(1, I32), Live, Works, Free, "Seconds without traffic after which a replication link is closed.";
        repl_ping_replica_period | "repl-ping-slave-period": u32 = "10", Int::new(1, I32), Live, Works, Free, "Interval in seconds at which a primary pings its replicas.";
        repl_disable_tcp_nodelay: bool = "no", YesNo, Live, Inert("the replication stream is already sent in batches"), Free, "Disable `TCP_NODELAY` on replication links, trading latency for fewer packets.";
        repl_diskless_sync: bool = "yes", YesNo, Live, Inert("snapshots are always streamed to replicas"), Free, "Stream the snapshot for a full resync without writing an RDB file first.";
        repl_diskless_sync_delay: u32 = "5", Int::new(0, I32), Live, Inert("a full resync never waits for more replicas"), Free, "Seconds to wait for more replicas before starting a diskless full resync.";
        repl_diskless_sync_max_replicas: u32 = "0", Int::new(0, I32), Live, Inert("a full resync never waits for more replicas"), Free, "Number of waiting replicas that starts a diskless full resync early. 0 always waits for the full delay.";
        repl_diskless_load: DisklessLoad = "disabled", OneOf::ANY, Live, Works, Free, "How a replica loads a full resync. `disabled` and `on-empty-db` save and verify the snapshot before replacing existing data, and load directly if there is none. `swapdb` loads directly while keeping the old data in memory. `flush-before-load` and `flushdb` discard the old data, then load directly. They act like `disabled` on a standby's primary, and on a replica that has a complete copy of a durable shard.";
        repl_mptcp: bool = "no", YesNo, Startup, Inert("Multipath TCP is not supported"), Free, "Use Multipath TCP for replication links.";
        dual_channel_replication_enabled: bool = "no", YesNo, Live, Inert("the snapshot and the replication stream share one connection"), Free, "Send the snapshot for a full resync over a separate connection.";
        min_replicas_to_write | "min-slaves-to-write": u32 = "0", Int::new(0, I32), Live, Works, Rehearsed, "Reject writes unless at least this many replicas are within `min-replicas-max-lag`. 0 disables the check.";
        min_replicas_max_lag | "min-slaves-max-lag": u32 = "10", Int::new(0, I32), Live, Works, Rehearsed, "Maximum lag in seconds for a replica to count towards `min-replicas-to-write`. 0 disables the check.";
        propagation_error_behavior: &'static str = "ignore", Choice(&["ignore", "panic", "panic-on-replicas"]), Live, Inert("a replicated command that fails always closes the replication link"), Free, "Action to take when a command from the primary or the AOF fails.";
        repl_compression: &'static str = "no", Choice(&["no", "yes", "lz4", "zstd"]), Live, Inert("only the link to a standby site is compressed"), Free, "Compression algorithm for the replication stream.";
        repl_throttling_enabled: bool = "no", YesNo, Live, Inert("write throttling for lagging replicas is not configurable"), Free, "Throttle writes while replicas lag.";
        standby_user: String = "", Text::ANY, Live, Works, Rehearsed, "ACL user that this node authenticates as at the other site. Empty means the default user.";
        standby_password: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password with which this node authenticates at the other site. Empty sends no password.";
        standby_password_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `standby-password`. Changes apply without a restart.";
        standby_sentinel_user: String = "", Text::ANY, Live, Works, Rehearsed, "ACL user that a standby authenticates as at the Sentinels of its source.";
        standby_sentinel_password: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password of the Sentinels through which a standby finds its source.";
        standby_tls: bool = "no", YesNo, Live, Works, Rehearsed, "Connect to the TLS ports of the other site.";
        standby_tls_ca_cert_file: String = "", Text::ANY, Live, Works, Rehearsed, "CAs that sign the certificates of the other site. Empty trusts those of the operating system, and checks the host name.";
        standby_tls_cert_file: String = "", Text::ANY, Live, Works, Rehearsed, "Client certificate that this node presents to the other site. Empty presents none.";
        standby_tls_key_file: String = "", Text::ANY, Live, Works, Rehearsed, "Private key of `standby-tls-cert-file`.";
    }
    "Cluster" {
        replication_group: String = "", GroupName, Startup, Works, Free, "Name of the replication group to join: one primary and its replicas with automatic failover, which clients use like a standalone server. Given without a value, the name is `mymaster`. Empty means no group.";
        cluster_enabled ~ "cluster": bool = "no", YesNo, Startup, Works, Free, "Run in cluster mode, with keys partitioned across nodes by hash slot.";
        cluster_config_file: String = "nodes.conf", Text::FILE_PATH, Startup, Works, Free, "Path of the human-readable copy of the cluster state, absolute or relative to `dir`. The authoritative state is in a `.db` directory next to it. If that directory is missing, an existing Redis or Valkey file with this name is imported. If the server is called `redis-server` or `valkey-server`, removing the file resets the node.";
        cluster_port | "bus-port": u16 = "0", Int::new(0, 65535), Startup, Works, Free, "Port of the cluster bus, used between nodes. 0 uses the client port + 10000.";
        cluster_secret: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Shared secret that authenticates nodes on the cluster bus. If unset, protected mode rejects nodes on other hosts. If explicitly set to empty, any host that can reach the bus can join.";
        cluster_secret_accepted: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Additional secret accepted from other nodes while `cluster-secret` is rotated. `*` accepts nodes without a secret; empty accepts only `cluster-secret`.";
        cluster_secret_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `cluster-secret`. Changes apply without a restart.";
        cluster_secret_accepted_file: String = "", Text::ANY, Startup, Works, Rehearsed, "File that overrides `cluster-secret-accepted`. It may be missing, or list the old and the new value. Changes apply without a restart.";
        cluster_seeds: Vec<String> = "", Seeds, Live, Works, Free, "Addresses (`host:port` or `host:port@bus-port`) that a new node contacts to join, and that members use to find unreachable peers. Names are resolved on every attempt. A new replication group has no primary until all of the seeds have joined.";
        cluster_primaries: u16 = "0", Int::new(0, 1000), Startup, Works, Free, "Number of primaries in an automatically bootstrapped cluster. Slots are assigned once they and their replicas have joined through `cluster-seeds`. 0 leaves setup to CLUSTER commands. Has no effect on slots once any has been assigned.";
        cluster_replicas: u16 = "1", Int::new(0, 100), Startup, Works, Free, "Number of replicas per primary in a cluster bootstrapped with `cluster-primaries`.";
        clean_cluster_config: bool = "no", YesNo, Startup, Works, Free, "At startup, move the existing cluster state to a backup location and start with a new node ID.";
        witness: bool = "no", YesNo, Startup, Works, Free, "Run as a witness: a Raft voter that stores no keys and is hidden from clients.";
        cluster_databases: usize = "1", Int::new(1, I32).clamped(1, 4096), Startup, Works, Free, "Number of databases in cluster mode. The highest value that a primary has had applies to the whole cluster. Above 1, it rules out a rollback to a release before 0.8.9.";
        cluster_node_timeout: NodeTimeout = "auto", MillisOrAuto, Live, Works, Free, "Milliseconds without heartbeats after which a node is suspected of failure. `auto` adapts between 400 and 2000, and CONFIG GET reports it as 2000.";
        cluster_stall_timeout: u64 = "7000", Int::new(0, I32), Live, Works, Free, "Milliseconds after which a primary that is running but cannot serve requests is failed over. Never shorter than `cluster-node-timeout`. 0 disables stall detection.";
        cluster_dead_member_timeout: u64 = "300000", Int::new(0, I64), Live, Works, Free, "Milliseconds after which an unreachable member is removed, provided that its shard has enough nodes without it. 0 disables the timeout.";
        failover_disconnect_clients: bool = "yes", YesNo, Live, Works, Free, "Disconnect normal clients from a replica when it is promoted, so that they refresh cached roles. In cluster mode, only StackExchange.Redis clients are disconnected.";
        cluster_ping_interval: u64 = "1000", Int::new(0, I64), Live, CLUSTER, Free, "Interval in milliseconds between cluster bus pings.";
        quarantine_max_bytes: u64 = "1073741824", Int::memory_from(0), Live, Works, Free, "Size limit in bytes for `quarantine/`, which preserves data that a resync would discard. Applies separately to command files and snapshots. The oldest files are removed first, but the newest of each kind is kept. 0 disables quarantine snapshots.";
        two_node_policy: &'static str = "primary-survives", Choice(&["primary-survives", "consistent"]), Live, Works, Free, "Behavior of a primary that restarts while the only other Raft voter is unreachable: `primary-survives` resumes serving its data; `consistent` waits for the other node.";
        ack_mode: &'static str = "async", Choice(&["async", "durable"]), Live, Works, Ranked(&["async", "durable"]), "When a primary acknowledges a write: `async` after applying it locally, `durable` once every in-sync replica also has it. Set it on every node. Switching from `durable` to `async` requires CONFIG SET on the primary.";
        min_insync: u32 = "1", Int::new(1, I32), Live, Works, Rehearsed, "With `ack-mode durable`, the minimum number of in-sync nodes, including the primary, required to accept writes.";
        isr_timeout: u64 = "1000", Int::new(50, I64), Live, Works, Free, "With `ack-mode durable`, the milliseconds that a replica may lag before it is removed from the in-sync set. Between regions, four round trips are added.";
        ack_timeout: u64 = "5000", Int::new(1, I64), Live, Works, AtLeast, "With `ack-mode durable`, the milliseconds to wait for replicas to confirm a write before replying with an UNCERTAIN error.";
        cluster_require_full_coverage: bool = "no", YesNo, Live, Works, Free, "Reject requests for all keys while any hash slot is not served.";
        cluster_migration_barrier: u32 = "1", Int::new(0, I32), Live, Works, Free, "Minimum number of healthy replicas that a shard must retain when one migrates to a primary without replicas.";
        cluster_allow_replica_migration: bool = "yes", YesNo, Live, Works, Free, "Let replicas migrate to primaries that have lost theirs (the Raft leader's setting applies), and make a shard that loses its last slot replicate from that slot's new owner.";
        cluster_replica_validity_factor | "cluster-slave-validity-factor": u32 = "10", Int::new(0, I32), Live, Works, Free, "Multiple of `cluster-node-timeout` by which a replica may be behind its primary and still be promoted automatically in async mode. 0 disables the check. The primary and the Raft leader both apply their value, so set it on every node, including witnesses.";
        cluster_return_timeout: u64 = "60000", Int::new(0, I64), Live, Works, Free, "Milliseconds for which a shard waits for a member that may have more data than those present, before it serves without that data. The time does not run while that member loads its files. 0 waits forever. Set it on every node, including witnesses.";
        region: String = "", Text::REGION, Live, Works, Free, "Region of this node. Raft voters and the copies of each shard are distributed across regions first, and timeouts follow the round trips between them. Empty means unspecified. It rules out a rollback to a release without regions.";
        cluster_home_region: String = "", Text::REGION, Live, Works, Free, "Region in which the primaries belong. Changing it moves them there by switchover, and CONFIG SET changes it on all nodes. Empty leaves each primary where it is.";
        cluster_region_failover_delay: u64 = "10000", Int::new(0, I32), Live, Works, Free, "Milliseconds for which a shard must be down before a replica in another region than its primary's is promoted. 0 promotes it at once. Set it on every node, including witnesses.";
        cluster_region_return_delay: u64 = "60000", Int::new(0, I32), Live, Works, Free, "Milliseconds for which a replica in `cluster-home-region` must be healthy and in sync before the primary's role returns to it. Each further failure of that region doubles the wait. 0 turns the return off.";
        cluster_replica_no_failover | "cluster-slave-no-failover": bool = "no", YesNo, Live, Works, Rehearsed, "Never promote this replica automatically.";
        cluster_allow_reads_when_down: bool = "no", YesNo, Live, Works, Free, "Serve reads while the cluster is down.";
        cluster_allow_pubsubshard_when_down: bool = "yes", YesNo, Live, Works, Free, "Serve sharded pub/sub while the cluster is down.";
        cluster_link_sendbuf_limit: u64 = "0", Int::memory(), Live, CLUSTER, Free, "Maximum size in bytes of a cluster bus link's send buffer. 0 means no limit.";
        cluster_announce_ip: String = "", Text::ANY, Live, Works, Rehearsed, "IP address or host name advertised to clients and other nodes. Empty detects the address automatically.";
        cluster_announce_port: u16 = "0", Int::new(0, 65535), Live, Works, Rehearsed, "Client port advertised to clients and other nodes. 0 uses `port`.";
        cluster_announce_bus_port: u16 = "0", Int::new(0, 65535), Live, Works, Rehearsed, "Cluster bus port advertised to other nodes. 0 uses the port that the bus listens on.";
        cluster_announce_tls_port: u16 = "0", Int::new(0, 65535), Live, Works, Rehearsed, "TLS port advertised to clients and other nodes. 0 uses `tls-port`.";
        cluster_announce_hostname: String = "", Text::HOSTNAME, Live, Works, Rehearsed, "Host name advertised to clients; see `cluster-preferred-endpoint-type`. If empty, a host name in `cluster-announce-ip` is used.";
        cluster_announce_human_nodename: String = "", Text::NODE_NAME, Live, CLUSTER, Free, "Human-readable node name for logs.";
        cluster_announce_client_ipv4: String = "", Text::IPV4, Live, Works, Rehearsed, "IPv4 address advertised to clients only.";
        cluster_announce_client_ipv6: String = "", Text::IPV6, Live, Works, Rehearsed, "IPv6 address advertised to clients only.";
        cluster_announce_client_port: u16 = "0", Int::new(0, 65535), Live, Works, Rehearsed, "Port advertised to clients only. 0 means no override.";
        cluster_announce_client_tls_port: u16 = "0", Int::new(0, 65535), Live, Works, Rehearsed, "TLS port advertised to clients only. 0 means no override.";
        cluster_check_client_address: bool = "yes", YesNo, Live, Works, Free, "Report a defect if this node cannot reach itself at an address that clients are given.";
        cluster_preferred_endpoint_type: &'static str = "ip", Choice(&["ip", "hostname", "unknown-endpoint"]), Live, Works, Rehearsed, "Kind of node address used in redirects and CLUSTER SLOTS. `unknown-endpoint` makes clients reuse the host that they connected to.";
        cluster_compatibility_sample_ratio: u32 = "0", Int::new(0, 100), Live, CLUSTER, Free, "Percentage of commands checked for compatibility with cluster mode. 0 disables the check.";
        cluster_slot_stats_enabled: bool = "no", YesNoOr(&["cpu", "net", "mem"]), Live, Works, Free, "Report the execution time and the request and reply bytes of each slot in CLUSTER SLOT-STATS, excluding replication traffic. Every command is then timed individually, which lowers throughput. Any list of metrics means `yes`.";
        cluster_blacklist_ttl: u64 = "60", Int::unsigned(0, I64), Live, CLUSTER, Free, "Seconds for which a node removed with CLUSTER FORGET cannot rejoin.";
        cluster_config_save_behavior: &'static str = "sync", Choice(&["sync", "best-effort"]), Live, CLUSTER, Free, "Whether the cluster config file must be saved synchronously or on a best-effort basis.";
        cluster_manual_failover_timeout: u64 = "5000", Int::new(1, I32), Live, Works, Free, "Milliseconds for which this replica tries to catch up for CLUSTER FAILOVER, while its primary pauses writes. Values above 5000 count as 5000.";
        cluster_slot_migration_log_max_len: u64 = "1000", Int::new(0, I64), Live, Inert("the last 128 slot migrations are remembered"), Free, "Maximum number of finished atomic slot migrations to remember.";
        slot_migration_max_failover_repl_bytes: i64 = "0", Int::new(-1, I64), Live, CATCH_UP, Free, "Maximum replication lag in bytes at which an atomic slot migration may transfer ownership. -1 means no limit.";
        cluster_slot_migration_handoff_max_lag_bytes: u64 = "1048576", Int::memory(), Live, CATCH_UP, Free, "Maximum replication lag in bytes at which an atomic slot migration pauses writes for the handover.";
        cluster_slot_migration_write_pause_timeout: u64 = "10000", Int::new(0, I64), Live, Inert("paused writes resume when the outcome of the slot migration is committed, never on a timer"), Free, "Maximum milliseconds for which an atomic slot migration may pause writes.";
        cluster_replica_priority: u32 = "0", Int::new(0, I32), Live, Works, Free, "Rank of this replica among equally up-to-date ones in a failover; lower is preferred. It is added to `replica-priority`, unless that is 0.";
        cluster_bus_port_protected_mode: bool = "no", YesNo, Startup, Inert("bus access is controlled by protected-mode and cluster-secret"), Free, "Refuse to run the cluster bus without TLS.";
    }
    "Endpoint" {
        endpoint_port: u16 = "0", Int::new(0, 65535), Startup, Works, Enabled, "Port on which this node serves the whole group or cluster like a standalone primary. Set it on every node. 0 disables it.";
        endpoint_tls_port: u16 = "0", Int::new(0, 65535), Startup, Works, Enabled, "Like `endpoint-port`, with TLS. Requires `tls-cluster`.";
        endpoint_timeout: u64 = "4000", Int::new(100, 50_000), Live, Works, Free, "Milliseconds that a request on the endpoint waits for a primary before it fails.";
        endpoint_drain_time: u64 = "4", Int::new(0, 3600), Live, Works, Free, "Seconds that a stopping node keeps serving the clients of its endpoint, so that they can move to another node.";
    }
    "Sentinel" {
        sentinel_port: u16 = "0", Int::new(0, 65535), Startup, Works, Enabled, "Port that serves the Redis Sentinel protocol, so that clients can discover the primary. Requires `replication-group`. 0 disables it.";
        sentinel_announce_port: u16 = "0", Int::new(0, 65535), Startup, Works, Free, "Sentinel port advertised to clients and other nodes. 0 uses `sentinel-port`.";
        sentinel_tls_only: bool = "no", YesNo, Startup, Works, Free, "Reject plaintext connections on `sentinel-port`. Otherwise, a node with `tls-port` accepts both TLS and plaintext there.";
        sentinel_password: Bytes = "", AnyBytes, Live, Works, Free, "Password for `sentinel-port`. If empty, queries need no authentication, and commands that change state need the node's password.";
    }
    "TLS" {
        tls_port: u16 = "0", Int::new(0, 65535), Live, Works, Enabled, "TCP port for TLS client connections, in addition to or instead of `port`. 0 disables it.";
        tls_cluster: bool = "no", YesNo, Live, Works, Rehearsed, "Use mutual TLS on the cluster bus.";
        tls_replication: bool = "no", YesNo, Live, Works, Rehearsed, "Use TLS for a replica's connection to its primary.";
        tls_cert_file: String = "", Text::ANY, Live, Works, Rehearsed, "Path of the node's PEM certificate, followed by any intermediate certificates. Required for TLS.";
        tls_key_file: String = "", Text::ANY, Live, Works, Rehearsed, "Path of the PEM private key for `tls-cert-file`.";
        tls_key_file_pass: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password for `tls-key-file`, if it is an encrypted PKCS #8 key.";
        tls_client_cert_file: String = "", Text::ANY, Live, Works, Rehearsed, "Path of the PEM certificate presented on outgoing connections. Empty uses `tls-cert-file`.";
        tls_client_key_file: String = "", Text::ANY, Live, Works, Rehearsed, "Path of the PEM private key for `tls-client-cert-file`.";
        tls_client_key_file_pass: Bytes = "", AnyBytes, Live, Works, Rehearsed, "Password for `tls-client-key-file`, if it is an encrypted PKCS #8 key.";
        tls_dh_params_file: String = "", Text::ANY, Live, Inert("key exchange never uses finite-field Diffie-Hellman"), Free, "Path of a file of Diffie-Hellman parameters.";
        tls_ca_cert_file: String = "", Text::ANY, Live, Works, Rehearsed, "Path of the PEM bundle of CA certificates used to verify clients and other nodes.";
        tls_ca_cert_dir: String = "", Text::ANY, Live, Works, Rehearsed, "Directory of PEM CA certificates used to verify clients and other nodes.";
        tls_auth_clients: &'static str = "yes", Choice(&["no", "yes", "optional"]), Live, Works, Equal, "Require TLS clients to present a valid certificate. `optional` verifies a certificate only if one is presented.";
        tls_auth_clients_user: &'static str = "off", Choice(&["CN", "URI", "off"]), Live, Works, Equal, "Client certificate field that names the ACL user to authenticate as: the common name (`CN`) or a subject alternative name (`URI`). `off` disables this.";
        tls_auto_reload_interval: u32 = "0", Int::new(0, I32), Live, Works, Free, "Interval in seconds between checks for changed TLS certificate and key files. 0 reloads them only on SIGHUP and CONFIG SET.";
        tls_protocols: String = "", Text::ANY, Live, Works, Equal, "Space-separated TLS versions to allow: `TLSv1.2`, `TLSv1.3`. Empty allows both.";
        tls_ciphers: String = "", Text::ANY, Live, Works, Equal, "TLS 1.2 cipher suites, as an OpenSSL cipher list. Empty allows all supported suites.";
        tls_ciphersuites: String = "", Text::ANY, Live, Works, Equal, "Colon-separated TLS 1.3 cipher suites. Empty allows all supported suites.";
        tls_prefer_server_ciphers: bool = "no", YesNo, Live, Works, Free, "Choose the TLS cipher suite by the server's order of preference instead of the client's.";
        tls_session_caching: bool = "yes", YesNo, Live, Works, Free, "Let clients resume TLS sessions without a full handshake.";
        tls_session_cache_size: u32 = "20480", Int::new(0, I32), Live, Works, Free, "Maximum number of cached TLS sessions. 0 means no limit.";
        tls_session_cache_timeout: u32 = "300", Int::new(0, I32), Live, Works, Free, "Seconds for which a cached TLS session can be resumed. 0 prevents resumption.";
        tls_groups: String = "", Text::ANY, Live, Works, Equal, "Colon-separated TLS key exchange groups. Empty means `X25519MLKEM768:P-384:X25519:P-256`. `SecP256r1MLKEM768` and `SecP384r1MLKEM1024` are also supported.";
        tls_expected_peer_name: String = "", Text::ANY, Live, Works, Rehearsed, "Name that other nodes' TLS certificates must contain. Empty accepts any certificate signed by a trusted CA.";
        tls_alt_cert_file: String = "", Text::ANY, Live, Works, Free, "Path of a second PEM certificate, for clients that do not support the key type of `tls-cert-file` (for example RSA alongside ECDSA). Empty means none.";
        tls_alt_key_file: String = "", Text::ANY, Live, Works, Free, "Path of the PEM private key for `tls-alt-cert-file`.";
        tls_alt_key_file_pass: Bytes = "", AnyBytes, Live, Works, Free, "Password for `tls-alt-key-file`, if it is an encrypted PKCS #8 key.";
    }
    "CPU affinity" {
        server_cpulist | "server_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, Free, "CPUs to pin the main and I/O threads to.";
        bio_cpulist | "bio_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, Free, "CPUs to pin background threads to.";
        aof_rewrite_cpulist | "aof_rewrite_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, Free, "CPUs to pin AOF rewrites to.";
        bgsave_cpulist | "bgsave_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, Free, "CPUs to pin background saves to.";
    }
}
