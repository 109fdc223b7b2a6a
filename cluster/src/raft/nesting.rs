//! Parses Raft's protobuf messages with a bounded depth.
//!
//! protobuf 2 skips an unknown group by recursion without a limit, so a deep one overflows the stack (RUSTSEC-2024-0437).
//! Raft's messages have no groups and no recursive types, so it is enough to reject every group that the parser would see.

use raft::eraftpb::{ConfChangeV2, Message};

/// The numbers of the fields that are messages, with their own such fields.
struct Shape(&'static [(u64, Shape)]);

const FLAT: Shape = Shape(&[]);
/// `entries`, and `snapshot.metadata.conf_state`.
const MESSAGE: Shape = Shape(&[(7, FLAT), (9, Shape(&[(2, Shape(&[(1, FLAT)]))]))]);
/// `changes`.
const CONF_CHANGE: Shape = Shape(&[(2, FLAT)]);

pub(super) fn parse_message(bytes: &[u8]) -> Option<Message> {
    parse(bytes, &MESSAGE)
}

pub(super) fn parse_conf_change(bytes: &[u8]) -> Option<ConfChangeV2> {
    parse(bytes, &CONF_CHANGE)
}

fn parse<M: protobuf::Message>(bytes: &[u8], shape: &Shape) -> Option<M> {
    check(bytes, shape)?;
    M::parse_from_bytes(bytes).ok()
}

fn check(mut bytes: &[u8], shape: &Shape) -> Option<()> {
    while !bytes.is_empty() {
        // The parser would truncate a longer tag, and so see another field.
        let tag = varint(&mut bytes).filter(|tag| u32::try_from(*tag).is_ok())?;
        let length = match tag & 7 {
            0 => varint(&mut bytes).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(varint(&mut bytes)?).ok()?,
            5 => 4,
            _ => return None,
        };
        let value = bytes.split_off(..length)?;
        if let Some((_, inner)) = shape.0.iter().find(|(field, _)| *field == tag >> 3) {
            check(value, inner)?;
        }
    }
    Some(())
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use protobuf::Message as _;

    use super::*;

    /// Field 100, which no message has, as the start of a group.
    const GROUP: [u8; 2] = [0xa3, 0x06];

    fn nested(path: &[u8], innermost: &[u8]) -> Vec<u8> {
        path.iter().rev().fold(innermost.to_vec(), |inner, field| {
            let mut outer = Vec::new();
            let mut stream = protobuf::CodedOutputStream::vec(&mut outer);
            stream.write_bytes(u32::from(*field), &inner).unwrap();
            stream.flush().unwrap();
            drop(stream);
            outer
        })
    }

    #[test]
    fn a_deep_group_is_rejected_in_every_nested_message() {
        let groups = GROUP.repeat(1 << 20);
        for path in [&[][..], &[7], &[9], &[9, 2], &[9, 2, 1]] {
            assert_eq!(parse_message(&nested(path, &groups)), None, "{path:?}");
        }
        for path in [&[][..], &[2]] {
            assert_eq!(parse_conf_change(&nested(path, &groups)), None, "{path:?}");
        }
    }

    #[test]
    fn the_same_bytes_are_accepted_as_data() {
        let mut message = Message::default();
        message.mut_entries().push_default().data = GROUP.repeat(100).into();
        message.mut_snapshot().data = GROUP.repeat(100).into();
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.mut_conf_state().voters = vec![3, u64::MAX];
        let bytes = message.write_to_bytes().unwrap();
        assert_eq!(parse_message(&bytes), Some(message));
    }

    #[test]
    fn no_change_of_a_byte_lets_a_deep_group_reach_the_parser() {
        let groups = GROUP.repeat(1 << 16);
        for path in [&[7, 4][..], &[9, 1], &[9, 2, 1, 50], &[50]] {
            let mut bytes = nested(path, &groups);
            for at in 0..4 * path.len() {
                let original = bytes[at];
                for byte in 0..=u8::MAX {
                    bytes[at] = byte;
                    // A stack overflow would abort the test.
                    let _ = parse_message(&bytes);
                }
                bytes[at] = original;
            }
            assert!(parse_message(&bytes).is_some(), "{path:?}");
        }
    }
}
