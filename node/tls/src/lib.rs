//! Sans-I/O TLS: certificates, trust configuration and sessions that work on byte buffers.
//!
//! ```text
//!   parameters ──▶ credentials.rs ──▶ Session::accept, Session::dial ──▶ session/: records in and out
//!                    ├── files.rs          PEM certificates and keys
//!                    ├── certificate/      validity periods and subject names
//!                    ├── algorithms.rs     versions, ciphers and groups by OpenSSL name
//!                    ├── peers.rs          certificate verification and selection
//!                    └── session_cache.rs  session resumption
//!   client.rs: TLS for the operator subcommands
//! ```
//!
//! Architecture invariant: no sockets, threads or timers. The owner of the connection performs all I/O.

mod algorithms;
mod certificate;
mod client;
mod credentials;
mod files;
mod peers;
mod session;
mod session_cache;

use std::fmt;

pub use self::certificate::{CertificateInfo, SubjectNames, Validity};
pub use self::client::{ClientFiles, ClientTls};
pub use self::credentials::{Credentials, Tls};
pub use self::session::{Received, Session};

/// An invalid TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{subject}: {reason}")]
pub struct TlsConfigError {
    /// The offending file or parameter.
    subject: String,
    reason: String,
}

impl TlsConfigError {
    fn new(subject: impl Into<String>, reason: impl fmt::Display) -> Self {
        TlsConfigError {
            subject: subject.into(),
            reason: reason.to_string(),
        }
    }
}
