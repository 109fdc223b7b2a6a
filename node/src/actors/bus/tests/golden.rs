//! Handshake messages (greetings), keys and frames match the connections that releases have recorded in
//! `tests/data/golden/releases`.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use bytes::BytesMut;
use tokio_util::codec::{Decoder, Encoder};

use almandine_engine::cluster::bus_counters::DropReason;

use crate::actors::bus::codec::{FrameDecoder, FrameEncoder};
use crate::actors::bus::greeting::{GREETING_LEN, Purpose, Side, derive_keys, parse_greeting};

/// The `cluster-secret` of the recorded nodes.
const SECRET: &[u8] = b"golden";

/// Returns a file from the archive of a release.
fn unpack(archive: &Path, name: &str) -> Vec<u8> {
    let mut archive = tar::Archive::new(zstd::Decoder::new(File::open(archive).unwrap()).unwrap());
    let mut entries = archive.entries().unwrap().map(Result::unwrap);
    let entry = entries.find(|entry| entry.path().unwrap() == Path::new(name));
    let mut bytes = Vec::new();
    entry.unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn recorded_connections_authenticate_and_encode_unchanged_or_are_refused_as_outdated() {
    let (mut accepted, mut refused) = (Vec::new(), 0);
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/golden/releases");
    for release in fs::read_dir(releases).unwrap() {
        let archive = release.unwrap().path();
        let [dialler, listener] =
            ["bus/dialler.stream", "bus/listener.stream"].map(|name| unpack(&archive, name));
        for (side, sent, received) in [
            (Side::Dialler, &dialler, &listener),
            (Side::Listener, &listener, &dialler),
        ] {
            let (greeting, frames) = sent.split_first_chunk::<GREETING_LEN>().unwrap();
            match parse_greeting(greeting) {
                Ok(announced) => assert_eq!(announced.purpose, Purpose::Control),
                Err(error) => {
                    assert_eq!(error.drop_reason(), Some(DropReason::Outdated));
                    refused += 1;
                    continue;
                }
            }
            accepted.push(archive.clone());
            let (key, _) = derive_keys(SECRET, side, greeting, received.first_chunk().unwrap());
            let (mut decoder, mut encoder) =
                (FrameDecoder::new(vec![key.clone()]), FrameEncoder::new(key));
            let (mut unread, mut encoded) = (BytesMut::from(frames), BytesMut::new());
            while let Some(frame) = decoder.decode_eof(&mut unread).unwrap() {
                encoder.encode(frame, &mut encoded).unwrap();
            }
            assert!(
                !frames.is_empty() && encoded == frames,
                "{archive:?}, {side:?}"
            );
        }
    }
    assert!(
        accepted
            .iter()
            .any(|it| it.ends_with("0.10.0-b28a47c.tar.zst"))
    );
    assert!(refused > 0);
}
