//! The commands that list and change indexes and aliases.

use almandine_catalog::CommandError;
use almandine_cluster::topology::Change;
use almandine_cluster::version::ClusterVersion;
use almandine_search::{Catalog, Source};

use super::{authorize, failure, queries, require_top_level, words};
use crate::acl::Permissions;
use crate::cluster::errors::refusal_error;
use crate::cluster::search::update_for;
use crate::commands::settings::rights;
use crate::commands::{CommandResult, NodeCall};

pub(super) fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let all = call.registries.search.indexes.catalog().definitions();
    let readable = Vec::from_iter(
        all.filter(|it| rights::allows_prefixes(call, it.prefixes(), Permissions::READ))
            .cloned(),
    );
    call.reply.set(readable.len());
    for index in readable {
        match index.name() {
            name if name.iter().any(u8::is_ascii_control) => call.reply.bulk(name),
            name => call.reply.simple(name),
        }
    }
    Ok(())
}

pub(super) fn list_aliases(call: &mut NodeCall<'_>) -> CommandResult {
    let index = queries::index_name(call, 1)?;
    let aliases = Vec::from_iter(
        call.registries
            .search
            .indexes
            .catalog()
            .aliases()
            .iter()
            .filter(|it| *it.1 == index),
    );
    call.reply.set(aliases.len());
    aliases.iter().for_each(|it| call.reply.bulk(it.0));
    Ok(())
}

pub(super) fn create(call: &mut NodeCall<'_>) -> CommandResult {
    match older_member(call) {
        _ if call.origin.is_replay() => change(call),
        _ if call.db != 0 => Err(CommandError::new("Cannot create index on db != 0")),
        Some(member) => Err(CommandError::text(format!(
            "ERR Node {member} runs a release without search; upgrade it first"
        ))),
        None => change(call),
    }
}

/// Libraries create indexes on their own, which would stop an older replica during a rolling upgrade.
fn older_member(call: &NodeCall<'_>) -> Option<String> {
    let (topology, observations) = (
        call.cluster.topology()?,
        call.services.cluster()?.observations(),
    );
    let is_older = |node: &&_| {
        observations
            .peer_versions
            .get(*node)
            .is_some_and(|it| *it < ClusterVersion::SEARCH)
    };
    Some(
        topology
            .label(*topology.members().keys().find(is_older)?)
            .to_string(),
    )
}

pub(super) fn drop_index(call: &mut NodeCall<'_>) -> CommandResult {
    // A stream has the deletions as separate commands.
    let deletes = call.args.len() == 3 && call.args.is(2, "dd") && !call.origin.is_replay();
    if deletes && queries::delete_documents(call)?.is_pending() {
        return Ok(());
    }
    change(call)
}

pub(super) fn change(call: &mut NodeCall<'_>) -> CommandResult {
    let command = [
        vec![call.command.name.to_ascii_uppercase().into_bytes()],
        words(call.args)?,
    ]
    .concat();
    if call.origin.is_replay() {
        call.registries.search.replay(&command).map_err(failure)?;
    } else {
        let changed = draft(call, &command)?;
        if let Some(view) = call.cluster.cluster_mode_view() {
            let update = update_for(&changed, view.topology.settings());
            call.cluster
                .propose(Change::Settings(update))
                .map_err(refusal_error)?;
            call.reply.ok();
            return Ok(());
        }
        call.registries
            .search
            .indexes
            .edit(|catalog| *catalog = changed);
    }
    call.changes.watched = true;
    call.changes.dirty += 1;
    call.changes
        .journal(&Vec::from_iter(command.iter().map(Vec::as_slice)));
    call.reply.ok();
    Ok(())
}

/// Returns the catalog after a client's command.
fn draft(call: &NodeCall<'_>, command: &[Vec<u8>]) -> Result<Catalog, CommandError> {
    require_top_level(call)?;
    let (mut catalog, name) = (
        call.registries.search.indexes.catalog().clone(),
        call.args.at(1),
    );
    let check = |catalog: &Catalog| {
        authorize(call, catalog.find(name), Permissions::READ)?;
        authorize(
            call,
            catalog.aliases().get(name).and_then(|it| catalog.find(it)),
            Permissions::READ,
        )
    };
    check(&catalog)?;
    catalog.apply(command, Source::Client).map_err(failure)?;
    check(&catalog).map(|()| catalog)
}
