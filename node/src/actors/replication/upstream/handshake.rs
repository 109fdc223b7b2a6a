//! The replica's side of the replication handshake.

use std::sync::Arc;

use almandine_cluster::dataset::{Divergence, Source};
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_journal::journal::{History, Id};
use almandine_link::attempt::{Comparison, PsyncReply};

use super::LinkError;
use super::connection::Connection;

/// The newest Valkey version whose RDB files this node reads. Unless it is announced, Valkey 9 writes the format of
/// version 8, which cannot hold field TTLs, and the full resync of such data fails.
pub(super) const VALKEY_VERSION: &str = "9.2.0";
pub(super) const CAPABILITIES: &str = "REPLCONF capa eof capa psync2 capa rdb-redis capa probes";

/// The error for an unknown REPLCONF option.
pub(super) const UNKNOWN_OPTION: &str = "-ERR Unrecognized REPLCONF option";

/// What the handshake has shown about the primary.
#[derive(Debug)]
pub(super) struct Primary {
    /// Its replication IDs (its history) and offset, if it is a cluster or group member that reports them.
    pub(super) position: Option<(History, u64)>,
    pub(super) answers_probes: bool,
    pub(super) lists_hot_keys: bool,
    pub(super) source: Source,
}

/// Describes this replica.
pub(super) async fn perform(
    connection: &mut Connection,
    node: &Arc<Node>,
) -> Result<Primary, LinkError> {
    let params = node.params();
    let port = match params.replica_announce_port {
        0 if (params.tls_replication && params.tls_port != 0) || params.port == 0 => {
            params.tls_port
        }
        0 => params.port,
        port => port,
    };
    // The primary may not support these options, so errors are ignored.
    let (ip, port) = (&params.replica_announce_ip, port.to_string());
    // After a failover, durable writes wait for this handshake, so it saves round trips.
    let [_, capabilities, _] = connection
        .call_all([
            &["REPLCONF", "listening-port", &port],
            &Vec::from_iter(CAPABILITIES.split(' ')),
            &["REPLCONF", "version", VALKEY_VERSION],
        ])
        .await?;
    if !ip.is_empty() {
        connection.replconf("ip-address", ip).await?;
    }
    let answers_probes = capabilities == "+PROBES";
    let lists_hot_keys = answers_probes
        && node.tier.is_some()
        && connection.replconf("capa", "hot-keys").await? == "+HOT-KEYS";
    let view = node.cluster.as_ref().map(|it| it.cluster_view());
    let (position, source) = match &view {
        Some(view) => (identify(connection, view).await?, view.source()),
        None => (None, Source::Standalone),
    };
    if answers_probes && view.is_some_and(|view| view.replicates_external()) {
        super::source_group::learn(connection, node).await?;
    }
    Ok(Primary {
        position,
        answers_probes,
        lists_hot_keys,
        source,
    })
}

/// Fails unless the primary's bus has admitted this process as the member. Copies of several members' directories form a
/// quorum among themselves, but have the original's addresses and node IDs until they have committed new addresses.
pub(super) async fn confirm_process(to: &mut Connection, node: &Node) -> Result<(), LinkError> {
    let cluster = node.cluster.as_ref();
    let member = cluster.filter(|it| it.cluster_view().primary().is_some());
    let Some(process) = member.and_then(|it| it.config.get().process) else {
        return Ok(());
    };
    let process = u64::from_be_bytes(process.0).to_string();
    let reply = to.replconf("process-id", &process).await?;
    match reply.starts_with('+') {
        true => Ok(()),
        false => Err(refusal("REPLCONF", &reply)),
    }
}

/// Exchanges node IDs. A member replicates from a node, not from whichever server has that node's address.
async fn identify(
    connection: &mut Connection,
    view: &ClusterView,
) -> Result<Option<(History, u64)>, LinkError> {
    let myself = view.myself.to_hex();
    let Some(primary) = view.primary() else {
        // A group's primary replicates from a server outside the group, which the operator has named.
        connection.replconf("node-id", &myself).await?;
        return Ok(None);
    };
    let expected = format!("{}:{primary}", view.topology.cluster);
    let [greeting, reply] = connection
        .call_all([
            &["REPLCONF", "node-id", &myself],
            &["REPLCONF", "primary-id", &expected],
        ])
        .await?;
    if greeting.starts_with(UNKNOWN_OPTION) {
        return Err(LinkError::WrongNode("it is a standalone server".to_owned()));
    }
    if let Some(Ok(position)) = reply.strip_prefix('+').map(History::parse) {
        Ok(Some(position))
    } else if reply.starts_with("-WRONGNODE") {
        Err(LinkError::WrongNode(reply))
    } else {
        Err(refusal("REPLCONF", &reply))
    }
}

/// Returns the error for an unexpected reply to `command`.
pub(super) fn refusal(command: &str, line: &str) -> LinkError {
    match line.split_ascii_whitespace().next() {
        Some("-NOMASTERLINK" | "-LOADING" | "-BUSY" | "-MASTERDOWN") => {
            LinkError::NotReady(line.to_owned())
        }
        Some("-NOAUTH" | "-NOPERM") => LinkError::Unauthorized(line.to_owned()),
        _ => LinkError::Refused(format!("{command}: {line}")),
    }
}

/// The replication ID to send with PSYNC. A node that restarts as a primary gets a new ID that no other node knows, so
/// an earlier ID is used if nothing was written since.
pub(super) fn resumable_id(node: &Node, comparison: &Comparison) -> Id {
    let (own, offset) = (node.journal.history(), node.journal.offset());
    match &comparison.source_history {
        // The dataset was discarded, so the offset no longer describes it.
        _ if node.replication.is_flushed_for_resync() => own.id(),
        Some(primary) => own.resumable_id(offset, primary).unwrap_or(own.id()),
        // The source has said that it has this group's whole stream.
        None if (comparison.source, comparison.reported)
            == (Source::External, Some(Divergence::None)) =>
        {
            own.id_of_last_write(offset)
        }
        // Without the primary's offset, a member could not tell when a partial resync has caught up, so it does not try
        // an earlier ID.
        None if node.cluster.is_some() => own.id(),
        // This node's replicas know the current ID, and Redis remembers only one earlier ID.
        None if node.replication.has_recent_replicas() => own.id(),
        None => own.id_of_last_write(offset),
    }
}

/// Sends PSYNC with the journal's position, or requests a full resync if it has none or its data is to be replaced.
/// `is_failover` adds FAILOVER, which promotes the target first.
pub(super) async fn psync(
    connection: &mut Connection,
    node: &Arc<Node>,
    id: Option<Id>,
    is_failover: bool,
) -> Result<PsyncReply, LinkError> {
    let may_resume = node.journal.is_enabled()
        && !node.replication.verification.wants_resync()
        && (is_failover || !node.has_damaged_values());
    let (id, next) = if let Some(id) = id.filter(|_| may_resume) {
        (id.to_string(), (node.journal.offset() + 1).to_string())
    } else {
        ("?".to_owned(), "-1".to_owned())
    };
    let mut words: Vec<&[u8]> = vec![b"PSYNC", id.as_bytes(), next.as_bytes()];
    if is_failover {
        words.push(b"FAILOVER");
    }
    connection.request(&words).await?;
    if connection.is_compressed {
        connection.start_decompressing().await?;
    }
    parse(&connection.line().await?)
}

fn parse(line: &str) -> Result<PsyncReply, LinkError> {
    let refused = || refusal("PSYNC", line);
    let mut words = line.split_ascii_whitespace();
    match words.next() {
        Some("+FULLRESYNC") => {
            let id = words.next().and_then(|id| id.parse().ok());
            // Parse as signed, like Redis, which also keeps later offsets from overflowing.
            let offset = words.next().and_then(|offset| offset.parse::<i64>().ok());
            let offset = offset.and_then(|offset| u64::try_from(offset).ok());
            let (id, offset) = id.zip(offset).ok_or_else(refused)?;
            Ok(PsyncReply::FullResync(id, offset))
        }
        Some("+CONTINUE") => match words.next() {
            None => Ok(PsyncReply::Continue(None)),
            Some(id) => Ok(PsyncReply::Continue(Some(
                id.parse().map_err(|_| refused())?,
            ))),
        },
        _ => Err(refused()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_psync_replies() {
        let id = Id::new(3);
        let parsed = |line: &str| parse(line).expect("a valid reply");
        assert_eq!(
            parsed(&format!("+FULLRESYNC {id} 17")),
            PsyncReply::FullResync(id, 17)
        );
        assert_eq!(parsed("+CONTINUE"), PsyncReply::Continue(None));
        assert_eq!(
            parsed(&format!("+CONTINUE {id}")),
            PsyncReply::Continue(Some(id))
        );
        assert!(matches!(parse("-LOADING x"), Err(LinkError::NotReady(_))));
        for bad in [
            "+FULLRESYNC",
            "+FULLRESYNC x 1",
            "+FULLRESYNC 0123456789012345678901234567890123456789 -1",
            "+FULLRESYNC 0123456789012345678901234567890123456789 18446744073709551615",
            "+CONTINUE x",
            "-ERR no",
            "hello",
        ] {
            assert!(matches!(parse(bad), Err(LinkError::Refused(_))), "{bad}");
        }
    }
}
