//! The messages of a slot transfer. Each is the body of one bus frame, and ends with a byte that gives its type.
//!
//! ```text
//!   source                         target
//!   Begin(attempt) ──────────────▶ empties the slots
//!                  ◀────────────── NotYet, every second; then Ready
//!   Commands ... ────────────────▶
//!   Confirm(Keys) ───────────────▶ repeated, with more Commands, until the target has saved the keys and keeps up
//!                  ◀────────────── NotYet or Confirmed
//!   SaveAgain ───────────────────▶ only if the source has taken a snapshot meanwhile; then Confirm(Keys) again
//!   pauses writes; Commands ─────▶
//!   Confirm(Final) ──────────────▶
//!   proposes Finish ◀───────────── Confirmed
//!
//!   target                         each of its replicas
//!   Save(attempt, offset) ───────▶ saves the stream up to the offset
//!                  ◀────────────── NotYet, every second; then Ready or SaveFailed
//! ```

use std::io;

use almandine_cluster::id::MigrationId;
use almandine_cluster::topology::{Attempt, Confirmed};
use almandine_engine::execution::cluster::slot_transfer::Checkpoint;

use crate::actors::bus::channel::Channel;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Begin(Attempt),
    /// RESP requests. One may continue in the next message.
    Commands(Vec<u8>),
    Confirm(Checkpoint),
    NotYet,
    Ready,
    Confirmed(Confirmed),
    SaveAgain,
    Save(Attempt, u64),
    SaveFailed,
}

fn encode_attempt(Attempt { id, number }: Attempt) -> Vec<u8> {
    [&id.bytes()[..], &number.to_be_bytes()].concat()
}

fn decode_attempt(bytes: &[u8]) -> Option<Attempt> {
    let (id, number) = bytes.split_first_chunk()?;
    Some(Attempt {
        id: MigrationId::new(*id),
        number: u32::from_be_bytes(number.try_into().ok()?),
    })
}

impl Message {
    pub(super) async fn send(self, channel: &mut Channel) -> io::Result<()> {
        channel.writer.write(self.encode()).await
    }

    pub(super) async fn receive(channel: &mut Channel) -> io::Result<Message> {
        Message::decode(channel.reader.read().await?.to_vec()).ok_or_else(unexpected)
    }

    fn encode(self) -> Vec<u8> {
        let (mut body, tag) = match self {
            Message::Begin(attempt) => (encode_attempt(attempt), b'B'),
            Message::Commands(bytes) => (bytes, b'D'),
            Message::Confirm(Checkpoint::Keys) => (Vec::new(), b'K'),
            Message::Confirm(Checkpoint::Final) => (Vec::new(), b'F'),
            Message::NotYet => (Vec::new(), b'N'),
            Message::Ready => (Vec::new(), b'R'),
            Message::Confirmed(Confirmed::AllReplicas) => (Vec::new(), b'A'),
            Message::Confirmed(Confirmed::ConnectedReplicas) => (Vec::new(), b'C'),
            Message::SaveAgain => (Vec::new(), b'G'),
            Message::Save(attempt, offset) => (
                [&encode_attempt(attempt)[..], &offset.to_be_bytes()].concat(),
                b'S',
            ),
            Message::SaveFailed => (Vec::new(), b'E'),
        };
        body.push(tag);
        body
    }

    fn decode(mut body: Vec<u8>) -> Option<Message> {
        Some(match (body.pop()?, body.len()) {
            (b'B', _) => Message::Begin(decode_attempt(&body)?),
            (b'D', _) => Message::Commands(body),
            (b'K', 0) => Message::Confirm(Checkpoint::Keys),
            (b'F', 0) => Message::Confirm(Checkpoint::Final),
            (b'N', 0) => Message::NotYet,
            (b'R', 0) => Message::Ready,
            (b'A', 0) => Message::Confirmed(Confirmed::AllReplicas),
            (b'C', 0) => Message::Confirmed(Confirmed::ConnectedReplicas),
            (b'G', 0) => Message::SaveAgain,
            (b'S', _) => {
                let (attempt, offset) = body.split_last_chunk()?;
                Message::Save(decode_attempt(attempt)?, u64::from_be_bytes(*offset))
            }
            (b'E', 0) => Message::SaveFailed,
            _ => return None,
        })
    }
}

/// The error for a message that is malformed or out of order.
pub(super) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "unexpected message")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn messages_of_cluster_version_4_keep_their_bytes() {
        let attempt = Attempt {
            id: MigrationId::new([7; 20]),
            number: 2,
        };
        let hex = |message: Message| {
            let digits = message
                .encode()
                .into_iter()
                .map(|byte| format!("{byte:02x}"));
            digits.collect::<Vec<_>>().concat()
        };
        let messages = [
            Message::SaveAgain,
            Message::Save(attempt, 4096),
            Message::SaveFailed,
        ];
        let golden = include_str!("../../../../tests/data/golden/migration-4.hex");
        assert_eq!(Vec::from_iter(golden.lines()), messages.map(hex));
    }

    #[test]
    fn random_bodies_are_rejected_or_round_trip() {
        let (seed, mut tags) = (39, BTreeSet::new());
        let mut rng = Rng::new(seed);
        for _ in 0..200_000 {
            let body: Vec<u8> = (0..rng.below(36)).map(|_| rng.bits() as u8).collect();
            if let Some(message) = Message::decode(body.clone()) {
                assert_eq!(message.encode(), body, "seed {seed}");
                tags.extend(body.last().copied());
            }
        }
        assert_eq!(Vec::from_iter(tags), b"ABCDEFGKNRS");
    }
}
