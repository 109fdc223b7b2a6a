//! Finds out how much of this node's replication history the primary has.

use almandine_cluster::dataset::{Divergence, Source};
use almandine_link::attempt::Comparison;

use super::connection::Connection;
use super::handshake::{self, Primary};
use super::{Link, LinkError};

pub(super) async fn request(
    link: &Link,
    connection: &mut Connection,
    primary: &Primary,
) -> Result<Comparison, LinkError> {
    let (journal, source) = (&link.node.journal, primary.source);
    link.id_changes.set(journal.id_changes());
    let interrupted = link.interrupted_history.borrow().clone();
    let history = interrupted
        .filter(|_| source != Source::Member)
        .unwrap_or_else(|| journal.history());
    let end = journal.offset();
    let reported = match (source, &primary.position) {
        // Writes have not advanced the offset, so the histories cannot be compared.
        _ if !journal.is_enabled() => Some(Divergence::Dataset),
        (Source::Site(_) | Source::Foreign(_), Some((theirs, offset))) => {
            let common = theirs.common_offset(*offset, &history, end);
            Some(Divergence::of(end, common))
        }
        // Other servers see only the requests that a Redis replica sends.
        (Source::Standalone, _) if !primary.answers_probes => None,
        _ => {
            let reply = connection.replconf("history", &history.encode(end)).await?;
            match reply.strip_prefix('+') {
                Some(common) => Some(Divergence::of(end, common.parse().ok())),
                None if source == Source::Member => {
                    return Err(handshake::refusal("REPLCONF", &reply));
                }
                None => None,
            }
        }
    };
    let site = link.view().zip(link.node.site_status());
    let settled =
        site.and_then(|(view, it)| Some(it.settled_offset(&view.topology, view.shard_id()?, end)));
    Ok(Comparison {
        source,
        history,
        end,
        reported,
        source_history: primary.position.clone().map(|(history, _)| history),
        is_requested: link.node.replication.has_consent(),
        settled: settled.unwrap_or(end),
        reused_id: *link.node.replication.reused_id.lock(),
    })
}
