//! CLUSTER STANDBY, with which an operator pairs two sites, and CLUSTER SITELINK, which their nodes send to each other.

use std::net::SocketAddr;
use std::sync::Arc;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Cause, CommandError, Flags};
use almandine_cluster::site::Report;
use almandine_cluster::topology::{ExternalPrimary, PeerKind, SiteChange, SiteRefusal};
use almandine_journal::replication::Reader;

use super::entries::{MUTATION, entry};
use super::{DISABLED, propose};
use crate::clients::session::LinkRequest;
use crate::cluster::errors::refusal_error;
use crate::cluster::{ClusterView, DrainState};
use crate::commands::settings::rights;
use crate::commands::{Command, CommandResult, NodeCall};
use crate::node::effects::Effect;

const FLAGS: Flags = MUTATION.union(Flags::NOSCRIPT).union(Flags::NO_MULTI);

pub(super) const STANDBY: Command = Command {
    since: "8.10.0",
    summary: "Makes this deployment the standby of another, or changes the roles of the two sites.",
    complexity: "O(1)",
    args: "subcommand=<FOLLOW follow=([SENTINEL name] address...)|SWITCH switch=([FORCE])|PROMOTE promote=([FORCE])|DETACH>",
    ..entry("cluster|standby", -3, FLAGS, standby)
};

pub(super) const SITELINK: Command = Command {
    since: "8.10.0",
    summary: "Connects the nodes of two sites. Sent by those nodes.",
    complexity: "O(N) with N nodes",
    args: "action [argument...]",
    ..entry(
        "cluster|sitelink",
        -3,
        FLAGS.union(Flags::LOADING).union(Flags::ALLOW_BUSY),
        sitelink,
    )
};

pub(super) const SITE_EPOCH: Command = Command {
    since: "8.10.0",
    summary: "Tells the other site, which may be unable to log in, the epoch of this active site.",
    complexity: "O(1)",
    args: "cluster paired:integer",
    ..entry(
        "cluster|siteepoch",
        4,
        Flags::NO_AUTH
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::NOSCRIPT)
            .union(Flags::NO_MULTI),
        site_epoch,
    )
};

/// Returns 0 unless this site is active, and the caller knows the other site's ID and the time of the pairing.
fn site_epoch(call: &mut NodeCall<'_>) -> CommandResult {
    let view = view(call)?;
    let is_named = |at: usize, name: String| call.args.at(at) == name.as_bytes();
    let site = view.topology.site().filter(|site| {
        !site.is_standby()
            && matches!(site.peer, PeerKind::Almandine(peer) if is_named(2, peer.to_hex()))
            && is_named(3, site.paired_ms.to_string())
    });
    call.reply.integer(site.map_or(0, |site| site.epoch as i64));
    Ok(())
}

fn view(call: &NodeCall<'_>) -> Result<Arc<ClusterView>, CommandError> {
    call.cluster.cluster_view().cloned().ok_or(DISABLED)
}

fn refuse(refusal: SiteRefusal) -> CommandError {
    refusal_error(refusal.into())
}

fn standby(call: &mut NodeCall<'_>) -> CommandResult {
    let topology = view(call)?.topology.clone();
    // The other site replaces this one's keys and users.
    rights::require(call, &["replicaof", "acl|setuser"])?;
    let args = call.args;
    let change = match args.len() {
        4.. if args.is(2, "follow") => {
            if topology.site().is_none() && call.dbs.iter().any(|db| !db.is_empty()) {
                return Err(CommandError::new(
                    "ERR Only an empty deployment can become a standby",
                ));
            }
            parse_follow(call)?
        }
        3 if args.is(2, "switch") => start_switch(call, false)?,
        4 if args.is(2, "switch") && args.is(3, "force") => start_switch(call, true)?,
        3 if args.is(2, "promote") => return promote(call, false),
        4 if args.is(2, "promote") && args.is(3, "force") => return promote(call, true),
        3 if args.is(2, "detach") => SiteChange::Detach,
        _ => return Err(wrong_subcommand_syntax(args)),
    };
    propose(
        call,
        topology.site_entry(change, call.now_ms.unsigned_abs()),
    )
}

fn start_switch(call: &NodeCall<'_>, is_forced: bool) -> Result<SiteChange, CommandError> {
    let view = view(call)?;
    let site = (view.topology.site()).ok_or_else(|| refuse(SiteRefusal::Unpaired))?;
    if site.switch.is_running() {
        return Err(refuse(SiteRefusal::Switching));
    }
    site.require_synced_slots().map_err(refuse)?;
    if !is_forced && call.services.knows_of_unfit_standby() {
        return Err(CommandError::new(
            "ERR The standby is not fit to take over; `almandine status` says why. Repair that, or run CLUSTER STANDBY SWITCH FORCE",
        ));
    }
    Ok(SiteChange::StartSwitch {
        number: site.switch.number.saturating_add(1),
    })
}

/// An active site that cannot reach the other one is promoted too, because that may have been promoted meanwhile.
fn promote(call: &mut NodeCall<'_>, is_forced: bool) -> CommandResult {
    let (view, now_ms) = (view(call)?, call.now_ms.unsigned_abs());
    match view.topology.site() {
        Some(site) if !site.is_standby() && !call.services.reaches_other_site() => {
            if site.switch.is_running() {
                return Err(refuse(SiteRefusal::Switching));
            }
        }
        _ => {
            let entry = view
                .topology
                .site_entry(SiteChange::Promote { is_forced }, now_ms);
            call.cluster.propose(entry).map_err(refusal_error)?;
        }
    }
    let topology = call.cluster.topology().ok_or(DISABLED)?;
    let site = topology.site();
    if let Some(change) = site.and_then(|site| site.date_promotion(topology.cluster, now_ms)) {
        let entry = topology.site_entry(change, now_ms);
        call.cluster.propose(entry).map_err(refusal_error)?;
    }
    call.reply.ok();
    Ok(())
}

fn parse_follow(call: &NodeCall<'_>) -> Result<SiteChange, CommandError> {
    let args = call.args;
    let has_name = args.len() > 5 && args.is(3, "sentinel");
    let name = || {
        let name = str::from_utf8(args.at(4))
            .ok()
            .filter(|name| name.len() <= ExternalPrimary::HOST_MAX);
        name.map(str::to_owned).ok_or(CommandError::new(
            "ERR Invalid name of a Sentinel's primary",
        ))
    };
    let seeds = args.from(if has_name { 5 } else { 3 }).map(|address| {
        let parsed = str::from_utf8(address)
            .ok()
            .and_then(ExternalPrimary::parse);
        parsed.ok_or(CommandError::new(
            "ERR An address must have the form host:port",
        ))
    });
    Ok(SiteChange::Follow {
        seeds: seeds.collect::<Result<_, _>>()?,
        sentinel_name: has_name.then(name).transpose()?,
    })
}

fn sitelink(call: &mut NodeCall<'_>) -> CommandResult {
    let view = view(call)?;
    rights::require(call, &["psync", "acl|setuser"])?;
    let args = call.args;
    match args.len() {
        3 if args.is(2, "rehearse") => {
            call.reply.integer(call.services.rehearsals().next() as i64);
            call.services.effects().emit(Effect::Rehearse);
            Ok(())
        }
        3 if args.is(2, "capabilities") => {
            let site = view.topology.site();
            let site = site.ok_or_else(|| refuse(SiteRefusal::Unpaired))?;
            call.reply
                .bulk(&call.services.site_capabilities(site).encode());
            Ok(())
        }
        4 if args.is(2, "report") => exchange_reports(call, &view),
        5 if args.is(2, "forward") => forward(call, &view),
        6 if args.is(2, "attach") => attach(call, &view),
        _ => Err(wrong_subcommand_syntax(args)),
    }
}

/// A sender that is not this site's peer gets the report too, and finds the reason in it.
fn exchange_reports(call: &mut NodeCall<'_>, view: &ClusterView) -> CommandResult {
    let from = call.session.client.peer.parse::<SocketAddr>();
    let from = from
        .map(|address| address.ip().to_string())
        .unwrap_or_default();
    let theirs = Report::decode(call.args.at(3), &from, call.params.standby_tls);
    let theirs = theirs.ok_or(CommandError::new("ERR Invalid report"))?;
    let topology = &view.topology;
    let mut report = call.services.site_report(view);
    if theirs.check(topology, call.cluster.is_cluster()).is_ok() {
        let entry = theirs
            .reaction(topology)
            .map(|change| topology.site_entry(change, call.now_ms.unsigned_abs()));
        match (entry, topology.site()) {
            (None, _) => {}
            (Some(entry), Some(_)) => call.services.propose(entry),
            (Some(_), None) if call.services.lacks_dataset() => return Err(CommandError::LOADING),
            // A new standby should learn why it is not accepted, so its reply waits for the result.
            (Some(entry), None) => {
                call.cluster.propose(entry).map_err(refusal_error)?;
                let accepted = call.cluster.topology().ok_or(DISABLED)?;
                report = Report::of(accepted, view.endpoint_type, report.is_sharded);
            }
        }
        let copied = theirs.site.and_then(|site| site.copied_revision);
        let settings = topology.settings();
        report.settings =
            (theirs.wants_settings && report.is_current && copied != Some(settings.revision))
                .then(|| settings.clone());
    }
    call.reply.bulk(&report.encode());
    Ok(())
}

/// `ATTACH cluster epoch shard` precedes a standby's PSYNC, and is answered with this primary's history.
fn attach(call: &mut NodeCall<'_>, view: &ClusterView) -> CommandResult {
    let is_named = |at: usize, name: String| call.args.at(at) == name.as_bytes();
    let site = view.topology.site().filter(
        |site| matches!(site.peer, PeerKind::Almandine(peer) if is_named(3, peer.to_hex())),
    );
    let site = site.ok_or(CommandError::new(
        "WRONGNODE This deployment is not paired with that standby",
    ))?;
    // S4 in `docs/site-safety.md`: after its confirmation, a shard that has failed over must not make the standby undo any write.
    let is_source = !site.is_standby()
        && is_named(4, site.epoch.to_string())
        && view
            .shard_id()
            .is_some_and(|shard| is_named(5, shard.to_hex()))
        && view.drain_state() != Some(DrainState::Confirmed)
        && call
            .role
            .is_acting_primary(view, !call.services.lacks_dataset());
    if !is_source {
        return Err(Cause::MasterDown.error("This node is not the active primary of that shard"));
    }
    call.session.replconf.get_or_insert_default().reader = Reader::Standby;
    let journal = call.services.journal();
    call.reply
        .simple(&journal.history().encode(journal.offset()));
    Ok(())
}

/// `FORWARD cluster node` turns the connection into a forwarding link. A standby accepts it too, ahead of a switch.
fn forward(call: &mut NodeCall<'_>, view: &ClusterView) -> CommandResult {
    let [cluster, node] = [3, 4].map(|at| String::from_utf8_lossy(call.args.at(at)));
    let node = node
        .parse()
        .map_err(|_| CommandError::new("ERR Invalid node ID"))?;
    if view.topology.site().is_none_or(|site| {
        cluster.parse().map(PeerKind::Almandine).ok().as_ref() != Some(&site.peer)
    }) {
        return Err(CommandError::new(
            "WRONGNODE This deployment is not paired with that site",
        ));
    } else if !call.params.has_endpoint() {
        return Err(CommandError::new(
            "ERR This node accepts no forwarded requests, because it has no endpoint-port",
        ));
    }
    let login = call.session.login.clone();
    call.session.link_request = Some(Box::new(LinkRequest::Forwarding(node, login)));
    call.session.closing = true;
    call.reply.simple("OK");
    Ok(())
}
