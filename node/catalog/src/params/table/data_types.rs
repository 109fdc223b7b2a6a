//! Defaults and encodings of the data types.

use crate::params::entry::topic;

topic! {
    "Time series" {
        /// Default retention period of a new time series, in milliseconds. 0 keeps all samples.
        ts_retention_policy: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Handling of a second sample for the same time, in a series that has no policy.
        ts_duplicate_policy: DuplicatePolicy {
            default: "block",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default chunk size of a new time series, rounded up to a multiple of 8. No chunk grows beyond 4096 bytes.
        ts_chunk_size_bytes: u32 {
            default: "4096",
            kind: Int::new(48, 1 << 20),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Default time difference of IGNORE for a new time series, in milliseconds.
        ts_ignore_max_time_diff: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default value difference of IGNORE for a new time series.
        ts_ignore_max_val_diff: f64 {
            default: "0",
            kind: Difference,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Rules that a time series gets when TS.ADD, TS.INCRBY or TS.DECRBY creates it, such as `avg:1M:7d;max:1h:0`.
        ts_compaction_policy: CompactionPolicy {
            default: "",
            kind: Rules,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default encoding of a new time series.
        ts_encoding: &'static str {
            default: "compressed",
            kind: Choice(&["compressed", "uncompressed"]),
            change: Live,
            support: Inert("samples in memory are always compressed"),
            successor: Free,
        }

        /// Number of threads for label queries in a cluster.
        ts_num_threads: u16 {
            default: "3",
            kind: Int::new(1, 16),
            change: Startup,
            support: Inert("label queries run on the command thread"),
            successor: Free,
        }
    }

    "Filters" {
        /// Default false positive rate of a new Bloom filter. Rates above 0.25 count as 0.25.
        bf_error_rate: f64 {
            default: "0.01",
            kind: Probability,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default capacity of a new Bloom filter, in items.
        bf_initial_size: u64 {
            default: "100",
            kind: Int::new(1, 1 << 30),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default capacity of each layer of a new Bloom filter, relative to the previous layer. 0 disables growth.
        bf_expansion_factor: u16 {
            default: "2",
            kind: Int::new(0, 32_768),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default capacity of a new cuckoo filter, in items. A filter has at least two buckets.
        cf_initial_size: u64 {
            default: "1024",
            kind: Int::new(2, 1 << 30),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default number of items per bucket of a new cuckoo filter.
        cf_bucket_size: u16 {
            default: "2",
            kind: Int::new(1, 255),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default number of items that an insertion may move before a new cuckoo filter grows.
        cf_max_iterations: u16 {
            default: "20",
            kind: Int::new(1, 65_535),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Default capacity of each layer of a new cuckoo filter, relative to the previous layer. 0 disables growth.
        cf_expansion_factor: u16 {
            default: "1",
            kind: Int::new(0, 32_768),
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Number of layers at which a cuckoo filter refuses new items.
        cf_max_expansions: usize {
            default: "32",
            kind: Int::new(1, 65_536),
            change: Live,
            support: Works,
            successor: AtLeast,
        }
    }

    "Encodings" {
        /// Maximum size of each listpack in a list. A positive value counts elements; -1, -2, -3, -4 and -5 mean 4, 8,
        /// 16, 32 and 64 KiB.
        list_max_listpack_size: i32 {
            aliases: ["list-max-ziplist-size"],
            default: "-2",
            kind: Int::new(i32::MIN as i64, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Number of nodes left uncompressed at each end of a list. 0 disables compression.
        list_compress_depth: u32 {
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Inert("lists are not compressed"),
            successor: Free,
        }

        /// Maximum number of fields in a listpack-encoded hash.
        hash_max_listpack_entries: usize {
            aliases: ["hash-max-ziplist-entries"],
            default: "512",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum size in bytes of a field or value in a listpack-encoded hash.
        hash_max_listpack_value: usize {
            aliases: ["hash-max-ziplist-value"],
            default: "64",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of members in an intset-encoded set.
        set_max_intset_entries: usize {
            default: "512",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of members in a listpack-encoded set.
        set_max_listpack_entries: usize {
            default: "128",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum size in bytes of a member of a listpack-encoded set.
        set_max_listpack_value: usize {
            default: "64",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of members in a listpack-encoded sorted set.
        zset_max_listpack_entries: usize {
            aliases: ["zset-max-ziplist-entries"],
            default: "128",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum size in bytes of a member of a listpack-encoded sorted set.
        zset_max_listpack_value: usize {
            aliases: ["zset-max-ziplist-value"],
            default: "64",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Size in bytes above which a sparse HyperLogLog is converted to the dense encoding.
        hll_sparse_max_bytes: usize {
            default: "3000",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum size in bytes of one stream node. 0 uses the built-in maximum.
        stream_node_max_bytes: usize {
            default: "4096",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of entries in one stream node. 0 means no limit.
        stream_node_max_entries: usize {
            default: "100",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Run vector set commands without background threads.
        vset_force_single_threaded_execution: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("vector set commands never use background threads"),
            successor: Free,
        }

        /// Seconds for which a stream remembers idempotent IDs to deduplicate XADD. XCFGSET overrides it per stream.
        stream_idmp_duration: u64 {
            default: "100",
            kind: Int::new(1, 86_400),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Maximum number of idempotent IDs that a stream remembers per producer. XCFGSET overrides it per stream.
        stream_idmp_maxsize: usize {
            default: "100",
            kind: Int::unsigned(1, I32),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Report stream statistics in INFO.
        stream_stats: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("INFO has no stream statistics"),
            successor: Free,
        }

        /// Number of elements per array slice.
        array_slice_size: u32 {
            default: "4096",
            kind: Int::new(256, 65_536),
            change: Live,
            support: NO_ARRAYS,
            successor: Free,
        }

        /// Number of elements below which an array slice becomes sparse.
        array_sparse_kmin: u32 {
            default: "5",
            kind: Int::new(0, 256),
            change: Live,
            support: NO_ARRAYS,
            successor: Free,
        }

        /// Number of elements above which an array slice becomes dense.
        array_sparse_kmax: u32 {
            default: "10",
            kind: Int::new(0, 256),
            change: Live,
            support: NO_ARRAYS,
            successor: Free,
        }

        /// Store new bitmaps in the compressed Roaring format.
        bitmap_default_roaring: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("bitmaps are always stored as strings"),
            successor: Free,
        }

        /// Minimum number of fields for a hash to share its field names through a template.
        hash_min_template_entries: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_TEMPLATES,
            successor: Free,
        }

        /// Maximum number of fields for a hash to share its field names through a template.
        hash_max_template_entries: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_TEMPLATES,
            successor: Free,
        }

        /// Minimum number of fields for a hash loaded from an RDB file to use a template.
        hash_rdb_load_min_template_entries: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_TEMPLATES,
            successor: Free,
        }

        /// Maximum number of fields for a hash loaded from an RDB file to use a template.
        hash_rdb_load_max_template_entries: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_TEMPLATES,
            successor: Free,
        }

        /// Minimum number of hashes that must share a template for it to be kept after loading an RDB file.
        hash_rdb_load_template_disassembly_threshold: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_TEMPLATES,
            successor: Free,
        }
    }
}
