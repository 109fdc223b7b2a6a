//! Parameters of memory limits, eviction, the tier and search.

use crate::params::entry::topic;

topic! {
    "Memory" {
        /// Memory limit in bytes, above which `maxmemory-policy` applies. 0 means no limit.
        maxmemory: u64 {
            flags: ["memory"],
            default: "0",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Eviction policy when `maxmemory` is reached. `volatile-*` policies evict only keys with a TTL; `noeviction`
        /// rejects writes that need memory.
        maxmemory_policy: Policy {
            default: "noeviction",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Memory limits of single databases, such as `2 100mb 3 1gb`. A database at its limit evicts its own keys or
        /// rejects writes, as its policy says.
        database_maxmemory: ByDatabase<u64> {
            default: "",
            kind: PerDatabase(Int::memory()),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Eviction policies of single databases, such as `1 noeviction 2 allkeys-lru`. The other databases follow
        /// `maxmemory-policy`.
        database_maxmemory_policy: ByDatabase<Policy> {
            default: "",
            kind: PerDatabase(OneOf::ANY),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Compress idle strings, small hashes and JSON documents in memory, with a dictionary that the node trains on
        /// its data. `always` is for tests: it compresses every value after each command, even if that saves nothing.
        value_compression: Compression {
            default: "no",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Directory on a local SSD to which the coldest values move above `maxmemory`. A relative path starts at
        /// `dir`. If empty, all values stay in memory.
        tier_dir: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// Maximum size in bytes of the file in `tier-dir`, of which values can fill two thirds. At least 64mb; 0 means
        /// half of the space that is free at startup or taken by the node's data files.
        tier_size: u64 {
            default: "0",
            kind: Int::memory(),
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// For tests: after each command, write every value that can move to the tier, whatever its size.
        tier_spill_all: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds after which a search query without TIMEOUT fails. 0 means no limit.
        search_timeout: u64 {
            default: "10000",
            kind: Int::new(0, 86_400_000),
            change: Live,
            support: Works,
            successor: Limit,
        }

        /// Dialect of search queries without DIALECT.
        search_default_dialect: u8 {
            default: "1",
            kind: Int::new(1, 4),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Whether a search query that times out fails or returns a partial result.
        search_on_timeout: String {
            default: "fail",
            kind: Text::ANY,
            change: Live,
            support: Inert("a query that times out always fails"),
            successor: Free,
        }

        /// Shortest prefix in a search query.
        search_min_prefix: i64 {
            default: "1",
            kind: Int::new(-1, i64::MAX),
            change: Live,
            support: SEARCH_LIMIT,
            successor: Free,
        }

        /// Limit on the terms that the patterns of a search query match.
        search_max_prefix_expansions: i64 {
            default: "200000",
            kind: Int::new(-1, i64::MAX),
            change: Live,
            support: SEARCH_LIMIT,
            successor: Free,
        }

        /// Limit on each number of FT.SEARCH's LIMIT. -1 means none.
        search_max_search_results: i64 {
            default: "1000000",
            kind: Int::new(-1, i64::MAX),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Limit on the results of FT.AGGREGATE.
        search_max_aggregate_results: i64 {
            default: "2147483648",
            kind: Int::new(-1, i64::MAX),
            change: Live,
            support: SEARCH_LIMIT,
            successor: Free,
        }

        /// Limit on the results that running search queries and open cursors hold together, in addition to `maxmemory`.
        /// Above 32mb, at most a quarter of `maxmemory` is used.
        search_query_memory: u64 {
            default: "536870912",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Number of keys sampled per eviction. Higher values are more accurate but use more CPU.
        maxmemory_samples: usize {
            default: "5",
            kind: Int::new(1, 64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Limit on the total memory of client connections, in bytes or as a percentage of `maxmemory`. The largest
        /// clients are disconnected first. 0 means no limit.
        maxmemory_clients: MemoryOrPercent {
            default: "0",
            kind: MemoryShare,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Effort spent on each eviction cycle, from 0 to 100.
        maxmemory_eviction_tenacity: u32 {
            default: "10",
            kind: Int::new(0, 100),
            change: Live,
            support: Inert("eviction paces itself to match incoming writes"),
            successor: Free,
        }

        /// Memory limit for cached EVAL scripts, in bytes or as a percentage of `maxmemory`. 0 means no limit.
        maxmemory_scripts: MemoryOrPercent {
            default: "0",
            kind: MemoryShare,
            change: Live,
            support: Inert("the EVAL cache is limited to 500 scripts instead"),
            successor: Free,
        }

        /// Logarithmic factor of the LFU access counter. Higher values need more accesses to increment it.
        lfu_log_factor: u32 {
            default: "10",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Idle minutes per decrement of a key's LFU counter. 0 disables decay.
        lfu_decay_time: u32 {
            default: "1",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Effort spent on active expiration, from 1 to 10.
        active_expire_effort: u32 {
            default: "1",
            kind: Int::new(1, 10),
            change: Live,
            support: Inert("active expiry paces itself"),
            successor: Free,
        }

        /// Free large evicted collections on a background thread.
        lazyfree_lazy_eviction: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Free large expired collections on a background thread.
        lazyfree_lazy_expire: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Free large collections that a command overwrites or deletes in passing on a background thread.
        lazyfree_lazy_server_del: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Make DEL free large collections on a background thread.
        lazyfree_lazy_user_del: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Make FLUSHALL and FLUSHDB default to ASYNC.
        lazyfree_lazy_user_flush: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Rehash tables incrementally while the server is idle.
        activerehashing: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("hash tables grow one bucket at a time"),
            successor: Free,
        }

        /// Compact memory in the background, so that the resident size follows the data.
        activedefrag: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Minimum fragmentation, in bytes, at which active defragmentation starts.
        active_defrag_ignore_bytes: u64 {
            default: "104857600",
            kind: Int::memory_from(1),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Minimum fragmentation, in percent, at which active defragmentation starts.
        active_defrag_threshold_lower: u32 {
            default: "10",
            kind: Int::new(0, 1000),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Fragmentation, in percent, at which active defragmentation uses maximum effort.
        active_defrag_threshold_upper: u32 {
            default: "100",
            kind: Int::new(0, 1000),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Minimum percentage of CPU time for active defragmentation.
        active_defrag_cycle_min: u32 {
            default: "1",
            kind: Int::new(1, 99),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Maximum percentage of CPU time for active defragmentation.
        active_defrag_cycle_max: u32 {
            default: "25",
            kind: Int::new(1, 99),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Duration of one active defragmentation cycle in microseconds.
        active_defrag_cycle_us: u32 {
            default: "500",
            kind: Int::new(0, 100_000),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Maximum number of collection elements defragmented in one step.
        active_defrag_max_scan_fields: u64 {
            default: "1000",
            kind: Int::new(1, I64),
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Let jemalloc release memory on a background thread. Almandine uses mimalloc.
        jemalloc_bg_thread: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: ALLOCATOR,
            successor: Free,
        }

        /// Disable transparent huge pages for this process, which avoids latency spikes on page faults.
        disable_thp: bool {
            default: "yes",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Adjust the process's OOM killer score according to `oom-score-adj-values`.
        oom_score_adj: &'static str {
            default: "no",
            kind: Choice(&["no", "yes", "relative", "absolute"]),
            change: Live,
            support: Inert("the OOM score is never changed; set it in the service manager"),
            successor: Free,
        }

        /// OOM score adjustments for a primary, a replica and a background child, each from -2000 to 2000.
        oom_score_adj_values: [i32; 3] {
            default: "0 200 800",
            kind: OomScores,
            change: Live,
            support: Inert("the OOM score is never changed; set it in the service manager"),
            successor: Free,
        }

        /// Maximum number of keys tracked for client-side caching. Excess keys are invalidated. 0 means no limit.
        tracking_table_max_keys: u64 {
            default: "1000000",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of commands whose keys are prefetched together. 0 disables prefetching.
        prefetch_batch_max_size: u32 {
            default: "16",
            kind: Int::new(0, 128),
            change: Live,
            support: Inert("prefetching is automatic"),
            successor: Free,
        }

        /// Collect histograms of memory usage per key.
        key_memory_histograms: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("key memory histograms are not implemented"),
            successor: Free,
        }

        /// Number of hot keys to track. 0 disables tracking.
        hotkeys_top_k: u32 {
            default: "0",
            kind: Int::new(0, 1000),
            change: Live,
            support: NO_HOTKEYS,
            successor: Free,
        }

        /// Percentage of requests sampled for hot key tracking.
        hotkeys_sampling_percentage: u32 {
            default: "1",
            kind: Int::new(1, 100),
            change: Live,
            support: NO_HOTKEYS,
            successor: Free,
        }

        /// Length of the hot key tracking window in seconds.
        hotkeys_window_seconds: u32 {
            default: "1",
            kind: Int::new(1, 300),
            change: Live,
            support: NO_HOTKEYS,
            successor: Free,
        }
    }
}
