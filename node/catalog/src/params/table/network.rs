//! Parameters of the client ports and the HTTP port.

use crate::params::entry::topic;

topic! {
    "Network" {
        /// TCP port for plaintext client connections. 0 disables it.
        port: u16 {
            default: "6379",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Enabled,
        }

        /// Addresses to listen on. `*` and `::*` mean all IPv4 and all IPv6 addresses. An address prefixed with `-` is
        /// skipped if it is unavailable.
        bind: Vec<String> {
            default: "* -::*",
            kind: Addresses,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of a Unix socket to listen on. Empty disables it.
        unixsocket: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Permissions of the Unix socket file, in octal. 0 restricts it to the owner.
        unixsocketperm: u32 {
            default: "0",
            kind: Int::octal(0, 0o777),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Maximum number of connections waiting to be accepted (the listen backlog).
        tcp_backlog: u32 {
            default: "511",
            kind: Int::new(0, I32),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Idle time in seconds before TCP keepalive probes are sent. 0 disables keepalive.
        tcp_keepalive: u64 {
            default: "300",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Number of unacknowledged TCP keepalive probes after which a connection is closed.
        tcp_keepalive_probes: u32 {
            default: "3",
            kind: Int::unsigned(1, 127),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds after which an idle client is disconnected. 0 disables the timeout.
        timeout: u64 {
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Limit,
        }

        /// Reject connections from other hosts while the default user has no password.
        protected_mode: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Maximum number of simultaneous client connections.
        maxclients: usize {
            flags: ["network-connection-limit"],
            default: "10000",
            kind: Int::unsigned(1, U32),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Maximum bytes buffered for a client's incomplete request.
        client_query_buffer_limit: u64 {
            default: "1073741824",
            kind: Int::memory_from(1 << 20),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Output buffer limits per client class, as `class hard soft seconds`. A client is disconnected when its
        /// pending replies exceed `hard` bytes, or exceed `soft` bytes for `seconds`. A size of 0 disables that limit.
        client_output_buffer_limit: OutputLimits {
            default: "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
            kind: ClassLimits,
            change: Live,
            support: Works,
            successor: Limit,
        }

        /// Maximum size in bytes of a request argument or string value.
        proto_max_bulk_len: u64 {
            default: "536870912",
            kind: Int::memory_from(1 << 20),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Maximum number of connections accepted per event loop cycle.
        max_new_connections_per_cycle: u32 {
            default: "10",
            kind: Int::unsigned(1, 1000),
            change: Live,
            support: Inert("connections are accepted on a separate thread"),
            successor: Free,
        }

        /// Number of new TLS connections to accept before letting pending handshakes proceed.
        max_new_tls_connections_per_cycle: u32 {
            default: "1",
            kind: Int::unsigned(1, 1000),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Source address for connections to other nodes. Empty lets the kernel choose.
        bind_source_addr: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Firewall mark (`SO_MARK`) for sockets. 0 sets no mark.
        socket_mark_id: u32 {
            default: "0",
            kind: Int::unsigned(0, U32),
            change: Startup,
            support: Inert("sockets are not marked"),
            successor: Free,
        }

        /// Name of the group that owns the Unix socket file. Empty keeps the default group.
        unixsocketgroup: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Use Multipath TCP for client connections.
        mptcp: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Inert("Multipath TCP is not supported"),
            successor: Free,
        }

        /// Port for RDMA connections. 0 disables it.
        rdma_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: NO_RDMA,
            successor: Free,
        }

        /// Addresses to listen on for RDMA connections.
        rdma_bind: Vec<String> {
            default: "",
            kind: Addresses,
            change: Startup,
            support: NO_RDMA,
            successor: Free,
        }

        /// Size of the RDMA receive buffer in bytes.
        rdma_rx_size: u64 {
            default: "1048576",
            kind: Int::new(65536, 16_777_216),
            change: Startup,
            support: NO_RDMA,
            successor: Free,
        }

        /// RDMA completion vector. -1 picks one at random.
        rdma_completion_vector: i64 {
            default: "-1",
            kind: Int::new(-1, 1024),
            change: Startup,
            support: NO_RDMA,
            successor: Free,
        }

        /// Subnets whose clients are served with priority.
        priority_subnets: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: NO_PRIORITY,
            successor: Free,
        }

        /// Number of connections reserved for clients in `priority-subnets`.
        maxclients_reserved: u32 {
            default: "0",
            kind: Int::unsigned(0, U32),
            change: Live,
            support: NO_PRIORITY,
            successor: Free,
        }

        /// Interval in microseconds between polls of priority clients.
        priority_preemptive_poll_interval_us: u64 {
            default: "2000",
            kind: Int::new(0, I64),
            change: Live,
            support: NO_PRIORITY,
            successor: Free,
        }
    }

    "Monitoring" {
        /// HTTP port for the console, health checks and Prometheus metrics. 0 disables it.
        http_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Addresses that `http-port` listens on, in the same syntax as `bind`.
        http_bind: Vec<String> {
            default: "127.0.0.1",
            kind: Addresses,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Serve `http-port` over HTTPS, with the certificate in `tls-cert-file`. Only the health checks stay available
        /// over plain HTTP. The default is `yes` with `port 0` and a `tls-port`.
        http_tls: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Password with which the HTTP user `metrics` reads `/metrics`, and nothing else. Empty disables that user.
        http_metrics_password: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// File that overrides `http-metrics-password`. Changes apply without a restart.
        http_metrics_password_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Host names accepted in HTTP requests, in addition to the node's addresses, `localhost` and its announced
        /// names. `*.example.com` matches any subdomain, and `*` any name.
        http_hosts: Vec<String> {
            default: "",
            kind: HostNames,
            change: Live,
            support: Works,
            successor: Free,
        }
    }
}
