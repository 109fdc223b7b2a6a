//! Parameters of passwords, ACLs, token login and the audit log.

use crate::params::entry::topic;

topic! {
    "Security" {
        /// Password of the default user. Empty means no password, unless `requirepass-sha256` is set.
        requirepass: Bytes {
            flags: ["password"],
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// SHA-256 of the default user's password in lowercase hex, which keeps the plaintext out of config files. Used
        /// only while `requirepass` is empty.
        requirepass_sha256: Bytes {
            default: "",
            kind: Sha256Hex,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Additional password of the default user while `requirepass` is rotated. Ignored if that user has no
        /// password.
        requirepass_accepted: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `requirepass`. Changes apply without a restart.
        requirepass_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `requirepass-accepted`. It may be missing, or list the old and the new value. Changes
        /// apply without a restart.
        requirepass_accepted_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// Allow the DEBUG command. `local` allows it only over loopback and Unix socket connections.
        enable_debug_command: Permission {
            default: "no",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Allow CONFIG SET to change `dir` and `dbfilename`. `local` allows it only over loopback and Unix socket
        /// connections.
        enable_protected_configs: Permission {
            default: "no",
            kind: OneOf::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Allow MODULE LOAD. `local` allows it only over loopback and Unix socket connections.
        enable_module_command: &'static str {
            default: "no",
            kind: Choice(&["no", "yes", "local"]),
            change: Startup,
            support: Inert("modules cannot be loaded"),
            successor: Free,
        }

        /// Enable additional debug assertions.
        enable_debug_assert: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Inert("debug assertions are selected at build time"),
            successor: Free,
        }

        /// Path of the file of users and roles used by ACL LOAD and ACL SAVE. If empty, they are defined in the config
        /// file.
        aclfile: String {
            flags: ["acl-file"],
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// Maximum number of entries in the ACL LOG.
        acllog_max_len: i64 {
            default: "128",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Give all keys to a user that is defined without key rules, and all channels to one without channel rules, as
        /// Garnet does. `--auth ACL` sets it.
        acl_implicit_access: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Equal,
        }

        /// Give every user the rules `resetpass` and `token`, so that no password works. `--auth AclWithAad` sets it.
        acl_token_only: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Pub/sub channels that a new ACL user may access: all (`allchannels`) or none (`resetchannels`).
        acl_pubsub_default: DefaultChannels {
            default: "resetchannels",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Equal,
        }

        /// Fully validate RESTORE payloads.
        sanitize_dump_payload: &'static str {
            default: "no",
            kind: Choice(&["no", "yes", "clients"]),
            change: Live,
            support: Inert("payloads are always validated"),
            successor: Free,
        }
    }

    "Token login" {
        /// Issuers (`iss`) whose JSON Web Tokens may take the place of a password. They must share their signing keys.
        /// Empty disables token login.
        token_issuer: Vec<String> {
            default: "",
            kind: Words::ANY,
            change: Startup,
            support: Works,
            successor: Includes,
        }

        /// Audiences (`aud`), of which a token must have one.
        token_audience: Vec<String> {
            default: "",
            kind: Words::ANY,
            change: Startup,
            support: Works,
            successor: Includes,
        }

        /// Claims, of which one must name the user for the ACL rule `token`.
        token_user_claim: Vec<String> {
            default: "sub",
            kind: Words::ANY,
            change: Startup,
            support: Works,
            successor: Includes,
        }

        /// Conditions of the form `claim=value` for every token. Of several values for one claim, any will do. `claim=`
        /// means that the claim is absent.
        token_required_claims: Vec<String> {
            default: "",
            kind: Words::CLAIMS,
            change: Startup,
            support: Works,
            successor: Equal,
        }

        /// File with the issuer's public keys, as a JWK set. Changes apply without a restart. If empty, the keys come
        /// from the discovery document.
        token_keys_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// HTTPS URL of the OpenID discovery document. If empty, it is the first issuer followed by
        /// `/.well-known/openid-configuration`.
        token_discovery_url: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// PEM file of the CAs that are trusted for the discovery document and its keys. If empty, those of the
        /// operating system are.
        token_ca_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }
    }

    "Audit log" {
        /// File to which audit records are appended, one JSON object per line. Empty writes no file.
        audit_log: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Enabled,
        }

        /// Size in bytes at which `audit-log` is renamed to the same name with `.1`, replacing that file. 0 leaves
        /// rotation to another program.
        audit_log_max_size: u64 {
            default: "268435456",
            kind: Int::memory(),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Send audit records to syslog, with `syslog-socket`, `syslog-ident` and `syslog-facility`.
        audit_syslog: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Users whose data commands are recorded too.
        audit_users: Vec<String> {
            default: "",
            kind: Words::ANY,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// ACL categories, such as `write`, whose commands are recorded for every user.
        audit_categories: Vec<String> {
            default: "",
            kind: Words::CATEGORIES,
            change: Startup,
            support: Works,
            successor: Free,
        }
    }
}
