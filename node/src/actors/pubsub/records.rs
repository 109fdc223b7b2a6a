//! The record format of a pub/sub connection. Frame boundaries are arbitrary, so a message may span several frames.
//!
//! ```text
//!   [kind u8][channel length u64][message length u64][channel][message]      integers are big-endian
//! ```
//!
//! The kind is 1 for a shard channel, 2 for a message that [is delivered](Publish::is_delivered), and otherwise 0.

use std::io;

use almandine_engine::cluster::publish_queue::Publish;

const HEADER_LEN: usize = 17;

pub(super) fn encode(messages: &[Publish]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(
        messages
            .iter()
            .map(|it| HEADER_LEN + it.channel.len() + it.message.len())
            .sum(),
    );
    for Publish {
        is_shard,
        channel,
        message,
        is_delivered,
    } in messages
    {
        bytes.push(if *is_delivered { 2 } else { (*is_shard).into() });
        bytes.extend((channel.len() as u64).to_be_bytes());
        bytes.extend((message.len() as u64).to_be_bytes());
        bytes.extend_from_slice(channel);
        bytes.extend_from_slice(message);
    }
    bytes
}

/// Returns the complete messages at the start of `bytes` and their encoded length. `length_max` limits each channel
/// name and message.
pub(super) fn decode(bytes: &[u8], length_max: u64) -> io::Result<(Vec<Publish>, usize)> {
    let (mut messages, mut rest) = (Vec::new(), bytes);
    while let Some((header, body)) = rest.split_first_chunk::<HEADER_LEN>() {
        let length = |at: usize| {
            header[at..at + 8]
                .iter()
                .fold(0, |sum, &byte| sum << 8 | u64::from(byte))
        };
        if header[0] > 2 || length(1).max(length(9)) > length_max {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a pub/sub message is malformed or too long",
            ));
        }
        let Some((channel, body)) = body.split_at_checked(length(1) as usize) else {
            break;
        };
        let Some((message, next)) = body.split_at_checked(length(9) as usize) else {
            break;
        };
        messages.push(Publish {
            is_shard: header[0] == 1,
            is_delivered: header[0] == 2,
            channel: channel.to_vec(),
            message: message.to_vec(),
        });
        rest = next;
    }
    Ok((messages, bytes.len() - rest.len()))
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn the_format_is_stable() {
        let message = Publish {
            is_shard: true,
            is_delivered: false,
            channel: b"c".to_vec(),
            message: b"hi".to_vec(),
        };
        assert_eq!(
            encode(&[message]),
            b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02chi"
        );
    }

    #[test]
    fn decodes_split_and_corrupt_streams() {
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let messages: Vec<Publish> = (0..5)
                .map(|byte| Publish {
                    is_shard: byte % 3 == 1,
                    is_delivered: byte % 3 == 2,
                    channel: vec![byte; rng.below(4)],
                    message: vec![byte; rng.below(40)],
                })
                .collect();
            let mut bytes = encode(&messages);
            let split = rng.below(bytes.len());
            let (mut decoded, used) = decode(&bytes[..split], 40).unwrap();
            decoded.extend(decode(&bytes[used..], 40).unwrap().0);
            assert_eq!(decoded, messages, "seed {seed}");

            bytes[split] = rng.bits() as u8;
            if let Ok((decoded, used)) = decode(&bytes, 40) {
                assert_eq!(encode(&decoded), bytes[..used], "seed {seed}");
            }
        }
    }
}
