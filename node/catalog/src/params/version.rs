//! The `redis-version` and `valkey-version` parameters.

use std::fmt;

use crate::VALKEY_VERSION;
use crate::params::ParamError;
use crate::params::kind::{Kind, append};

/// A major, minor and patch number. Each is one byte of Lua's `REDIS_VERSION_NUM`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RedisVersion(pub [u8; 3]);

impl fmt::Display for RedisVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(out, "{major}.{minor}.{patch}")
    }
}

/// Parses `major.minor.patch`.
pub(super) struct DottedVersion;

impl Kind for DottedVersion {
    type Value = RedisVersion;

    fn read(&self, words: &[&[u8]], slot: &mut RedisVersion) -> Result<(), ParamError> {
        let [word] = words else {
            return Err(ParamError::WORD_COUNT);
        };
        let text = String::from_utf8_lossy(word);
        let parts: Option<Vec<u8>> = text.split('.').map(|part| part.parse().ok()).collect();
        let error = ParamError::new("argument must be three numbers up to 255, such as 7.4.0");
        slot.0 = parts.and_then(|parts| parts.try_into().ok()).ok_or(error)?;
        Ok(())
    }

    fn print(&self, value: &RedisVersion, out: &mut Vec<u8>) {
        append(out, value);
    }

    fn synopsis(&self) -> String {
        "major.minor.patch".into()
    }
}

/// What INFO reports as `valkey_version`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ValkeyVersion {
    #[default]
    Unset,
    /// Unset, under one of Valkey's program names. It prints as empty, so that CONFIG REWRITE stores no version.
    OfProgramName,
    Omitted,
    Fixed(RedisVersion),
}

impl ValkeyVersion {
    /// Returns the value of the INFO field, if there is one.
    pub fn reported(self) -> Option<String> {
        match self {
            ValkeyVersion::Unset | ValkeyVersion::Omitted => None,
            ValkeyVersion::OfProgramName => Some(VALKEY_VERSION.to_owned()),
            ValkeyVersion::Fixed(version) => Some(version.to_string()),
        }
    }
}

/// Parses `major.minor.patch`, `no` or an empty word.
pub(super) struct OptionalVersion;

impl Kind for OptionalVersion {
    type Value = ValkeyVersion;

    fn read(&self, words: &[&[u8]], slot: &mut ValkeyVersion) -> Result<(), ParamError> {
        *slot = match words {
            [b""] => ValkeyVersion::Unset,
            [word] if word.eq_ignore_ascii_case(b"no") => ValkeyVersion::Omitted,
            _ => {
                let mut version = RedisVersion::default();
                DottedVersion.read(words, &mut version)?;
                ValkeyVersion::Fixed(version)
            }
        };
        Ok(())
    }

    fn print(&self, value: &ValkeyVersion, out: &mut Vec<u8>) {
        match value {
            ValkeyVersion::Unset | ValkeyVersion::OfProgramName => {}
            ValkeyVersion::Omitted => out.extend_from_slice(b"no"),
            ValkeyVersion::Fixed(version) => append(out, version),
        }
    }

    fn synopsis(&self) -> String {
        "major.minor.patch or no".into()
    }
}

#[cfg(test)]
mod tests {
    use crate::params::Params;

    #[test]
    fn default_is_the_implemented_version() {
        assert_eq!(
            Params::default().redis_version.to_string(),
            crate::REDIS_VERSION
        );
    }

    #[test]
    fn malformed_versions_are_rejected() {
        for text in ["", "7.4", "7.4.0.1", "7.256.0", "7.4.x"] {
            assert!(
                Params::default()
                    .set("redis-version", &[text.as_bytes()])
                    .is_err(),
                "{text}"
            );
        }
    }
}
