//! Builds rustls configurations from the TLS parameters.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use almandine_catalog::params::{ClientAuth, Params};
use arc_swap::ArcSwapOption;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use crate::algorithms::{provider, versions};
use crate::certificate::{self, Validity};
use crate::files::PemReader;
use crate::peers::{CertResolver, ClientVerifier, ExpectedName, ServerVerifier, Trust};
use crate::session_cache::SessionCache;
use crate::{Session, TlsConfigError};

/// The current credentials, or none if TLS is not in use.
#[derive(Debug, Default)]
pub struct Tls(ArcSwapOption<Credentials>);

/// The node's certificates and trusted CAs. A connection keeps the credentials that it started with.
#[derive(Debug)]
pub struct Credentials {
    /// Configuration for incoming client connections.
    clients: Arc<ServerConfig>,
    /// Configuration for the HTTP port. Browsers and probes have no certificate.
    http: Arc<ServerConfig>,
    /// Configuration for incoming node connections; `None` without a CA.
    members: Option<Arc<ServerConfig>>,
    /// Configuration for outgoing connections; `None` without a CA.
    outgoing: Option<Arc<ClientConfig>>,
    /// `tls-expected-peer-name`
    peer_name: Option<ServerName<'static>>,
    /// Hash of the source files, used to detect changes.
    fingerprint: u64,
    /// The server certificate, the client certificate and the first CA certificate.
    pub in_use: [Option<certificate::CertificateInfo>; 3],
    /// The first to end among the node's certificate chains and its longest-lived CA.
    pub first_to_expire: Option<Validity>,
    /// Whether peers on the cluster bus must reject this node's certificate.
    pub is_server_only: bool,
}

impl Tls {
    /// Returns the current credentials.
    pub fn current(&self) -> Option<Arc<Credentials>> {
        self.0.load_full()
    }

    /// Replaces the credentials for new connections.
    pub fn replace(&self, credentials: Option<Credentials>) {
        self.0.store(credentials.map(Arc::new));
    }

    /// Loads credentials that may replace the current ones.
    ///
    /// # Errors
    /// Fails if a file is invalid, or if new bus links would no longer be accepted.
    pub fn load_replacement(&self, params: &Params) -> Result<Option<Credentials>, TlsConfigError> {
        match Credentials::load(params)? {
            Some(new)
                if new.is_server_only && !self.current().is_some_and(|it| it.is_server_only) =>
            {
                let reason = "the certificate does not allow client authentication, which links between nodes need";
                Err(TlsConfigError::new("tls-cluster", reason))
            }
            new => Ok(new),
        }
    }

    /// Reloads the files and returns whether they changed.
    ///
    /// # Errors
    /// Fails if a file is invalid, keeping the old credentials.
    pub fn reload(&self, params: &Params) -> Result<bool, TlsConfigError> {
        let new = self.load_replacement(params)?;
        let fingerprint = |credentials: &Credentials| credentials.fingerprint;
        if new.as_ref().map(fingerprint) == self.current().as_deref().map(fingerprint) {
            return Ok(false);
        }
        self.replace(new);
        Ok(true)
    }
}

/// Settings shared by the server and client configurations.
struct BaseConfig<'a> {
    params: &'a Params,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    server_certs: Vec<Arc<CertifiedKey>>,
}

impl Credentials {
    /// Does the checks of [`Credentials::load`] that need no file.
    ///
    /// # Errors
    /// Identifies the invalid parameter.
    pub fn check_parameters(params: &Params) -> Result<(), TlsConfigError> {
        if !params.uses_tls() {
            return Ok(());
        }
        let (first, second, client) = CertKeyFiles::all(params);
        let pairs = [Some(first), second, client];
        pairs
            .iter()
            .flatten()
            .try_for_each(CertKeyFiles::require_paths)?;
        if params.tls_ca_cert_file.is_empty() && params.tls_ca_cert_dir.is_empty() {
            allow_missing_ca(params)?;
        }
        expected_peer_name(params)?;
        ServerConfig::builder_with_provider(Arc::new(provider(params)?))
            .with_protocol_versions(&versions(params)?)
            .map(drop)
            .map_err(|error| TlsConfigError::new("tls-protocols", error))
    }

    /// Loads the configured files. Returns `None` if TLS is not in use.
    ///
    /// # Errors
    /// Identifies the invalid file or parameter.
    pub fn load(params: &Params) -> Result<Option<Self>, TlsConfigError> {
        if !params.uses_tls() {
            return Ok(None);
        }
        let mut reader = PemReader::default();
        let provider = Arc::new(provider(params)?);
        let (server_certs, client_cert) = load_certificates(params, &provider, &mut reader)?;
        let trust = load_trust(params, &mut reader)?;
        let authorities = trust.as_ref().map_or(&[][..], |it| &it.certificates[..]);
        let chains = server_certs.iter().chain([&client_cert]);
        let first_to_expire = first_to_expire(chains.flat_map(|it| &it.cert), authorities);
        let is_server_only =
            params.needs_tls_cluster() && !certificate::allows_client_auth(&client_cert.cert[0]);
        let has_client_cert = !params.tls_client_cert_file.is_empty();
        let in_use = [
            certificate::CertificateInfo::of(&server_certs[0].cert[0]),
            has_client_cert
                .then(|| certificate::CertificateInfo::of(&client_cert.cert[0]))
                .flatten(),
            authorities
                .first()
                .and_then(certificate::CertificateInfo::of),
        ];
        let peer_name = expected_peer_name(params)?;
        let base = BaseConfig {
            params,
            provider,
            versions: versions(params)?,
            server_certs,
        };
        let members = trust.as_ref().map(|trust| {
            // For another cluster node (a member), the certificate is never optional.
            let verifier = base.verifier(trust, false)?;
            base.server_config(verifier).map(Arc::new)
        });
        let outgoing = trust.as_ref().map(|trust| {
            let verifier = ServerVerifier {
                trust: Some(trust.clone()),
                algorithms: base.provider.signature_verification_algorithms,
                name: peer_name
                    .clone()
                    .map_or(ExpectedName::Any, ExpectedName::Exactly),
            };
            base.client_config(verifier, client_cert).map(Arc::new)
        });
        let verifier = match (params.tls_auth_clients, &trust) {
            (ClientAuth::No, _) | (_, None) => WebPkiClientVerifier::no_client_auth(),
            (auth_mode, Some(trust)) => base.verifier(trust, auth_mode == ClientAuth::Optional)?,
        };
        Ok(Some(Credentials {
            clients: Arc::new(base.server_config(verifier)?),
            http: Arc::new(base.server_config(WebPkiClientVerifier::no_client_auth())?),
            members: members.transpose()?,
            outgoing: outgoing.transpose()?,
            peer_name,
            fingerprint: reader.fingerprint(),
            in_use,
            first_to_expire,
            is_server_only,
        }))
    }

    /// Creates a server session for a client connection.
    ///
    /// # Errors
    /// Fails if rustls cannot create the session.
    pub fn accept_client(&self) -> Result<Session, rustls::Error> {
        Session::accept(self.clients.clone())
    }

    /// Creates a server session for the HTTP port.
    ///
    /// # Errors
    /// Fails if rustls cannot create the session.
    pub fn accept_http(&self) -> Result<Session, rustls::Error> {
        Session::accept(self.http.clone())
    }

    /// Creates a server session for another node, which must present a certificate.
    ///
    /// # Errors
    /// Fails if no CA is configured.
    pub fn accept_member(&self) -> Result<Session, rustls::Error> {
        let members = self.members.as_ref().ok_or_else(no_ca_error)?;
        Session::accept(members.clone())
    }

    /// Creates a client session for a connection to `host`.
    ///
    /// # Errors
    /// Fails if no CA is configured.
    pub fn dial(&self, host: &str) -> Result<Session, rustls::Error> {
        let outgoing = self.outgoing.as_ref().ok_or_else(no_ca_error)?;
        Session::dial(outgoing.clone(), host)
    }

    /// Checks a connecting node's certificate against `tls-expected-peer-name`.
    ///
    /// # Errors
    /// Fails if the name does not match, listing the certificate's names.
    pub fn check_member(&self, session: &Session) -> Result<(), rustls::Error> {
        match (&self.peer_name, session.certificate()) {
            (Some(name), Some(certificate)) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
            }
            _ => Ok(()),
        }
    }
}

fn expected_peer_name(params: &Params) -> Result<Option<ServerName<'static>>, TlsConfigError> {
    match params.tls_expected_peer_name.as_str() {
        "" => Ok(None),
        name => ServerName::try_from(name.to_owned())
            .map(Some)
            .map_err(|error| TlsConfigError::new("tls-expected-peer-name", error)),
    }
}

/// A bundle may hold CAs that are being retired, so only the last of them counts.
fn first_to_expire<'a>(
    chains: impl Iterator<Item = &'a CertificateDer<'static>>,
    authorities: &[CertificateDer<'_>],
) -> Option<Validity> {
    let last_authority = authorities.iter().flat_map(Validity::of);
    let last_authority = last_authority.max_by_key(|it| it.not_after);
    // A chain may end in an expired cross-signature that no peer needs.
    let valid = chains.flat_map(Validity::of);
    let valid = valid.filter(|it| it.check(SystemTime::now()).is_ok());
    valid.chain(last_authority).min_by_key(|it| it.not_after)
}

fn no_ca_error() -> rustls::Error {
    rustls::Error::General("neither tls-ca-cert-file nor tls-ca-cert-dir is set".into())
}

impl BaseConfig<'_> {
    fn verifier(
        &self,
        trust: &Arc<Trust>,
        is_optional: bool,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsConfigError> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(trust.roots.clone(), self.provider.clone());
        let verifier = match is_optional {
            true => verifier.allow_unauthenticated(),
            false => verifier,
        };
        let verifier = verifier.build();
        Ok(Arc::new(ClientVerifier {
            trust: trust.clone(),
            chains: verifier.map_err(|error| TlsConfigError::new("tls-ca-cert-file", error))?,
        }))
    }

    fn server_config(
        &self,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, TlsConfigError> {
        let params = self.params;
        let config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| TlsConfigError::new("tls-protocols", error))?;
        let mut config = config
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(CertResolver(self.server_certs.clone())));
        config.ignore_client_order = params.tls_prefer_server_ciphers;
        config.send_tls13_tickets = usize::from(params.tls_session_caching);
        config.session_storage = match params.tls_session_caching {
            true => {
                let capacity = match params.tls_session_cache_size {
                    0 => usize::MAX,
                    capacity => capacity as usize,
                };
                let lifetime = Duration::from_secs(params.tls_session_cache_timeout.into());
                Arc::new(SessionCache::new(capacity, lifetime))
            }
            false => Arc::new(NoServerSessionStorage {}),
        };
        Ok(config)
    }

    fn client_config(
        &self,
        verifier: ServerVerifier,
        client_cert: Arc<CertifiedKey>,
    ) -> Result<ClientConfig, TlsConfigError> {
        let config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| TlsConfigError::new("tls-protocols", error))?;
        Ok(config
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert))))
    }
}

/// Loads the server certificates, in order of preference, and the client certificate.
fn load_certificates(
    params: &Params,
    provider: &CryptoProvider,
    reader: &mut PemReader,
) -> Result<(Vec<Arc<CertifiedKey>>, Arc<CertifiedKey>), TlsConfigError> {
    let (first, second, client) = CertKeyFiles::all(params);
    let first = first.load(provider, reader)?;
    let mut server_certs = vec![first.clone()];
    server_certs.extend(second.map(|it| it.load(provider, reader)).transpose()?);
    let client_cert = client.map_or(Ok(first), |it| it.load(provider, reader))?;
    Ok((server_certs, client_cert))
}

/// A certificate and its key, each as `(parameter name, path)`.
struct CertKeyFiles<'a> {
    certificate: (&'a str, &'a str),
    key: (&'a str, &'a str),
    password: &'a [u8],
}

impl<'a> CertKeyFiles<'a> {
    /// Returns the server's pair, its alternative and the client's.
    fn all(params: &'a Params) -> (Self, Option<Self>, Option<Self>) {
        let first = CertKeyFiles {
            certificate: ("tls-cert-file", &params.tls_cert_file),
            key: ("tls-key-file", &params.tls_key_file),
            password: params.tls_key_file_pass.as_bytes(),
        };
        let second = CertKeyFiles {
            certificate: ("tls-alt-cert-file", &params.tls_alt_cert_file),
            key: ("tls-alt-key-file", &params.tls_alt_key_file),
            password: params.tls_alt_key_file_pass.as_bytes(),
        };
        let client = CertKeyFiles {
            certificate: ("tls-client-cert-file", &params.tls_client_cert_file),
            key: ("tls-client-key-file", &params.tls_client_key_file),
            password: params.tls_client_key_file_pass.as_bytes(),
        };
        let second = Some(second).filter(|it| !it.certificate.1.is_empty() || !it.key.1.is_empty());
        (
            first,
            second,
            Some(client).filter(|it| !it.certificate.1.is_empty()),
        )
    }

    fn require_paths(&self) -> Result<(), TlsConfigError> {
        match [self.certificate, self.key]
            .into_iter()
            .find(|(_, path)| path.is_empty())
        {
            Some((param, _)) => Err(TlsConfigError::new(
                param,
                "must be set when TLS is enabled",
            )),
            None => Ok(()),
        }
    }

    fn load(
        self,
        provider: &CryptoProvider,
        reader: &mut PemReader,
    ) -> Result<Arc<CertifiedKey>, TlsConfigError> {
        self.require_paths()?;
        let (certificate, key) = (self.certificate.1, self.key.1);
        let chain = reader.certificates(certificate)?;
        let validity = Validity::of(&chain[0]);
        let validity = validity.and_then(|validity| validity.check(SystemTime::now()));
        validity.map_err(|reason| TlsConfigError::new(certificate, reason))?;
        let secret = reader.key(key, self.password)?;
        let secret = provider.key_provider.load_private_key(secret);
        let secret = secret.map_err(|error| TlsConfigError::new(key, error))?;
        let pair = CertifiedKey::new(chain, secret);
        match pair.keys_match() {
            Ok(()) | Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::Unknown)) => {
                Ok(Arc::new(pair))
            }
            Err(rustls::Error::InconsistentKeys(_)) => {
                let reason = format!("private key does not match the certificate in {certificate}");
                Err(TlsConfigError::new(key, reason))
            }
            Err(error) => Err(TlsConfigError::new(certificate, error)),
        }
    }
}

/// Fails if the parameters cannot do without a CA.
fn allow_missing_ca(params: &Params) -> Result<(), TlsConfigError> {
    let needs_ca = [
        ("tls-cluster", params.needs_tls_cluster()),
        ("tls-replication", params.needs_tls_replication()),
        (
            "tls-auth-clients",
            params.tls_port != 0 && params.tls_auth_clients != ClientAuth::No,
        ),
    ];
    match needs_ca.into_iter().find(|(_, needs_ca)| *needs_ca) {
        Some((param @ ("tls-cluster" | "tls-replication"), _)) if params.is_tls_only() => {
            let reason = format!(
                "with port 0, links between nodes use TLS, which needs tls-ca-cert-file or tls-ca-cert-dir; \
                 '{param} no' sends their data in clear instead"
            );
            Err(TlsConfigError::new(param, reason))
        }
        Some((param, _)) => Err(TlsConfigError::new(
            param,
            "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or tls-auth-clients are enabled!",
        )),
        None => Ok(()),
    }
}

/// Loads the trusted certificates. Returns `None` if none is configured or required.
fn load_trust(
    params: &Params,
    reader: &mut PemReader,
) -> Result<Option<Arc<Trust>>, TlsConfigError> {
    let (file, dir) = (&params.tls_ca_cert_file, &params.tls_ca_cert_dir);
    if file.is_empty() && dir.is_empty() {
        return allow_missing_ca(params).map(|()| None);
    }
    let (mut roots, mut all) = (RootCertStore::empty(), Vec::new());
    if !file.is_empty() {
        all = reader.certificates(file)?;
        add_valid_roots(&mut roots, file, &all)?;
    }
    if !dir.is_empty() {
        let found = reader.directory(dir)?;
        add_valid_roots(&mut roots, dir, &found)?;
        all.extend(found);
    }
    Ok(Some(Arc::new(Trust {
        roots: Arc::new(roots),
        certificates: all,
    })))
}

/// Adds the currently valid certificates to `roots`, because a bundle may include expired ones. Fails if none is valid.
fn add_valid_roots(
    roots: &mut RootCertStore,
    path: &str,
    certificates: &[CertificateDer<'static>],
) -> Result<(), TlsConfigError> {
    let (now, mut last_error, before) = (SystemTime::now(), None, roots.len());
    for certificate in certificates {
        let validity = Validity::of(certificate).and_then(|validity| validity.check(now));
        let result = validity.and_then(|()| {
            let added = roots.add(certificate.clone());
            added.map_err(|error| error.to_string())
        });
        last_error = result.err().or(last_error);
    }
    match last_error {
        Some(reason) if roots.len() == before => Err(TlsConfigError::new(path, reason)),
        _ => Ok(()),
    }
}
