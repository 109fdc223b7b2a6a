//! INFO tls: the certificates in use, as Valkey shows them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Shared;
use super::fields::Fields;

/// The server, client and CA certificates.
#[derive(Debug, Clone)]
pub struct Tls(Option<[Certificate; 3]>);

#[derive(Debug, Clone)]
struct Certificate {
    /// `None` if the certificate is not configured.
    serial: Option<String>,
    left: Duration,
}

impl Tls {
    pub fn take(shared: Shared<'_>) -> Tls {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default();
        let credentials = shared.node.tls.current();
        Tls(credentials.map(|credentials| {
            credentials.in_use.each_ref().map(|shown| Certificate {
                serial: shown.as_ref().map(|shown| shown.serial.clone()),
                left: shown
                    .as_ref()
                    .map_or(Duration::ZERO, |shown| shown.until.saturating_sub(now)),
            })
        }))
    }

    /// Writes the INFO fields.
    pub fn fields(&self, to: &mut dyn Fields) {
        let whose = ["server", "client", "ca"];
        for (whose, certificate) in whose.into_iter().zip(self.0.iter().flatten()) {
            let serial = certificate.serial.as_deref().unwrap_or("none");
            to.text(&format!("tls_{whose}_cert_serial"), serial);
            let left = certificate.left.as_secs();
            to.number(&format!("tls_{whose}_cert_expires_in_seconds"), left);
        }
    }
}
