//! The names of scripts.

use sha1_smol::Sha1;

/// A script's SHA1 in lowercase hex.
pub type Digest = [u8; 40];

/// Lowercases a 40-byte digest. Non-hex input is accepted but matches no script.
pub fn parse_digest(text: &[u8]) -> Option<Digest> {
    let mut digest = Digest::try_from(text).ok()?;
    digest.make_ascii_lowercase();
    Some(digest)
}

pub fn digest_of(source: &[u8]) -> Digest {
    let bytes = Sha1::from(source).digest().bytes();
    let nibbles = bytes.map(|byte| [byte >> 4, byte & 15]);
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(nibbles[at / 2][at % 2])])
}
