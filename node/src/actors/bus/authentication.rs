//! Proves to a peer, after the greetings, that both nodes know a secret.
//!
//! The proof is the tag of the first frame. With a cluster secret, or none, both nodes send that frame at once. Two nodes with
//! a password do not know which secret they have in common, so the dialler first offers a proof for each that it has:
//!
//! ```text
//!   dialler  ── [count u8][proof 32]... ──▶  listener
//!            ◀─────── first frame ─────────            under the first secret that both have
//!            ──────── first frame ────────▶
//! ```
//!
//! The listener sends nothing that depends on a password until it has seen a valid proof. A stranger could otherwise
//! connect once, and then guess the password offline.

use std::net::IpAddr;

use almandine_acl::PASSWORDS_MAX;
use almandine_engine::cluster::bus_counters::DropReason;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf, split};

use super::Shared;
use super::access::Access;
use super::codec::{ClusterId, Frame, FrameDecoder, FrameEncoder, Key, LinkError, NodeId, TAG_LEN};
use super::connection::{FrameReader, FrameWriter};
use super::greeting::{GREETING_LEN, Side, derive_keys, parse_greeting};
use super::watch::Endpoints;
use crate::actors::stream::Stream;

/// The passwords, the secret that two members share, and the empty one of an exempt member.
const PROOFS_MAX: usize = PASSWORDS_MAX + 2;

/// A connection on which both nodes have sent their greetings.
pub(super) struct Greeted {
    pub(super) side: Side,
    pub(super) own: [u8; GREETING_LEN],
    pub(super) theirs: [u8; GREETING_LEN],
    pub(super) peer: NodeId,
    pub(super) ip: IpAddr,
    pub(super) endpoints: Endpoints,
}

/// A connection on which the peer has proved `secret` with its `first` frame.
pub(super) struct Proved {
    pub(super) secret: Vec<u8>,
    pub(super) first: Frame,
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
}

/// No frame has a header this short, so a proof is not the tag of any frame.
fn proof(key: &Key) -> [u8; TAG_LEN] {
    key.tag(b"offer", b"")
}

impl Greeted {
    pub(super) async fn authenticate(
        &self,
        mut stream: Stream,
        access: &Access,
        shared: &Shared,
    ) -> Result<Proved, LinkError> {
        if !parse_greeting(&self.own)?.has_password || !parse_greeting(&self.theirs)?.has_password {
            let accepted = access.secrets(self.peer, self.ip);
            let own = (!accepted.is_empty()).then_some(access.secret.as_slice());
            return self.send_then_receive(stream, own, &accepted, shared).await;
        }
        let secrets = access.derived_secrets(self.peer, self.ip);
        match self.side {
            Side::Dialler => {
                stream.write_all(&self.offer(&secrets)).await?;
                self.receive_then_send(stream, &secrets, shared).await
            }
            Side::Listener => {
                let common = self.choose(&mut stream, secrets).await?;
                self.send_then_receive(stream, common.as_deref(), common.as_slice(), shared)
                    .await
            }
        }
    }

    fn send_key(&self, secret: &[u8]) -> Key {
        derive_keys(secret, self.side, &self.own, &self.theirs).0
    }

    fn receive_key(&self, secret: &[u8]) -> Key {
        derive_keys(secret, self.side, &self.own, &self.theirs).1
    }

    fn offer(&self, secrets: &[Vec<u8>]) -> Vec<u8> {
        let count = u8::try_from(secrets.len()).expect("there are at most `PROOFS_MAX` secrets");
        let proofs = secrets.iter().flat_map(|it| proof(&self.send_key(it)));
        [count].into_iter().chain(proofs).collect()
    }

    /// Reads the dialler's offer, and returns the first of `secrets` that it proves.
    async fn choose(
        &self,
        stream: &mut Stream,
        secrets: Vec<Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, LinkError> {
        let count = usize::from(stream.read_u8().await?);
        if count > PROOFS_MAX {
            return Err(LinkError::Rejected(DropReason::Length));
        }
        let mut offered = vec![[0; TAG_LEN]; count];
        stream.read_exact(offered.as_flattened_mut()).await?;
        Ok(secrets.into_iter().find(|secret| {
            // `Hash` compares in constant time.
            let expected = blake3::Hash::from(proof(&self.receive_key(secret)));
            offered.iter().any(|it| expected == *it)
        }))
    }

    /// Proves `own`, and expects a proof of one of `accepted`. Without `own`, the peer is refused.
    async fn send_then_receive(
        &self,
        stream: Stream,
        own: Option<&[u8]>,
        accepted: &[Vec<u8>],
        shared: &Shared,
    ) -> Result<Proved, LinkError> {
        let (mut reader, write_half) = self.split(stream, accepted);
        let Some(own) = own else {
            // A frame that no secret verifies lets the peer log the reason. Closing before the peer has read it could reset
            // the connection.
            let refusal = Frame {
                cluster: ClusterId::default(),
                ..shared.keepalive()
            };
            let _writer = send(write_half, Key([0; 32]), refusal, shared).await?;
            let _ = reader.next().await;
            return Err(LinkError::Rejected(DropReason::Tag));
        };
        let writer = send(write_half, self.send_key(own), shared.keepalive(), shared).await?;
        let first = reader.next().await?;
        Ok(Proved {
            secret: accepted[reader.decoder.key_index()].clone(),
            first,
            reader,
            writer,
        })
    }

    /// Expects a proof of one of `accepted`, and proves the same secret.
    async fn receive_then_send(
        &self,
        stream: Stream,
        accepted: &[Vec<u8>],
        shared: &Shared,
    ) -> Result<Proved, LinkError> {
        let (mut reader, write_half) = self.split(stream, accepted);
        let first = reader.next().await?;
        let secret = accepted[reader.decoder.key_index()].clone();
        let writer = send(
            write_half,
            self.send_key(&secret),
            shared.keepalive(),
            shared,
        )
        .await?;
        Ok(Proved {
            secret,
            first,
            reader,
            writer,
        })
    }

    fn split(&self, stream: Stream, accepted: &[Vec<u8>]) -> (FrameReader, WriteHalf<Stream>) {
        let (read_half, write_half) = split(stream);
        let keys = accepted.iter().map(|it| self.receive_key(it));
        let reader = FrameReader {
            endpoints: self.endpoints,
            socket: read_half,
            decoder: FrameDecoder::new(keys.collect()),
            buf: BytesMut::new(),
        };
        (reader, write_half)
    }
}

async fn send(
    socket: WriteHalf<Stream>,
    key: Key,
    first: Frame,
    shared: &Shared,
) -> Result<FrameWriter, LinkError> {
    let mut writer = FrameWriter::new(socket, FrameEncoder::new(key));
    writer.enqueue(first, shared)?;
    writer.flush().await?;
    Ok(writer)
}
