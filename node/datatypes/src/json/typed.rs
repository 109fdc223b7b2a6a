//! Commands that work on one type of value.
//!
//! With a JSONPath they reply with an array that has a result for each match, or null if its type is wrong. With a
//! legacy path they reply with one result: of the first match for a read, of the last suitable one for a write.

use almandine_catalog::CommandError;
use almandine_storage::types::json::{Edit, JsonRef, Match, Path, Query, Type};

use super::editor::Editor;
use super::output::Output;
use super::{
    Call, CommandResult, NO_KEY, NO_PATH, document, document_mut, evaluator, modified, path,
};

/// How a read responds when it finds no suitable value: with the error, or with null if it is `None`.
pub(super) struct Read {
    /// The required type, and the error if a legacy path selects another.
    pub(super) kind: Option<(Type, CommandError)>,
    pub(super) no_key: Option<CommandError>,
    pub(super) legacy_no_key: Option<CommandError>,
    pub(super) legacy_no_match: Option<CommandError>,
    /// The index of the key argument, which the path follows.
    pub(super) key_index: usize,
}

impl Read {
    pub(super) fn any() -> Read {
        Read {
            kind: None,
            no_key: None,
            legacy_no_key: None,
            legacy_no_match: Some(NO_PATH),
            key_index: 1,
        }
    }

    pub(super) fn of(kind: Type, wrong_type: CommandError) -> Read {
        Read {
            kind: Some((kind, wrong_type)),
            no_key: Some(NO_KEY),
            ..Read::any()
        }
    }

    /// Runs the command. `result` writes the reply for one value.
    pub(super) fn run(
        self,
        call: &mut Call<'_>,
        result: impl Fn(JsonRef<'_>, &mut Output<'_>, &mut Query<'_, '_>) -> CommandResult,
    ) -> CommandResult {
        let (path, mut evaluator) = (path(call, self.key_index + 1)?, evaluator(call));
        let mut output = Output::new(&mut call.reply);
        let Some(document) = document(call.keys, call.args.at(self.key_index))? else {
            output.reply.null();
            let error = if path.is_legacy() {
                self.legacy_no_key
            } else {
                self.no_key
            };
            return error.map_or(Ok(()), Err);
        };
        let mut query = evaluator.on(document);
        let mut matches = query.select(&path)?;
        if !path.is_legacy() {
            output.reply.array(matches.len());
        } else if matches.is_empty() {
            output.reply.null();
            return self.legacy_no_match.map_or(Ok(()), Err);
        } else {
            matches.truncate(1);
        }
        for Match { value, .. } in matches {
            match self.kind.as_ref().filter(|(kind, _)| *kind != value.kind()) {
                Some((_, error)) if path.is_legacy() => return Err(error.clone()),
                Some(_) => output.reply.null(),
                None => result(value, &mut output, &mut query)?,
            }
        }
        Ok(())
    }
}

/// Changes the matches of type `kind`. `change` writes the reply for one match and returns its edit; it may redirect
/// the edit by changing the match. `no_match` is the error if a legacy path selects nothing suitable.
pub(super) fn write(
    call: &mut Call<'_>,
    path: &Path,
    (kind, no_match): (Type, CommandError),
    change: impl Fn(
        &mut Match<'_>,
        &mut Output<'_>,
        &mut Query<'_, '_>,
    ) -> Result<Option<Edit>, CommandError>,
) -> CommandResult {
    let (key, start) = (call.args.at(1), call.reply.position());
    let mut editor = Editor::new(call);
    let document = document_mut(call.keys, key)?.ok_or(NO_KEY)?;
    let mut output = Output::new(&mut call.reply);
    let count = editor.edit(call.changes, key, document, |query| {
        let (mut matches, mut plan) = (query.select(path)?, Vec::new());
        if path.is_legacy() {
            matches.retain(|found| found.value.kind() == kind);
            matches.first().ok_or(no_match)?;
        } else {
            output.reply.array(matches.len());
        }
        for mut found in matches {
            if path.is_legacy() {
                output.reply.rewind(start);
            }
            if found.value.kind() != kind {
                output.reply.null();
            } else if let Some(edit) = change(&mut found, &mut output, query)? {
                plan.push((found, edit));
            }
        }
        Ok(plan)
    })?;
    if count > 0 {
        modified(call, key);
    }
    Ok(())
}
