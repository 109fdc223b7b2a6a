//! Verifies the certificates of peers, and selects the one to present.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::certificate::{self, CLIENT_AUTH, SERVER_AUTH};

/// The trusted certificates.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) roots: Arc<RootCertStore>,
    /// The certificates from which `roots` was built.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

impl Trust {
    /// Whether a peer presents a trusted self-signed certificate itself. OpenSSL accepts that, whereas the chain
    /// validation of rustls rejects a peer's certificate that is marked as a CA, as `openssl req -x509` marks it.
    fn has_self_signed(&self, presented: &CertificateDer<'_>) -> bool {
        let is_trusted = self.certificates.iter().any(|it| it[..] == presented[..]);
        is_trusted && certificate::is_self_issued(presented)
    }
}

/// The name that a server's certificate must have.
#[derive(Debug)]
pub(crate) enum ExpectedName {
    /// Any, as in Redis, because nodes are dialed by IP addresses that certificates rarely list.
    Any,
    /// The name that was dialed.
    Dialed,
    Exactly(ServerName<'static>),
}

/// Accepts a server certificate that a trusted CA has signed, or that is self-signed and trusted.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None` accepts any certificate, for `--insecure`.
    pub(crate) trust: Option<Arc<Trust>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) name: ExpectedName,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialed: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        match &self.trust {
            None => {}
            Some(trust) if trust.has_self_signed(end_entity) => {
                certificate::check_use(end_entity, SERVER_AUTH, now)?;
            }
            Some(trust) => verify_server_cert_signed_by_trust_anchor(
                &certificate,
                &trust.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?,
        }
        match &self.name {
            ExpectedName::Any => {}
            ExpectedName::Dialed => verify_server_name(&certificate, dialed)?,
            ExpectedName::Exactly(name) => verify_server_name(&certificate, name)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts a client certificate that a trusted CA has signed, or that is self-signed and trusted.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) trust: Arc<Trust>,
    /// Verifies all other certificates, and every handshake signature.
    pub(crate) chains: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.trust.has_self_signed(end_entity) {
            return self
                .chains
                .verify_client_cert(end_entity, intermediates, now);
        }
        certificate::check_use(end_entity, CLIENT_AUTH, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Presents the first certificate whose signature scheme the client supports.
#[derive(Debug)]
pub(crate) struct CertResolver(pub(crate) Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let schemes = hello.signature_schemes();
        let is_supported = |cert: &&Arc<CertifiedKey>| cert.key.choose_scheme(schemes).is_some();
        self.0.iter().find(is_supported).or(self.0.first()).cloned()
    }
}
