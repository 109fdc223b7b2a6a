//! Parameters of the process, its threads and its log.

use crate::params::entry::topic;

topic! {
    "General" {
        /// Number of databases. Cluster mode uses `cluster-databases` instead.
        databases: usize {
            flags: ["max-databases"],
            default: "16",
            kind: Int::new(1, I32),
            change: Startup,
            support: Works,
            successor: AtLeast,
        }

        /// Number of worker threads that serve connections. 0 starts one per CPU.
        threads: usize {
            aliases: ["io-threads"],
            default: "0",
            kind: Int::new(0, 256).clamped(0, 128),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Upper limit on the threads that execute commands in parallel under load; at most 64 are used. 0 means
        /// `threads`.
        command_threads: usize {
            aliases: ["shards"],
            default: "0",
            kind: Int::new(0, 128),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// CPU utilization, in percent, at which a worker thread hands connections to the next thread, provided that a
        /// CPU has that much spare capacity. 0 distributes connections evenly, and always executes commands on
        /// `command-threads` threads (one if that is 0).
        thread_busy_limit: u32 {
            default: "90",
            kind: Int::new(0, 100),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Busy-poll instead of sleeping while a thread's only active client sends requests at most this many
        /// microseconds apart. Lowers latency but occupies a full CPU. 0 disables polling.
        busy_poll_us: u64 {
            default: "100",
            kind: Int::new(0, 100_000),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Use io_uring for client connections. `auto` uses it, if the kernel allows, for all but each thread's first
        /// two connections; `yes` uses it for all and refuses to start without it; `no` uses epoll.
        io_uring: IoUring {
            default: "auto",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Number of times per second that periodic housekeeping runs.
        hz: u32 {
            default: "10",
            kind: Int::new(0, I32).clamped(1, 500),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Raise `hz` as the number of clients grows.
        dynamic_hz: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("the housekeeping frequency is fixed by hz"),
            successor: Free,
        }

        /// Working directory, which holds the RDB file, the AOF and the cluster state.
        dir: String {
            flags: ["checkpointdir"],
            default: ".",
            kind: Text::DIRECTORY,
            change: Protected,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of the PID file. If empty, none is written, except that `daemonize` uses `/var/run/redis.pid`.
        pidfile: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Run in the background. The parent process exits once clients can connect. Ignored under a supervisor (see
        /// `supervised`).
        daemonize: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Service manager to notify when the node is loading, ready and stopping. `auto` detects it from the
        /// environment.
        supervised: Supervised {
            default: "no",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Maximum seconds that shutdown waits for a switchover or for replicas to catch up. 0 does not wait.
        shutdown_timeout: u64 {
            default: "10",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// SHUTDOWN modifiers to apply on SIGTERM. `default` behaves like a plain SHUTDOWN.
        shutdown_on_sigterm: ShutdownOptions {
            default: "default",
            kind: ShutdownWords,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// SHUTDOWN modifiers to apply on SIGINT. `default` behaves like a plain SHUTDOWN.
        shutdown_on_sigint: ShutdownOptions {
            default: "default",
            kind: ShutdownWords,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds that a script or function may run before other clients receive BUSY errors. With 0, they wait
        /// until it finishes.
        busy_reply_threshold: u64 {
            aliases: ["lua-time-limit"],
            default: "5000",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Limit,
        }

        /// Print the logo at startup.
        always_show_logo: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Inert("there is no logo"),
            successor: Free,
        }

        /// Show the server's state in the process title.
        set_proc_title: bool {
            default: "yes",
            kind: YesNo,
            change: Startup,
            support: TITLE,
            successor: Free,
        }

        /// Template for the process title.
        proc_title_template: String {
            default: "{title} {listen-addr} {server-mode}",
            kind: Text::PROCESS_TITLE,
            change: Live,
            support: TITLE,
            successor: Free,
        }

        /// Locale for SORT ALPHA.
        locale_collate: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Inert("strings are always sorted in byte order"),
            successor: Free,
        }

        /// Startup warnings to ignore instead of refusing to start.
        ignore_warnings: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Inert("the startup checks that it suppresses are not performed"),
            successor: Free,
        }

        /// Availability zone of this node. Raft voters are distributed across zones, then across hosts, and clients can
        /// read from their own zone. Empty means unspecified.
        availability_zone: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Redis version reported by INFO, HELLO and scripts. Clients and tools choose features by it; the available
        /// commands do not change.
        redis_version: RedisVersion {
            default: "8.10.0",
            kind: DottedVersion,
            change: Startup,
            support: Works,
            successor: Equal,
        }

        /// Version that INFO reports as `valkey_version`, for clients and tools that look for Valkey. `no` omits the
        /// field. Empty means 9.1.0 under a program name such as `valkey-server`, and otherwise `no`.
        valkey_version: ValkeyVersion {
            default: "",
            kind: OptionalVersion,
            change: Startup,
            support: Works,
            successor: Includes,
        }

        /// Identify the server to clients as Redis.
        extended_redis_compatibility: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("the node always identifies itself to clients as Redis"),
            successor: Free,
        }

        /// Suspend expiration and eviction while data is imported.
        import_mode: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("import mode is not implemented, so keys expire and are evicted as usual"),
            successor: Free,
        }

        /// Fixed seed for hash tables. Empty uses a random seed.
        hash_seed: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Inert("the seed is chosen randomly at every start"),
            successor: Free,
        }

        /// Number of pipelined commands to parse ahead of execution.
        lookahead: u32 {
            default: "16",
            kind: Int::new(1, I32),
            change: Live,
            support: Inert("all buffered requests are parsed as one batch"),
            successor: Free,
        }

        /// Data file to load at startup.
        preload_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Refused("preloading is not supported (place dump.rdb or appendonlydir in dir instead)"),
            successor: Free,
        }

        /// Track the time that slow commands spend off the CPU.
        off_cpu_tracking: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("the slow log does not record CPU time"),
            successor: Free,
        }
    }

    "Logging" {
        /// Log verbosity. `nothing` disables logging.
        loglevel: LogLevel {
            flags: ["log-level", "logger-level"],
            default: "notice",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Log format: `text` lines, `logfmt` pairs, or one `json` object per line. `legacy` is an alias for `text`.
        log_format: LogFormat {
            default: "text",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Path of the log file, which is recreated automatically after rotation. Empty logs to standard output.
        logfile: String {
            flags: ["file-logger"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Format of log timestamps.
        log_timestamp_format: &'static str {
            default: "iso8601",
            kind: Choice(&["legacy", "iso8601", "milliseconds"]),
            change: Live,
            support: Inert("timestamps always use RFC 3339"),
            successor: Free,
        }

        /// Also send the log to syslog. Messages that syslog cannot take at once are dropped there, and their number is
        /// reported later.
        syslog_enabled: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Path of the Unix datagram socket of the syslog daemon. Empty uses the system's, which is `/dev/log` on
        /// Linux.
        syslog_socket: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Program name in syslog messages.
        syslog_ident: String {
            default: "almandine",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Syslog facility to log to.
        syslog_facility: SyslogFacility {
            default: "local0",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Report crashes in the log.
        crash_log_enabled: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("a panic is always logged"),
            successor: Free,
        }

        /// Run a memory test after a crash.
        crash_memcheck_enabled: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("memory is not tested after a crash"),
            successor: Free,
        }

        /// Redact keys and values in the log.
        hide_user_data_from_log: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("log redaction is not configurable"),
            successor: Free,
        }
    }
}
