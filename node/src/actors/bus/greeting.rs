//! The cluster bus handshake. Each side sends a greeting with its node ID and a fresh nonce, then proves with its first
//! frame that it knows the secret.
//!
//! ```text
//!   [magic 4][version u8][node id 20][nonce 32]
//! ```
//!
//! The nonce is `[marker 8][process id 8][random 16]`. Earlier releases send 32 random bytes and treat the nonce as
//! opaque.
//!
//! The key for each direction is derived from both greetings, so a frame cannot be replayed on another connection or
//! reflected to its sender.

use almandine_cluster::duplicates::ProcessId;
use almandine_engine::cluster::bus_counters::Fault;
use hmac::Mac;

use super::codec::{Key, LinkError, NodeId, VERSION};

pub(super) const GREETING: usize = MAGIC.len() + 1 + 20 + NONCE;
const MAGIC: [u8; 4] = *b"ALMB";
/// Identifies a connection that only detects a process exit; see `watch.rs`.
const WATCH_MAGIC: [u8; 4] = *b"ALMW";
const RELAY_MAGIC: [u8; 4] = *b"ALMP";
const NONCE: usize = 32;
/// The prefix of a nonce that contains a process ID.
const PROCESS_MARKER: [u8; 8] = *b"process:";
/// The domain separation label for key derivation.
const PURPOSE: &[u8] = b"almandine bus 1";

/// Whether a node dialled or accepted the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Dialler,
    Listener,
}

/// The purpose of a connection, as declared by the dialler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Carries cluster control messages.
    Talk,
    /// Detects the exit of the peer's process.
    Watch,
    /// Carries pub/sub messages from the dialler.
    Relay,
}

/// Builds a greeting with a fresh nonce.
pub(super) fn greeting(
    node: NodeId,
    process: ProcessId,
    purpose: Purpose,
) -> Result<[u8; GREETING], LinkError> {
    let mut greeting = [0; GREETING];
    let (head, nonce) = greeting.split_at_mut(GREETING - NONCE);
    let (magic, rest) = head.split_at_mut(MAGIC.len());
    magic.copy_from_slice(match purpose {
        Purpose::Talk => &MAGIC,
        Purpose::Watch => &WATCH_MAGIC,
        Purpose::Relay => &RELAY_MAGIC,
    });
    rest[0] = VERSION;
    rest[1..].copy_from_slice(&node);
    let (named, random) = nonce.split_at_mut(PROCESS_MARKER.len() + process.0.len());
    named.copy_from_slice(&[PROCESS_MARKER, process.0].concat());
    getrandom::fill(random).map_err(std::io::Error::other)?;
    Ok(greeting)
}

/// Returns the sender's process ID, or `None` if it runs an earlier release.
pub(super) fn process(greeting: &[u8; GREETING]) -> Option<ProcessId> {
    let rest = greeting[GREETING - NONCE..].strip_prefix(&PROCESS_MARKER)?;
    rest.first_chunk().copied().map(ProcessId)
}

/// Validates a greeting and returns the sender's node ID and the connection's purpose.
pub(super) fn who(greeting: &[u8; GREETING]) -> Result<(NodeId, Purpose), LinkError> {
    let (magic, rest) = greeting.split_at(MAGIC.len());
    let (version, rest) = rest.split_at(1);
    let purpose = match magic {
        magic if magic == MAGIC => Purpose::Talk,
        magic if magic == WATCH_MAGIC => Purpose::Watch,
        magic if magic == RELAY_MAGIC => Purpose::Relay,
        _ => return Err(LinkError::Bad(Fault::Greeting)),
    };
    if version != [VERSION] {
        return Err(LinkError::Bad(Fault::Version));
    }
    let node = rest.first_chunk();
    let node = node.expect("a greeting has room for a node id");
    Ok((*node, purpose))
}

/// Derives the send and receive keys for `side`.
pub(super) fn keys(
    secret: &[u8],
    side: Side,
    own: &[u8; GREETING],
    theirs: &[u8; GREETING],
) -> (Key, Key) {
    let (first, second) = match side {
        Side::Dialler => (own, theirs),
        Side::Listener => (theirs, own),
    };
    let key = |from: Side| {
        let mut of_connection = keyed(secret);
        for part in [PURPOSE, first, second, &[from as u8]] {
            of_connection.update(part);
        }
        keyed(&of_connection.finalize().into_bytes())
    };
    let other = match side {
        Side::Dialler => Side::Listener,
        Side::Listener => Side::Dialler,
    };
    (key(side), key(other))
}

fn keyed(secret: &[u8]) -> Key {
    Key::new_from_slice(secret).expect("HMAC takes keys of any length")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(key: Key) -> Vec<u8> {
        key.finalize().into_bytes().to_vec()
    }

    #[test]
    fn both_sides_have_the_same_keys_and_no_other_connection_has_them() {
        let greeting = |node| greeting(node, ProcessId([7; 8]), Purpose::Talk).unwrap();
        let (a, b) = (greeting([1; 20]), greeting([2; 20]));
        let (to_b, from_b) = keys(b"secret", Side::Dialler, &a, &b);
        let (to_a, from_a) = keys(b"secret", Side::Listener, &b, &a);
        let (to_a, to_b) = (tag(to_a), tag(to_b));
        assert_eq!((&to_b, &to_a), (&tag(from_a), &tag(from_b)));
        assert_ne!(to_a, to_b, "nothing can be sent back");
        let again = greeting([1; 20]);
        assert_ne!(to_b, tag(keys(b"secret", Side::Dialler, &again, &b).0));
        assert_ne!(to_b, tag(keys(b"other", Side::Dialler, &a, &b).0));
        assert_ne!(to_b, tag(keys(b"secret", Side::Dialler, &b, &a).0));
    }

    #[test]
    fn greetings_tell_who_and_what_is_wrong() {
        for purpose in [Purpose::Watch, Purpose::Talk] {
            let bytes = greeting([3; 20], ProcessId([7; 8]), purpose).unwrap();
            assert_eq!(process(&bytes), Some(ProcessId([7; 8])));
            assert_eq!(who(&bytes).unwrap(), ([3; 20], purpose));
        }
        let mut bytes = greeting([3; 20], ProcessId([7; 8]), Purpose::Talk).unwrap();
        bytes[4] = 9;
        assert_eq!(who(&bytes).unwrap_err().fault(), Some(Fault::Version));
        bytes[0] = b'G';
        assert_eq!(who(&bytes).unwrap_err().fault(), Some(Fault::Greeting));
    }
}
