//! Parameters of keyspace events, the slow log and the latency monitor.

use crate::params::entry::topic;

topic! {
    "Keyspace events, slow log and latency" {
        /// Classes of keyspace events to publish, using the same letters as Redis (for example `KEA`). Empty disables
        /// notifications.
        notify_keyspace_events: Class {
            default: "",
            kind: EventClasses,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Execution time in microseconds at which a command enters the slow log. 0 logs every command; -1 disables the
        /// log.
        slowlog_log_slower_than: i64 {
            aliases: ["commandlog-execution-slower-than"],
            default: "10000",
            kind: Int::new(-1, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of entries in the slow log.
        slowlog_max_len: u64 {
            aliases: ["commandlog-slow-execution-max-len"],
            default: "128",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of arguments stored per slow log entry.
        slowlog_entry_max_argc: u32 {
            default: "32",
            kind: Int::new(2, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum bytes stored per argument in a slow log entry.
        slowlog_entry_max_string_len: u64 {
            default: "128",
            kind: Int::new(1, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Request size in bytes at which a command enters the large-request COMMANDLOG. -1 disables that log.
        commandlog_request_larger_than: i64 {
            default: "1048576",
            kind: Int::new(-1, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of entries in the large-request COMMANDLOG.
        commandlog_large_request_max_len: u64 {
            default: "128",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Reply size in bytes at which a command enters the large-reply COMMANDLOG. -1 disables that log.
        commandlog_reply_larger_than: i64 {
            default: "1048576",
            kind: Int::new(-1, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of entries in the large-reply COMMANDLOG.
        commandlog_large_reply_max_len: u64 {
            default: "128",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Minimum duration in milliseconds of the events that the LATENCY monitor records. 0 disables the monitor.
        latency_monitor_threshold: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Collect per-command latency histograms.
        latency_tracking: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Latency percentiles reported by INFO latencystats.
        latency_tracking_info_percentiles: Vec<f64> {
            default: "50 99 99.9",
            kind: Percentiles,
            change: Live,
            support: Works,
            successor: Free,
        }
    }
}
