//! Filters of CLIENT LIST and CLIENT KILL.

use almandine_catalog::CommandError;

use crate::clients::{Client, Peer, Profile};

/// Selects the clients that match every criterion that is set.
#[derive(Debug, Default)]
pub(super) struct Filter {
    pub(super) ids: Vec<i64>,
    pub(super) has_ids: bool,
    pub(super) kind: Option<&'static str>,
    pub(super) addr: Option<Vec<u8>>,
    pub(super) laddr: Option<Vec<u8>>,
    pub(super) user: Option<Vec<u8>>,
    pub(super) min_age_s: Option<i64>,
}

impl Filter {
    pub(super) fn matches(&self, client: &Client, profile: &Profile, now_ms: i64) -> bool {
        let is = |wanted: &Option<Vec<u8>>, value: &[u8]| {
            wanted.as_ref().is_none_or(|wanted| wanted == value)
        };
        (!self.has_ids || self.ids.contains(&(client.id as i64)))
            && self.kind.is_none_or(|kind| kind == kind_of(profile))
            && is(&self.addr, client.peer.as_bytes())
            && is(&self.laddr, client.local.as_bytes())
            && is(&self.user, &profile.user)
            && self
                .min_age_s
                .is_none_or(|age| (now_ms - client.created_ms) / 1000 >= age)
    }
}

/// Returns the client's class, as used by TYPE filters and output buffer limits.
fn kind_of(profile: &Profile) -> &'static str {
    match profile.peer {
        Peer::Primary => "master",
        Peer::Replica => "replica",
        Peer::Client if profile.is_subscribed() => "pubsub",
        Peer::Client => "normal",
    }
}

pub(super) fn parse_kind(name: &[u8]) -> Result<&'static str, CommandError> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok("normal"),
        b"pubsub" => Ok("pubsub"),
        b"master" | b"primary" => Ok("master"),
        b"replica" | b"slave" => Ok("replica"),
        _ => Err(CommandError::quoting(
            "ERR Unknown client type '",
            name,
            "'",
        )),
    }
}
