//! Copies function libraries.

use std::collections::BTreeMap;

use almandine_protocol::Value;
use anyhow::{Context, Result, ensure};

use super::reader::Bytes;
use super::source::Shard;
use crate::client::{ErrorReply, Wording, field};
use crate::loader::Loader;
use crate::output;

const LIST: [&[u8]; 3] = [b"FUNCTION", b"LIST", b"WITHCODE"];

/// The code of each library, by name.
pub(super) type Libraries = BTreeMap<String, Bytes>;

/// What to do with a library that the target has with other code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflict {
    Fail,
    Replace,
    /// Libraries belong to all databases, so an import of only some must not change another application's.
    Keep,
}

fn parse(reply: Value) -> Result<Libraries> {
    let library = |entry: &Value| {
        Some((
            field(entry, "library_name")?.text()?,
            field(entry, "library_code")?.bytes()?.to_vec(),
        ))
    };
    reply
        .elements()
        .and_then(|entries| entries.iter().map(library).collect())
        .context("unexpected reply to FUNCTION LIST")
}

pub(super) fn read(shards: &[Shard]) -> Result<Libraries> {
    let mut all = Libraries::new();
    for shard in shards {
        match shard.connect()?.call(&LIST) {
            Ok(reply) => {
                for (name, code) in parse(reply)? {
                    ensure!(
                        all.get(&name).is_none_or(|known| *known == code),
                        "the primaries of the source have different versions of library {name}"
                    );
                    all.insert(name, code);
                }
            }
            Err(error) => match ErrorReply::of(&error) {
                Some(reply) if Wording::UnknownCommand.matches(reply) => {}
                Some(_) => output::line(format!("warning: functions are not copied: {error:#}")),
                None => return Err(error),
            },
        }
    }
    Ok(all)
}

/// Prints the result for each library, and returns the number of failures.
pub(super) fn copy(libraries: &Libraries, loader: &mut Loader, conflict: Conflict) -> Result<u64> {
    if libraries.is_empty() {
        return Ok(0);
    }
    let existing: Vec<Libraries> = loader
        .broadcast(&LIST)?
        .into_iter()
        .map(parse)
        .collect::<Result<_>>()?;
    let mut failed = 0;
    for (name, code) in libraries {
        let conflicts = existing
            .iter()
            .filter_map(|node| node.get(name))
            .any(|found| found != code);
        if conflicts && conflict == Conflict::Keep {
            output::line(format!(
                "warning: kept the target's function library {name}, which has different code and may belong to another database"
            ));
            continue;
        }
        let is_loaded = conflict == Conflict::Replace || !conflicts;
        let reason = match is_loaded.then(|| loader.load_library(code)) {
            None => "the target has different code".to_owned(),
            Some(Err(error)) if ErrorReply::of(&error).is_some() => format!("{error:#}"),
            Some(loaded) => {
                loaded?;
                output::line(format!("Copied function library {name}."));
                continue;
            }
        };
        output::line(format!("failed: function library {name}: {reason}"));
        failed += 1;
    }
    Ok(failed)
}
