//! Recognizes the source's refusals, and rewrites the replies that describe one of its nodes.

use almandine_catalog::Args;
use almandine_forwarding::wire::End;
use almandine_protocol::{Reply, Value, Version, number};

use super::frames::Received;
use super::{Adapter, EntryNode, Exchange, Kind, Verdict};

pub(super) const ABORTED: &str = "EXECABORT Transaction discarded because of: ";
pub(super) const FENCED: &str = "NOREPLICAS Not enough good replicas to write.";
const REFUSALS: [&str; 8] = [
    "CLUSTERDOWN Hash slot not served",
    "CLUSTERDOWN The cluster is down",
    "LOADING Redis is loading",
    "LOADING Valkey is loading",
    "MASTERDOWN Link with",
    "READONLY You can't write against",
    "TRYAGAIN Multiple keys request",
    "UNBLOCKED force unblock",
];
/// A cursor is `[the source's cursor][tag]`, followed in a cluster's SCAN by the shard's first slot. All lower slots are
/// then complete, which is also what an owner assumes after the switch.
const TAG_BITS: u32 = 12;
const SLOT_BITS: u32 = 14;

pub(super) fn error_text(reply: &Received) -> Option<&str> {
    let text = reply.bytes.strip_prefix(b"-")?.trim_ascii_end();
    Some(str::from_utf8(text).ok()?.trim_start_matches(ABORTED))
}

/// Recognizes the error of `min-replicas-to-write`, which Redis 6 wraps for a script.
fn fence(text: &str) -> Option<End> {
    let is_wrapped = text.starts_with("ERR Error running script") && text.contains(FENCED);
    (is_wrapped || text.starts_with(FENCED)).then(|| End::Declined(FENCED.to_owned()))
}

/// Returns how to retry a request, if `reply` says that it has not run but may succeed later or elsewhere.
pub(super) fn refusal(reply: &Received, around: &impl EntryNode) -> Option<End> {
    let text = error_text(reply)?;
    match Vec::from_iter(text.splitn(4, ' '))[..] {
        ["MOVED", slot, address] if address.contains(':') => Some(End::Moved(slot.parse().ok()?)),
        ["ASK", slot, address] if address.contains(':') => {
            let slot = slot.parse().ok()?;
            Some(match around.shard_at(address) {
                Some(shard) => End::Ask(slot, shard),
                None => End::Declined(format!("TRYAGAIN Slot {slot} is moving to a new shard")),
            })
        }
        _ if REFUSALS.iter().any(|known| text.starts_with(known)) => {
            Some(End::Declined(text.to_owned()))
        }
        _ => fence(text),
    }
}

/// Hides cluster mode in the replies from which clients detect it.
pub(super) fn as_standalone(name: &str, reply: &Received) -> Option<Vec<u8>> {
    match name {
        "hello" => {
            let text = str::from_utf8(&reply.bytes).ok()?;
            Some(
                text.replace("mode\r\n$7\r\ncluster", "mode\r\n$10\r\nstandalone")
                    .into(),
            )
        }
        "info" if !reply.is_error() => {
            let value = reply.value()?;
            let text = value.text()?.replace("_mode:cluster", "_mode:standalone");
            let text = text.replace("cluster_enabled:1", "cluster_enabled:0");
            let mut bytes = Vec::new();
            let mut out = Reply::new(&mut bytes, Version::Resp3);
            match &value {
                Value::Verbatim(format, _) => out.verbatim(format, text.as_bytes()),
                _ => out.bulk(text.as_bytes()),
            }
            Some(bytes)
        }
        _ => None,
    }
}

pub(super) fn cursor_position(name: &str) -> Option<usize> {
    match name {
        "scan" => Some(1),
        "hscan" | "sscan" | "zscan" => Some(2),
        _ => None,
    }
}

impl Adapter {
    fn slot_bits(&self, at: usize) -> u32 {
        if self.policies.is_cluster && at == 1 {
            SLOT_BITS
        } else {
            0
        }
    }

    fn tag(&self) -> u64 {
        self.fingerprint % (1 << TAG_BITS)
    }

    /// A cursor of another primary starts over.
    pub(super) fn start_scan(
        &mut self,
        exchange: &mut Exchange,
        args: Args<'_>,
        at: usize,
    ) -> Option<Verdict> {
        let Some(cursor) = number::parse_u64(args.at(at)) else {
            return Some(Verdict::error("ERR invalid cursor"));
        };
        let tagged = cursor >> self.slot_bits(at);
        let position = if tagged % (1 << TAG_BITS) == self.tag() {
            tagged >> TAG_BITS
        } else {
            0
        };
        let position = position.to_string();
        let mut words = Vec::from_iter(args.from(0));
        words[at] = position.as_bytes();
        exchange.kind = Kind::Scan(at);
        self.send(exchange, words);
        None
    }

    pub(super) fn conclude_scan(
        &self,
        args: Args<'_>,
        at: usize,
        reply: &Received,
        around: &impl EntryNode,
    ) -> Verdict {
        let [_, _, position, elements] =
            Vec::from_iter(reply.bytes.splitn(4, |&byte| byte == b'\n'))[..]
        else {
            return Verdict::reply(&reply.bytes[..]);
        };
        let bits = self.slot_bits(at);
        let slot = number::parse_u64(args.at(at)).unwrap_or(0) % (1 << bits);
        let cursor = match number::parse_u64(position.trim_ascii_end()) {
            Some(0) => around
                .next_first_slot(slot)
                .filter(|_| bits > 0)
                .unwrap_or(0),
            Some(position) if position.leading_zeros() >= TAG_BITS + bits => {
                (((position << TAG_BITS) | self.tag()) << bits) | slot
            }
            _ => {
                return Verdict::error(
                    "ERR The cursor of the source is too large for the endpoint",
                );
            }
        };
        let mut bytes = b"*2\r\n".to_vec();
        Reply::new(&mut bytes, Version::Resp2).bulk(cursor.to_string().as_bytes());
        bytes.extend_from_slice(elements);
        Verdict::reply(bytes)
    }
}
