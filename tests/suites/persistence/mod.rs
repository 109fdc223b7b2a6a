//! Snapshots, the AOF and the files of other servers and releases, also after crashes and on failing disks.

mod snapshots_and_aof;
mod routine_operations;
mod foreign_files;
mod rdb;
mod damaged_log;
mod disk_full;
mod sync_errors;
mod kills;
mod golden;
