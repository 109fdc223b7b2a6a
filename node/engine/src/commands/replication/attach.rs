//! The primary's side of the replication handshake: REPLCONF, PSYNC and SYNC.

use almandine_catalog::Fault;
use almandine_cluster::id::NodeId;
use almandine_protocol::number;

use crate::commands::{Call, Outcome};
use crate::journal::{History, Id};
use crate::node::role::RoleMessage;
use crate::replication::{Announced, Attachment, Start};

/// Length limit in bytes for the address that a replica announces.
const ADDRESS_MAX: usize = 256;

pub(super) fn replconf(call: &mut Call<'_>) -> Outcome {
    if call.args.len().is_multiple_of(2) {
        return Err(Fault::SYNTAX);
    }
    if call.args.is(1, "history") {
        return tell_common(call);
    }
    if call.args.is(1, "primary-id") && call.services.cluster().is_some() {
        return confirm_identity(call);
    }
    for i in (1..call.args.len()).step_by(2) {
        // ACK and GETACK only have meaning on a replication link, and never get a reply.
        if call.args.is(i, "ack") || call.args.is(i, "getack") {
            return Ok(());
        }
        note(call, i)?;
    }
    call.reply.ok();
    Ok(())
}

/// Handles `REPLCONF history`: replies with the last offset that both nodes' histories share. The prospective replica
/// will lose its writes beyond it.
fn tell_common(call: &mut Call<'_>) -> Outcome {
    let printed = std::str::from_utf8(call.args.at(2)).map_err(|_| Fault::SYNTAX)?;
    let journal = call.services.journal();
    let (theirs, end) = History::parse(printed).map_err(|_| Fault::SYNTAX)?;
    match journal.history().common(journal.offset(), &theirs, end) {
        Some(offset) => call.reply.simple(&offset.to_string()),
        None => call.reply.simple("none"),
    }
    Ok(())
}

/// `REPLCONF primary-id CLUSTER:NODE`: a replica checks that it has reached its primary. The reply is this node's history.
fn confirm_identity(call: &mut Call<'_>) -> Outcome {
    let view = call.cluster.cluster_view().ok_or(Fault::SYNTAX)?;
    let identity = format!("{}:{}", view.topology.cluster, view.myself);
    if call.args.at(2) != identity.as_bytes() {
        return Err(match view.is_current {
            true => Fault::text(format!("WRONGNODE This node is {identity}")),
            false => Fault::new("LOADING This node is recovering its cluster state"),
        });
    }
    // The replica quarantines the writes missing from this history, so reply only if a sync can follow.
    check_may_serve_replicas(call)?;
    let journal = call.services.journal();
    let history = journal.history().print(journal.offset());
    call.reply.simple(&history);
    Ok(())
}

/// Records the REPLCONF option at argument `i` and its value.
fn note(call: &mut Call<'_>, i: usize) -> Outcome {
    let (args, value) = (call.args, call.args.at(i + 1));
    let announced = call.session.announced.get_or_insert_default();
    if args.is(i, "listening-port") {
        let port = args.integer(i + 1)?;
        announced.port = u16::try_from(port).map_err(|_| Fault::NOT_INTEGER)?;
    } else if args.is(i, "ip-address") {
        if value.len() >= ADDRESS_MAX {
            return Err(Fault::text(format!(
                "ERR REPLCONF ip-address provided by replica instance is too long: {} bytes",
                value.len()
            )));
        }
        let ip = String::from_utf8_lossy(value).into_owned();
        announced.ip = (!ip.is_empty()).then_some(ip);
    } else if args.is(i, "capa") {
        // Ignore unknown capabilities, which newer versions may send.
        announced.finds_end |= value.eq_ignore_ascii_case(b"eof");
        announced.takes_id |= value.eq_ignore_ascii_case(b"psync2");
        announced.reads_redis |= value.eq_ignore_ascii_case(b"rdb-redis");
    } else if args.is(i, "node-id") && call.services.cluster().is_some() {
        let name = std::str::from_utf8(value).ok();
        let name = name.and_then(|name| name.parse::<NodeId>().ok());
        announced.node = Some(name.ok_or(Fault::SYNTAX)?);
    } else if args.is(i, "rdb-only") {
        let wanted = args.integer(i + 1)?;
        if !(0..=1).contains(&wanted) {
            return Err(Fault::text(
                "ERR value is out of range, value must between 0 and 1",
            ));
        }
        announced.only_copy = wanted == 1;
    } else if args.is(i, "version") {
        let major = value.split(|byte| *byte == b'.').next();
        announced.reads_valkey = major.and_then(number::parse_i64) >= Some(9);
    } else {
        let quoted = String::from_utf8_lossy(args.at(i));
        return Err(Fault::text(format!(
            "ERR Unrecognized REPLCONF option: {quoted}"
        )));
    }
    Ok(())
}

pub(super) fn sync(call: &mut Call<'_>) -> Outcome {
    attach(call, Start::Plain)
}

pub(super) fn psync(call: &mut Call<'_>) -> Outcome {
    let id = std::str::from_utf8(call.args.at(1)).ok();
    let id = id.and_then(|id| id.parse::<Id>().ok());
    if call.args.is(3, "failover") {
        take_over(call, id)?;
    }
    let next = number::parse_i64(call.args.at(2)).ok_or(Fault::NOT_INTEGER)?;
    // PSYNC offsets are 1-based.
    let offset = u64::try_from(next)
        .ok()
        .and_then(|next| next.checked_sub(1));
    attach(
        call,
        match id.zip(offset) {
            Some((id, offset)) => Start::At(id, offset),
            None => Start::Copy,
        },
    )
}

/// Handles PSYNC FAILOVER by promoting this node. The old primary has paused writes and this replica has caught up.
fn take_over(call: &mut Call<'_>, id: Option<Id>) -> Outcome {
    if !call.services.replication().is_replica() {
        return Err(Fault::new("ERR PSYNC FAILOVER can't be sent to a master."));
    }
    if id != Some(call.services.journal().history().id()) {
        return Err(Fault::new(
            "ERR PSYNC FAILOVER replid must match my replid.",
        ));
    }
    let cluster_view = call.cluster.cluster_view();
    if cluster_view.is_some_and(|cluster_view| !cluster_view.topology.leads(cluster_view.myself)) {
        return Err(Fault::new(
            "ERR PSYNC FAILOVER can't be sent to a replica of a replication group.",
        ));
    }
    tracing::info!("Failover request was accepted, this node is a primary now");
    let mut change = call.role_change();
    change.apply(&RoleMessage::BecomePrimary);
    change.tell_group(None);
    Ok(())
}

/// Fails if this node cannot currently serve a sync.
fn check_may_serve_replicas(call: &Call<'_>) -> Outcome {
    if call.services.replication().is_failing_over() {
        return Err(Fault::new("NOMASTERLINK Can't SYNC while failing over"));
    }
    if call.services.replication().standing().is_cut_off {
        return Err(Fault::new(
            "NOMASTERLINK Can't SYNC while not connected with my master",
        ));
    }
    let cluster = call.services.cluster();
    if cluster.is_some_and(|cluster| cluster.is_whole() == Some(false)) {
        // A replica must not replace its more complete data with this node's.
        return Err(Fault::new(
            "NOMASTERLINK Can't SYNC while the data of this node is incomplete",
        ));
    }
    Ok(())
}

/// Turns the client's connection into a replica's.
fn attach(call: &mut Call<'_>, start: Start) -> Outcome {
    check_may_serve_replicas(call)?;
    let announced = call.session.announced.take();
    call.session.attachment = Some(Box::new(Attachment {
        announced: announced.map_or_else(Announced::default, |announced| *announced),
        start,
    }));
    call.session.closing = true;
    Ok(())
}
