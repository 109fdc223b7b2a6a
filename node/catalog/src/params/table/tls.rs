//! Parameters of TLS.

use crate::params::entry::topic;

topic! {
    "TLS" {
        /// TCP port for TLS client connections, in addition to or instead of `port`. 0 disables it.
        tls_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Enabled,
        }

        /// Use mutual TLS on the cluster bus, and TLS for MIGRATE. The default is `yes` with `port 0` and a `tls-port`.
        tls_cluster: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Use TLS for a replica's connection to its primary. The default is `yes` with `port 0` and a `tls-port`.
        tls_replication: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of the node's PEM certificate, followed by any intermediate certificates. Required for TLS.
        tls_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of the PEM private key for `tls-cert-file`.
        tls_key_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Password for `tls-key-file`, if it is an encrypted PKCS #8 key.
        tls_key_file_pass: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of the PEM certificate presented on outgoing connections. Empty uses `tls-cert-file`.
        tls_client_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of the PEM private key for `tls-client-cert-file`.
        tls_client_key_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Password for `tls-client-key-file`, if it is an encrypted PKCS #8 key.
        tls_client_key_file_pass: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of a file of Diffie-Hellman parameters.
        tls_dh_params_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Inert("key exchange never uses finite-field Diffie-Hellman"),
            successor: Free,
        }

        /// Path of the PEM bundle of CA certificates used to verify clients and other nodes.
        tls_ca_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Directory of PEM CA certificates used to verify clients and other nodes.
        tls_ca_cert_dir: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Require TLS clients to present a valid certificate. `optional` verifies a certificate only if one is
        /// presented.
        tls_auth_clients: ClientAuth {
            default: "yes",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Client certificate field that names the ACL user to authenticate as: the common name (`CN`) or a subject
        /// alternative name (`URI`). `off` disables this.
        tls_auth_clients_user: CertificateUser {
            default: "off",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Interval in seconds between checks for changed TLS certificate and key files. 0 reloads them only on SIGHUP
        /// and CONFIG SET.
        tls_auto_reload_interval: u32 {
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Space-separated TLS versions to allow: `TLSv1.2`, `TLSv1.3`. Empty allows both.
        tls_protocols: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// TLS 1.2 cipher suites, as an OpenSSL cipher list. Empty allows all supported suites.
        tls_ciphers: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Colon-separated TLS 1.3 cipher suites. Empty allows all supported suites.
        tls_ciphersuites: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Choose the TLS cipher suite by the server's order of preference instead of the client's.
        tls_prefer_server_ciphers: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Let clients resume TLS sessions without a full handshake.
        tls_session_caching: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of cached TLS sessions. 0 means no limit.
        tls_session_cache_size: u32 {
            default: "20480",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds for which a cached TLS session can be resumed. 0 prevents resumption.
        tls_session_cache_timeout: u32 {
            default: "300",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Colon-separated TLS key exchange groups. Empty means `X25519MLKEM768:P-384:X25519:P-256`.
        /// `SecP256r1MLKEM768` and `SecP384r1MLKEM1024` are also supported.
        tls_groups: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Name that other nodes' TLS certificates must contain. Empty accepts any certificate signed by a trusted CA.
        tls_expected_peer_name: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Path of a second PEM certificate, for clients that do not support the key type of `tls-cert-file` (for
        /// example RSA alongside ECDSA). Empty means none.
        tls_alt_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Path of the PEM private key for `tls-alt-cert-file`.
        tls_alt_key_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Password for `tls-alt-key-file`, if it is an encrypted PKCS #8 key.
        tls_alt_key_file_pass: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Free,
        }
    }
}
