//! Parameters of CPU affinity.

use crate::params::entry::topic;

topic! {
    "CPU affinity" {
        /// CPUs to pin the main and I/O threads to.
        server_cpulist: String {
            aliases: ["server_cpulist"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: NO_CPU_LIST,
            successor: Free,
        }

        /// CPUs to pin background threads to.
        bio_cpulist: String {
            aliases: ["bio_cpulist"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: NO_CPU_LIST,
            successor: Free,
        }

        /// CPUs to pin AOF rewrites to.
        aof_rewrite_cpulist: String {
            aliases: ["aof_rewrite_cpulist"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: NO_CPU_LIST,
            successor: Free,
        }

        /// CPUs to pin background saves to.
        bgsave_cpulist: String {
            aliases: ["bgsave_cpulist"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: NO_CPU_LIST,
            successor: Free,
        }
    }
}
