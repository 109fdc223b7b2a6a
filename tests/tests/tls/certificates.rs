//! Certificate and key files: error reporting, reloading under load, and client authentication.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;

use almandine_tests::authority::{Authority, PATIENCE};
use almandine_tests::process::{Server, Start, StartError, TestNode, Tool, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys;

const HANG_UP: i32 = 1;

/// Asserts that the node refuses to start, and returns its log.
#[track_caller]
fn refused(args: &[&str]) -> String {
    let start = Start::new(Server::Almandine).args(args.iter().copied());
    match start.args(["--tls-port", "1"]).run() {
        Err(StartError::Ended { status, log }) => {
            assert_eq!(status.code(), Some(3), "{log}");
            log
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it starts with {args:?}"),
    }
}

#[test]
fn what_cannot_be_used_is_refused_at_the_start_with_file_and_reason() {
    let authority = Authority::new();
    authority.give_with("old", |params| {
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
    });
    let file = |name: &str| authority.path(name);
    let (certificate, key, ca) = (file("server.crt"), file("server.key"), file("ca.crt"));
    let old = file("old.crt");
    let (other, none) = (file("client.key"), file("none"));
    for (certificate, key, ca, reason) in [
        (&none, &key, &ca, format!("{none}: there is no such file")),
        (
            &key,
            &key,
            &ca,
            format!("{key}: there is no certificate in it"),
        ),
        (
            &certificate,
            &ca,
            &ca,
            format!("{ca}: there is no private key in it"),
        ),
        (
            &certificate,
            &other,
            &ca,
            format!("{other}: its key is not that of the certificate in {certificate}"),
        ),
        (
            &old,
            &file("old.key"),
            &ca,
            format!("{old}: its certificate has expired "),
        ),
        (
            &certificate,
            &key,
            &old,
            format!("{old}: its certificate has expired "),
        ),
    ] {
        let said = refused(&[
            "--tls-cert-file",
            certificate,
            "--tls-key-file",
            key,
            "--tls-ca-cert-file",
            ca,
        ]);
        assert!(said.contains(&reason), "{reason}\n{said}");
    }
    let said = refused(&["--tls-cert-file", &certificate, "--tls-key-file", &key]);
    assert!(
        said.contains("Either tls-ca-cert-file or tls-ca-cert-dir must be specified"),
        "{said}"
    );
    let said = refused(&[]);
    assert!(said.contains("tls-cert-file: it names no file"), "{said}");
}

#[test]
fn keys_may_be_encrypted_but_not_in_the_old_format() {
    let Some(openssl) = Tool::if_installed("openssl") else {
        return;
    };
    let authority = Authority::new();
    let [key, new, old] = ["server.key", "new.key", "old.key"].map(|name| authority.path(name));
    let encrypt = |args: &[&str]| {
        let tool = openssl.clone().args(args.iter().copied());
        let run = tool.args(["-in", &key, "-passout", "pass:open"]).run(b"");
        assert!(run.status.is_some_and(|status| status.success()), "{run:?}");
    };
    encrypt(&["pkcs8", "-topk8", "-out", &new]);
    encrypt(&["ec", "-aes128", "-out", &old]);
    let (certificate, ca) = (authority.path("server.crt"), authority.path("ca.crt"));
    let with = |key: &str, password: &str| {
        let args = [
            "--tls-cert-file",
            &certificate,
            "--tls-key-file",
            key,
            "--tls-ca-cert-file",
            &ca,
        ];
        let args = args.into_iter().chain(["--tls-key-file-pass", password]);
        args.map(str::to_owned).collect::<Vec<String>>()
    };
    for (key, password, reason) in [
        (
            &new,
            "",
            "its key is encrypted, and no password is given for it",
        ),
        (&new, "shut", "its key cannot be decrypted"),
        (
            &old,
            "open",
            "its key is encrypted in the old format of OpenSSL",
        ),
    ] {
        let args = with(key, password);
        let said = refused(&args.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(said.contains(&format!("{key}: {reason}")), "{said}");
    }
    let args = [&["--tls-key-file", &new, "--tls-key-file-pass", "open"][..]].concat();
    let (_node, address) = authority.node(&args);
    authority.client(address, Some("client")).ping();
}

#[track_caller]
fn set(node: &TestNode, words: &[&str]) -> Value {
    let request: Vec<&str> = ["CONFIG", "SET"].iter().chain(words).copied().collect();
    node.client().call(&request).expect("an answer")
}

/// Waits until new clients get a certificate other than `before`, and returns it.
#[track_caller]
fn next_shown(authority: &Authority, address: std::net::SocketAddr, before: &[u8]) -> Vec<u8> {
    let mut shown = Vec::new();
    let is_new = wait_until(PATIENCE, || {
        shown = authority.client(address, Some("client")).shown();
        shown != before
    });
    assert!(is_new, "the old certificate is still shown");
    shown
}

#[test]
fn new_certificates_take_effect_under_load_and_wrong_ones_do_not() {
    let authority = Authority::new();
    let (mut node, address) = authority.node(&["--tls-auto-reload-interval", "1"]);
    node.announce("the old ones stay in force");
    let stop = AtomicBool::new(false);
    scope(|scope| {
        for _ in 0..4 {
            let mut client = authority.client(address, Some("client"));
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    client.ping();
                }
            });
        }
        let first = authority.client(address, Some("client")).shown();
        authority.give("server");
        let second = next_shown(&authority, address, &first);
        // From here on, reload only on SIGHUP.
        assert_eq!(set(&node, &["tls-auto-reload-interval", "0"]), Value::ok());
        authority.give("server");
        sys::signal(node.pid(), HANG_UP).expect("it runs");
        let third = next_shown(&authority, address, &second);
        // A key that does not match the certificate.
        fs::copy(authority.path("client.key"), authority.path("server.key")).expect("a copy");
        sys::signal(node.pid(), HANG_UP).expect("it runs");
        let reason = format!("{}: its key is not that of", authority.path("server.key"));
        let is_told = wait_until(PATIENCE, || node.log().contains(&reason));
        assert!(is_told, "{}", node.log());
        assert_eq!(authority.client(address, Some("client")).shown(), third);
        let (certificate, key) = (authority.path("client.crt"), authority.path("client.key"));
        let refused = set(
            &node,
            &["tls-cert-file", &certificate, "tls-key-file", "/none"],
        );
        let refused = refused.text().expect("a text");
        assert!(
            refused.contains("Unable to update TLS configuration. /none: there is no such file")
        );
        assert_eq!(authority.client(address, Some("client")).shown(), third);
        let taken = set(
            &node,
            &["tls-cert-file", &certificate, "tls-key-file", &key],
        );
        assert_eq!(taken, Value::ok());
        next_shown(&authority, address, &third);
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn clients_show_certificates_as_the_node_demands() {
    let authority = Authority::new();
    let strangers = Authority::new();
    let (mut node, address) = authority.node(&[]);
    node.announce("Error accepting a client connection");
    authority.client(address, Some("client")).ping();
    authority.client(address, None).refusal();
    assert_eq!(set(&node, &["tls-auth-clients", "optional"]), Value::ok());
    authority.client(address, None).ping();
    assert_eq!(set(&node, &["tls-auth-clients", "no"]), Value::ok());
    authority.client(address, None).ping();
    assert_eq!(set(&node, &["tls-auth-clients", "yes"]), Value::ok());
    // This client trusts the node's CA, but the node does not trust the client's.
    let ca = fs::read(authority.path("ca.crt")).expect("a file");
    fs::write(strangers.path("ca.crt"), ca).expect("a file");
    strangers.client(address, Some("client")).refusal();
    assert_eq!(
        set(&node, &["tls-protocols", "TLSv1.1"])
            .text()
            .map(|text| text.contains("tls-protocols: TLSv1.1 is broken")),
        Some(true)
    );
}

/// Returns the user that the certificate `name` is authenticated as, without AUTH.
#[track_caller]
fn user_of(authority: &Authority, address: std::net::SocketAddr, name: &str) -> String {
    let mut client = authority.client(address, Some(name));
    client.line(b"ACL WHOAMI\r\n");
    client.line(b"").trim_end().to_owned()
}

#[test]
fn a_certificate_logs_in_the_user_that_it_names_and_nobody_else() {
    let authority = Authority::new();
    let common_name = |name: &'static str| {
        move |params: &mut rcgen::CertificateParams| {
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, name);
        }
    };
    authority.give("app");
    authority.give("gone");
    authority.give_with("longer", common_name("app\0x"));
    authority.give_with("capital", common_name("App"));
    authority.give_with("uri", |params| {
        let name = "app".try_into().expect("a name");
        params.subject_alt_names.push(rcgen::SanType::URI(name));
    });
    let (node, address) = authority.node(&["--tls-auth-clients-user", "CN"]);
    for line in ["ACL SETUSER app on +@all", "ACL SETUSER gone off +@all"] {
        assert_eq!(node.client().line(line).expect("an answer"), Value::ok());
    }
    for (name, user) in [
        ("app", "app"),
        ("gone", "default"),
        ("longer", "default"),
        ("capital", "default"),
        ("uri", "default"),
        ("client", "default"),
    ] {
        assert_eq!(user_of(&authority, address, name), user, "{name}");
    }
    // A user without a password can log in only by certificate.
    let mut other = authority.client(address, Some("client"));
    let refused = other.line(b"AUTH app x\r\n");
    assert!(refused.starts_with("-WRONGPASS"), "{refused}");
    assert_eq!(set(&node, &["tls-auth-clients-user", "URI"]), Value::ok());
    assert_eq!(user_of(&authority, address, "uri"), "app");
    assert_eq!(user_of(&authority, address, "app"), "default");
}
