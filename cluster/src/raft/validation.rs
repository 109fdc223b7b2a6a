//! Validates incoming Raft messages. The `raft` crate trusts its peers and panics on well-formed but invalid input.

use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// Far below where sums of indexes could overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// Why a Raft message was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvalidMessage {
    /// The message is dropped for this reason.
    Malformed(&'static str),
    /// The leader has seen entries acknowledged that this node lacks, so durable state was lost. The node needs a new
    /// Raft ID.
    LostLog,
}

/// Whether `message` may be stepped by the node `id` whose log ends at `last`.
pub(super) fn check(message: &Message, id: u64, last: u64) -> Result<(), InvalidMessage> {
    use MessageType::*;
    let kind = message.get_msg_type();
    let refuse = |reason| Err(InvalidMessage::Malformed(reason));
    // Raft IDs only grow, so the leader has admitted this node again since its disk was written.
    if message.to > id && kind == MsgHeartbeat {
        return Err(InvalidMessage::LostLog);
    }
    if message.to != id {
        return refuse("addressed to another node");
    }
    if message.from == 0 || message.from == id {
        return refuse("invalid sender");
    }
    if matches!(
        kind,
        MsgHup | MsgBeat | MsgUnreachable | MsgSnapStatus | MsgCheckQuorum
    ) {
        return refuse("local-only message type");
    }
    let snapshot = message.get_snapshot().get_metadata();
    let numbers = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.request_snapshot,
        message.reject_hint,
        snapshot.index,
        snapshot.term,
    ];
    if numbers.iter().any(|&number| number >= NUMBER_MAX) {
        return refuse("a number is out of range");
    }
    let has_term = message.term != 0;
    let entries = message.get_entries();
    match kind {
        MsgPropose if has_term || entries.is_empty() => refuse("proposal is empty or has a term"),
        // Only the leader proposes membership changes, one at a time; they are never forwarded.
        MsgPropose if !entries.iter().all(is_normal) => refuse("forwarded membership change"),
        MsgReadIndex if has_term || entries.is_empty() => {
            refuse("ReadIndex request has a term or no context")
        }
        MsgReadIndexResp if entries.is_empty() => refuse("ReadIndex response has no context"),
        MsgTransferLeader if has_term => refuse("leader transfer request has a term"),
        MsgPropose | MsgReadIndex | MsgTransferLeader => Ok(()),
        _ if !has_term => refuse("missing term"),
        MsgAppend => check_entries(message),
        MsgHeartbeat if message.commit > last => Err(InvalidMessage::LostLog),
        MsgReadIndexResp if message.index > last => {
            refuse("ReadIndex response is beyond the end of the log")
        }
        MsgSnapshot if snapshot.index == 0 || snapshot.get_conf_state().voters.is_empty() => {
            refuse("snapshot has no index or no voters")
        }
        MsgSnapshot if !snapshot.get_conf_state().voters_outgoing.is_empty() => {
            refuse("joint consensus is not supported")
        }
        _ => Ok(()),
    }
}

fn is_normal(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal
}

fn check_entries(message: &Message) -> Result<(), InvalidMessage> {
    let (mut next, mut min_term) = (message.index, message.log_term);
    for entry in message.get_entries() {
        next += 1;
        let is_valid_term = (min_term..=message.term).contains(&entry.term);
        if entry.index != next || !is_valid_term || entry.term == 0 {
            return Err(InvalidMessage::Malformed(
                "entries have non-consecutive indexes or invalid terms",
            ));
        }
        min_term = entry.term;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_out_of_order_entries() {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.to, message.from, message.term) = (1, 2, 7);
        (message.index, message.log_term) = (4, 5);
        let mut accepts = |entries: &[(u64, u64)]| {
            let entry = |&(index, term)| Entry {
                index,
                term,
                ..Entry::default()
            };
            message.set_entries(entries.iter().map(entry).collect());
            check(&message, 1, 5).is_ok()
        };
        assert!(accepts(&[]) && accepts(&[(5, 5), (6, 7)]));
        for bad in [
            [(5, 4), (6, 7)],
            [(5, 7), (6, 6)],
            [(5, 7), (7, 7)],
            [(5, 7), (6, 8)],
        ] {
            assert!(!accepts(&bad), "{bad:?}");
        }
    }

    #[test]
    fn rejects_forwarded_membership_change() {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        (message.to, message.from) = (1, 2);
        message.mut_entries().push(Entry::default());
        assert_eq!(check(&message, 1, 5), Ok(()));
        message.mut_entries()[0].set_entry_type(EntryType::EntryConfChangeV2);
        let refused = InvalidMessage::Malformed("forwarded membership change");
        assert_eq!(check(&message, 1, 5), Err(refused));
    }
}
