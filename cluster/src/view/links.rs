//! CLUSTER LINKS.

use super::{ReplyValue, View};
use crate::id::NodeId;
use crate::topology::Kind;

/// Whether a link is outbound or inbound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    To,
    From,
}

/// One connection of the bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub direction: Direction,
    pub node: NodeId,
    pub created_ms: u64,
    /// Whether the send buffer has pending bytes.
    pub is_writing: bool,
    pub buffer_bytes: u64,
    pub waiting_bytes: u64,
}

impl View<'_> {
    /// CLUSTER LINKS, in the given order and without links to witnesses (voters without data).
    pub fn links(&self, links: impl IntoIterator<Item = Link>) -> ReplyValue {
        let is_shown = |link: &Link| {
            let member = self.topology.member(link.node);
            member.is_some_and(|member| member.kind == Kind::Data)
        };
        ReplyValue::Array(links.into_iter().filter(is_shown).map(entry).collect())
    }
}

fn entry(link: Link) -> ReplyValue {
    let direction = match link.direction {
        Direction::To => "to",
        Direction::From => "from",
    };
    let events = if link.is_writing { "rw" } else { "r" };
    ReplyValue::Map(vec![
        ("direction", direction.into()),
        ("node", link.node.to_hex().into()),
        ("create-time", link.created_ms.into()),
        ("events", events.into()),
        ("send-buffer-allocated", link.buffer_bytes.into()),
        ("send-buffer-used", link.waiting_bytes.into()),
    ])
}
