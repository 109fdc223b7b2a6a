//! A token issuer, with its key set in a file or behind a discovery document.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::Directory;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value as Json, json};

pub(super) const ISSUER: &str = "https://issuer.invalid";

pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("a time after 1970").as_secs()
}

/// Returns the claims of a valid token for `app`, with some replaced. A null removes one.
pub(super) fn claims(changes: &Json) -> Json {
    let mut claims =
        json!({"iss": ISSUER, "aud": ["almandine"], "sub": "app", "exp": now() + 3600});
    let all = claims.as_object_mut().expect("an object");
    all.extend(changes.as_object().cloned().into_iter().flatten());
    all.retain(|_, value| !value.is_null());
    claims
}

pub(super) struct Key {
    id: &'static str,
    pub(super) pair: rcgen::KeyPair,
}

impl Key {
    pub(super) fn new(id: &'static str) -> Key {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        Key {
            id,
            pair: pair.expect("generate a key"),
        }
    }

    fn private(&self) -> EncodingKey {
        EncodingKey::from_ec_der(self.pair.serialized_der())
    }

    /// Returns a JWK set with this key alone.
    pub(super) fn set(&self) -> String {
        let mut jwk = Jwk::from_encoding_key(&self.private(), Algorithm::ES256).expect("a JWK");
        jwk.common.key_id = Some(self.id.to_owned());
        json!({"keys": [jwk]}).to_string()
    }

    pub(super) fn token(&self, changes: &Json) -> String {
        self.sign(Algorithm::ES256, &self.private(), changes)
    }

    pub(super) fn sign(&self, algorithm: Algorithm, key: &EncodingKey, changes: &Json) -> String {
        let mut header = Header::new(algorithm);
        header.kid = Some(self.id.to_owned());
        jsonwebtoken::encode(&header, &claims(changes), key).expect("sign the token")
    }
}

/// An issuer whose key is in a file.
pub(super) struct Issuer {
    pub(super) key: Key,
    pub(super) dir: Directory,
}

impl Issuer {
    pub(super) fn new() -> Issuer {
        let issuer = Issuer {
            key: Key::new("first"),
            dir: Directory::new(),
        };
        issuer.write("keys.json", &issuer.key.set());
        issuer
    }

    /// Replaces a file atomically, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.dir.path("new"), text).expect("write the file");
        fs::rename(self.dir.path("new"), self.dir.path(name)).expect("rename the file");
        self.dir.path(name).display().to_string()
    }

    /// Returns the flags of a node, separated by spaces.
    pub(super) fn flags(&self) -> String {
        let file = self.dir.path("keys.json");
        format!(
            "--token-issuer {ISSUER} --token-audience almandine --token-keys-file {}",
            file.display()
        )
    }
}

/// An HTTPS server with a discovery document at every path but that of its keys. It requires a User-Agent.
pub(super) struct Discovery {
    pub(super) url: String,
    pub(super) authority: CertificateAuthority,
    /// `None` makes the server close every connection.
    keys: Arc<Mutex<Option<String>>>,
    connections: Arc<AtomicUsize>,
}

impl Discovery {
    pub(super) fn start(key: &Key) -> Discovery {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let server = Discovery {
            url: format!("https://{}", listener.local_addr().expect("an address")),
            authority: CertificateAuthority::new(),
            keys: Arc::new(Mutex::new(Some(key.set()))),
            connections: Arc::default(),
        };
        let certificate = CertificateDer::from_pem_file(server.authority.path("server.crt"));
        let private = PrivateKeyDer::from_pem_file(server.authority.path("server.key"));
        let config = ServerConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ));
        let config = config
            .with_safe_default_protocol_versions()
            .expect("TLS versions")
            .with_no_client_auth();
        let config = config.with_single_cert(
            vec![certificate.expect("a certificate")],
            private.expect("a key"),
        );
        let config = Arc::new(config.expect("a matching key"));
        let (url, keys, connections) = (
            server.url.clone(),
            server.keys.clone(),
            server.connections.clone(),
        );
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                connections.fetch_add(1, Ordering::Relaxed);
                let keys = keys.lock().expect("no panic").clone();
                keys.and_then(|keys| respond(socket, config.clone(), &url, keys));
            }
        });
        server
    }

    pub(super) fn publish(&self, key: Option<&Key>) {
        *self.keys.lock().expect("no panic") = key.map(Key::set);
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

fn respond(socket: TcpStream, config: Arc<ServerConfig>, url: &str, keys: String) -> Option<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config).ok()?, socket);
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    // A web firewall does the same.
    head.iter()
        .find(|it| it.to_lowercase().starts_with("user-agent: almandine/"))?;
    let body = match head.first()?.starts_with("GET /keys ") {
        true => keys,
        false => json!({"jwks_uri": format!("{url}/keys")}).to_string(),
    };
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
    .ok()?;
    stream.flush().ok()
}
