//! Snapshots, the AOF and the files of other servers, also after crashes and on failing disks.

mod cancelled_saves;
mod damaged_log;
mod disk_full;
mod foreign_files;
mod quotas;
mod rdb;
mod routine_operations;
mod snapshots_and_aof;
mod sync_errors;
