//! Sans-I/O TLS: certificates, trust configuration and sessions that work on byte buffers.
//!
//! ```text
//!   parameters ──▶ credentials.rs ──▶ Session::accept, Session::dial ──▶ session.rs: records in and out
//!                    ├── files.rs          PEM certificates and keys
//!                    ├── certificate.rs    validity periods and subject names
//!                    ├── algorithms.rs     versions, ciphers and groups by OpenSSL name
//!                    ├── peers.rs          certificate verification and selection
//!                    └── session_cache.rs  session resumption
//! ```
//!
//! Architecture invariant: no sockets, threads or timers. The owner of the connection performs all I/O.

mod certificate;
mod choices;
mod credentials;
mod files;
mod memory;
mod peers;
mod session;

use std::fmt;

pub use self::certificate::{Names, Shown};
pub use self::credentials::{Credentials, Tls};
pub use self::session::{Received, Session};

/// An invalid TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The offending file or parameter.
    what: String,
    reason: String,
}

impl Unfit {
    fn new(what: impl Into<String>, reason: impl fmt::Display) -> Self {
        Unfit {
            what: what.into(),
            reason: reason.to_string(),
        }
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.what, self.reason)
    }
}

impl std::error::Error for Unfit {}
