//! Copies search index definitions, as far as FT.INFO shows them.

use almandine_protocol::Value;
use almandine_search::{Catalog, Command, Source};
use anyhow::{Context, Result};

use super::reader::is_unknown_command;
use super::source::Shard;
use crate::client::{ErrorReply, field};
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

fn create_command(name: &[u8], info: &Value) -> Option<Command> {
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
    command.push(b"SCHEMA".to_vec());
    for attribute in field(info, "attributes")?.clone().elements()? {
        let all = words(&attribute)?;
        let [_, identifier, _, name, _, kind, options @ ..] = &all[..] else {
            return None;
        };
        command.extend([
            identifier.clone(),
            b"AS".to_vec(),
            name.clone(),
            kind.clone(),
        ]);
        match options {
            [_, algorithm, _, rest @ ..] if kind == b"VECTOR" => {
                // A final flag is not part of the pairs.
                let (pairs, flag) = rest.split_at_checked(rest.len().saturating_sub(1) | 1)?;
                command.extend(counted(algorithm, [&[b"TYPE".to_vec()], pairs].concat()));
                command.extend_from_slice(flag);
            }
            _ => command.extend_from_slice(options),
        }
    }
    Some(command)
}

/// Prints the result for each index, and returns the number of failures.
pub(super) fn copy(source: &Shard, loader: &mut Loader, replaces: bool) -> Result<u64> {
    let mut connection = source.connect()?;
    let names = match connection.call(&["FT._LIST"]) {
        Ok(names) => words(&names).unwrap_or_default(),
        Err(error) => {
            if !ErrorReply::of(&error).is_some_and(is_unknown_command) {
                output::line(format!("warning: search indexes are not copied: {error:#}"));
            }
            return Ok(0);
        }
    };
    let mut copy = |name: &Vec<u8>| -> Result<&str> {
        if !replaces && loader.index_names()?.contains(name) {
            return Ok("Kept the target's");
        }
        let (info, mut catalog) = (
            connection.call(&[b"FT.INFO", &name[..]])?,
            Catalog::default(),
        );
        catalog.apply(
            &create_command(name, &info).context("unexpected reply to FT.INFO")?,
            Source::Replay,
        )?;
        match connection
            .call(&[b"FT.ALIASLIST", &name[..]])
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
        loader.add_indexes(&catalog, replaces).map(|()| "Copied")
    };
    let mut failed = 0;
    for name in &names {
        match copy(name) {
            Ok(verb) => output::line(format!("{verb} search index {}.", output::word(name))),
            Err(error) => {
                output::line(format!(
                    "failed: search index {}: {error:#}",
                    output::word(name)
                ));
                failed += 1;
            }
        }
    }
    Ok(failed)
}
