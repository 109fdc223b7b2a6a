//! Changes documents, and chooses how the changes are journalled.
//!
//! A request is journalled as it came only if it is *portable*: any replica, including Redis, replays it with the same
//! result. Otherwise its effects are journalled, with paths of names and indexes.

use almandine_catalog::CommandError;
use almandine_storage::Json;
use almandine_storage::types::json::{Edit, Edits, Evaluator, Query};

use super::{Call, Plan, evaluator};
use crate::Changes;

/// The whole document is journalled instead of effects that exceed this share of it by [`EFFECT_BYTES`].
const DOCUMENT_SHARE: usize = 8;
const EFFECT_BYTES: usize = 4096;
/// The name and framing of a journalled command.
const COMMAND_BYTES: usize = 48;

/// A command's name, and its arguments after the key.
type Effect = (&'static str, Vec<Vec<u8>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Journalling {
    Request,
    RequestIfPortable,
    Effects,
}

/// Makes the changes of one command.
pub(super) struct Editor {
    pub(super) evaluator: Evaluator,
    journalling: Journalling,
}

impl Editor {
    pub(super) fn new(call: &Call<'_>) -> Self {
        let journalling = match call.changes.is_journalled() && !call.origin.is_replay() {
            true => Journalling::RequestIfPortable,
            false => Journalling::Request,
        };
        Editor {
            evaluator: evaluator(call),
            journalling,
        }
    }

    /// Returns an editor that leaves the request to be journalled as it came.
    pub(super) fn verbatim(evaluator: Evaluator) -> Self {
        Editor {
            evaluator,
            journalling: Journalling::Request,
        }
    }

    /// Journals effects whatever the paths are.
    pub(super) fn journal_effects(&mut self) {
        if self.journalling == Journalling::RequestIfPortable {
            self.journalling = Journalling::Effects;
        }
    }

    pub(super) fn journals_effects(&self) -> bool {
        match self.journalling {
            Journalling::Request => false,
            Journalling::RequestIfPortable => !self.evaluator.is_portable(),
            Journalling::Effects => true,
        }
    }

    /// Makes all the changes that `plan` returns, or none. Returns their number.
    pub(super) fn edit(
        &mut self,
        changes: &mut Changes,
        key: &[u8],
        document: &mut Json,
        plan: impl for<'a> FnOnce(&mut Query<'a, '_>) -> Result<Plan<'a>, CommandError>,
    ) -> Result<usize, CommandError> {
        let mut query = self.evaluator.on(document);
        let plan = plan(&mut query)?;
        let edits = Edits::new(&mut query, plan)?;
        if !self.journals_effects() {
            return Ok(edits.apply(document));
        }
        let effects = effects(&edits, key, document);
        let count = edits.apply(document);
        // A JSON.DEL that empties the root would delete the key.
        match effects.filter(|_| count == 0 || !document.view().is_empty_container()) {
            None => journal_document(changes, key, document),
            Some(effects) => {
                for (name, arguments) in effects {
                    let words = [name.as_bytes(), key]
                        .into_iter()
                        .chain(arguments.iter().map(Vec::as_slice));
                    changes.journal(&Vec::from_iter(words));
                }
            }
        }
        Ok(count)
    }
}

pub(super) fn journal_document(changes: &mut Changes, key: &[u8], document: &Json) {
    changes.journal(&[b"JSON.SET", key, b"$", &document.view().text()]);
}

/// Returns the commands that make the changes, or `None` if they are too long.
fn effects(edits: &Edits, key: &[u8], document: &Json) -> Option<Vec<Effect>> {
    let mut allowance = EFFECT_BYTES + document.view().text_len() / DOCUMENT_SHARE;
    let text = |value: &Json| value.view().text().into_owned();
    let number = |number: usize| number.to_string().into_bytes();
    let commands = edits.with_paths(document).map(|(path, edit)| {
        let path = path?;
        let (name, arguments) = match edit {
            Edit::Set(value) | Edit::AddMember(_, value) => ("JSON.SET", vec![path, text(value)]),
            Edit::Delete => ("JSON.DEL", vec![path]),
            Edit::Clear => ("JSON.CLEAR", vec![path]),
            Edit::Merge(patch) => ("JSON.MERGE", vec![path, text(patch)]),
            Edit::Append(suffix) => ("JSON.STRAPPEND", vec![path, text(suffix)]),
            Edit::Insert(at, values) => {
                let arguments = [path, number(*at)]
                    .into_iter()
                    .chain(values.iter().map(text));
                ("JSON.ARRINSERT", arguments.collect())
            }
            Edit::Trim(kept) if kept.is_empty() => ("JSON.CLEAR", vec![path]),
            Edit::Trim(kept) => (
                "JSON.ARRTRIM",
                vec![path, number(kept.start), number(kept.end - 1)],
            ),
        };
        let bytes: usize = arguments.iter().map(Vec::len).sum();
        allowance = allowance.checked_sub(COMMAND_BYTES + key.len() + bytes)?;
        Some((name, arguments))
    });
    commands.collect()
}
