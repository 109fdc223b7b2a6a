//! The parameter table. Each line has the field name, Redis and Valkey aliases (`|`), command-line aliases (`~`), type,
//! default, parser, mutability, support level and description.
//!
//! Each description appears alone in `--help` and the manual, so it must state its unit and special values.

use crate::events::Class;
use crate::params::Effect;
use crate::params::Effect::{Inert, Refused, Works};
use crate::params::access::Sha256Hex;
use crate::params::entry::parameters;
use crate::params::group_name::GroupName;
use crate::params::kind::{
    AnyBytes, Bytes, Choice, FileName, Int, MemoryOrPercent, MemoryShare, OneOf, Text, YesNo,
};
use crate::params::node_timeout::{MillisOrAuto, NodeTimeout};
use crate::params::shapes::{
    Addresses, ClassLimits, EventClasses, HostNames, HostPort, OomScores, OutputLimits,
    Percentiles, SavePoint, SavePoints, Seeds, ShutdownOptions, ShutdownWords,
};
use crate::params::words::{Fsync, IoUring, LogFormat, LogLevel, Permission, Policy, Supervised};

const I32: i64 = i32::MAX as i64;
const U32: i64 = u32::MAX as i64;
const I64: i64 = i64::MAX;

const CLUSTER: Effect = Inert("the cluster works without it");
const ALLOCATOR: Effect = Inert("the allocator keeps itself compact");
const TITLE: Effect = Inert("the process keeps the title it was started with");
const NO_CPU_LIST: Effect = Inert("threads are not bound to processors; use taskset");
const NO_RDMA: Effect = Inert("RDMA is not supported");
const NO_PRIORITY: Effect = Inert("all clients are served alike");
const NO_ARRAYS: Effect = Inert("slices hold just their elements");
const NO_TEMPLATES: Effect = Inert("every hash holds its own fields");
const NO_HOTKEYS: Effect = Inert("HOTKEYS START says what is counted");
const NO_FORK: Effect = Inert("snapshots never fork");

parameters! {
    "Network" {
        port: u16 = "6379", Int::new(0, 65535), Startup, Works, "TCP port to listen on; 0 = none.";
        bind: Vec<String> = "* -::*", Addresses, Startup, Works, "Addresses to listen on; `*` and `::*` = all; a leading `-` = may be missing.";
        unixsocket: String = "", Text::ANY, Startup, Works, "Path of a Unix socket to listen on; empty = none.";
        unixsocketperm: u32 = "0", Int::octal(0, 0o777), Startup, Works, "Rights of the Unix socket's file; 0 = the owner's only.";
        tcp_backlog: u32 = "511", Int::new(0, I32), Startup, Works, "Connections that may wait to be accepted.";
        tcp_keepalive: u64 = "300", Int::new(0, I32), Live, Works, "Seconds of silence before the system asks whether the peer is there; 0 = never.";
        tcp_keepalive_probes: u32 = "3", Int::unsigned(1, 127), Live, Works, "How often a silent peer is asked before its connection is closed.";
        timeout: u64 = "0", Int::new(0, I32), Live, Works, "Seconds after which an idle client is disconnected; 0 = never.";
        protected_mode: bool = "yes", YesNo, Live, Works, "Without a password, refuse connections from other machines.";
        maxclients ~ "network-connection-limit": usize = "10000", Int::unsigned(1, U32), Live, Works, "Connections at a time.";
        client_query_buffer_limit: u64 = "1073741824", Int::memory_from(1 << 20), Live, Works, "Bytes of an unfinished request.";
        client_output_buffer_limit: OutputLimits = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60", ClassLimits, Live, Works, "Bytes of unread replies, by class of clients: at once, or for so many seconds; 0 = no limit.";
        proto_max_bulk_len: u64 = "536870912", Int::memory_from(1 << 20), Live, Works, "Bytes of one argument or string.";
        max_new_connections_per_cycle: u32 = "10", Int::unsigned(1, 1000), Live, Inert("accepting is never a burden to those connected"), "Connections accepted before others are served.";
        max_new_tls_connections_per_cycle: u32 = "1", Int::unsigned(1, 1000), Live, Works, "TLS connections accepted before the handshakes under way go on.";
        bind_source_addr: String = "", Text::ANY, Live, Works, "Address from which connections to other nodes are made.";
        socket_mark_id: u32 = "0", Int::unsigned(0, U32), Startup, Inert("sockets are not marked"), "Mark of the sockets for packet filters.";
        unixsocketgroup: String = "", Text::ANY, Startup, Refused("set the group of the directory instead"), "Group of the Unix socket's file.";
        mptcp: bool = "no", YesNo, Startup, Refused("Multipath TCP is not supported"), "Multipath TCP for clients.";
        rdma_port: u16 = "0", Int::new(0, 65535), Startup, Refused("RDMA is not supported"), "Port for RDMA.";
        rdma_bind: Vec<String> = "", Addresses, Startup, NO_RDMA, "Addresses for RDMA.";
        rdma_rx_size: u64 = "1048576", Int::new(65536, 16_777_216), Startup, NO_RDMA, "Bytes of an RDMA buffer.";
        rdma_completion_vector: i64 = "-1", Int::new(-1, 1024), Startup, NO_RDMA, "Completion vector of RDMA.";
        priority_subnets: String = "", Text::ANY, Live, NO_PRIORITY, "Networks whose clients go first.";
        maxclients_reserved: u32 = "0", Int::unsigned(0, U32), Live, NO_PRIORITY, "Connections kept for them.";
        priority_preemptive_poll_interval_us: u64 = "2000", Int::new(0, I64), Live, NO_PRIORITY, "Microseconds between looks at them.";
    }
    "Monitoring" {
        http_port: u16 = "0", Int::new(0, 65535), Startup, Works, "Port on which browsers, load balancers and Prometheus are answered by HTTP; 0 = none.";
        http_bind: Vec<String> = "127.0.0.1", Addresses, Startup, Works, "Addresses at which they are; as with `bind`.";
        http_hosts: Vec<String> = "", HostNames, Live, Works, "Names under which the node may be asked by HTTP beside its addresses, `localhost` and what it announces; `*.example.com` = all that end so, `*` = all.";
    }
    "General" {
        databases ~ "max-databases": usize = "16", Int::new(1, I32), Startup, Works, "Numbered databases.";
        threads | "io-threads": usize = "0", Int::new(0, 128), Startup, Works, "Threads that carry connections; 0 = one for each processor.";
        thread_busy_limit: u32 = "90", Int::new(0, 100), Live, Works, "Percent of its time from which a thread passes connections on to the next one, if a processor has as much to spare; 0 = all get equally many.";
        busy_poll_us: u64 = "100", Int::new(0, 100_000), Live, Works, "A thread whose only active client sends a request at least every so many microseconds polls instead of sleeping: replies come sooner, and the thread uses a whole processor meanwhile; 0 = never.";
        io_uring: IoUring = "auto", OneOf::ANY, Startup, Works, "Serve clients by io_uring: all but the first two of a thread if the kernel grants it, all of them or the node does not start, or none.";
        hz: u32 = "10", Int::new(0, I32).clamped(1, 500), Live, Works, "Rounds of housekeeping a second.";
        dynamic_hz: bool = "yes", YesNo, Live, Inert("housekeeping costs the same with any number of clients"), "More rounds with more clients.";
        dir ~ "checkpointdir": String = ".", Text::DIRECTORY, Protected, Works, "Working directory.";
        pidfile: String = "", Text::ANY, Startup, Works, "File that holds the process id while the node runs; empty = none, or `/var/run/redis.pid` with daemonize.";
        daemonize: bool = "no", YesNo, Startup, Works, "Go to the background once clients can connect, unless a supervisor is told.";
        supervised: Supervised = "no", OneOf::ANY, Startup, Works, "Tell this supervisor when the node is loading, ready and ending; auto = the one that the environment names.";
        shutdown_timeout: u64 = "10", Int::new(0, I32), Live, Works, "Seconds that the end of the node may wait: for a replica to take over, for others to catch up; 0 = none.";
        shutdown_on_sigterm: ShutdownOptions = "default", ShutdownWords, Live, Works, "How to end after SIGTERM.";
        shutdown_on_sigint: ShutdownOptions = "default", ShutdownWords, Live, Works, "How to end after SIGINT.";
        busy_reply_threshold | "lua-time-limit": u64 = "5000", Int::new(0, I64), Live, Works, "Milliseconds after which a script that still runs makes others be answered BUSY.";
        always_show_logo: bool = "no", YesNo, Startup, Inert("there is no logo"), "Show a logo.";
        set_proc_title: bool = "yes", YesNo, Startup, TITLE, "Show the state in the process title.";
        proc_title_template: String = "{title} {listen-addr} {server-mode}", Text::PROCESS_TITLE, Live, TITLE, "How the process title is made.";
        locale_collate: String = "", Text::LOCALE, Live, Works, "Collation by which SORT ALPHA compares; only that of bytes.";
        ignore_warnings: String = "", Text::ANY, Live, Inert("the node makes none of these checks"), "Warnings that do not stop the start.";
        availability_zone: String = "", Text::ANY, Live, Works, "Zone in which the node runs. Raft voters are spread over zones, then over hosts.";
        extended_redis_compatibility: bool = "no", YesNo, Live, Inert("the node always presents itself as Redis"), "Present the node as Redis.";
        import_mode: bool = "no", YesNo, Live, Inert("keys are always imported with their expiry"), "Keep expired keys while data is imported.";
        hash_seed: String = "", Text::ANY, Startup, Inert("every start draws its own seed"), "Seed of the hash function.";
        lookahead: u32 = "16", Int::new(1, I32), Live, Inert("everything that has arrived is parsed at once"), "Commands parsed before the first one runs.";
        preload_file: String = "", Text::ANY, Startup, Refused("put the data into dir as dump.rdb or appendonlydir"), "File of data to begin with.";
        off_cpu_tracking: bool = "yes", YesNo, Live, Inert("the slow log shows no processor time"), "Measure the processor time of slow commands.";
    }
    "Logging" {
        loglevel ~ "log-level" ~ "logger-level": LogLevel = "notice", OneOf::ANY, Live, Works, "How much is logged.";
        log_format: LogFormat = "text", OneOf::ANY, Startup, Works, "Lines for people or objects for machines.";
        logfile ~ "file-logger": String = "", Text::ANY, Startup, Works, "File to log to, made anew when it was moved away; empty = standard output.";
        log_timestamp_format: &'static str = "iso8601", Choice(&["legacy", "iso8601", "milliseconds"]), Live, Inert("times are always RFC 3339"), "How times are written.";
        syslog_enabled: bool = "no", YesNo, Startup, Refused("log to standard output and let the supervisor pass it on"), "Log to syslog.";
        syslog_ident: String = "almandine", Text::ANY, Startup, Inert("there is no syslog"), "Name in syslog.";
        syslog_facility: &'static str = "local0", Choice(&["user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"]), Startup, Inert("there is no syslog"), "Facility of syslog.";
        crash_log_enabled: bool = "yes", YesNo, Live, Inert("a panic is always logged"), "Report crashes in the log.";
        crash_memcheck_enabled: bool = "yes", YesNo, Live, Inert("memory is not tested after a crash"), "Test the memory after a crash.";
        hide_user_data_from_log: bool = "yes", YesNo, Live, Inert("user data is never logged"), "Keep user data out of the log.";
    }
    "Security" {
        requirepass ~ "password": Bytes = "", AnyBytes, Live, Works, "Password of the default user; empty = none.";
        requirepass_sha256: Bytes = "", Sha256Hex, Live, Works, "SHA-256 of that password in hex, for files that are not to hold it; counts while requirepass is empty.";
        enable_debug_command: Permission = "no", OneOf::ANY, Startup, Works, "Who may use DEBUG.";
        enable_protected_configs: Permission = "no", OneOf::ANY, Startup, Works, "Who may change protected parameters.";
        enable_module_command: &'static str = "no", Choice(&["no", "yes", "local"]), Startup, Inert("there are no modules"), "Who may use MODULE.";
        enable_debug_assert: bool = "no", YesNo, Startup, Inert("assertions are always on"), "Check assertions.";
        aclfile ~ "acl-file": String = "", Text::ANY, Startup, Works, "File of users and roles, which ACL LOAD reads and ACL SAVE writes; empty = they are in the configuration file.";
        acllog_max_len: i64 = "128", Int::new(0, I64), Live, Works, "Entries of ACL LOG.";
        acl_pubsub_default: &'static str = "resetchannels", Choice(&["allchannels", "resetchannels"]), Live, Works, "Channels of a new user: all or none.";
        sanitize_dump_payload: &'static str = "no", Choice(&["no", "yes", "clients"]), Live, Inert("payloads are always checked"), "Check payloads of RESTORE.";
    }
    "Memory" {
        maxmemory ~ "memory": u64 = "0", Int::memory(), Live, Works, "Bytes of data; 0 = no limit.";
        maxmemory_policy: Policy = "noeviction", OneOf::ANY, Live, Works, "Which keys go when memory is full.";
        maxmemory_samples: usize = "5", Int::new(1, 64), Live, Works, "Keys looked at to find one to evict.";
        maxmemory_clients: MemoryOrPercent = "0", MemoryShare, Live, Works, "Bytes that all connections may hold together; then the largest are closed. 0 = no limit.";
        maxmemory_eviction_tenacity: u32 = "10", Int::new(0, 100), Live, Inert("a write waits until there is room for it"), "Effort of one round of eviction.";
        maxmemory_scripts: MemoryOrPercent = "0", MemoryShare, Live, Inert("at most 500 scripts of EVAL are kept"), "Bytes of the scripts of EVAL; 0 = no limit.";
        lfu_log_factor: u32 = "10", Int::new(0, I32), Live, Works, "How slowly the access counter grows.";
        lfu_decay_time: u32 = "1", Int::new(0, I32), Live, Works, "Minutes after which the access counter is lowered; 0 = never.";
        active_expire_effort: u32 = "1", Int::new(1, 10), Live, Works, "Effort of the search for expired keys.";
        lazyfree_lazy_eviction: bool = "yes", YesNo, Live, Works, "Free evicted values in the background.";
        lazyfree_lazy_expire: bool = "yes", YesNo, Live, Works, "Free expired values in the background.";
        lazyfree_lazy_server_del: bool = "yes", YesNo, Live, Works, "Free overwritten values in the background.";
        lazyfree_lazy_user_del: bool = "yes", YesNo, Live, Works, "DEL frees in the background, as UNLINK.";
        lazyfree_lazy_user_flush: bool = "yes", YesNo, Live, Works, "FLUSHALL and FLUSHDB free in the background.";
        activerehashing: bool = "yes", YesNo, Live, Inert("tables grow a bucket at a time"), "Move tables while idle.";
        activedefrag: bool = "no", YesNo, Live, ALLOCATOR, "Compact memory while running.";
        active_defrag_ignore_bytes: u64 = "104857600", Int::memory_from(1), Live, ALLOCATOR, "Waste below this is left alone.";
        active_defrag_threshold_lower: u32 = "10", Int::new(0, 1000), Live, ALLOCATOR, "Waste in percent at which compacting begins.";
        active_defrag_threshold_upper: u32 = "100", Int::new(0, 1000), Live, ALLOCATOR, "Waste in percent at which most effort is used.";
        active_defrag_cycle_min: u32 = "1", Int::new(1, 99), Live, ALLOCATOR, "Least effort in percent.";
        active_defrag_cycle_max: u32 = "25", Int::new(1, 99), Live, ALLOCATOR, "Most effort in percent.";
        active_defrag_cycle_us: u32 = "500", Int::new(0, 100_000), Live, ALLOCATOR, "Microseconds of one round.";
        active_defrag_max_scan_fields: u64 = "1000", Int::new(1, I64), Live, ALLOCATOR, "Members of a collection compacted at once.";
        jemalloc_bg_thread: bool = "yes", YesNo, Live, ALLOCATOR, "Give memory back in the background.";
        disable_thp: bool = "yes", YesNo, Startup, Works, "All memory in small pages: clients do not wait for huge ones.";
        oom_score_adj: &'static str = "no", Choice(&["no", "yes", "relative", "absolute"]), Live, Inert("set it where the node is started"), "Adjust the kernel's out-of-memory score.";
        oom_score_adj_values: [i32; 3] = "0 200 800", OomScores, Live, Inert("set it where the node is started"), "Scores of a primary, a replica, a child.";
        tracking_table_max_keys: u64 = "1000000", Int::unsigned(0, I64), Live, Works, "Keys remembered for client-side caching.";
        prefetch_batch_max_size: u32 = "16", Int::new(0, 128), Live, Inert("batches are as large as what has arrived"), "Commands whose keys are fetched together.";
        key_memory_histograms: bool = "no", YesNo, Live, Inert("there is no histogram of the sizes of keys"), "Count keys by their size.";
        hotkeys_top_k: u32 = "0", Int::new(0, 1000), Live, NO_HOTKEYS, "Keys in the list of the most used; 0 = no list.";
        hotkeys_sampling_percentage: u32 = "1", Int::new(1, 100), Live, NO_HOTKEYS, "Share of the requests that are counted.";
        hotkeys_window_seconds: u32 = "1", Int::new(1, 300), Live, NO_HOTKEYS, "Seconds that the list covers.";
    }
    "Encodings" {
        list_max_listpack_size | "list-max-ziplist-size": i32 = "-2", Int::new(i32::MIN as i64, I32), Live, Works, "Elements of a packed list node, or -1 to -5 for 4 to 64 KiB.";
        list_compress_depth: u32 = "0", Int::new(0, I32), Live, Inert("lists are not compressed"), "List nodes at each end that are not compressed.";
        hash_max_listpack_entries | "hash-max-ziplist-entries": usize = "512", Int::unsigned(0, I64), Live, Works, "Fields of a packed hash.";
        hash_max_listpack_value | "hash-max-ziplist-value": usize = "64", Int::memory(), Live, Works, "Bytes of a field or value of a packed hash.";
        set_max_intset_entries: usize = "512", Int::unsigned(0, I64), Live, Works, "Members of a set of integers.";
        set_max_listpack_entries: usize = "128", Int::unsigned(0, I64), Live, Works, "Members of a packed set.";
        set_max_listpack_value: usize = "64", Int::unsigned(0, I64), Live, Works, "Bytes of a member of a packed set.";
        zset_max_listpack_entries | "zset-max-ziplist-entries": usize = "128", Int::unsigned(0, I64), Live, Works, "Members of a packed sorted set.";
        zset_max_listpack_value | "zset-max-ziplist-value": usize = "64", Int::memory(), Live, Works, "Bytes of a member of a packed sorted set.";
        hll_sparse_max_bytes: usize = "3000", Int::memory(), Live, Works, "Bytes of a sparse HyperLogLog.";
        stream_node_max_bytes: usize = "4096", Int::memory(), Live, Works, "Bytes of a node of a stream.";
        stream_node_max_entries: usize = "100", Int::unsigned(0, I64), Live, Works, "Entries of a node of a stream.";
        vset_force_single_threaded_execution: bool = "no", YesNo, Live, Inert("searches in vector sets take no threads of their own"), "Search vector sets with one thread.";
        stream_idmp_duration: u64 = "100", Int::new(1, 86_400), Live, Works, "Seconds for which a stream knows which entries a producer has sent, unless XCFGSET says more.";
        stream_idmp_maxsize: usize = "100", Int::unsigned(1, I32), Live, Works, "Entries of each producer that it knows.";
        stream_stats: bool = "no", YesNo, Live, Inert("INFO does not tell of streams"), "Show streams in INFO.";
        array_slice_size: u32 = "4096", Int::new(256, 65_536), Live, NO_ARRAYS, "Elements of a part of an array.";
        array_sparse_kmin: u32 = "5", Int::new(0, 256), Live, NO_ARRAYS, "Elements below which a part is sparse.";
        array_sparse_kmax: u32 = "10", Int::new(0, 256), Live, NO_ARRAYS, "Elements above which it is not.";
        bitmap_default_roaring: bool = "no", YesNo, Live, Inert("bitmaps are strings"), "Compress new bitmaps.";
        hash_min_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, "Fields from which hashes share their names.";
        hash_max_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, "Fields up to which they do.";
        hash_rdb_load_min_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, "The same for hashes that are loaded.";
        hash_rdb_load_max_template_entries: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, "The same for hashes that are loaded.";
        hash_rdb_load_template_disassembly_threshold: u64 = "0", Int::new(0, I64), Live, NO_TEMPLATES, "Hashes below which names are not shared.";
    }
    "Events, slow commands, latency" {
        notify_keyspace_events: Class = "", EventClasses, Live, Works, "Which changes of keys are published.";
        slowlog_log_slower_than | "commandlog-execution-slower-than": i64 = "10000", Int::new(-1, I64), Live, Works, "Microseconds from which a command is logged as slow; -1 = never.";
        slowlog_max_len | "commandlog-slow-execution-max-len": u64 = "128", Int::new(0, I64), Live, Works, "Slow commands kept.";
        slowlog_entry_max_argc: u32 = "32", Int::new(2, I32), Live, Works, "Arguments kept of a slow command.";
        slowlog_entry_max_string_len: u64 = "128", Int::new(1, I64), Live, Works, "Bytes kept of each.";
        commandlog_request_larger_than: i64 = "1048576", Int::new(-1, I64), Live, Works, "Bytes from which a request is logged as large; -1 = never.";
        commandlog_large_request_max_len: u64 = "128", Int::new(0, I64), Live, Works, "Large requests kept.";
        commandlog_reply_larger_than: i64 = "1048576", Int::new(-1, I64), Live, Works, "Bytes from which a reply is logged as large; -1 = never.";
        commandlog_large_reply_max_len: u64 = "128", Int::new(0, I64), Live, Works, "Large replies kept.";
        latency_monitor_threshold: u64 = "0", Int::new(0, I64), Live, Works, "Milliseconds from which an event is kept by LATENCY; 0 = never.";
        latency_tracking: bool = "yes", YesNo, Live, Works, "Count how long each command takes.";
        latency_tracking_info_percentiles: Vec<f64> = "50 99 99.9", Percentiles, Live, Works, "Percentiles of INFO latencystats.";
    }
    "Snapshots" {
        save: Vec<SavePoint> = "3600 1 300 100 60 10000", SavePoints, Live, Works, "Snapshots after so many seconds with so many changes, and at the end; empty = none.";
        dbfilename: String = "dump.rdb", FileName { what: "dbfilename", noun: "filename", is_required: false }, Protected, Works, "File of the snapshot.";
        rdbcompression: bool = "yes", YesNo, Live, Works, "Compress strings in snapshots and in the answers of DUMP.";
        rdbchecksum: bool = "yes", YesNo, Startup, Works, "End the file with a checksum, and look at it when loading.";
        rdb_save_incremental_fsync: bool = "yes", YesNo, Live, Works, "Write through while saving.";
        rdb_del_sync_files: bool = "no", YesNo, Live, Inert("such files are always removed"), "Remove files made only for replicas.";
        rdb_family: &'static str = "redis", Choice(&["redis", "valkey"]), Live, Works, "Who can read snapshots and the answers of DUMP while fields of hashes have times to live: Redis from 7.4 on, or Valkey from 9 on.";
        rdb_version_check: &'static str = "strict", Choice(&["strict", "relaxed"]), Live, Works, "Read files of later versions too (relaxed), as far as they hold nothing unknown.";
        stop_writes_on_bgsave_error: bool = "yes", YesNo, Live, Works, "Refuse writes after a snapshot failed.";
        forkless_infrastructure_enabled: bool = "no", YesNo, Startup, NO_FORK, "Be able to save without a child.";
        forkless_policy: &'static str = "require-fork", Choice(&["require-fork", "prefer-forkless"]), Live, NO_FORK, "Whether to.";
        backupdirname: String = "backupdir", FileName { what: "backupdirname", noun: "dirname", is_required: true }, Startup, Works, "Directory of BACKUP, below `dir`.";
        backup_sealed_ttl: u64 = "0", Int::new(0, I64), Live, Works, "Seconds for which BACKUP keeps a backup that is whole; 0 = for ever.";
    }
    "Append-only file" {
        appendonly ~ "aof": bool = "no", YesNo, Live, Works, "Write every change to disk.";
        appendfilename: String = "appendonly.aof", FileName { what: "appendfilename", noun: "filename", is_required: true }, Startup, Works, "How its files begin.";
        appenddirname: String = "appendonlydir", FileName { what: "appenddirname", noun: "dirname", is_required: true }, Startup, Works, "Its directory.";
        appendfsync: Fsync = "everysec", OneOf::ANY, Live, Works, "When it is written through.";
        no_appendfsync_on_rewrite: bool = "no", YesNo, Live, Works, "Do not write through during a rewrite.";
        auto_aof_rewrite_percentage: u32 = "100", Int::new(0, I32), Live, Works, "Growth that starts a rewrite, per cent; 0 = never.";
        auto_aof_rewrite_min_size: u64 = "67108864", Int::memory_from(0), Live, Works, "Size below which no rewrite is started.";
        aof_load_truncated: bool = "yes", YesNo, Live, Works, "Cut a torn end.";
        aof_use_rdb_preamble: bool = "yes", YesNo, Live, Works, "Begin with a snapshot.";
        aof_timestamp_enabled: bool = "no", YesNo, Live, Inert("no time is noted"), "Note the time.";
        aof_rewrite_incremental_fsync: bool = "yes", YesNo, Live, Works, "Write through while rewriting.";
        aof_load_corrupt_tail_max_size: u64 = "0", Int::memory(), Live, Inert("only an unfinished last command is cut"), "Bytes of a damaged end that may be cut.";
        aof_disable_auto_gc: bool = "no", YesNo, Live, Inert("old files are always removed"), "Keep old files.";
    }
    "Replication" {
        replicaof | "slaveof": Option<(String, u16)> = "", HostPort, Startup, Works, "Primary to copy.";
        masterauth | "primaryauth": Bytes = "", AnyBytes, Live, Works, "Password for the primary.";
        masteruser | "primaryuser": Bytes = "", AnyBytes, Live, Works, "User for the primary.";
        replica_serve_stale_data | "slave-serve-stale-data": bool = "yes", YesNo, Live, Works, "Answer while the primary is unreachable.";
        replica_read_only | "slave-read-only": bool = "yes", YesNo, Live, Works, "Refuse writes on a replica.";
        replica_priority | "slave-priority": u32 = "100", Int::new(0, I32), Live, Works, "Rank when a primary is chosen; 0 = never.";
        replica_announced: bool = "yes", YesNo, Live, Works, "Show this replica to Sentinel.";
        replica_announce_ip | "slave-announce-ip": String = "", Text::ANY, Live, Works, "Address told to the primary.";
        replica_announce_port | "slave-announce-port": u16 = "0", Int::new(0, 65535), Live, Works, "Port told to the primary.";
        replica_ignore_maxmemory | "slave-ignore-maxmemory": bool = "yes", YesNo, Live, Works, "A replica evicts nothing by itself.";
        replica_ignore_disk_write_errors: bool = "no", YesNo, Live, Inert("a replica whose disk is full waits for room"), "A replica goes on when its disk fails.";
        replica_lazy_flush | "slave-lazy-flush": bool = "yes", YesNo, Live, Inert("old data are always freed in the background"), "Free old data in the background before a full copy.";
        replica_full_sync_buffer_limit: u64 = "0", Int::memory(), Live, Inert("what follows a copy waits with the primary"), "Bytes kept for a full copy.";
        repl_backlog_size: u64 = "10485760", Int::memory_from(1), Live, Works, "Bytes kept for replicas that come back.";
        repl_backlog_ttl: u64 = "3600", Int::new(0, I64), Live, Works, "Seconds after which they are given up.";
        repl_spill_limit: u64 = "17179869184", Int::memory_from(0), Live, Works, "Disk space for one replica's full resync: for the unsent snapshot, and separately for the stream that follows it if there is no AOF. 0 turns spilling off.";
        repl_timeout: u32 = "60", Int::new(1, I32), Live, Works, "Seconds after which a link is dead.";
        repl_ping_replica_period | "repl-ping-slave-period": u32 = "10", Int::new(1, I32), Live, Works, "Seconds between signs of life.";
        repl_disable_tcp_nodelay: bool = "no", YesNo, Live, Inert("the stream leaves in large pieces anyway"), "Collect bytes for larger packets.";
        repl_diskless_sync: bool = "yes", YesNo, Live, Inert("copies are always sent without a file"), "Send full copies without a file.";
        repl_diskless_sync_delay: u32 = "5", Int::new(0, I32), Live, Inert("no copy waits for other replicas"), "Seconds to wait for more replicas.";
        repl_diskless_sync_max_replicas: u32 = "0", Int::new(0, I32), Live, Inert("no copy waits for other replicas"), "Replicas not to wait beyond.";
        repl_diskless_load: &'static str = "disabled", Choice(&["disabled", "on-empty-db", "swapdb", "flush-before-load"]), Live, Works, "Load full copies without a file.";
        repl_mptcp: bool = "no", YesNo, Startup, Inert("Multipath TCP is not supported"), "Multipath TCP between nodes.";
        dual_channel_replication_enabled: bool = "no", YesNo, Live, Inert("a copy and the stream share a connection"), "Full copies on a connection of their own.";
        min_replicas_to_write | "min-slaves-to-write": u32 = "0", Int::new(0, I32), Live, Works, "Replicas without which writes are refused.";
        min_replicas_max_lag | "min-slaves-max-lag": u32 = "10", Int::new(0, I32), Live, Works, "Seconds of lag at which a replica counts.";
        propagation_error_behavior: &'static str = "ignore", Choice(&["ignore", "panic", "panic-on-replicas"]), Live, Inert("a change that cannot be repeated always breaks the link"), "What to do when a change cannot be repeated.";
        repl_compression: &'static str = "no", Choice(&["no", "yes", "lz4", "zstd"]), Live, Inert("the stream is sent as it is"), "Compress what replicas are sent.";
        repl_throttling_enabled: bool = "no", YesNo, Live, Inert("a copy goes no faster than it is taken"), "Slow writes down for replicas that lag.";
    }
    "Cluster" {
        replication_group: String = "", GroupName, Startup, Works, "Be a node of the replication group of this name: one primary and its replicas, which clients see as a server that stands alone, and which replace a dead primary by themselves. Without a name it is `mymaster`.";
        cluster_enabled ~ "cluster": bool = "no", YesNo, Startup, Works, "Be a node of a cluster.";
        shards: usize = "1", Int::new(0, 128), Startup, Works, "Shards among which a node of a cluster divides its slots, each on a thread of its own; 0 = one for each thread. Without a cluster there is one.";
        cluster_config_file: String = "nodes.conf", FileName { what: "cluster-config-file", noun: "filename", is_required: true }, Startup, Works, "File that shows the state of the cluster to people; the state itself is beside it, in a directory `.db`. Without that a file of Redis or Valkey is taken over.";
        cluster_port | "bus-port": u16 = "0", Int::new(0, 65535), Startup, Works, "Port between nodes; 0 = port + 10000.";
        cluster_secret: Bytes = "", AnyBytes, Live, Works, "What all nodes of the cluster know and nobody else. Without it protected mode keeps nodes on other machines out; if it is said to be empty, whoever reaches the bus may be a node.";
        cluster_secret_accepted: Bytes = "", AnyBytes, Live, Works, "A second secret that other nodes may have while it is changed; `*` = they need none.";
        cluster_seeds: Vec<String> = "", Seeds, Live, Works, "`host:port` (or `host:port@bus-port`) of nodes that a node without others joins by itself, and where it looks for members that it misses; names are resolved again each time. In a new replication group nobody leads before most of them have met.";
        cluster_primaries: u16 = "0", Int::new(0, 1000), Startup, Works, "Primaries of a new cluster that assembles itself: as soon as they and their replicas have met at `cluster-seeds`, they share the slots; 0 = CLUSTER commands say who leads. Without effect once a slot had an owner.";
        cluster_replicas: u16 = "1", Int::new(0, 100), Startup, Works, "Replicas that each of these has.";
        clean_cluster_config: bool = "no", YesNo, Startup, Works, "Set the old state of the cluster aside and begin anew, under a new name.";
        witness: bool = "no", YesNo, Startup, Works, "Vote, but hold no data; clients do not see the node.";
        cluster_databases: u32 = "1", Int::new(1, I32), Startup, CLUSTER, "Numbered databases in cluster mode.";
        cluster_node_timeout: NodeTimeout = "auto", MillisOrAuto, Live, Works, "Milliseconds of silence after which a node is suspected. `auto` adapts between 400 and 2000, and CONFIG GET shows it as 2000.";
        cluster_stall_timeout: u64 = "7000", Int::new(0, I32), Live, Works, "Milliseconds after which a primary that runs but cannot serve is replaced, and at least `cluster-node-timeout`; 0 = never.";
        cluster_dead_member_timeout: u64 = "300000", Int::new(0, I64), Live, Works, "Milliseconds after which a dead member is removed, if its shard is complete without it; 0 = never.";
        failover_disconnect_clients: bool = "yes", YesNo, Live, Works, "A promoted replica closes normal connections, so that clients which cache roles reload them. In a cluster only those of StackExchange.Redis.";
        cluster_ping_interval: u64 = "1000", Int::new(1, I32), Live, CLUSTER, "Milliseconds between signs of life.";
        quarantine_max_bytes: u64 = "1073741824", Int::memory_from(0), Live, Works, "Size limit for the command files in `quarantine/`, and separately for its snapshots. The oldest files are removed first; the newest of each kind stays. With 0 no snapshots are written.";
        two_node_policy: &'static str = "primary-survives", Choice(&["primary-survives", "consistent"]), Live, Works, "What a primary of two voters does at its start while the other is gone: go on with its data, or wait.";
        ack_mode: &'static str = "async", Choice(&["async", "durable"]), Live, Works, "When the primary of a shard answers a write: when it has it itself, or when every replica in sync has it too. Set it on every node; `async` in place of `durable` counts only if it is said to the primary by CONFIG SET.";
        min_insync: u32 = "1", Int::new(1, I32), Live, Works, "With ack-mode durable: nodes in sync, the primary included, without which writes are refused.";
        isr_timeout: u64 = "1000", Int::new(50, I64), Live, Works, "With ack-mode durable: milliseconds that a replica in sync may lag before the shard goes on without it.";
        ack_timeout: u64 = "5000", Int::new(1, I64), Live, Works, "With ack-mode durable: milliseconds after which a write that replicas have not confirmed is answered UNCERTAIN.";
        cluster_require_full_coverage: bool = "no", YesNo, Live, Works, "Refuse all requests while a slot has no owner.";
        cluster_migration_barrier: u32 = "1", Int::new(0, I32), Live, Works, "Working replicas that a shard keeps when one moves to a primary that has lost its own.";
        cluster_allow_replica_migration: bool = "yes", YesNo, Live, Works, "A shard whose last slot goes follows the new owner; replicas move to primaries that have lost theirs, if the leader of the log says yes.";
        cluster_replica_validity_factor | "cluster-slave-validity-factor": u32 = "10", Int::new(0, I32), Live, CLUSTER, "Lag at which a replica may no more be chosen.";
        cluster_replica_no_failover | "cluster-slave-no-failover": bool = "no", YesNo, Live, Works, "Never choose this replica.";
        cluster_allow_reads_when_down: bool = "no", YesNo, Live, Works, "Read while the cluster is down.";
        cluster_allow_pubsubshard_when_down: bool = "yes", YesNo, Live, Works, "Publish while the cluster is down.";
        cluster_link_sendbuf_limit: u64 = "0", Int::memory(), Live, CLUSTER, "Bytes that may wait for a node; 0 = no limit.";
        cluster_announce_ip: String = "", Text::ANY, Live, Works, "IP address or host name at which clients and nodes reach this node.";
        cluster_announce_port: u16 = "0", Int::new(0, 65535), Live, Works, "Port told to clients and nodes.";
        cluster_announce_bus_port: u16 = "0", Int::new(0, 65535), Live, Works, "Bus port told to nodes.";
        cluster_announce_tls_port: u16 = "0", Int::new(0, 65535), Live, Works, "TLS port told to clients and nodes.";
        cluster_announce_hostname: String = "", Text::HOSTNAME, Live, Works, "Host name told to clients.";
        cluster_announce_human_nodename: String = "", Text::NODE_NAME, Live, CLUSTER, "Name of the node in logs.";
        cluster_announce_client_ipv4: String = "", Text::ANY, Live, CLUSTER, "IPv4 address told to clients.";
        cluster_announce_client_ipv6: String = "", Text::ANY, Live, CLUSTER, "IPv6 address told to clients.";
        cluster_announce_client_port: u16 = "0", Int::new(0, 65535), Live, CLUSTER, "Port told to clients.";
        cluster_announce_client_tls_port: u16 = "0", Int::new(0, 65535), Live, CLUSTER, "TLS port told to clients.";
        cluster_preferred_endpoint_type: &'static str = "ip", Choice(&["ip", "hostname", "unknown-endpoint"]), Live, Works, "Which address clients are told.";
        cluster_compatibility_sample_ratio: u32 = "0", Int::new(0, 100), Live, CLUSTER, "Share of requests tested for cluster mode.";
        cluster_slot_stats_enabled: bool = "no", YesNo, Live, Refused("only the keys of a slot are counted"), "Count traffic by slot.";
        cluster_blacklist_ttl: u64 = "60", Int::unsigned(0, I64), Live, CLUSTER, "Seconds for which a forgotten node stays away.";
        cluster_config_save_behavior: &'static str = "sync", Choice(&["sync", "best-effort"]), Live, CLUSTER, "Whether the state must be on disk.";
        cluster_manual_failover_timeout: u64 = "5000", Int::new(1, I32), Live, CLUSTER, "Milliseconds of a failover by hand.";
        cluster_slot_migration_log_max_len: u64 = "1000", Int::new(0, I64), Live, CLUSTER, "Migrations remembered.";
        slot_migration_max_failover_repl_bytes: i64 = "0", Int::new(-1, I64), Live, CLUSTER, "Bytes left at which a migration may end.";
        cluster_slot_migration_handoff_max_lag_bytes: u64 = "1048576", Int::memory(), Live, CLUSTER, "Bytes left at which writes may pause for a migration.";
        cluster_slot_migration_write_pause_timeout: u64 = "10000", Int::new(0, I64), Live, CLUSTER, "Milliseconds for which they may.";
        cluster_replica_priority: u32 = "0", Int::new(0, I32), Live, CLUSTER, "Rank when a replica takes over by itself.";
        cluster_bus_port_protected_mode: bool = "no", YesNo, Startup, Inert("protected-mode and cluster-secret say who may be a node"), "Refuse a bus without TLS.";
    }
    "Sentinel" {
        sentinel_port: u16 = "0", Int::new(0, 65535), Startup, Works, "Port where clients of Redis Sentinel are told who leads the node's group; 0 = none.";
        sentinel_announce_port: u16 = "0", Int::new(0, 65535), Startup, Works, "Port told to clients and nodes in its place.";
        sentinel_tls_only: bool = "no", YesNo, Startup, Works, "Refuse clients without TLS at that port. A node with `tls-port` otherwise accepts both kinds.";
        sentinel_password: Bytes = "", AnyBytes, Live, Works, "Password of that port; empty = whoever reaches it may ask, and what changes something needs the password of the node.";
    }
    "TLS" {
        tls_port: u16 = "0", Int::new(0, 65535), Startup, Works, "Port for clients that speak TLS, beside `port` or instead of it; 0 = none.";
        tls_cluster: bool = "no", YesNo, Live, Works, "Nodes of a cluster speak TLS to each other, and show certificates.";
        tls_replication: bool = "no", YesNo, Live, Works, "TLS to the primary.";
        tls_cert_file: String = "", Text::ANY, Live, Works, "Certificate of the node, and those between it and an authority (PEM).";
        tls_key_file: String = "", Text::ANY, Live, Works, "Its key (PEM).";
        tls_key_file_pass: Bytes = "", AnyBytes, Live, Works, "Password of the key, if it is encrypted (PKCS #8).";
        tls_client_cert_file: String = "", Text::ANY, Live, Works, "Certificate for connections to other nodes; empty = the same.";
        tls_client_key_file: String = "", Text::ANY, Live, Works, "Its key.";
        tls_client_key_file_pass: Bytes = "", AnyBytes, Live, Works, "Password of that key.";
        tls_dh_params_file: String = "", Text::ANY, Live, Refused("keys are exchanged by elliptic curves only, so there are no Diffie-Hellman parameters"), "Diffie-Hellman parameters.";
        tls_ca_cert_file: String = "", Text::ANY, Live, Works, "Certificates of the authorities that know clients and nodes (PEM).";
        tls_ca_cert_dir: String = "", Text::ANY, Live, Works, "Directory of files with such certificates.";
        tls_auth_clients: &'static str = "yes", Choice(&["no", "yes", "optional"]), Live, Works, "Whether clients must show a certificate; optional = one that is shown must be good.";
        tls_auth_clients_user: &'static str = "off", Choice(&["CN", "URI", "off"]), Live, Works, "The field of a client's certificate that names its user.";
        tls_auto_reload_interval: u32 = "0", Int::new(0, I32), Live, Works, "Seconds between looks whether the files have changed; 0 = only after SIGHUP and CONFIG SET.";
        tls_protocols: String = "", Text::ANY, Live, Works, "Versions, of `TLSv1.2` and `TLSv1.3`; empty = both.";
        tls_ciphers: String = "", Text::ANY, Live, Works, "Ciphers of TLS 1.2, as OpenSSL writes them; empty = all.";
        tls_ciphersuites: String = "", Text::ANY, Live, Works, "Ciphers of TLS 1.3, with colons between them; empty = all.";
        tls_prefer_server_ciphers: bool = "no", YesNo, Live, Works, "The node chooses the cipher, not the client.";
        tls_session_caching: bool = "yes", YesNo, Live, Works, "Clients may resume sessions, which spares them a full handshake.";
        tls_session_cache_size: u32 = "20480", Int::new(0, I32), Live, Works, "Sessions remembered; 0 = no limit.";
        tls_session_cache_timeout: u32 = "300", Int::new(0, I32), Live, Works, "Seconds for which they are.";
        tls_groups: String = "", Text::ANY, Live, Works, "Groups for the exchange of keys, with colons between them; empty = `X25519MLKEM768:P-384:X25519:P-256`. There are `SecP256r1MLKEM768` and `SecP384r1MLKEM1024` too.";
        tls_expected_peer_name: String = "", Text::ANY, Live, Works, "Name that the certificate of another node must have; empty = an authority must know it, whatever its name.";
        tls_alt_cert_file: String = "", Text::ANY, Live, Works, "Second certificate, for clients that cannot check the first: one with an ECDSA key beside one with RSA.";
        tls_alt_key_file: String = "", Text::ANY, Live, Works, "Its key.";
        tls_alt_key_file_pass: Bytes = "", AnyBytes, Live, Works, "Password of that key.";
    }
    "Processors" {
        server_cpulist | "server_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, "Processors of the main thread.";
        bio_cpulist | "bio_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, "Processors of background threads.";
        aof_rewrite_cpulist | "aof_rewrite_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, "Processors of a rewrite.";
        bgsave_cpulist | "bgsave_cpulist": String = "", Text::ANY, Startup, NO_CPU_LIST, "Processors of a snapshot.";
    }
}
