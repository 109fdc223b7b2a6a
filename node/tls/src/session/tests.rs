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
    static MADE: OnceLock<Credentials> = OnceLock::new();
    MADE.get_or_init(|| {
        let dir = std::env::temp_dir().join(format!("almandine-tls-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let issuer_key = KeyPair::generate().unwrap();
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = authority.self_signed(&issuer_key).unwrap();
        let issuer = rcgen::Issuer::new(authority, issuer_key);
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        let own = own.signed_by(&key, &issuer).unwrap();
        let write = |name: &str, text: String| {
            let path: PathBuf = dir.join(name);
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let params = Params {
            tls_port: 1,
            tls_cert_file: write("node.crt", own.pem()),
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

fn greeted() -> (Side, Side) {
    let mut dialler = credentials().dial("node").unwrap();
    let mut listener = credentials().accept_client().unwrap();
    let (mut is_over, mut to_dialler) = ((false, false), Vec::new());
    while is_over != (true, true) {
        is_over.0 = dialler.greet(&to_dialler).unwrap();
        is_over.1 = listener.greet(&dialler.answers()).unwrap();
        to_dialler = listener.answers();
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
fn write(from: &mut Session, to: &mut VecDeque<u8>, bytes: &[u8], room: usize) -> usize {
    let written = from.write(bytes, |records| {
        let count = records.len().min(room.saturating_sub(to.len()));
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
fn read(side: &mut Side, heard: &mut Vec<u8>, most: usize, piece: usize) -> io::Result<usize> {
    let Side { session, wire } = side;
    let mut left = most;
    let take = |bytes: &[u8]| {
        let count = bytes.len().min(left);
        heard.extend_from_slice(&bytes[..count]);
        left -= count;
        count
    };
    let read = session.read(take, |records| match wire.len().min(piece) {
        0 => Poll::Pending,
        count => {
            records.extend(wire.drain(..count));
            Poll::Ready(Ok(count))
        }
    });
    match read {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Ok(0),
    }
}

#[test]
fn what_is_written_is_read_however_it_is_cut() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let (mut one, mut other) = greeted();
        let said: Vec<u8> = (0..rng.below(300_000)).map(|_| rng.bits() as u8).collect();
        let (mut sent, mut heard) = (0, Vec::new());
        let room = 1 + rng.below(100_000);
        while heard.len() < said.len() {
            let end = said.len().min(sent + 1 + rng.below(200_000));
            // A blocked write must be retried with at least the same bytes.
            let least = sent + one.session.promised;
            sent += write(
                &mut one.session,
                &mut other.wire,
                &said[sent..end.max(least)],
                room,
            );
            let (most, piece) = (1 + rng.below(70_000), 1 + rng.below(40_000));
            read(&mut other, &mut heard, most, piece).unwrap();
        }
        assert!(heard == said, "seed {seed}");
        one.session.close(|records| {
            other.wire.extend(records);
            Ok(records.len())
        });
        assert_eq!(read(&mut other, &mut heard, 9, 99).unwrap(), 0);
        assert!(other.session.has_ended);
    }
}

#[test]
fn a_batch_of_replies_is_one_record() {
    let (mut one, mut other) = greeted();
    let replies = b"+OK\r\n".repeat(3000);
    assert_eq!(
        write(&mut one.session, &mut other.wire, &replies, usize::MAX),
        replies.len()
    );
    let length = usize::from(other.wire[3]) << 8 | usize::from(other.wire[4]);
    assert_eq!(other.wire.len(), 5 + length);
}

#[test]
fn new_keys_are_answered_between_other_things() {
    let (mut one, mut other) = greeted();
    let mut heard = Vec::new();
    for round in 0..10_u8 {
        let End::Dialled(end) = &mut one.session.end else {
            panic!("it has dialled")
        };
        let UnbufferedStatus { state, .. } = end.process_tls_records(&mut []);
        let Ok(ConnectionState::WriteTraffic(traffic)) = state else {
            panic!("it may speak")
        };
        traffic.refresh_traffic_keys().unwrap();
        assert_eq!(
            write(&mut one.session, &mut other.wire, &[round; 9], usize::MAX),
            9
        );
        while read(&mut other, &mut heard, 9, 7).unwrap() == 0 {}
        assert_eq!(heard, [round; 9]);
        heard.clear();
        let Side { session, .. } = &mut other;
        let wire = &mut one.wire;
        assert_eq!(write(session, wire, &[round; 5], usize::MAX), 5);
        while read(&mut one, &mut heard, 9, 7).unwrap() == 0 {}
        assert_eq!(heard, [round; 5]);
        heard.clear();
    }
}

#[test]
fn what_is_damaged_is_refused_and_nothing_follows() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let (mut one, mut other) = greeted();
        let said = vec![b'x'; 1 + rng.below(400)];
        write(&mut one.session, &mut other.wire, &said, usize::MAX);
        let at = rng.below(other.wire.len());
        other.wire[at] ^= 1 << rng.below(8);
        let noise = rng.below(60);
        other.wire.extend((0..noise).map(|_| rng.bits() as u8));
        let (mut heard, mut outcome) = (Vec::new(), Ok(0));
        while outcome.is_ok() && !other.wire.is_empty() {
            outcome = read(&mut other, &mut heard, 1000, 1 + rng.below(500));
        }
        // Only corruption of the record header's type and version bytes may go undetected.
        let is_whole = at < 3 && heard == said;
        assert!(heard.is_empty() || is_whole, "seed {seed}");
        if outcome.is_err() {
            assert!(read(&mut other, &mut heard, 9, 9).is_err() || other.wire.is_empty());
            let written = other.session.write(b"x", |records| Ok(records.len()));
            assert!(written.is_err(), "seed {seed}");
        }
    }
}

#[test]
fn half_a_handshake_and_noise_are_no_panic() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut dialler = credentials().dial("node").unwrap();
        dialler.greet(&[]).unwrap();
        let mut hello = dialler.answers();
        for _ in 0..rng.below(4) {
            let at = rng.below(hello.len());
            hello[at] = rng.bits() as u8;
        }
        let mut listener = credentials().accept_client().unwrap();
        let cut = rng.below(hello.len());
        let parts = [&hello[..cut], &hello[cut..], &hello];
        let failed = parts.iter().find_map(|part| listener.greet(part).err());
        if failed.is_some() {
            assert!(listener.greet(&hello).is_err());
        }
    }
}
