//! A certificate authority and a TLS client for tests. All functions panic on failure.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use almandine_probe::free_port;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, NamedGroup, RootCertStore, StreamOwned};

use crate::process::{Directory, TestNode};

/// Socket read and write timeout.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Key exchange groups, in the order in which a client offers them.
pub type Groups = &'static [&'static dyn SupportedKxGroup];
/// The groups offered by OpenSSL before 3.5.
pub static CLASSIC: Groups = &[X25519, SECP256R1, SECP384R1];
/// The groups offered by OpenSSL 3.5 and later, and by rustls.
pub static POST_QUANTUM: Groups = &[X25519MLKEM768, X25519, SECP256R1, SECP384R1];

/// A self-signed CA that writes its certificates to a temporary directory.
pub struct CertificateAuthority {
    dir: Directory,
    issuer: Issuer<'static, KeyPair>,
}

fn certificate_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("valid host name");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let loopback = SanType::IpAddress(Ipv4Addr::LOCALHOST.into());
    params.subject_alt_names.push(loopback);
    params
}

impl Default for CertificateAuthority {
    fn default() -> Self {
        CertificateAuthority::new()
    }
}

impl CertificateAuthority {
    /// Creates a CA (`ca.crt`) and issues the `server` and `client` certificates.
    pub fn new() -> CertificateAuthority {
        let (dir, key) = (Directory::new(), new_key());
        let mut params = certificate_params("the authority of a test");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key).expect("sign the CA certificate");
        fs::write(dir.path("ca.crt"), certificate.pem()).expect("write the CA certificate");
        let issuer = Issuer::new(params, key);
        let authority = CertificateAuthority { dir, issuer };
        authority.issue("server");
        authority.issue("client");
        authority
    }

    /// Writes `name.crt` and `name.key`.
    pub fn issue(&self, name: &str) {
        self.issue_with(name, |_| {});
    }

    /// Like `issue`, but lets `change` modify the certificate before it is signed.
    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) {
        let mut params = certificate_params(name);
        // Python requires this, and the key usage of the CA.
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        let key = new_key();
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("sign the certificate");
        fs::write(self.dir.path(&format!("{name}.crt")), certificate.pem())
            .expect("write the certificate");
        fs::write(self.dir.path(&format!("{name}.key")), key.serialize_pem())
            .expect("write the key");
    }

    /// Returns the path of `file` in the CA's directory.
    pub fn path(&self, file: &str) -> String {
        self.dir.path(file).display().to_string()
    }

    /// Returns the arguments for a node that presents the certificate `name` and trusts this CA.
    pub fn args(&self, name: &str) -> Vec<String> {
        let mut args = Vec::new();
        for (flag, file) in [
            ("--tls-cert-file", format!("{name}.crt")),
            ("--tls-key-file", format!("{name}.key")),
            ("--tls-ca-cert-file", "ca.crt".to_owned()),
        ] {
            args.extend([flag.to_owned(), self.path(&file)]);
        }
        args
    }

    /// Starts a node with a TLS port and returns it with that port's address.
    pub fn node(&self, extra_args: &[&str]) -> (TestNode, SocketAddr) {
        let port = free_port().expect("find a free port");
        let (mut args, port_text) = (self.args("server"), port.to_string());
        args.extend(["--tls-port".to_owned(), port_text]);
        let args: Vec<&str> = args
            .iter()
            .map(String::as_str)
            .chain(extra_args.iter().copied())
            .collect();
        let node = TestNode::start_with(&args);
        (node, SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    }

    /// Connects a client that presents the certificate `name`, if given.
    pub fn client(&self, address: SocketAddr, name: Option<&str>) -> Client {
        self.client_with(CLASSIC, address, name)
    }

    /// Like `client`, but offers the given key exchange groups.
    pub fn client_with(&self, groups: Groups, address: SocketAddr, name: Option<&str>) -> Client {
        let stream = TcpStream::connect(address).expect("connect to the node");
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("set the read timeout");
        stream
            .set_write_timeout(Some(TIMEOUT))
            .expect("set the write timeout");
        Client(StreamOwned::new(self.session(groups, name), stream))
    }

    /// Starts TLS on `socket`, as a client that presents the certificate `name`.
    pub fn secure(&self, socket: TcpStream, name: &str) -> impl Read + Write + use<> {
        StreamOwned::new(self.session(CLASSIC, Some(name)), socket)
    }

    fn session(&self, groups: Groups, name: Option<&str>) -> ClientConnection {
        let mut roots = RootCertStore::empty();
        let ca_cert =
            CertificateDer::from_pem_file(self.path("ca.crt")).expect("read the CA certificate");
        roots.add(ca_cert).expect("valid CA certificate");
        let mut provider = default_provider();
        provider.kx_groups = groups.to_vec();
        let config = ClientConfig::builder_with_provider(Arc::new(provider));
        let config = config
            .with_safe_default_protocol_versions()
            .expect("provider supports the default TLS versions");
        let config = config.with_root_certificates(roots);
        let config = match name {
            None => config.with_no_client_auth(),
            Some(name) => {
                let certificate = CertificateDer::from_pem_file(self.path(&format!("{name}.crt")));
                let key = PrivateKeyDer::from_pem_file(self.path(&format!("{name}.key")));
                let certificate = vec![certificate.expect("read the client certificate")];
                let config =
                    config.with_client_auth_cert(certificate, key.expect("read the client key"));
                config.expect("key matches the certificate")
            }
        };
        let host = ServerName::try_from("localhost").expect("valid server name");
        ClientConnection::new(Arc::new(config), host).expect("create a TLS session")
    }
}

/// Generates a P-256 key, as the setup in the manual does.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("generate a key")
}

/// A connection over TLS.
pub struct Client(StreamOwned<ClientConnection, TcpStream>);

impl Client {
    /// Returns whether the server sent a `HelloRetryRequest`.
    pub fn had_to_retry(&self) -> bool {
        self.0.conn.handshake_kind() == Some(rustls::HandshakeKind::FullWithHelloRetryRequest)
    }

    /// Returns the negotiated key exchange group.
    pub fn group(&self) -> Option<NamedGroup> {
        Some(self.0.conn.negotiated_key_exchange_group()?.name())
    }

    /// Sends `request` and asserts that the reply is `expected`.
    #[track_caller]
    pub fn assert_reply(&mut self, request: &[u8], expected: &[u8]) {
        self.0.write_all(request).expect("send the request");
        let mut received = vec![0; expected.len()];
        self.0.read_exact(&mut received).expect("read the reply");
        assert!(
            received == expected,
            "{}",
            String::from_utf8_lossy(&received[..received.len().min(200)])
        );
    }

    /// Sends bytes and reads a line.
    #[track_caller]
    pub fn line(&mut self, request: &[u8]) -> String {
        self.0.write_all(request).expect("send the request");
        let (mut received, mut byte) = (Vec::new(), [0]);
        while byte != *b"\n" {
            self.0.read_exact(&mut byte).expect("read a line");
            received.extend(byte);
        }
        String::from_utf8(received).expect("reply is UTF-8")
    }

    /// Returns the underlying TCP socket.
    pub fn socket(&mut self) -> &mut TcpStream {
        &mut self.0.sock
    }

    /// Sends PING and expects PONG.
    #[track_caller]
    pub fn ping(&mut self) {
        self.assert_reply(b"PING\r\n", b"+PONG\r\n");
    }

    /// Asserts that a PING fails and returns the error message.
    #[track_caller]
    pub fn expect_rejection(mut self) -> String {
        let sent = self.0.write_all(b"PING\r\n");
        let received = sent.and_then(|()| self.0.read_exact(&mut [0; 7]));
        received
            .expect_err("connection should be rejected")
            .to_string()
    }

    /// Returns the certificate that the node presents.
    pub fn peer_certificate(&mut self) -> Vec<u8> {
        self.ping();
        let peer_certificate = self
            .0
            .conn
            .peer_certificates()
            .expect("server presents a certificate");
        peer_certificate[0].to_vec()
    }
}
