//! TLS for the subcommands, and for the links to another site.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::files::PemReader;
use crate::peers::{ExpectedName, ServerVerifier, Trust};
use crate::{Session, TlsConfigError};

/// The paths of a client's PEM files.
#[derive(Debug, Clone, Copy)]
pub struct ClientFiles<'a> {
    /// The trusted CAs. `None` selects those of the operating system.
    pub ca: Option<&'a str>,
    /// The client's certificate and private key.
    pub identity: Option<(&'a str, &'a str)>,
}

/// Opens TLS connections to servers.
#[derive(Debug, Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
}

impl ClientTls {
    /// Loads the files. A server's certificate must match `server_name` if one is given. Otherwise any certificate of
    /// a private CA is accepted, as between nodes, while one of a public CA must match the host.
    ///
    /// # Errors
    /// Identifies the invalid file or name.
    pub fn load(files: ClientFiles<'_>, server_name: Option<&str>) -> Result<Self, TlsConfigError> {
        let certificates = match files.ca {
            Some(path) => PemReader::default().certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err(TlsConfigError::new(
                files.ca.unwrap_or("system trust store"),
                "no valid CA certificate found",
            ));
        }
        let trust = Trust {
            roots: Arc::new(roots),
            certificates,
        };
        ClientTls::new(files, server_name, Some(Arc::new(trust)))
    }

    /// Like [`ClientTls::load`], but accepts any server certificate, so the connection is not authenticated.
    ///
    /// # Errors
    /// Identifies the invalid file or name.
    pub fn load_insecure(
        files: ClientFiles<'_>,
        server_name: Option<&str>,
    ) -> Result<Self, TlsConfigError> {
        ClientTls::new(files, server_name, None)
    }

    fn new(
        files: ClientFiles<'_>,
        server_name: Option<&str>,
        trust: Option<Arc<Trust>>,
    ) -> Result<Self, TlsConfigError> {
        let server_name = server_name
            .map(|name| {
                ServerName::try_from(name.to_owned())
                    .map_err(|error| TlsConfigError::new(name, error))
            })
            .transpose()?;
        let name = match (&trust, files.ca, &server_name) {
            (None, ..) | (_, Some(_), None) => ExpectedName::Any,
            (_, _, Some(name)) => ExpectedName::Exactly(name.clone()),
            (_, None, None) => ExpectedName::Dialed,
        };
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let verifier = ServerVerifier {
            trust,
            algorithms: provider.signature_verification_algorithms,
            name,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsConfigError::new("TLS", error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut reader = PemReader::default();
        let config = match files.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => builder
                .with_client_auth_cert(reader.certificates(certificate)?, reader.key(key, b"")?)
                .map_err(|error| TlsConfigError::new(key, error))?,
        };
        Ok(ClientTls {
            config: Arc::new(config),
            server_name,
        })
    }

    /// Creates a session for a non-blocking connection to `host`.
    ///
    /// # Errors
    /// Fails if rustls cannot create the session.
    pub fn dial(&self, host: &str) -> io::Result<Session> {
        Session::dial(self.config.clone(), host).map_err(io::Error::other)
    }

    /// Encrypts a connection to `host`. The handshake runs on first use.
    ///
    /// # Errors
    /// Fails if `host` is neither a DNS name nor an IP address.
    pub fn wrap<S: Read + Write>(
        &self,
        stream: S,
        host: &str,
    ) -> io::Result<impl Read + Write + use<S>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
        };
        let connection =
            ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        Ok(StreamOwned::new(connection, stream))
    }
}
