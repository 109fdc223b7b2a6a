//! The frame format of the cluster bus:
//!
//! ```text
//!   [length u32][version u8][kind u8][cluster id 20][counter u64][tag 32][body]      integers are big-endian
//! ```
//!
//! The length counts the bytes that follow it. The tag is a MAC over all other fields after the length, with a
//! key unique to this connection and direction (`greeting.rs`). The counter increases by one per frame. A frame that
//! was modified, forged or copied from another connection therefore fails the tag check, and a replayed frame fails the
//! counter check. Only the length and version are read before the tag is verified.

use std::io;

use almandine_engine::cluster::bus_counters::DropReason;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

/// A node ID in wire format.
pub type NodeId = [u8; 20];
/// A cluster ID in wire format.
pub type ClusterId = [u8; 20];

/// The key for frame tags.
#[derive(Clone)]
pub(super) struct Key(pub(super) [u8; 32]);

impl Key {
    pub(super) fn tag(&self, header: &[u8], body: &[u8]) -> [u8; TAG_LEN] {
        // The body comes first, because only input that starts at a chunk boundary is hashed in parallel.
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(body).update(header).finalize().into()
    }
}

/// Maximum body size in bytes. Topology snapshots are the largest bodies, and this is their only limit.
pub const BODY_MAX: usize = 4 << 20;
/// Incremented when the frame layout changes.
pub(super) const VERSION: u8 = 1;
const LENGTH_LEN: usize = 4;
pub(super) const TAG_LEN: usize = 32;
const TAG_OFFSET: usize = 1 + 1 + 20 + 8;
const HEADER_LEN: usize = TAG_OFFSET + TAG_LEN;

/// The frame type, which determines the nodes that accept it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A keepalive, accepted by any node. It may have a body.
    Keepalive,
    /// Accepted only by members of the same cluster.
    Member,
    /// Accepted by members of any cluster, so that nodes can meet and join.
    Join,
}

/// A decoded frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: Kind,
    pub(super) cluster: ClusterId,
    pub(super) body: Bytes,
}

/// The reason a link was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The connection failed.
    #[error("{0}")]
    Io(io::Error),
    /// The peer violated the protocol or was rejected.
    #[error("{0}")]
    Rejected(DropReason),
    /// This node closed the link.
    #[error("closed by this node")]
    Closed,
}

impl LinkError {
    /// Returns the reason to record in the drop counters, if any.
    pub(super) fn drop_reason(&self) -> Option<DropReason> {
        match self {
            LinkError::Rejected(drop_reason) => Some(*drop_reason),
            LinkError::Io(_) | LinkError::Closed => None,
        }
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Io(error)
    }
}

impl Kind {
    fn code(self) -> u8 {
        match self {
            Kind::Keepalive => 0,
            Kind::Member => 1,
            Kind::Join => 2,
        }
    }

    fn from_code(code: u8) -> Option<Kind> {
        let kinds = [Kind::Keepalive, Kind::Member, Kind::Join];
        kinds.into_iter().find(|kind| kind.code() == code)
    }
}

/// Encodes and signs frames.
pub(super) struct FrameEncoder {
    key: Key,
    counter: u64,
}

impl FrameEncoder {
    pub(super) fn new(key: Key) -> Self {
        FrameEncoder { key, counter: 0 }
    }
}

impl Encoder<Frame> for FrameEncoder {
    type Error = LinkError;

    fn encode(&mut self, frame: Frame, out: &mut BytesMut) -> Result<(), LinkError> {
        if frame.body.len() > BODY_MAX {
            return Err(LinkError::Rejected(DropReason::Length));
        }
        let length = HEADER_LEN + frame.body.len();
        out.reserve(LENGTH_LEN + length);
        // The cast cannot truncate: the body size was checked above.
        out.put_u32(length as u32);
        let signed_start = out.len();
        out.put_u8(VERSION);
        out.put_u8(frame.kind.code());
        out.put_slice(&frame.cluster);
        out.put_u64(self.counter);
        let tag = self.key.tag(&out[signed_start..], &frame.body);
        out.put_slice(&tag);
        out.put_slice(&frame.body);
        self.counter += 1;
        Ok(())
    }
}

/// Verifies and decodes frames.
pub(super) struct FrameDecoder {
    /// Candidate keys. The first frame selects one for the rest of the connection.
    keys: Vec<Key>,
    key_index: usize,
    counter: u64,
}

impl FrameDecoder {
    /// Creates a decoder that accepts frames signed with one of `keys`.
    pub(super) fn new(keys: Vec<Key>) -> Self {
        FrameDecoder {
            keys,
            key_index: 0,
            counter: 0,
        }
    }

    /// Returns the index of the peer's key. Valid once the first frame is decoded.
    pub(super) fn key_index(&self) -> usize {
        self.key_index
    }

    /// Returns the length limit for the next frame. The first frame must be empty, so that an unauthenticated peer
    /// cannot make this node buffer a body.
    fn length_max(&self) -> usize {
        match self.counter {
            0 => HEADER_LEN,
            _ => HEADER_LEN + BODY_MAX,
        }
    }

    fn verify(&mut self, mut bytes: Bytes) -> Result<Frame, LinkError> {
        let body = bytes.split_off(HEADER_LEN);
        let tag = bytes.split_off(TAG_OFFSET);
        // `Hash` compares in constant time.
        let tag_matches = |key: &Key| blake3::Hash::from(key.tag(&bytes, &body)) == *tag;
        let found = match self.counter {
            0 => self.keys.iter().position(tag_matches),
            _ => tag_matches(&self.keys[self.key_index]).then_some(self.key_index),
        };
        self.key_index = found.ok_or(LinkError::Rejected(DropReason::Tag))?;
        bytes.advance(1);
        let kind = Kind::from_code(bytes.get_u8()).ok_or(LinkError::Rejected(DropReason::Kind))?;
        let mut cluster = ClusterId::default();
        bytes.copy_to_slice(&mut cluster);
        if bytes.get_u64() != self.counter {
            return Err(LinkError::Rejected(DropReason::Replay));
        }
        self.counter += 1;
        Ok(Frame {
            kind,
            cluster,
            body,
        })
    }
}

impl Decoder for FrameDecoder {
    type Item = Frame;
    type Error = LinkError;

    fn decode(&mut self, buf: &mut BytesMut) -> Result<Option<Frame>, LinkError> {
        let Some(length) = buf.first_chunk::<LENGTH_LEN>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length < HEADER_LEN || length > self.length_max() {
            return Err(LinkError::Rejected(DropReason::Length));
        }
        if buf
            .get(LENGTH_LEN)
            .is_some_and(|version| *version != VERSION)
        {
            return Err(LinkError::Rejected(DropReason::Version));
        }
        if buf.len() < LENGTH_LEN + length {
            buf.reserve(LENGTH_LEN + length - buf.len());
            return Ok(None);
        }
        buf.advance(LENGTH_LEN);
        self.verify(buf.split_to(length).freeze()).map(Some)
    }

    fn decode_eof(&mut self, buf: &mut BytesMut) -> Result<Option<Frame>, LinkError> {
        match self.decode(buf)? {
            None if !buf.is_empty() => Err(LinkError::Rejected(DropReason::Truncated)),
            frame => Ok(frame),
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    fn key(secret: &[u8]) -> Key {
        Key(blake3::hash(secret).into())
    }

    fn frame(body: &[u8]) -> Frame {
        Frame {
            kind: Kind::Member,
            cluster: [7; 20],
            body: Bytes::copy_from_slice(body),
        }
    }

    /// Encodes an empty frame, followed by one frame for each of `bodies`.
    fn encode_frames(bodies: &[&[u8]]) -> BytesMut {
        let (mut encoder, mut out) = (FrameEncoder::new(key(b"secret")), BytesMut::new());
        for body in [&b""[..]].iter().chain(bodies) {
            encoder.encode(frame(body), &mut out).unwrap();
        }
        out
    }

    fn drop_reason(decoder: &mut FrameDecoder, buf: &mut BytesMut) -> DropReason {
        loop {
            match decoder.decode_eof(buf) {
                Ok(Some(_)) => {}
                Ok(None) => panic!("expected a decoding error"),
                Err(error) => return error.drop_reason().unwrap(),
            }
        }
    }

    #[test]
    fn frames_round_trip_at_any_split() {
        let bodies = [&b"one"[..], b"", &[9; 1000]];
        let encoded = encode_frames(&bodies);
        for split in 0..encoded.len() {
            let mut decoder = FrameDecoder::new(vec![key(b"secret")]);
            let (mut buf, mut seen) = (BytesMut::new(), Vec::new());
            for part in [&encoded[..split], &encoded[split..]] {
                buf.extend_from_slice(part);
                while let Some(frame) = decoder.decode(&mut buf).unwrap() {
                    assert_eq!((frame.kind, frame.cluster), (Kind::Member, [7; 20]));
                    seen.push(frame.body);
                }
            }
            assert_eq!(seen[1..], bodies);
        }
    }

    #[test]
    fn classifies_invalid_frames() {
        let decoder = || FrameDecoder::new(vec![key(b"secret")]);
        let good = encode_frames(&[b"body"]);
        let first = 4 + HEADER_LEN;
        let error_after = |change: &dyn Fn(&mut BytesMut)| {
            let mut bytes = good.clone();
            change(&mut bytes);
            drop_reason(&mut decoder(), &mut bytes)
        };
        assert_eq!(error_after(&|it| it[first + 4] = 9), DropReason::Version);
        assert_eq!(error_after(&|it| it[first + 5] = 2), DropReason::Tag);
        assert_eq!(error_after(&|it| it[first] = 1), DropReason::Length);
        assert_eq!(error_after(&|it| it[first + 3] = 3), DropReason::Length);
        assert_eq!(
            error_after(&|it| it.truncate(first + 50)),
            DropReason::Truncated
        );
        assert_eq!(
            error_after(&|it| it.truncate(first + 2)),
            DropReason::Truncated
        );
        let replay = |it: &mut BytesMut| {
            let frame = it[first..].to_vec();
            it.extend_from_slice(&frame);
        };
        assert_eq!(error_after(&replay), DropReason::Replay);
        let mut wrong_key = FrameDecoder::new(vec![key(b"other")]);
        assert_eq!(
            drop_reason(&mut wrong_key, &mut good.clone()),
            DropReason::Tag
        );
    }

    #[test]
    fn rejects_body_before_authentication() {
        let (mut encoder, mut out) = (FrameEncoder::new(key(b"secret")), BytesMut::new());
        encoder.encode(frame(b"body"), &mut out).unwrap();
        let mut decoder = FrameDecoder::new(vec![key(b"secret")]);
        assert_eq!(drop_reason(&mut decoder, &mut out), DropReason::Length);
        let long = Frame {
            body: Bytes::from(vec![0; BODY_MAX + 1]),
            ..frame(b"")
        };
        let error = encoder.encode(long, &mut out).unwrap_err();
        assert_eq!(error.drop_reason(), Some(DropReason::Length));
    }

    #[test]
    fn rejects_corrupt_frames() {
        let mut rng = Rng::new(5);
        let good = encode_frames(&[b"first", &[3; 200], b"last"]);
        for _ in 0..20_000 {
            let mut bytes = good.clone();
            for _ in 0..=rng.below(3) {
                let at = rng.below(bytes.len());
                bytes[at] = rng.bits() as u8;
            }
            bytes.truncate(rng.below(bytes.len() + 1));
            let is_prefix = good.starts_with(&bytes);
            let (mut decoder, mut decoded) = (FrameDecoder::new(vec![key(b"secret")]), 0);
            let end = loop {
                match decoder.decode_eof(&mut bytes) {
                    Ok(Some(frame)) => {
                        let expected: [&[u8]; 4] = [b"", b"first", &[3; 200], b"last"];
                        assert_eq!(frame.body, expected[decoded]);
                        decoded += 1;
                    }
                    Ok(None) => break None,
                    Err(error) => break error.drop_reason(),
                }
            };
            assert!(end.is_some() || is_prefix);
        }
    }

    #[test]
    fn rejects_random_bytes() {
        let mut rng = Rng::new(6);
        for _ in 0..20_000 {
            let length = rng.below(200);
            let mut bytes: BytesMut = (0..length).map(|_| rng.bits() as u8).collect();
            let mut decoder = FrameDecoder::new(vec![key(b"secret")]);
            assert!(!matches!(decoder.decode_eof(&mut bytes), Ok(Some(_))));
        }
    }
}
