//! The cluster bus handshake. Each side sends a greeting with its node ID and a fresh nonce, then proves with its first
//! frame that it knows the secret.
//!
//! ```text
//!   [magic 4][version u8][node id 20][nonce 32]
//! ```
//!
//! The nonce is `[marker 8][process id 8][marker 5][cluster version u8][has password u8][random 9]`. Before
//! [`Feature::MemberKeys`], the byte for the password is random too.
//!
//! The key for each direction is derived from both greetings, so a frame cannot be replayed on another connection or
//! reflected to its sender.

use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::version::{ClusterVersion, Feature};
use almandine_engine::cluster::bus_counters::DropReason;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::channel::Service;
use super::codec::{Key, LinkError, NodeId, VERSION};

pub(super) const GREETING_LEN: usize = MAGIC_LEN + 1 + 20 + NONCE_LEN;
const MAGIC_LEN: usize = 4;
const MAGICS: [(Purpose, &[u8; MAGIC_LEN]); 7] = [
    (Purpose::Control, b"ALMB"),
    (Purpose::Watch, b"ALMW"),
    (Purpose::Channel(Service::PubSub), b"ALMP"),
    (Purpose::Channel(Service::Slots), b"ALMS"),
    (Purpose::Channel(Service::Console), b"ALMC"),
    (Purpose::Channel(Service::Search), b"ALMQ"),
    (Purpose::Channel(Service::Endpoint), b"ALME"),
];
const NONCE_LEN: usize = 32;
/// The prefix of a nonce that contains a process ID.
const PROCESS_MARKER: [u8; 8] = *b"process:";
/// Precedes the cluster version in a nonce.
const VERSION_MARKER: [u8; 5] = *b"vers:";
/// The domain separation label for key derivation.
const KEY_LABEL: &[u8] = b"almandine bus 1";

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
    Control,
    /// Detects the exit of the peer's process; see `watch.rs`.
    Watch,
    /// Belongs to a service on another thread.
    Channel(Service),
}

/// Builds a greeting with a fresh nonce.
pub(super) fn greeting(
    node: NodeId,
    process: ProcessId,
    version: ClusterVersion,
    purpose: Purpose,
    has_password: bool,
) -> Result<[u8; GREETING_LEN], LinkError> {
    let mut greeting = [0; GREETING_LEN];
    let (head, nonce) = greeting.split_at_mut(GREETING_LEN - NONCE_LEN);
    let (magic, rest) = head.split_at_mut(MAGIC_LEN);
    let entry = MAGICS.iter().find(|(known, _)| *known == purpose);
    magic.copy_from_slice(entry.expect("every purpose has a magic number").1);
    rest[0] = VERSION;
    rest[1..].copy_from_slice(&node);
    let fields = [
        &PROCESS_MARKER[..],
        &process.0,
        &VERSION_MARKER,
        &[version.0, has_password.into()],
    ]
    .concat();
    let (prefix, random) = nonce.split_at_mut(fields.len());
    prefix.copy_from_slice(&fields);
    getrandom::fill(random).map_err(std::io::Error::other)?;
    Ok(greeting)
}

/// What a peer says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Greeting {
    pub(super) node: NodeId,
    pub(super) purpose: Purpose,
    pub(super) process: ProcessId,
    /// The highest cluster version that it supports.
    pub(super) version: ClusterVersion,
    /// Whether a password protects its bus.
    pub(super) has_password: bool,
}

/// Validates a greeting. Every other module can rely on a peer having at least [`ClusterVersion::PREVIOUS`].
pub(super) fn parse_greeting(greeting: &[u8; GREETING_LEN]) -> Result<Greeting, LinkError> {
    let (magic, rest) = greeting.split_at(MAGIC_LEN);
    let entry = MAGICS.into_iter().find(|(_, known)| *known == magic);
    let (purpose, _) = entry.ok_or(LinkError::Rejected(DropReason::Greeting))?;
    let Some(rest) = rest.strip_prefix(&[VERSION]) else {
        return Err(LinkError::Rejected(DropReason::Version));
    };
    let fields = || {
        let (node, nonce) = rest.split_first_chunk()?;
        let (process, rest) = nonce.strip_prefix(&PROCESS_MARKER)?.split_first_chunk()?;
        let &[version, has_password] = rest.strip_prefix(&VERSION_MARKER)?.first_chunk()?;
        let version = ClusterVersion(version);
        Some(Greeting {
            node: *node,
            purpose,
            process: ProcessId(*process),
            version,
            has_password: version.supports(Feature::MemberKeys) && has_password == 1,
        })
    };
    let supported = fields().filter(|it| it.version >= ClusterVersion::PREVIOUS);
    supported.ok_or(LinkError::Rejected(DropReason::Outdated))
}

/// Derives the send and receive keys for `side`.
pub(super) fn derive_keys(
    secret: &[u8],
    side: Side,
    own: &[u8; GREETING_LEN],
    theirs: &[u8; GREETING_LEN],
) -> (Key, Key) {
    let (first, second) = match side {
        Side::Dialler => (own, theirs),
        Side::Listener => (theirs, own),
    };
    let key = |from: Side| {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
        for part in [KEY_LABEL, first, second, &[from as u8]] {
            mac.update(part);
        }
        Key(mac.finalize().into_bytes().into())
    };
    let other = match side {
        Side::Dialler => Side::Listener,
        Side::Listener => Side::Dialler,
    };
    (key(side), key(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(key: Key) -> Vec<u8> {
        key.tag(b"header", b"body").to_vec()
    }

    #[test]
    fn keys_match_and_are_unique_per_connection() {
        let greeting = |node| {
            greeting(
                node,
                ProcessId([7; 8]),
                ClusterVersion::SUPPORTED,
                Purpose::Control,
                false,
            )
            .unwrap()
        };
        let (a, b) = (greeting([1; 20]), greeting([2; 20]));
        let (to_b, from_b) = derive_keys(b"secret", Side::Dialler, &a, &b);
        let (to_a, from_a) = derive_keys(b"secret", Side::Listener, &b, &a);
        let (to_a, to_b) = (tag(to_a), tag(to_b));
        assert_eq!((&to_b, &to_a), (&tag(from_a), &tag(from_b)));
        assert_ne!(to_a, to_b, "each direction must have a different key");
        let again = greeting([1; 20]);
        assert_ne!(
            to_b,
            tag(derive_keys(b"secret", Side::Dialler, &again, &b).0)
        );
        assert_ne!(to_b, tag(derive_keys(b"other", Side::Dialler, &a, &b).0));
        assert_ne!(to_b, tag(derive_keys(b"secret", Side::Dialler, &b, &a).0));
    }

    #[test]
    fn parses_and_validates_greetings() {
        for (purpose, _) in MAGICS {
            let bytes = greeting(
                [3; 20],
                ProcessId([7; 8]),
                ClusterVersion::SUPPORTED,
                purpose,
                true,
            )
            .unwrap();
            let expected = Greeting {
                node: [3; 20],
                purpose,
                process: ProcessId([7; 8]),
                version: ClusterVersion::SUPPORTED,
                has_password: true,
            };
            assert_eq!(parse_greeting(&bytes).unwrap(), expected);
        }
        let mut bytes = greeting(
            [3; 20],
            ProcessId([7; 8]),
            ClusterVersion::SUPPORTED,
            Purpose::Control,
            false,
        )
        .unwrap();
        assert!(!parse_greeting(&bytes).unwrap().has_password);
        bytes[4] = 9;
        assert_eq!(
            parse_greeting(&bytes).unwrap_err().drop_reason(),
            Some(DropReason::Version)
        );
        bytes[0] = b'G';
        assert_eq!(
            parse_greeting(&bytes).unwrap_err().drop_reason(),
            Some(DropReason::Greeting)
        );
    }

    #[test]
    fn a_peer_below_the_previous_cluster_version_is_refused() {
        let refusal = |version| {
            let (version, process) = (ClusterVersion(version), ProcessId([7; 8]));
            let bytes = greeting([3; 20], process, version, Purpose::Control, false).unwrap();
            parse_greeting(&bytes).err().and_then(|it| it.drop_reason())
        };
        assert_eq!(refusal(ClusterVersion::PREVIOUS.0), None);
        assert_eq!(
            refusal(ClusterVersion::PREVIOUS.0 - 1),
            Some(DropReason::Outdated)
        );
    }
}
