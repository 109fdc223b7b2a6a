//! UNCERTAIN errors, which replace the replies to writes that may or may not survive.

use almandine_protocol::{Value, decode};

use super::outbox::Chunk;

/// The reply to every request in a batch that the replicas have not acknowledged.
pub(super) const UNCONFIRMED: &[u8] =
    b"-UNCERTAIN The in-sync replicas have not confirmed the data that this request read or wrote. A write may be kept or lost.\r\n";
/// The reply to every request in a batch that could not be persisted because the disk is full.
pub(super) const DISK_FULL: &[u8] =
    b"-UNCERTAIN The disk is full: writes were applied in memory and may be kept or lost.\r\n";

/// The handling of pub/sub messages that follow an unconfirmed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessagePolicy {
    /// With `ack-mode async`, where replies do not wait for replicas, messages are delivered anyway.
    Delivered,
    /// With `ack-mode durable`, where replies wait for replicas, messages are dropped.
    Withheld,
}

/// Whether a RESP3 push carries a published message, as opposed to an invalidation or the confirmation of a subscription.
fn is_published(push: &Value) -> bool {
    let Value::Push(elements) = push else {
        return false;
    };
    let kind = elements.first().and_then(Value::bytes);
    matches!(kind, Some(b"message" | b"pmessage" | b"smessage"))
}

/// Replaces each reply in `chunks` with `error`. Pushes are kept, unless they are withheld messages.
///
/// Returns `None` for a withheld message that is not part of any reply. The connection must then be closed, which is
/// the only way to make a subscriber notice the gap or a tracking client drop its cache.
pub(super) fn replace_replies(
    chunks: Vec<Chunk>,
    error: &[u8],
    policy: MessagePolicy,
) -> Option<Vec<Chunk>> {
    if let [Chunk::Message(_)] = chunks[..] {
        return (policy == MessagePolicy::Delivered).then_some(chunks);
    }
    let mut bytes = Vec::new();
    chunks
        .iter()
        .for_each(|chunk| bytes.extend_from_slice(chunk));
    let (mut replaced, mut at) = (Vec::new(), 0);
    while at < bytes.len() {
        // This node encoded the replies, so decoding cannot fail.
        let decoded = decode(&bytes[at..]).ok().flatten();
        let is_message = decoded
            .as_ref()
            .is_some_and(|(value, _)| is_published(value));
        let end = decoded.map_or(bytes.len(), |(_, length)| at + length);
        match bytes[at] {
            b'>' if is_message && policy == MessagePolicy::Withheld => {}
            b'>' => replaced.extend_from_slice(&bytes[at..end]),
            _ => replaced.extend_from_slice(error),
        }
        at = end;
    }
    Some(vec![Chunk::Owned(replaced)])
}

#[cfg(test)]
mod tests {
    use almandine_engine::clients::Payload;

    use super::*;

    #[track_caller]
    fn replaced(replies: &[&str]) -> String {
        let chunks = replies
            .iter()
            .map(|text| Chunk::Owned(text.as_bytes().to_vec()));
        let replaced = replace_replies(chunks.collect(), DISK_FULL, MessagePolicy::Withheld)
            .expect("replies can always be replaced");
        let text = replaced
            .iter()
            .flat_map(|chunk| chunk.iter().copied())
            .collect();
        let text = String::from_utf8(text).expect("valid UTF-8");
        let error = String::from_utf8(DISK_FULL.to_vec()).expect("valid UTF-8");
        text.replace(&error, "?")
    }

    #[test]
    fn preserves_reply_count() {
        assert_eq!(replaced(&["+OK\r\n:1\r\n-ERR no\r\n"]), "???");
        assert_eq!(
            replaced(&["$4\r\na\r\nb\r\n$-1\r\n*-1\r\n*0\r\n_\r\n"]),
            "?????"
        );
        assert_eq!(replaced(&["*2\r\n*1\r\n:1\r\n$1\r\nx\r\n#t\r\n"]), "??");
        assert_eq!(replaced(&["%1\r\n+a\r\n~1\r\n,1.5\r\n(12\r\n"]), "??");
        assert_eq!(
            replaced(&["|1\r\n+a\r\n+b\r\n:1\r\n=7\r\ntxt:abc\r\n"]),
            "??"
        );
    }

    #[test]
    fn chunked_value_counts_as_one_reply() {
        assert_eq!(replaced(&["+OK\r\n$5\r\n", "+a\r\nb", "\r\n:1\r\n"]), "???");
    }

    #[test]
    fn durable_mode_withholds_published_messages() {
        let message = ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n";
        assert_eq!(replaced(&[&format!("+OK\r\n{message}:1\r\n")]), "??");
        let alone = vec![Chunk::Message(Payload::Owned(message.into()))];
        assert!(replace_replies(alone, UNCONFIRMED, MessagePolicy::Withheld).is_none());
    }

    #[test]
    fn preserves_interleaved_pushes() {
        let message = ">2\r\n+invalidate\r\n*1\r\n$1\r\nk\r\n";
        let replies = format!("+OK\r\n{message}:1\r\n");
        assert_eq!(replaced(&[&replies]), format!("?{message}?"));
        // In RESP2 a pub/sub message is encoded like an array reply, but it must not be replaced.
        let message = b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n";
        let chunks = replace_replies(
            vec![Chunk::Message(Payload::Owned(message.to_vec()))],
            UNCONFIRMED,
            MessagePolicy::Delivered,
        );
        assert_eq!(&*chunks.expect("the message is delivered")[0], message);
    }
}
