//! The commands that list and change indexes and aliases.

use almandine_acl::Permissions;
use almandine_catalog::CommandError;
use almandine_cluster::topology::{Change, SettingValue, SettingsUpdate};
use almandine_search::{Catalog, Command, Entry, Source};

use super::{authorize, failure, queries, require_top_level, words};
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::DISABLED;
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
    if call.db != 0 && !call.origin.is_replay() {
        return Err(CommandError::new("Cannot create index on db != 0"));
    }
    change(call)
}

pub(super) fn drop_index(call: &mut NodeCall<'_>) -> CommandResult {
    // A stream has the deletions as separate commands.
    let deletes = call.args.len() == 3 && call.args.is(2, "dd") && !call.origin.is_replay();
    if deletes && queries::delete_documents(call)?.is_pending() {
        return Ok(());
    }
    change(call)
}

/// Proposes to drop all indexes, aliases and dictionaries of a cluster.
pub(crate) fn drop_all(call: &mut NodeCall<'_>) -> CommandResult {
    let settings = call.cluster.topology().ok_or(DISABLED)?.settings();
    let update = call.registries.search.update_for_flush(settings);
    call.cluster
        .propose(Change::Settings(update))
        .map_err(refusal_error)?;
    call.reply.ok();
    Ok(())
}

/// Runs a command whose first argument is an index or an alias.
pub(super) fn change(call: &mut NodeCall<'_>) -> CommandResult {
    if !call.origin.is_replay() {
        admit(call)?;
    }
    commit(call, |_| ())?;
    call.reply.ok();
    Ok(())
}

pub(super) fn set_alias(call: &mut NodeCall<'_>) -> CommandResult {
    let catalog = call.registries.search.indexes.catalog();
    authorize(call, catalog.find(call.args.at(2)), Permissions::READ)?;
    change(call)
}

fn command(call: &NodeCall<'_>) -> Result<Command, CommandError> {
    let name = call.command.name.to_ascii_uppercase().into_bytes();
    Ok([vec![name], words(call.args)?].concat())
}

/// Checks the client's access to the indexes before and after its command.
fn admit(call: &NodeCall<'_>) -> CommandResult {
    let catalog = call.registries.search.indexes.catalog();
    let name = call.args.at(1);
    authorize(call, catalog.find(name), Permissions::READ)?;
    authorize(
        call,
        catalog
            .aliases()
            .get(name)
            .and_then(|index| catalog.find(index)),
        Permissions::READ,
    )?;
    if let Some(definition) = catalog.preview(&command(call)?).map_err(failure)? {
        rights::require_prefixes(call, definition.prefixes(), Permissions::READ)?;
    }
    Ok(())
}

/// Applies the command to the catalog, or in a cluster proposes that. `inspect` sees the resulting catalog.
pub(super) fn commit<T>(
    call: &mut NodeCall<'_>,
    inspect: impl FnOnce(&Catalog) -> T,
) -> Result<T, CommandError> {
    let command = command(call)?;
    // With SKIPINITIALSCAN, the earlier writes of a transaction are older than the index.
    call.signal_touched_keys();
    if call.origin.is_replay() {
        call.registries.search.replay(&command).map_err(failure)?;
    } else if let Some(view) = call.cluster.cluster_mode_view() {
        require_top_level(call)?;
        let search = &call.registries.search;
        let mut draft = search.indexes.catalog().clone();
        draft.apply(&command, Source::Client).map_err(failure)?;
        let update = search.update_for(&draft, view.topology.settings());
        if search.follows_raft() || search.indexes.catalog().is_empty() {
            check_growth(&update)?;
        }
        call.cluster
            .propose(Change::Settings(update))
            .map_err(refusal_error)?;
        return Ok(inspect(&draft));
    } else {
        call.registries
            .search
            .indexes
            .apply(&command, Source::Client)
            .map_err(failure)?;
    }
    call.changes.watched = true;
    call.changes.dirty += 1;
    call.changes
        .journal(&Vec::from_iter(command.iter().map(Vec::as_slice)));
    Ok(inspect(call.registries.search.indexes.catalog()))
}

fn check_growth(update: &SettingsUpdate) -> CommandResult {
    let limit = Entry::CLUSTER_BYTES_MAX;
    let size = |value: &Option<SettingValue>| {
        value
            .as_ref()
            .and_then(SettingValue::definition)
            .map_or(0, <[u8]>::len)
    };
    for (key, value) in &update.entries {
        if size(value) > limit.max(update.expected.get(key).map_or(0, size)) {
            return Err(CommandError::text(format!(
                "ERR In a cluster, the {key} is limited to {limit} bytes"
            )));
        }
    }
    Ok(())
}
