//! Extracts validity periods and names from X.509 certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
pub(crate) const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
pub(crate) const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");
/// The shortest and the longest time before its expiry at which a certificate is overdue for renewal.
const OVERDUE: [Duration; 2] = [Duration::from_secs(300), Duration::from_secs(3 * 86_400)];

/// The identities in a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubjectNames {
    /// The first common name of the subject.
    pub common: Option<String>,
    /// The URI subject alternative names.
    pub uris: Vec<String>,
}

/// Certificate details reported by INFO.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Serial number in hex.
    pub serial: String,
    /// Expiry time since the Unix epoch.
    pub not_after: Duration,
}

/// A certificate's validity period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    not_before: Duration,
    /// Time since the Unix epoch.
    pub not_after: Duration,
}

fn parse(certificate: &CertificateDer<'_>) -> Result<Certificate, String> {
    Certificate::from_der(certificate).map_err(|error| format!("cannot parse certificate: {error}"))
}

/// Whether the certificate's extended key usage, if it has one, allows client authentication.
pub(crate) fn allows_client_auth(certificate: &CertificateDer<'_>) -> bool {
    let usage = parse(certificate).ok();
    let usage = usage.and_then(|it| {
        it.tbs_certificate()
            .get_extension::<ExtendedKeyUsage>()
            .ok()?
    });
    usage.is_none_or(|(_, usage)| usage.0.contains(&CLIENT_AUTH))
}

/// Whether the certificate names its own subject as its issuer.
pub(crate) fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate)
        .is_ok_and(|it| it.tbs_certificate().issuer() == it.tbs_certificate().subject())
}

/// Checks that a peer may use the certificate at `now` for `purpose`, which is an extended key usage.
pub(crate) fn check_use(
    certificate: &CertificateDer<'_>,
    purpose: ObjectIdentifier,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let fields = parse(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let fields = fields.tbs_certificate();
    let [not_before, not_after] = [fields.validity().not_before, fields.validity().not_after]
        .map(|it| UnixTime::since_unix_epoch(it.to_unix_duration()));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext {
            time: now,
            not_before,
        });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext {
            time: now,
            not_after,
        });
    }
    match fields.get_extension::<ExtendedKeyUsage>() {
        Err(_) => Err(CertificateError::BadEncoding),
        Ok(Some((_, usage))) if !usage.0.contains(&purpose) => {
            Err(CertificateError::InvalidPurpose)
        }
        Ok(_) => Ok(()),
    }
}

impl SubjectNames {
    /// Extracts the names. An unparsable certificate has none.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok(certificate) = parse(certificate) else {
            return SubjectNames::default();
        };
        let fields = certificate.tbs_certificate();
        let common = fields
            .subject()
            .iter()
            .find(|attribute| attribute.oid == COMMON_NAME)
            .and_then(|attribute| String::from_utf8(attribute.value.value().to_vec()).ok());
        let alt_names = fields.get_extension::<SubjectAltName>();
        let alt_names = alt_names.ok().flatten().map(|(_, names)| names.0);
        let uris = alt_names
            .into_iter()
            .flatten()
            .filter_map(|name| match name {
                GeneralName::UniformResourceIdentifier(uri) => Some(uri.to_string()),
                _ => None,
            });
        SubjectNames {
            common,
            uris: uris.collect(),
        }
    }
}

impl CertificateInfo {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = parse(certificate).ok()?;
        let fields = certificate.tbs_certificate();
        let serial = fields.serial_number().as_bytes().iter();
        let digits = serial.map(|byte| format!("{byte:02X}"));
        Some(CertificateInfo {
            // Strip the leading zero byte that DER adds to keep the number positive.
            serial: digits.collect::<String>().trim_start_matches("00").into(),
            not_after: fields.validity().not_after.to_unix_duration(),
        })
    }
}

impl Validity {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let certificate = parse(certificate)?;
        let validity = certificate.tbs_certificate().validity();
        Ok(Validity {
            not_before: validity.not_before.to_unix_duration(),
            not_after: validity.not_after.to_unix_duration(),
        })
    }

    /// Whether the certificate is in the last tenth of its life, by when automatic renewal has replaced it.
    pub fn is_overdue(self, now: Duration) -> bool {
        let margin = self.not_after.saturating_sub(self.not_before) / 10;
        now + margin.clamp(OVERDUE[0], OVERDUE[1]) > self.not_after
    }

    /// Checks the validity period against `now`.
    ///
    /// # Errors
    /// Fails if the certificate has expired or is not yet valid.
    pub(crate) fn check(self, now: SystemTime) -> Result<(), String> {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        if now > self.not_after {
            let days = (now - self.not_after).as_secs() / 86_400;
            return Err(format!("certificate expired {days} days ago"));
        }
        if now < self.not_before {
            let minutes = (self.not_before - now).as_secs() / 60;
            return Err(format!(
                "certificate is not valid for another {minutes} minutes; check the system clock"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::SubjectNames;

    fn common(names: &[&str]) -> Option<String> {
        // rcgen keeps one value per `DnType`, so add the second CN by its OID.
        let types = [DnType::CommonName, DnType::CustomDnType(vec![2, 5, 4, 3])];
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, name) in types.into_iter().zip(names) {
            params.distinguished_name.push(kind, *name);
        }
        let key = KeyPair::generate().unwrap();
        SubjectNames::of(params.self_signed(&key).unwrap().der()).common
    }

    #[test]
    fn common_name_keeps_embedded_nul() {
        assert_eq!(common(&["admin\0x"]).as_deref(), Some("admin\0x"));
    }

    #[test]
    fn uses_first_common_name() {
        assert_eq!(common(&["one", "two"]).as_deref(), Some("one"));
        assert_eq!(common(&[]), None);
    }
}
