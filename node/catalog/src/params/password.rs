//! Password hashing. Passwords are stored and compared as SHA-256 digests, which appear only in ACL user listings.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::params::kind::{AnyBytes, Bytes, Kind};
use crate::params::{ParamError, Params};

/// The SHA-256 of a password. Displays as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PasswordHash([u8; 32]);

impl PasswordHash {
    /// Hashes a password.
    pub fn of(password: &[u8]) -> Self {
        PasswordHash(Sha256::digest(password).into())
    }

    /// Parses exactly 64 lowercase hex digits.
    pub fn from_hex(hex: &[u8]) -> Option<Self> {
        let digit = |byte: u8| match byte {
            b'0'..=b'9' => Some(byte - b'0'),
            b'a'..=b'f' => Some(byte - b'a' + 10),
            _ => None,
        };
        let mut hash = [0; 32];
        let (pairs, rest) = hex.as_chunks::<2>();
        if pairs.len() != hash.len() || !rest.is_empty() {
            return None;
        }
        for (byte, [high, low]) in hash.iter_mut().zip(pairs) {
            *byte = digit(*high)? << 4 | digit(*low)?;
        }
        Some(PasswordHash(hash))
    }

    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Compares two hashes in constant time.
    pub fn constant_time_eq(&self, other: &PasswordHash) -> bool {
        let pairs = self.0.iter().zip(&other.0);
        let differences = pairs.fold(0, |sum, (a, b)| sum | (a ^ b));
        std::hint::black_box(differences) == 0
    }
}

/// Returns the SHA-256 of `text` as 64 hex digits.
pub fn sha256_hex(text: &[u8]) -> String {
    PasswordHash::of(text).to_string()
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("PasswordHash")
    }
}

impl Params {
    /// Returns the default user's password hash, from `requirepass` or else `requirepass-sha256`.
    pub fn default_password(&self) -> Option<PasswordHash> {
        match self.requirepass.is_empty() {
            false => Some(PasswordHash::of(self.requirepass.as_bytes())),
            true => PasswordHash::from_hex(self.requirepass_sha256.as_bytes()),
        }
    }
}

/// A hex SHA-256 password hash, or empty for no password.
pub(super) struct Sha256Hex;

impl Kind for Sha256Hex {
    type Value = Bytes;
    const IS_SECRET: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Bytes) -> Result<(), ParamError> {
        AnyBytes.read(words, parsed)?;
        match parsed.is_empty() || PasswordHash::from_hex(parsed.as_bytes()).is_some() {
            true => Ok(()),
            false => Err(ParamError::new(
                "argument must be 64 hex digits in lower case",
            )),
        }
    }

    fn print(&self, value: &Bytes, out: &mut Vec<u8>) {
        AnyBytes.print(value, out);
    }

    fn synopsis(&self) -> String {
        "64 hex digits".into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

    #[test]
    fn hash_round_trips_through_hex() {
        let hash = PasswordHash::of(b"secret");
        assert_eq!(hash.to_string(), HASH);
        assert_eq!(PasswordHash::from_hex(HASH.as_bytes()), Some(hash));
        assert!(
            hash.constant_time_eq(&hash) && !hash.constant_time_eq(&PasswordHash::of(b"Secret"))
        );
        for wrong in ["", &HASH[1..], &HASH.to_uppercase(), &format!("{HASH}0")] {
            assert_eq!(PasswordHash::from_hex(wrong.as_bytes()), None, "{wrong}");
        }
        assert!(!format!("{hash:?}").contains("2bb8"));
    }

    #[test]
    fn plain_password_overrides_hash() {
        let mut params = Params::default();
        assert_eq!(params.default_password(), None);
        params
            .set("requirepass-sha256", &[HASH.as_bytes()])
            .unwrap();
        assert_eq!(params.default_password(), Some(PasswordHash::of(b"secret")));
        params.set("requirepass", &[b"new"]).unwrap();
        assert_eq!(params.default_password(), Some(PasswordHash::of(b"new")));
    }
}
