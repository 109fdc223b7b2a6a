//! The primary's side of the replication handshake: REPLCONF, PSYNC and SYNC.
//!
//! A node's history lists its replication IDs and the offsets at which they changed.

use almandine_catalog::{Cause, CommandError};
use almandine_cluster::id::NodeId;
use almandine_journal::journal::{History, Id};
use almandine_journal::replication::{
    LinkState, RdbContents, Reader, ReplconfOptions, SyncKind, SyncRequest,
};
use almandine_protocol::number;
use almandine_resources::moment::steady_ms;

use crate::clients::session::LinkRequest;
use crate::commands::{CommandResult, NodeCall};
use crate::node::role::RoleMessage;

/// Length limit in bytes for the address that a replica announces.
const ADDRESS_MAX: usize = 256;
/// See [`may_catch_up`].
const CATCH_UP_MS: i64 = 2000;

pub(super) fn replconf(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len().is_multiple_of(2) {
        return Err(CommandError::SYNTAX);
    }
    if call.args.is(1, "history") {
        return reply_common_offset(call);
    }
    if call.args.is(1, "aof-offset") {
        reply_stored_offset(call);
        return Ok(());
    }
    if call.args.is(1, "position") {
        return super::backup::reply_position(call);
    }
    if call.args.is(1, "cluster-id") {
        return super::backup::reply_cluster_id(call);
    }
    if call.args.is(1, "members") && call.services.mode().is_in_group() {
        return super::group::reply_members(call);
    }
    if call.args.is(1, "home") {
        return super::backup::reply_home(call);
    }
    if call.args.is(1, "backed-up") {
        return super::backup::record_success(call);
    }
    if call.args.is(1, "verify") {
        return super::verify::verify(call);
    }
    if call.args.is(1, "rehearse") {
        return super::rehearsal::answer(call);
    }
    if call.args.is(1, "primary-id") && call.services.cluster().is_some() {
        return confirm_identity(call);
    }
    if call.args.is(1, "process-id") && call.services.cluster().is_some() {
        return super::process::confirm_replica(call);
    }
    for i in (1..call.args.len()).step_by(2) {
        // ACK and GETACK only have meaning on a replication link, and never get a reply.
        if call.args.is(i, "ack") || call.args.is(i, "getack") {
            return Ok(());
        }
        record_option(call, i)?;
    }
    // Other servers ignore an unknown capability and reply OK, so the replica needs a different reply.
    if call.args.is(1, "capa") && call.args.from(2).any(is_probes) {
        call.reply.simple("PROBES");
    } else if call.args.is(1, "capa") && call.args.is(2, "hot-keys") {
        call.reply.simple("HOT-KEYS");
    } else {
        call.reply.ok();
    }
    Ok(())
}

fn is_probes(capability: &[u8]) -> bool {
    capability.eq_ignore_ascii_case(b"probes")
}

/// Handles `REPLCONF history`: replies with the last offset that both nodes' histories share. The prospective replica
/// will lose its writes beyond it.
fn reply_common_offset(call: &mut NodeCall<'_>) -> CommandResult {
    let encoded = std::str::from_utf8(call.args.at(2)).map_err(|_| CommandError::SYNTAX)?;
    let journal = call.services.journal();
    let (theirs, end) = History::parse(encoded).map_err(|_| CommandError::SYNTAX)?;
    match journal
        .history()
        .common_offset(journal.offset(), &theirs, end)
    {
        Some(offset) if offset < end && offset == journal.offset() && may_catch_up(call) => {
            return Err(CommandError::new(
                "NOMASTERLINK This node is behind its replica, and has yet to catch up with the active site",
            ));
        }
        Some(offset) => call.reply.simple(&offset.to_string()),
        None => call.reply.simple("none"),
    }
    Ok(())
}

/// Whether this is a standby's primary that may be about to receive what a replica has beyond its offset.
fn may_catch_up(call: &NodeCall<'_>) -> bool {
    let upstream = call
        .services
        .replication()
        .upstream()
        .filter(|_| is_mirror(call));
    upstream.is_some_and(|link| {
        link.state != LinkState::Connected || steady_ms() - link.since_ms < CATCH_UP_MS
    })
}

fn is_mirror(call: &NodeCall<'_>) -> bool {
    call.cluster
        .cluster_view()
        .is_some_and(|view| view.mirror_state().is_some())
}

/// Handles `REPLCONF aof-offset`, with which a replica checks that its own AOF is not the only one with its data.
fn reply_stored_offset(call: &mut NodeCall<'_>) {
    let stored = call
        .services
        .journal()
        .stored_offset(call.params.appendfsync);
    match stored.filter(|_| !call.services.replication().is_replica()) {
        Some(offset) => call.reply.simple(&offset.to_string()),
        None => call.reply.simple("none"),
    }
}

/// Handles `REPLCONF primary-id CLUSTER:NODE`, with which a replica checks that it has reached its primary. Replies
/// with this node's replication history.
fn confirm_identity(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view().ok_or(CommandError::SYNTAX)?;
    let identity = format!("{}:{}", view.topology.cluster, view.myself);
    if call.args.at(2) != identity.as_bytes() {
        // Report a mismatch only once a quorum has confirmed that this node's Raft log is up to date.
        return Err(match view.is_current {
            true => CommandError::text(format!("WRONGNODE This node is {identity}")),
            false => Cause::Loading.error("This node is recovering its cluster state"),
        });
    }
    // On receiving the history, the replica saves its divergent writes to a file, expecting a resync to discard them.
    // Fail now if this node would refuse that resync.
    check_may_serve_replicas(call)?;
    let journal = call.services.journal();
    let history = journal.history().encode(journal.offset());
    call.reply.simple(&history);
    Ok(())
}

/// Records the REPLCONF option at argument `i` and its value.
fn record_option(call: &mut NodeCall<'_>, i: usize) -> CommandResult {
    let (args, value) = (call.args, call.args.at(i + 1));
    let options = call.session.replconf.get_or_insert_default();
    if args.is(i, "listening-port") {
        let port = args.integer(i + 1)?;
        options.port = u16::try_from(port).map_err(|_| CommandError::NOT_INTEGER)?;
    } else if args.is(i, "ip-address") {
        if value.len() >= ADDRESS_MAX {
            return Err(CommandError::text(format!(
                "ERR REPLCONF ip-address provided by replica instance is too long: {} bytes",
                value.len()
            )));
        }
        let ip = String::from_utf8_lossy(value).into_owned();
        options.ip = (!ip.is_empty()).then_some(ip);
    } else if args.is(i, "capa") {
        // Ignore unknown capabilities, which newer versions may send.
        options.capa_eof |= value.eq_ignore_ascii_case(b"eof");
        options.capa_psync2 |= value.eq_ignore_ascii_case(b"psync2");
        options.capa_probes |= is_probes(value);
        if value.eq_ignore_ascii_case(b"recorder") {
            options.reader = Reader::Recorder;
        }
        options.reads_redis_rdb |= value.eq_ignore_ascii_case(b"rdb-redis");
    } else if args.is(i, "node-id") && call.services.cluster().is_some() {
        let name = std::str::from_utf8(value).ok();
        let name = name.and_then(|name| name.parse::<NodeId>().ok());
        options.node = Some(name.ok_or(CommandError::SYNTAX)?);
    } else if args.is(i, "rdb-only") {
        let flag = args.integer(i + 1)?;
        if !(0..=1).contains(&flag) {
            return Err(CommandError::text(
                "ERR value is out of range, value must between 0 and 1",
            ));
        }
        options.rdb_only = flag == 1;
    } else if args.is(i, "rdb-filter-only") {
        options.contents = parse_filter(value)?;
    } else if args.is(i, "version") {
        let major = value.split(|byte| *byte == b'.').next();
        options.reads_valkey_rdb = major.and_then(number::parse_i64) >= Some(9);
    } else {
        let quoted = String::from_utf8_lossy(args.at(i));
        return Err(CommandError::text(format!(
            "ERR Unrecognized REPLCONF option: {quoted}"
        )));
    }
    Ok(())
}

/// Parses the space-separated list of `rdb-filter-only`.
fn parse_filter(list: &[u8]) -> Result<RdbContents, CommandError> {
    let mut contents = RdbContents::Nothing;
    for word in list
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty())
    {
        if !word.eq_ignore_ascii_case(b"functions") {
            return Err(CommandError::quoting(
                "ERR Unsupported rdb-filter-only option: ",
                word,
                "",
            ));
        }
        contents = RdbContents::Functions;
    }
    Ok(contents)
}

pub(super) fn sync(call: &mut NodeCall<'_>) -> CommandResult {
    attach(call, SyncKind::Legacy)
}

pub(super) fn psync(call: &mut NodeCall<'_>) -> CommandResult {
    let id = std::str::from_utf8(call.args.at(1)).ok();
    let id = id.and_then(|id| id.parse::<Id>().ok());
    if call.args.is(3, "failover") {
        take_over(call, id)?;
    }
    let next = number::parse_i64(call.args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    // PSYNC offsets are 1-based.
    let offset = u64::try_from(next)
        .ok()
        .and_then(|next| next.checked_sub(1));
    attach(
        call,
        match id.zip(offset) {
            Some((id, offset)) => SyncKind::Partial(id, offset),
            None => SyncKind::Full,
        },
    )
}

/// Handles PSYNC FAILOVER by promoting this node. The old primary has paused writes and this replica has caught up.
fn take_over(call: &mut NodeCall<'_>, id: Option<Id>) -> CommandResult {
    if !call.services.replication().is_replica() {
        return Err(CommandError::new(
            "ERR PSYNC FAILOVER can't be sent to a master.",
        ));
    }
    if id != Some(call.services.journal().history().id()) {
        return Err(CommandError::new(
            "ERR PSYNC FAILOVER replid must match my replid.",
        ));
    }
    let cluster_view = call.cluster.cluster_view();
    if cluster_view
        .is_some_and(|cluster_view| !cluster_view.topology.is_primary(cluster_view.myself))
    {
        return Err(CommandError::new(
            "ERR PSYNC FAILOVER can't be sent to a replica of a replication group.",
        ));
    }
    super::group::require_no_site(call)?;
    tracing::info!("Accepted failover request; this node is now a primary");
    let mut change = call.role_change();
    change.apply(&RoleMessage::BecomePrimary);
    // In a Raft-managed replication group, record that the group no longer replicates from an outside server.
    change.propose_external_primary(None);
    Ok(())
}

/// Fails if this node cannot currently serve a sync.
pub(super) fn check_may_serve_replicas(call: &NodeCall<'_>) -> CommandResult {
    if call.services.replication().is_failing_over() {
        return Err(CommandError::new(
            "NOMASTERLINK Can't SYNC while failing over",
        ));
    }
    let replication = call.services.replication();
    // A standby, or a group that refuses its source, may hold the only copy for a long time, and must keep its replicas in sync.
    let is_refusing = replication
        .upstream()
        .is_some_and(|upstream| upstream.is_refused);
    // One whose source is down needs a backup for the same reason.
    let options = call.session.replconf.as_ref();
    let is_group_backup = options.is_some_and(|options| options.rdb_only)
        && call
            .cluster
            .cluster_view()
            .is_some_and(|view| view.replicates_external());
    let keeps_own_data =
        (is_refusing || is_group_backup || is_mirror(call)) && !replication.is_flushed_for_resync();
    if replication.role_status().is_link_down && !keeps_own_data {
        return Err(CommandError::new(
            "NOMASTERLINK Can't SYNC while not connected with my master",
        ));
    }
    let cluster = call.services.cluster();
    if cluster.is_some_and(|cluster| cluster.has_complete_dataset() == Some(false)) {
        // A replica must not replace its more complete data with this node's.
        return Err(CommandError::new(
            "NOMASTERLINK Can't SYNC while the data of this node is incomplete",
        ));
    }
    Ok(())
}

/// Turns the client connection into a replication link.
fn attach(call: &mut NodeCall<'_>, kind: SyncKind) -> CommandResult {
    check_may_serve_replicas(call)?;
    let options = call.session.replconf.take();
    call.session.link_request = Some(Box::new(LinkRequest::Replica(SyncRequest {
        replconf: options.map_or_else(ReplconfOptions::default, |options| *options),
        kind,
    })));
    // Stop reading client requests. The socket stays open and is handed to the replication link.
    call.session.closing = true;
    Ok(())
}
