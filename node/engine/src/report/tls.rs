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
    expires_in: Duration,
}

impl Tls {
    pub fn collect(shared: Shared<'_>) -> Tls {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default();
        let credentials = shared.node.tls.current();
        Tls(credentials.map(|credentials| {
            credentials.in_use.each_ref().map(|info| Certificate {
                serial: info.as_ref().map(|info| info.serial.clone()),
                expires_in: info
                    .as_ref()
                    .map_or(Duration::ZERO, |info| info.not_after.saturating_sub(now)),
            })
        }))
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        let kind = ["server", "client", "ca"];
        for (kind, certificate) in kind.into_iter().zip(self.0.iter().flatten()) {
            let serial = certificate.serial.as_deref().unwrap_or("none");
            out.text(&format!("tls_{kind}_cert_serial"), serial);
            let expires_in = certificate.expires_in.as_secs();
            out.number(&format!("tls_{kind}_cert_expires_in_seconds"), expires_in);
        }
    }
}
