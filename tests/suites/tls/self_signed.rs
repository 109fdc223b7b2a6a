//! A self-signed certificate that is its own CA file. Like that of `openssl req -x509`, it is marked as a CA.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use almandine_tests::authority::{CertificateAuthority, TIMEOUT};
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Directory, Tool, wait_until};
use almandine_tests::resp::Value;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    SupportedProtocolVersion,
};

use crate::drop_in::link;

fn self_signed(key: &KeyPair, change: impl FnOnce(&mut CertificateParams)) -> Certificate {
    let mut params = CertificateParams::new(["cache".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    params.self_signed(key).unwrap()
}

/// What a peer presents, and the key with which it signs the handshake. The two need not match.
fn identity(certificate: &Certificate, key: &KeyPair) -> Arc<SingleCertAndKey> {
    let key = any_supported_type(&PrivatePkcs8KeyDer::from(key.serialize_der()).into()).unwrap();
    Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key).into())
}

/// Peers with self-signed certificates, and a CA file that has all but one of the certificates.
struct Peers {
    valid: Arc<SingleCertAndKey>,
    invalid: Vec<(&'static str, Arc<SingleCertAndKey>)>,
    trusted: String,
}

fn peers() -> Peers {
    let [key, other_key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let valid = self_signed(&key, |_| {});
    let expired = self_signed(&key, |it| it.not_after = date_time_ymd(2001, 1, 1));
    let early = self_signed(&key, |it| it.not_before = date_time_ymd(3001, 1, 1));
    let for_code = self_signed(&key, |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning]
    });
    let untrusted = self_signed(&key, |it| it.serial_number = Some(7_u64.into()));
    Peers {
        valid: identity(&valid, &key),
        invalid: vec![
            ("certificate expired", identity(&expired, &key)),
            ("not valid yet", identity(&early, &key)),
            ("InvalidPurpose", identity(&for_code, &key)),
            ("CaUsedAsEndEntity", identity(&untrusted, &key)),
            ("BadSignature", identity(&valid, &other_key)),
        ],
        trusted: [valid, expired, early, for_code]
            .map(|it| it.pem())
            .concat(),
    }
}

/// Starts a server that replies to one PING, and returns its port.
fn serve(identity: Arc<SingleCertAndKey>, version: &'static SupportedProtocolVersion) -> u16 {
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[version])
        .unwrap();
    let config = config.with_no_client_auth().with_cert_resolver(identity);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        let session = ServerConnection::new(Arc::new(config)).unwrap();
        let mut stream = StreamOwned::new(session, listener.accept().unwrap().0);
        stream.read_exact(&mut [0; b"*1\r\n$4\r\nping\r\n".len()])?;
        stream.write_all(b"+PONG\r\n")?;
        stream.flush()
    });
    port
}

#[test]
fn a_server_needs_the_trusted_certificate_its_key_and_any_expected_name() {
    let (peers, dir) = (peers(), Directory::new());
    fs::write(dir.path("ca"), &peers.trusted).unwrap();
    let (ca, cli) = (
        dir.path("ca").display().to_string(),
        link(&dir, "redis-cli"),
    );
    let check = |port: u16, flags: &str, expected: &str| {
        let line = format!(
            "SSL_CERT_FILE={ca} {} --tls -p {port} {flags} ping",
            cli.display()
        );
        let run = Tool::named("env").args(line.split_whitespace()).run(b"");
        assert_eq!(run.succeeded(), expected == "PONG", "{flags}: {run:?}");
        assert!(
            run.out.contains(expected) || run.err.contains(expected),
            "{flags}: {run:?}"
        );
    };
    let cacert = format!("--cacert {ca}");
    for version in [&TLS12, &TLS13] {
        check(serve(peers.valid.clone(), version), &cacert, "PONG");
        for (reason, identity) in &peers.invalid {
            check(serve(identity.clone(), version), &cacert, reason);
        }
    }
    for (flags, expected) in [
        (format!("{cacert} --sni cache"), "PONG"),
        (format!("{cacert} --sni other"), "not valid for name"),
        // The system's trust store always needs a matching name.
        ("--sni cache".to_owned(), "PONG"),
        (String::new(), "not valid for name"),
    ] {
        check(serve(peers.valid.clone(), &TLS13), &flags, expected);
    }
    for (reason, identity) in &peers.invalid {
        let expected = if *reason == "BadSignature" {
            *reason
        } else {
            "PONG"
        };
        check(
            serve(identity.clone(), &TLS13),
            "--insecure --sni other",
            expected,
        );
    }
}

fn is_served(address: SocketAddr, config: ClientConfig) -> bool {
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut stream = StreamOwned::new(session, socket);
    stream.write_all(b"PING\r\n").is_ok() && stream.read_exact(&mut [0; 7]).is_ok()
}

#[test]
fn a_client_needs_the_trusted_certificate_and_its_key() {
    let (peers, authority) = (peers(), CertificateAuthority::new());
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(authority.path("ca.crt")).unwrap())
        .unwrap();
    fs::write(authority.path("ca.crt"), &peers.trusted).unwrap();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    for version in [&TLS12, &TLS13] {
        let config = |identity: &Arc<SingleCertAndKey>| {
            ClientConfig::builder_with_provider(Arc::new(default_provider()))
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_client_cert_resolver(identity.clone())
        };
        assert!(is_served(address, config(&peers.valid)));
        for (reason, identity) in &peers.invalid {
            assert!(!is_served(address, config(identity)), "{reason}");
        }
    }
}

fn tls_address(nodes: &Cluster, node: usize) -> String {
    let reply = nodes
        .call_ok(node, "CONFIG GET tls-port")
        .elements()
        .unwrap();
    format!("127.0.0.1:{}", reply[1].text().unwrap())
}

#[test]
fn one_certificate_serves_every_link_of_a_group_and_its_standby() {
    let (dir, pair) = (Directory::new(), KeyPair::generate().unwrap());
    let [cert, key] = ["cert", "key"].map(|it| dir.path(it).display().to_string());
    fs::write(&cert, self_signed(&pair, |_| {}).pem()).unwrap();
    fs::write(&key, pair.serialize_pem()).unwrap();
    let line = format!(
        "--appendonly yes --cluster-node-timeout 15000 --tls-cluster yes --tls-replication yes --tls-expected-peer-name cache \
         --tls-cert-file {cert} --tls-key-file {key} --tls-ca-cert-file {cert} --standby-tls yes \
         --standby-tls-cert-file {cert} --standby-tls-key-file {key} --standby-tls-ca-cert-file {cert}"
    );
    let [group, standby] = [2, 1].map(|count| {
        let plan = Plan::new().mode(ClusterMode::Group).tls_ports().endpoints();
        let mut nodes = plan
            .args(&Vec::from_iter(line.split_whitespace()))
            .start(count);
        // One site ends before the other, possibly during a handshake.
        nodes.allow_warning("Cannot reach the other site");
        nodes.allow_warning("Error accepting a client connection error=Connection reset by peer");
        nodes
    });
    group.meet(1, 0);
    group.wait("the replica", |it| {
        (0..2).any(|node| it.group_field(node, "master_link_status") == "up")
    });
    // One of the endpoints forwards to the primary.
    for (node, count) in [(0, "1\n"), (1, "2\n")] {
        let line = format!("cli -n {} INCR n", group.endpoint(node));
        assert_eq!(
            Tool::almandine().args(line.split(' ')).run(b"").success(),
            count
        );
    }
    let line = format!(
        "standby follow --from {} -n {} --cacert {cert} --cert {cert} --key {key}",
        tls_address(&group, 0),
        tls_address(&standby, 0)
    );
    let run = Tool::almandine().args(line.split(' ')).run(b"");
    assert!(run.succeeded(), "{run:?}\n{}", standby.logs());
    let has_data = wait_until(TIMEOUT, || standby.call(0, "DBSIZE") == Value::Integer(1));
    assert!(has_data, "{}", standby.logs());
}
