use std::collections::VecDeque;
use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use almandine_catalog::params::Params;
use almandine_storage::Rng;
use rcgen::{CertificateParams, KeyPair};

use super::*;
use crate::Credentials;

/// Returns credentials signed by a test CA that both endpoints trust.
fn credentials() -> &'static Credentials {
    static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();
    CREDENTIALS.get_or_init(|| {
        let dir = std::env::temp_dir().join(format!("almandine-tls-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let issuer_key = KeyPair::generate().unwrap();
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = authority.self_signed(&issuer_key).unwrap();
        let issuer = rcgen::Issuer::new(authority, issuer_key);
        let key = KeyPair::generate().unwrap();
        let leaf = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &issuer).unwrap();
        let write = |name: &str, text: String| {
            let path: PathBuf = dir.join(name);
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let params = Params {
            tls_port: 1,
            tls_cert_file: write("node.crt", leaf.pem()),
            tls_key_file: write("node.key", key.serialize_pem()),
            tls_ca_cert_file: write("ca.crt", root.pem()),
            ..Params::default()
        };
        let loaded = Credentials::load(&params).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        loaded.unwrap()
    })
}

/// An endpoint and the bytes in flight to it.
struct Side {
    session: Session,
    wire: VecDeque<u8>,
}

fn connected_pair() -> (Side, Side) {
    let mut dialler = credentials().dial("node").unwrap();
    let mut listener = credentials().accept_client().unwrap();
    let (mut is_done, mut to_dialler) = ((false, false), Vec::new());
    while is_done != (true, true) {
        is_done.0 = dialler.handshake(&to_dialler).unwrap();
        is_done.1 = listener.handshake(&dialler.take_outgoing()).unwrap();
        to_dialler = listener.take_outgoing();
    }
    let mut sides = [dialler, listener].map(|session| Side {
        session,
        wire: VecDeque::new(),
    });
    sides[0].wire.extend(to_dialler);
    let [dialler, listener] = sides;
    (dialler, listener)
}

/// Writes a prefix of `bytes` to a wire that holds at most `capacity` bytes.
fn write(from: &mut Session, to: &mut VecDeque<u8>, bytes: &[u8], capacity: usize) -> usize {
    let written = from.write(bytes, |records| {
        let count = records.len().min(capacity.saturating_sub(to.len()));
        to.extend(&records[..count]);
        match count {
            0 => Err(ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    });
    match written {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        written => written.unwrap(),
    }
}

/// Reads at most `max_len` bytes, delivering records `chunk_size` bytes at a time.
fn read(
    side: &mut Side,
    received: &mut Vec<u8>,
    max_len: usize,
    chunk_size: usize,
) -> io::Result<usize> {
    let Side { session, wire } = side;
    let mut left = max_len;
    let take = |bytes: &[u8]| {
        let count = bytes.len().min(left);
        received.extend_from_slice(&bytes[..count]);
        left -= count;
        count
    };
    let read = session.read(take, |records| match wire.len().min(chunk_size) {
        0 => Poll::Pending,
        count => {
            records.extend(wire.drain(..count));
            Poll::Ready(Ok(count))
        }
    });
    match read {
        Poll::Ready(result) => result,
        Poll::Pending => Ok(0),
    }
}

#[test]
fn round_trips_with_any_fragmentation() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let (mut client, mut server) = connected_pair();
        let payload: Vec<u8> = (0..rng.below(300_000)).map(|_| rng.bits() as u8).collect();
        let (mut sent, mut received) = (0, Vec::new());
        let capacity = 1 + rng.below(100_000);
        while received.len() < payload.len() {
            let end = payload.len().min(sent + 1 + rng.below(200_000));
            // A blocked write must be retried with at least the same bytes.
            let min_end = sent + client.session.pending_write;
            sent += write(
                &mut client.session,
                &mut server.wire,
                &payload[sent..end.max(min_end)],
                capacity,
            );
            let (max_len, chunk_size) = (1 + rng.below(70_000), 1 + rng.below(40_000));
            read(&mut server, &mut received, max_len, chunk_size).unwrap();
        }
        assert!(received == payload, "seed {seed}");
        client.session.close(|records| {
            server.wire.extend(records);
            Ok(records.len())
        });
        assert_eq!(read(&mut server, &mut received, 9, 99).unwrap(), 0);
        assert!(server.session.peer_closed);
    }
}

#[test]
fn a_batch_of_replies_is_one_record() {
    let (mut client, mut server) = connected_pair();
    let replies = b"+OK\r\n".repeat(3000);
    assert_eq!(
        write(&mut client.session, &mut server.wire, &replies, usize::MAX),
        replies.len()
    );
    let length = usize::from(server.wire[3]) << 8 | usize::from(server.wire[4]);
    assert_eq!(server.wire.len(), 5 + length);
}

#[test]
fn key_updates_interleave_with_data() {
    let (mut client, mut server) = connected_pair();
    let mut received = Vec::new();
    for round in 0..10_u8 {
        let Connection::Client(end) = &mut client.session.connection else {
            panic!("expected the client endpoint")
        };
        let UnbufferedStatus { state, .. } = end.process_tls_records(&mut []);
        let Ok(ConnectionState::WriteTraffic(traffic)) = state else {
            panic!("expected a writable session")
        };
        traffic.refresh_traffic_keys().unwrap();
        assert_eq!(
            write(
                &mut client.session,
                &mut server.wire,
                &[round; 9],
                usize::MAX
            ),
            9
        );
        while read(&mut server, &mut received, 9, 7).unwrap() == 0 {}
        assert_eq!(received, [round; 9]);
        received.clear();
        let Side { session, .. } = &mut server;
        let wire = &mut client.wire;
        assert_eq!(write(session, wire, &[round; 5], usize::MAX), 5);
        while read(&mut client, &mut received, 9, 7).unwrap() == 0 {}
        assert_eq!(received, [round; 5]);
        received.clear();
    }
}

#[test]
fn corruption_fails_the_session() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let (mut client, mut server) = connected_pair();
        let payload = vec![b'x'; 1 + rng.below(400)];
        write(&mut client.session, &mut server.wire, &payload, usize::MAX);
        let at = rng.below(server.wire.len());
        server.wire[at] ^= 1 << rng.below(8);
        let noise = rng.below(60);
        server.wire.extend((0..noise).map(|_| rng.bits() as u8));
        let (mut received, mut result) = (Vec::new(), Ok(0));
        while result.is_ok() && !server.wire.is_empty() {
            result = read(&mut server, &mut received, 1000, 1 + rng.below(500));
        }
        // Only corruption of the record header's type and version bytes may go undetected.
        let is_intact = at < 3 && received == payload;
        assert!(received.is_empty() || is_intact, "seed {seed}");
        if result.is_err() {
            assert!(read(&mut server, &mut received, 9, 9).is_err() || server.wire.is_empty());
            let written = server.session.write(b"x", |records| Ok(records.len()));
            assert!(written.is_err(), "seed {seed}");
        }
    }
}

#[test]
fn malformed_handshake_does_not_panic() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut dialler = credentials().dial("node").unwrap();
        dialler.handshake(&[]).unwrap();
        let mut hello = dialler.take_outgoing();
        for _ in 0..rng.below(4) {
            let at = rng.below(hello.len());
            hello[at] = rng.bits() as u8;
        }
        let mut listener = credentials().accept_client().unwrap();
        let split_at = rng.below(hello.len());
        let parts = [&hello[..split_at], &hello[split_at..], &hello];
        let failed = parts.iter().find_map(|part| listener.handshake(part).err());
        if failed.is_some() {
            assert!(listener.handshake(&hello).is_err());
        }
    }
}
