//! Parameters of the endpoint and the Sentinel port, through which clients find a primary.

use crate::params::entry::topic;

topic! {
    "Endpoint" {
        /// Port on which this node serves the whole group or cluster like a standalone primary. Set it on every node. 0
        /// disables it.
        endpoint_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Enabled,
        }

        /// Like `endpoint-port`, with TLS. Requires `tls-cluster`.
        endpoint_tls_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Enabled,
        }

        /// Milliseconds that a request on the endpoint waits for a primary before it fails.
        endpoint_timeout: u64 {
            default: "4000",
            kind: Int::new(100, 50_000),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds that a stopping node keeps serving the clients of its endpoint, so that they can move to another
        /// node.
        endpoint_drain_time: u64 {
            default: "4",
            kind: Int::new(0, 3600),
            change: Live,
            support: Works,
            successor: Free,
        }
    }

    "Sentinel" {
        /// Port that serves the Redis Sentinel protocol, so that clients can discover the primary. Requires
        /// `replication-group`. 0 disables it.
        sentinel_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Enabled,
        }

        /// Sentinel port advertised to clients and other nodes. 0 uses `sentinel-port`.
        sentinel_announce_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Reject plaintext connections on `sentinel-port`. Otherwise, a node with `tls-port` accepts both TLS and
        /// plaintext there. The default is `yes` with `port 0` and a `tls-port`.
        sentinel_tls_only: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Password for `sentinel-port`. If empty, queries need no authentication, and commands that change state need
        /// the node's password.
        sentinel_password: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Free,
        }
    }
}
