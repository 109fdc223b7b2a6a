//! The commands for synonyms and spelling dictionaries.

use std::collections::{BTreeMap, BTreeSet};

use almandine_acl::Permissions;
use almandine_search::{Catalog, Operation};

use super::{authorize, definitions, failure};
use crate::commands::{CommandResult, NodeCall};

pub(super) fn update_synonyms(call: &mut NodeCall<'_>) -> CommandResult {
    definitions::change(call)
}

pub(super) fn dump_synonyms(call: &mut NodeCall<'_>) -> CommandResult {
    let catalog = call.registries.search.indexes.catalog();
    let name = call.args.at(1);
    let index = catalog
        .find(name)
        .ok_or_else(|| failure(Operation::Info.unknown_index(name)))?;
    authorize(call, Some(index), Permissions::READ)?;
    let synonyms = catalog.synonym_groups(index.name());
    call.reply.map(synonyms.map_or(0, BTreeMap::len));
    for (word, groups) in synonyms.into_iter().flatten() {
        call.reply.bulk(word);
        call.reply.array(groups.len());
        groups.iter().for_each(|group| call.reply.bulk(group));
    }
    Ok(())
}

/// FT.DICTADD and FT.DICTDEL.
pub(super) fn change_dictionary(call: &mut NodeCall<'_>) -> CommandResult {
    let name = call.args.at(1);
    let size = |catalog: &Catalog| catalog.dictionary_words(name).map_or(0, BTreeSet::len);
    let before = size(call.registries.search.indexes.catalog());
    let after = definitions::commit(call, size)?;
    call.reply.length(after.abs_diff(before));
    Ok(())
}

pub(super) fn dump_dictionary(call: &mut NodeCall<'_>) -> CommandResult {
    let words = call
        .registries
        .search
        .indexes
        .catalog()
        .dictionary_words(call.args.at(1));
    call.reply.set(words.map_or(0, BTreeSet::len));
    words
        .into_iter()
        .flatten()
        .for_each(|word| call.reply.bulk(word));
    Ok(())
}
