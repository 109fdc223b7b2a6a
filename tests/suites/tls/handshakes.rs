//! The TLS port: incomplete handshakes, other protocols, long values, renegotiation and migration between threads.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::Duration;

use almandine_storage::Rng;
use almandine_tests::authority::{CLASSIC, CertificateAuthority, Client, POST_QUANTUM, TIMEOUT};
use almandine_tests::process::{TestNode, Tool, wait_until};

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the node accepts");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a socket");
    stream
}

fn read_until_closed(mut stream: TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    if let Err(error) = stream.read_to_end(&mut received) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    received
}

#[test]
fn incomplete_handshakes_time_out_without_blocking() {
    let _sockets = crate::reserve_sockets();
    let authority = CertificateAuthority::new();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    let silent: Vec<TcpStream> = (0..200).map(|_| connect(address)).collect();
    for (number, mut stream) in silent.iter().enumerate() {
        // The beginning of a long record.
        let sent = stream.write(&[0x16, 3, 1, 0x3f, 0xff, 1][..number % 7]);
        sent.expect("the request is sent");
    }
    authority.client(address, Some("client")).ping();
    // The ping has not waited for the other handshakes to time out.
    let last = silent.last().expect("a connection");
    last.set_nonblocking(true).expect("a socket");
    let state = last.peek(&mut [0]).map_err(|error| error.kind());
    assert_eq!(state, Err(ErrorKind::WouldBlock));
    last.set_nonblocking(false).expect("a socket");
    for stream in silent {
        assert!(read_until_closed(stream).len() < 16);
    }
}

#[test]
fn no_handshake_is_computed_for_a_client_that_has_left() {
    let authority = CertificateAuthority::new();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    // The node rejects the key share in the first hello of this client, and requests a second one.
    for is_retry in [false, true] {
        let socket = connect(address);
        let mut client = authority.secure(socket.try_clone().expect("a socket"), "client");
        let mut send_hello = || {
            socket.set_nonblocking(true).expect("a socket");
            // It fails, or returns early, once it would have to wait for the node.
            let _ = client.write(b"PING\r\n");
            socket.set_nonblocking(false).expect("a socket");
        };
        node.freeze();
        send_hello();
        if is_retry {
            node.thaw();
            socket.peek(&mut [0]).expect("the node replies");
            node.freeze();
            send_hello();
        }
        let closed = socket.shutdown(std::net::Shutdown::Write);
        closed.expect("a socket");
        node.thaw();
        assert_eq!(read_until_closed(socket), b"", "retry: {is_retry}");
    }
    authority.client(address, Some("client")).ping();
}

#[test]
fn other_protocols_are_disconnected() {
    let authority = CertificateAuthority::new();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    let mut rng = Rng::new(7);
    let noise: Vec<u8> = (0..100_000).map(|_| rng.below(256) as u8).collect();
    let texts: [&[u8]; 4] = [
        b"PING\r\n",
        b"*1\r\n$4\r\nPING\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        &noise,
    ];
    for text in texts {
        let mut stream = connect(address);
        // The node may close before everything is sent.
        let _ = stream.write_all(text);
        let received = read_until_closed(stream);
        assert!(
            received.is_empty() || received[0] == 0x15,
            "an alert: {received:?}"
        );
    }
    // The reverse: TLS on the plaintext port is parsed as the start of an inline command.
    let mut client = authority.client(node.address(), Some("client"));
    let short = client
        .socket()
        .set_read_timeout(Some(Duration::from_millis(200)));
    short.expect("a socket");
    client.expect_rejection();
    node.client().line("PING").expect("a reply");
    authority.client(address, Some("client")).ping();
}

#[test]
fn damaged_record_closes_only_its_connection() {
    let authority = CertificateAuthority::new();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut client = authority.client(address, Some("client"));
        client.ping();
        let stream = client.socket();
        let mut record = vec![0x17, 3, 3, 0, 60];
        record.extend((0..60).map(|_| rng.below(256) as u8));
        let at = rng.below(5);
        record[at] = rng.below(256) as u8;
        record.extend((0..rng.below(20_000)).map(|_| rng.below(256) as u8));
        let _ = stream.write_all(&record);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        client.expect_rejection();
    }
    authority.client(address, Some("client")).ping();
}

/// SET and GET of `length` bytes.
fn exchange(client: &mut Client, length: usize) {
    let value = vec![b'v'; length];
    let set = [
        format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${length}\r\n").as_bytes(),
        &value,
        b"\r\n",
    ]
    .concat();
    client.assert_reply(&set, b"+OK\r\n");
    let reply = [format!("${length}\r\n").as_bytes(), &value, b"\r\n"].concat();
    client.assert_reply(b"GET k\r\n", &reply);
}

#[test]
fn values_of_every_length_round_trip() {
    let authority = CertificateAuthority::new();
    for transport in ["auto", "no"] {
        let (_node, address) = authority.node(&["--io-uring", transport]);
        let mut clients: Vec<Client> = (0..4)
            .map(|_| authority.client(address, Some("client")))
            .collect();
        for length in [
            0, 1, 16_383, 16_384, 16_385, 65_535, 65_536, 300_000, 20_000_000,
        ] {
            clients
                .iter_mut()
                .for_each(|client| exchange(client, length));
        }
        // Large replies queue up faster than the client reads them.
        let requests = b"GET k\r\n".repeat(4);
        let reply = [
            b"$20000000\r\n".as_slice(),
            &vec![b'v'; 20_000_000],
            b"\r\n",
        ]
        .concat();
        clients[0].assert_reply(&requests, &reply.repeat(4));
    }
}

#[test]
#[ignore = "needs openssl"]
fn renegotiation_is_refused() {
    let openssl = Tool::named("openssl");
    let authority = CertificateAuthority::new();
    let (_node, address) = authority.node(&[]);
    let [ca, certificate, key] =
        ["ca.crt", "client.crt", "client.key"].map(|file| authority.path(file));
    let args = [
        "s_client",
        "-tls1_2",
        "-connect",
        &address.to_string(),
        "-CAfile",
        &ca,
        "-cert",
        &certificate,
        "-key",
        &key,
    ]
    .map(str::to_owned);
    // A line with a single R makes `s_client` renegotiate.
    let run = openssl.args(args).run(b"R\n");
    assert!(run.err.contains("RENEGOTIATING"), "{run:?}");
    assert!(run.err.contains("no renegotiation"), "{run:?}");
    authority.client(address, Some("client")).ping();
}

/// Returns the number of connections on threads other than the first.
fn migrated_connections(node: &TestNode) -> usize {
    let list = node.client().line("CLIENT LIST").expect("a list").text();
    let list = list.expect("a string reply");
    list.matches(" io-thread=1 ").count() + list.matches(" io-thread=2 ").count()
}

#[test]
fn connections_move_to_other_threads_with_their_sessions() {
    let authority = CertificateAuthority::new();
    for transport in ["auto", "no"] {
        let args = [
            "--threads",
            "3",
            "--thread-busy-limit",
            "100",
            "--io-uring",
            transport,
        ];
        let (node, address) = authority.node(&args);
        let stop = AtomicBool::new(false);
        scope(|scope| {
            for number in 0..8 {
                let mut client = authority.client(address, Some("client"));
                let stop = &stop;
                scope.spawn(move || {
                    for count in 1.. {
                        // Pause, because connections migrate only while a CPU has spare time.
                        client.assert_reply(b"BLPOP nothing 0.002\r\n", b"*-1\r\n");
                        let reply = format!(":{count}\r\n");
                        client.assert_reply(
                            format!("INCR n{number}\r\n").as_bytes(),
                            reply.as_bytes(),
                        );
                        if stop.load(Ordering::Relaxed) {
                            break;
                        }
                    }
                });
            }
            let mut control = node.client();
            control.line("CONFIG SET thread-busy-limit 1").expect("OK");
            let have_moved = wait_until(TIMEOUT, || migrated_connections(&node) > 0);
            control
                .line("CONFIG SET thread-busy-limit 100")
                .expect("OK");
            let are_back = wait_until(TIMEOUT, || migrated_connections(&node) == 0);
            stop.store(true, Ordering::Relaxed);
            assert!(have_moved && are_back, "{have_moved} {are_back}");
        });
    }
}

#[test]
fn negotiates_strongest_allowed_group() {
    let authority = CertificateAuthority::new();
    for (args, offered, chosen, retries) in [
        (&[][..], POST_QUANTUM, "Some(X25519MLKEM768)", false),
        (&[], CLASSIC, "Some(secp384r1)", true),
        (&["--tls-groups", "X25519"], CLASSIC, "Some(X25519)", false),
    ] {
        let (_node, address) = authority.node(args);
        let mut client = authority.client_with(offered, address, Some("client"));
        client.ping();
        assert_eq!(format!("{:?}", client.group()), chosen, "{args:?}");
        assert_eq!(client.had_to_retry(), retries, "{args:?}");
    }
}

#[test]
fn tls12_closes_between_requests_before_its_key_is_exhausted() {
    let authority = CertificateAuthority::new();
    let (_node, address) = authority.node(&["--tls-ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256"]);
    let mut tls13 = authority.client(address, Some("client"));
    tls13.assert_reply(b"CONFIG SET tls-protocols TLSv1.2\r\n", b"+OK\r\n");
    // Five records remain until connections start to close.
    let skip = format!("DEBUG TLS-SKIP-RECORDS {}\r\n", (1 << 24) - (1 << 19) - 5);
    tls13.assert_reply(skip.as_bytes(), b"+OK\r\n");

    let mut tls12 = authority.client(address, Some("client"));
    tls12.assert_reply(b"MULTI\r\n", b"+OK\r\n");
    for _ in 0..10 {
        tls12.assert_reply(b"SET k v\r\n", b"+QUEUED\r\n");
        tls13.ping();
    }
    let replies = format!("*10\r\n{}", "+OK\r\n".repeat(10));
    tls12.assert_reply(b"EXEC\r\n", replies.as_bytes());
    tls12.expect_rejection();
    tls13.ping();
}

#[test]
fn tls_port_closes_and_opens_at_runtime() {
    let authority = CertificateAuthority::new();
    let (_node, address) = authority.node(&[]);
    let mut client = authority.client(address, Some("client"));
    for port in [0, address.port()] {
        client.assert_reply(
            format!("CONFIG SET tls-port {port}\r\n").as_bytes(),
            b"+OK\r\n",
        );
    }
    authority.client(address, Some("client")).ping();
}
