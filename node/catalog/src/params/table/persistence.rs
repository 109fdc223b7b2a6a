//! Parameters of snapshots and the AOF.

use crate::params::entry::topic;

topic! {
    "Snapshots" {
        /// Save points, as `seconds changes` pairs: write an RDB snapshot after that many seconds if at least that many
        /// changes occurred, and on shutdown. Empty disables automatic snapshots. At startup it also makes the node a
        /// cache, unless `appendonly` is set to `yes`.
        save: Vec<SavePoint> {
            default: "3600 1 300 100 60 10000",
            kind: SavePoints,
            change: Live,
            support: Works,
            successor: Enabled,
        }

        /// Name of the RDB snapshot file in `dir`.
        dbfilename: String {
            default: "dump.rdb",
            kind: FileName { what: "dbfilename", noun: "filename", is_required: false },
            change: Protected,
            support: Works,
            successor: Free,
        }

        /// Compress strings with LZF in RDB files and DUMP payloads. The name of any algorithm means `yes`.
        rdbcompression: bool {
            default: "yes",
            kind: YesNoOr(&["lzf", "lz4", "zstd"]),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Write a CRC64 checksum to RDB files and verify it when loading.
        rdbchecksum: bool {
            default: "yes",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Fsync incrementally while writing an RDB file, instead of only at the end.
        rdb_save_incremental_fsync: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Delete RDB files that were created only for replication.
        rdb_del_sync_files: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("temporary replication files are always removed"),
            successor: Free,
        }

        /// Encoding of hash field TTLs in RDB files and DUMP payloads: `redis` is readable by Redis 7.4 and later,
        /// `valkey` by Valkey 9 and later.
        rdb_family: Family {
            default: "redis",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Handling of RDB files with an unknown, newer version: `strict` rejects them; `relaxed` loads them unless
        /// they contain unknown data.
        rdb_version_check: Versions {
            default: "strict",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Reject writes if the last background save failed.
        stop_writes_on_bgsave_error: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Enable support for snapshots without a forked child process.
        forkless_infrastructure_enabled: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: NO_FORK,
            successor: Free,
        }

        /// Whether background saves fork a child process.
        forkless_policy: &'static str {
            default: "require-fork",
            kind: Choice(&["require-fork", "prefer-forkless"]),
            change: Live,
            support: NO_FORK,
            successor: Free,
        }

        /// Name of the directory in `dir` that BACKUP writes to.
        backupdirname: String {
            default: "backupdir",
            kind: FileName { what: "backupdirname", noun: "dirname", is_required: true },
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Seconds for which a sealed BACKUP is kept. 0 keeps it indefinitely.
        backup_sealed_ttl: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }
    }

    "Append-only file" {
        /// Log every write to the append-only file (AOF). The default is `no` on a witness and on a cache, which is a
        /// node that starts with `save ""` or an `allkeys-*` policy.
        appendonly: bool {
            flags: ["aof"],
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Enabled,
        }

        /// Prefix of the AOF file names.
        appendfilename: String {
            default: "appendonly.aof",
            kind: FileName { what: "appendfilename", noun: "filename", is_required: true },
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Name of the directory in `dir` that holds the AOF files.
        appenddirname: String {
            default: "appendonlydir",
            kind: FileName { what: "appenddirname", noun: "dirname", is_required: true },
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// How often the AOF is fsynced: `always` before replying to a write, `everysec` once per second, `no` when the
        /// kernel decides. The default of a cache is `everysec`.
        appendfsync: Fsync {
            default: "always",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Ranked(&["no", "everysec", "always"]),
        }

        /// Skip the `everysec` AOF fsync while a snapshot or AOF rewrite is running.
        no_appendfsync_on_rewrite: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Growth of the AOF since its last rewrite, in percent, that triggers a rewrite. 0 disables automatic
        /// rewrites.
        auto_aof_rewrite_percentage: u32 {
            default: "100",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Minimum AOF size in bytes for an automatic rewrite.
        auto_aof_rewrite_min_size: u64 {
            default: "67108864",
            kind: Int::memory_from(0),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// If the AOF ends with an incomplete command, truncate it and continue loading instead of refusing to start.
        aof_load_truncated: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Write the AOF base file in RDB format instead of as commands.
        aof_use_rdb_preamble: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Write timestamp annotations to the AOF.
        aof_timestamp_enabled: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("timestamps are not written to the AOF"),
            successor: Free,
        }

        /// Fsync incrementally during an AOF rewrite, instead of only at the end.
        aof_rewrite_incremental_fsync: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// If the last AOF file is corrupt at most this many bytes before its end, move the rest to a separate file and
        /// start without those writes. With 0 the node refuses to start.
        aof_load_corrupt_tail_max_size: u64 {
            default: "0",
            kind: Int::memory(),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Keep obsolete AOF files after a rewrite.
        aof_disable_auto_gc: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("obsolete AOF files are always removed"),
            successor: Free,
        }
    }
}
