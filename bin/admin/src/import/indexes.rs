//! Copies search index definitions, synonyms and spelling dictionaries, and warns about what the source cannot show.

use almandine_protocol::Value;
use almandine_search::{Catalog, Command, Source};
use almandine_storage::formats::rdb::search::synonym_commands;
use anyhow::{Context, Result, ensure};

use super::Flags;
use super::source::Shard;
use crate::client::{Connection, ErrorReply, Wording, field};
use crate::loader::Loader;
use crate::output;

/// The entries of `index_definition`, and the options that set them.
const OPTIONS: [(&str, &str); 7] = [
    ("key_type", "ON"),
    ("filter", "FILTER"),
    ("default_language", "LANGUAGE"),
    ("default_score", "SCORE"),
    ("language_field", "LANGUAGE_FIELD"),
    ("score_field", "SCORE_FIELD"),
    ("payload_field", "PAYLOAD_FIELD"),
];

const BAD_INFO: &str = "unexpected reply to FT.INFO";

fn words(list: &Value) -> Option<Command> {
    let word = |it: Value| {
        it.bytes()
            .map(Vec::from)
            .or_else(|| Some(it.integer()?.to_string().into()))
    };
    list.clone().elements()?.into_iter().map(word).collect()
}

fn counted(option: &[u8], list: Command) -> Command {
    [vec![option.to_vec(), list.len().to_string().into()], list].concat()
}

fn attributes(info: &Value) -> Option<Vec<Command>> {
    field(info, "attributes")?
        .clone()
        .elements()?
        .iter()
        .map(words)
        .collect()
}

fn create_command(name: &[u8], info: &Value, phonetic_fields: &[Vec<u8>]) -> Option<Command> {
    let (mut command, rule) = (
        vec![b"FT.CREATE".to_vec(), name.to_vec()],
        field(info, "index_definition")?,
    );
    for (entry, option) in OPTIONS {
        command.extend(
            field(rule, entry)
                .and_then(Value::bytes)
                .into_iter()
                .flat_map(|it| [option.into(), it.to_vec()]),
        );
    }
    command.extend(counted(b"PREFIX", words(field(rule, "prefixes")?)?));
    command.extend(
        field(info, "stopwords_list")
            .and_then(words)
            .into_iter()
            .flat_map(|it| counted(b"STOPWORDS", it)),
    );
    command.extend(
        field(info, "index_options")
            .and_then(words)
            .into_iter()
            .flatten(),
    );
    command.push(b"SCHEMA".to_vec());
    for attribute in attributes(info)? {
        let [_, identifier, _, name, _, kind, options @ ..] = &attribute[..] else {
            return None;
        };
        command.extend([
            identifier.clone(),
            b"AS".to_vec(),
            name.clone(),
            kind.clone(),
        ]);
        if phonetic_fields.contains(name) {
            command.extend(["PHONETIC", "dm:en"].map(Vec::from));
        }
        match options {
            [_, algorithm, _, rest @ ..] if kind == b"VECTOR" => {
                // A final flag is not part of the pairs.
                let (pairs, flag) = rest.split_at_checked(rest.len().saturating_sub(1) | 1)?;
                let (algorithm, pairs) = match pairs {
                    [pairs @ .., label, requested] if label == b"stands_in_for" => {
                        (requested, pairs)
                    }
                    _ => (algorithm, pairs),
                };
                command.extend(counted(algorithm, [&[b"TYPE".to_vec()], pairs].concat()));
                command.extend_from_slice(flag);
            }
            [label, rest @ ..] if label == b"coord_system" => command.extend_from_slice(rest),
            _ => command.extend_from_slice(options),
        }
    }
    Some(command)
}

/// Returns a query that only a PHONETIC field accepts.
fn phonetic_query(field: &[u8]) -> Vec<u8> {
    let mut query = vec![b'@'];
    for &byte in field {
        if byte != b'_' && (byte.is_ascii_punctuation() || byte.is_ascii_whitespace()) {
            query.push(b'\\');
        }
        query.push(byte);
    }
    query.extend(b":(almandine)=>{$phonetic:true}");
    query
}

/// Finds the PHONETIC fields by querying each text field, because FT.INFO does not show the option.
fn phonetic_fields(source: &mut Connection, index: &[u8], info: &Value) -> Result<Vec<Vec<u8>>> {
    let mut fields = Vec::new();
    for attribute in attributes(info).context(BAD_INFO)? {
        let name = match &attribute[..] {
            [_, _, _, name, _, kind, ..] if kind == b"TEXT" => name,
            _ => continue,
        };
        let query = phonetic_query(name);
        let Err(error) = source.call(&[b"FT.SEARCH", index, &query, b"LIMIT", b"0", b"0"]) else {
            fields.push(name.clone());
            continue;
        };
        match ErrorReply::of(&error) {
            Some(reply) if Wording::NoPhonetics.matches(reply) => {}
            Some(reply) => output::line(format!(
                "warning: field {} of {} is copied without PHONETIC, because the check for it failed: {reply}",
                output::word(name),
                output::word(index)
            )),
            None => return Err(error),
        }
    }
    Ok(fields)
}

/// Returns each term of a reply to FT.SYNDUMP with its groups.
fn parse_synonyms(reply: Value) -> Option<Vec<(Vec<u8>, Command)>> {
    let term = |pair: &[Value]| Some((pair.first()?.bytes()?.to_vec(), words(pair.get(1)?)?));
    reply.elements()?.chunks(2).map(term).collect()
}

fn synonyms(source: &mut Connection, index: &[u8]) -> Result<Vec<(Vec<u8>, Command)>> {
    let error = match source.call(&[b"FT.SYNDUMP", index]) {
        Ok(reply) => return parse_synonyms(reply).context("unexpected reply to FT.SYNDUMP"),
        Err(error) => error,
    };
    match ErrorReply::of(&error) {
        // Such a server has no synonyms.
        Some(reply) if Wording::UnknownCommand.matches(reply) => {}
        Some(reply) => output::line(format!(
            "warning: the synonyms of {} are not copied: {reply}",
            output::word(index)
        )),
        None => return Err(error),
    }
    Ok(Vec::new())
}

/// Returns a catalog with one index of the source.
fn read_index(source: &mut Connection, name: &[u8]) -> Result<Catalog> {
    let info = source.call(&[b"FT.INFO", name])?;
    let phonetic_fields = phonetic_fields(source, name, &info)?;
    let create = create_command(name, &info, &phonetic_fields).context(BAD_INFO)?;
    let mut catalog = Catalog::default();
    catalog.apply(&create, Source::Replay)?;
    for command in synonym_commands(name, synonyms(source, name)?) {
        catalog.apply(&command, Source::Replay)?;
    }
    match source
        .call(&[b"FT.ALIASLIST", name])
        .ok()
        .as_ref()
        .and_then(words)
    {
        Some(aliases) => aliases
            .iter()
            .try_for_each(|alias| catalog.set_alias(alias, name))?,
        None => output::line(format!(
            "warning: the source does not list the aliases of {}; add them with FT.ALIASADD",
            output::word(name)
        )),
    }
    Ok(catalog)
}

enum Outcome {
    Copied,
    Kept,
}

fn copy_index(
    source: &mut Connection,
    name: &[u8],
    loader: &mut Loader,
    replaces: bool,
) -> Result<Outcome> {
    if !replaces && loader.index_names()?.iter().any(|other| other == name) {
        return Ok(Outcome::Kept);
    }
    loader.add_indexes(&read_index(source, name)?, replaces)?;
    Ok(Outcome::Copied)
}

fn copy_dictionary(source: &mut Connection, name: &[u8], loader: &mut Loader) -> Result<Outcome> {
    let reply = source.call(&[b"FT.DICTDUMP", name])?;
    let terms = words(&reply).context("unexpected reply to FT.DICTDUMP")?;
    ensure!(!terms.is_empty(), "it is missing or empty on the source");
    loader.add_terms(name, &terms)?;
    Ok(Outcome::Copied)
}

fn index_names(source: &mut Connection) -> Vec<Vec<u8>> {
    let names = source
        .call(&["FT._LIST"])
        .and_then(|reply| words(&reply).context("unexpected reply to FT._LIST"));
    names.unwrap_or_else(|error| {
        if !Wording::UnknownCommand.caused(&error) {
            output::line(format!("warning: search indexes are not copied: {error:#}"));
        }
        Vec::new()
    })
}

/// An index covers database 0. With any other database it would index, or replace the index of, another application.
fn indexes_to_copy(source: &mut Connection, shards: &[Shard], flags: &Flags) -> Vec<Vec<u8>> {
    if !flags.copied_databases(shards).contains(&0) {
        return Vec::new();
    }
    let names = index_names(source);
    match flags.into_db {
        Some(db @ 1..) if !names.is_empty() => {
            output::line(format!(
                "warning: search indexes are not copied, because they cannot cover database {db}"
            ));
            Vec::new()
        }
        _ => names,
    }
}

/// Prints the result for each index and dictionary, and returns the number of failures.
pub(super) fn copy(shards: &[Shard], loader: &mut Loader, flags: &Flags) -> Result<u64> {
    let mut source = shards
        .first()
        .context("the source has no shard")?
        .connect()?;
    let mut failed = 0;
    let mut report = |kind: &str, name: &[u8], outcome: Result<Outcome>| {
        let name = output::word(name);
        failed += u64::from(outcome.is_err());
        output::line(match outcome {
            Ok(Outcome::Copied) => format!("Copied {kind} {name}."),
            Ok(Outcome::Kept) => format!("Kept the target's {kind} {name}."),
            Err(error) => format!("failed: {kind} {name}: {error:#}"),
        });
    };
    let indexes = indexes_to_copy(&mut source, shards, flags);
    for name in &indexes {
        report(
            "search index",
            name,
            copy_index(&mut source, name, loader, flags.replace),
        );
    }
    for name in flags.dictionaries.iter().map(String::as_bytes) {
        report(
            "spelling dictionary",
            name,
            copy_dictionary(&mut source, name, loader),
        );
    }
    if !indexes.is_empty() {
        output::line(
            "warning: the source does not show whether an index is TEMPORARY; the copies never expire",
        );
        if flags.dictionaries.is_empty() {
            output::line(
                "warning: the source cannot list spelling dictionaries; name any to copy with --dictionary",
            );
        }
    }
    Ok(failed)
}
