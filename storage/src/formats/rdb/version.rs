//! RDB versions and server families. Redis and Valkey share versions 1 to 11; later versions give the same bytes
//! different meanings.

use std::ops::RangeInclusive;

use super::error::DecodeError;
use super::{
    VALKEY_VERSION_WITH_FIELD_TTL, VERSION_WITH_FIELD_TTL, VERSION_WITH_PATH_HASHES, Versions,
};

/// The server family that defines the type bytes and opcodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Family {
    /// Redis, and Valkey up to 8.
    #[default]
    Redis,
    /// Valkey from 9 on.
    Valkey,
}

/// A version of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) family: Family,
    pub(crate) number: u32,
}

/// Length of the file header in bytes.
pub(crate) const HEADER_LEN: usize = 9;

/// Returns whether `start` is the start of an RDB file rather than RESP requests.
pub fn has_magic(start: &[u8]) -> bool {
    let magics = [b"REDIS".as_slice(), b"VALKEY", super::envelope::MAGIC];
    magics.iter().any(|magic| start.starts_with(magic))
}

impl Family {
    /// Returns the version to write for this family when the data requires `needed`. Only the version for hash field
    /// TTLs is translated: Redis's later versions have no Valkey equivalent.
    pub fn version_for(self, needed: u32) -> u32 {
        match (self, needed) {
            (Family::Valkey, VERSION_WITH_FIELD_TTL) => VALKEY_VERSION_WITH_FIELD_TTL,
            _ => needed,
        }
    }

    fn supported_versions(self) -> RangeInclusive<u32> {
        match self {
            Family::Redis => 1..=17,
            Family::Valkey => 80..=82,
        }
    }
}

impl Version {
    /// Parses a file header.
    pub(crate) fn from_header(
        header: &[u8; HEADER_LEN],
        accepted: Versions,
    ) -> Result<Self, DecodeError> {
        let text = std::str::from_utf8(header).map_err(|_| DecodeError::NotRdb)?;
        let (digits, family) = if let Some(digits) = text.strip_prefix("REDIS") {
            (digits, Family::Redis)
        } else if let Some(digits) = text.strip_prefix("VALKEY") {
            (digits, Family::Valkey)
        } else {
            return Err(DecodeError::NotRdb);
        };
        let is_number = digits.bytes().all(|digit| digit.is_ascii_digit());
        let number = digits.parse().ok().filter(|_| is_number);
        let supported_versions = family.supported_versions();
        // Only Almandine writes `REDIS0081`: Redis's types together with Valkey's path hash type.
        let is_ours = family == Family::Redis && number == Some(VERSION_WITH_PATH_HASHES);
        let is_later =
            |number: &u32| accepted == Versions::Any && number > supported_versions.end();
        number
            .filter(|number| is_ours || supported_versions.contains(number) || is_later(number))
            .map(|number| Version { family, number })
            .ok_or_else(|| DecodeError::Version(text.escape_default().to_string()))
    }

    /// Infers the family from a DUMP payload's version. Returns `None` if the version is unsupported.
    pub(crate) fn from_payload(number: u32) -> Option<Self> {
        let families = [Family::Redis, Family::Valkey].into_iter();
        let mut versions = families.map(|family| Version { family, number });
        versions.find(|version| version.family.supported_versions().contains(&number))
    }
}
