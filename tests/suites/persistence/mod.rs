//! Snapshots, the AOF and the files of other servers, also after crashes and on failing disks.
//!
//! ```text
//!   disk_full.rs      a file size limit and a full file system
//!   quotas.rs         a member on btrfs with a quota and compression
//!   sync_errors.rs    fsync failures, injected with strace
//!   foreign_files.rs  files of other servers load with identical values, or the node names the key and changes no file
//!   newest_files.rs   a node loads the newer of its snapshot and its AOF, or refuses to choose
//!   padding.rs        the end of the AOF that is written ahead
//!   golden.rs         the data directories of earlier releases
//! ```
//!
//! `data/golden/rdb` holds the keys of `src/contents/samples.rs` as written by several servers. These files must always
//! remain readable. After changing the samples, regenerate them from the installed servers with
//! `UPDATE_EXPECT=1 cargo test --test suites -- --include-ignored rdb::`. `tests/tests/fuzz/snapshots.rs` loads
//! corrupted copies.

mod cancelled_saves;
mod damaged_log;
mod disk_full;
mod foreign_files;
mod golden;
mod newest_files;
mod padding;
mod quotas;
mod rdb;
mod routine_operations;
mod snapshots_and_aof;
mod sync_errors;
