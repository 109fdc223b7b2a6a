//! The names of replication groups and of regions.

use crate::params::kind::Kind;
use crate::params::{ParamError, Params};

/// The default group name, which is the conventional one among Sentinel clients.
pub const DEFAULT: &str = "mymaster";
/// Maximum name length in bytes.
const LENGTH_MAX: usize = 64;

/// Both kinds of name appear in lists that clients split at spaces and commas.
fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.len() <= LENGTH_MAX && name.bytes().all(is_allowed)
}

pub(super) fn check_region(name: &str) -> Result<(), ParamError> {
    const RULE: &str =
        "region name must be at most 64 letters, digits, dashes, underscores or dots";
    is_plain(name).then_some(()).ok_or(ParamError::new(RULE))
}

/// A group name, or empty if the node is not in a group.
pub struct GroupName;

impl Kind for GroupName {
    type Value = String;
    const IMPLICIT_VALUE: Option<&'static str> = Some(DEFAULT);

    fn read(&self, words: &[&[u8]], parsed: &mut String) -> Result<(), ParamError> {
        let name = match words {
            [] => DEFAULT.as_bytes(),
            [name] => name,
            _ => return Err(ParamError::WORD_COUNT),
        };
        let name = std::str::from_utf8(name).ok().filter(|name| is_plain(name));
        let error = ParamError::new(
            "group name must be at most 64 letters, digits, dashes, underscores or dots",
        );
        name.ok_or(error)?.clone_into(parsed);
        Ok(())
    }

    fn print(&self, value: &String, out: &mut Vec<u8>) {
        out.extend_from_slice(value.as_bytes());
    }

    fn synopsis(&self) -> String {
        "name".into()
    }
}

impl Params {
    /// Returns whether the node belongs to a replication group.
    pub fn is_in_group(&self) -> bool {
        !self.replication_group.is_empty()
    }

    /// Returns whether the node runs Raft, in either a cluster or a replication group.
    pub fn runs_raft(&self) -> bool {
        self.cluster_enabled || self.is_in_group()
    }
}
