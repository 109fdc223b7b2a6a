//! Commands that write values of any type.

use std::rc::Rc;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_storage::primitives::work::Budget;
use almandine_storage::types::json::{
    Edit, Edits, Evaluator, Path, Precision, Query, Target, Type,
};
use almandine_storage::{Json, Value};

use super::editor::{Editor, journal_document};
use super::migrations::{VERBATIM_MSET_STEPS, ignores_surplus_arguments};
use super::{Call, CommandResult, NO_KEY, Plan, dialect, document_mut, evaluator, modified, path};

const NOT_AT_ROOT: CommandError = CommandError::new("ERR new objects must be created at the root");
const NOT_STATIC: CommandError = CommandError::new("Err wrong static path");
const NO_ELEMENT: CommandError = CommandError::new("ERR array index out of range");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Set,
    /// NX
    Add,
    /// XX
    Replace,
    Merge,
}

/// Stores a value at a path.
struct Store<'a> {
    key: &'a [u8],
    path: Path,
    value: Rc<Json>,
    mode: Mode,
}

impl<'a> Store<'a> {
    /// Takes the key from argument `i` and the path from the next one.
    fn new(call: &Call<'a>, i: usize, value: Rc<Json>, mode: Mode) -> Result<Self, CommandError> {
        let (key, path) = (call.args.at(i), path(call, i + 1)?);
        Ok(Store {
            key,
            path,
            value,
            mode,
        })
    }

    fn plan<'d>(self, query: &mut Query<'d, '_>) -> Result<Plan<'d>, CommandError> {
        let mut matches = query.select(&self.path)?;
        let edit = match (self.mode, matches.is_empty(), self.path.target()) {
            (Mode::Set | Mode::Replace, false, _) => Edit::Set(self.value),
            (Mode::Merge, false, _) => Edit::Merge(self.value),
            (Mode::Replace, true, _) => return Ok(Vec::new()),
            (_, _, Target::Several) => return Err(NOT_STATIC),
            (Mode::Add, false, _) => return Ok(Vec::new()),
            (_, true, Target::Member(name)) => {
                matches = query.select_parents(&self.path)?;
                matches.retain(|parent| parent.value.kind() == Type::Object);
                Edit::AddMember(name.into(), self.value)
            }
            (_, true, _) => return Err(NO_ELEMENT),
        };
        Ok(matches
            .into_iter()
            .map(|found| (found, edit.clone()))
            .collect())
    }

    /// Returns what [`Store::run`] would.
    fn check(self, call: &mut Call<'_>, evaluator: &mut Evaluator) -> Result<bool, CommandError> {
        let Some(document) = document_mut(call.keys, self.key)? else {
            return self.path.is_root().then_some(true).ok_or(NOT_AT_ROOT);
        };
        let mut query = evaluator.on(document);
        let plan = self.plan(&mut query)?;
        let has_place = !plan.is_empty();
        Edits::new(&mut query, plan)?;
        Ok(has_place)
    }

    /// Returns whether the value was stored.
    fn run(self, call: &mut Call<'_>, editor: &mut Editor) -> Result<bool, CommandError> {
        let key = self.key;
        let is_stored = match document_mut(call.keys, key)? {
            Some(document) => {
                editor.edit(call.changes, key, document, |query| self.plan(query))? > 0
            }
            None if self.mode == Mode::Replace => false,
            None if self.path.is_root() => {
                if editor.journals_effects() || !self.path.is_portable() {
                    journal_document(call.changes, key, &self.value);
                }
                call.keys
                    .insert(key, Value::Json(Rc::unwrap_or_clone(self.value)), None);
                true
            }
            None => return Err(NOT_AT_ROOT),
        };
        if is_stored {
            modified(call, key);
        }
        Ok(is_stored)
    }
}

fn reply_stored(call: &mut Call<'_>, is_stored: bool) {
    match is_stored {
        true => call.reply.ok(),
        false => call.reply.null(),
    }
}

fn precision(args: Args<'_>, i: usize) -> Result<Precision, CommandError> {
    match () {
        () if args.is(i, "fp16") => Ok(Precision::Fp16),
        () if args.is(i, "bf16") => Ok(Precision::Bf16),
        () if args.is(i, "fp32") => Ok(Precision::Fp32),
        () if args.is(i, "fp64") => Ok(Precision::Fp64),
        () => Err(CommandError::new("ERR invalid FPHA type")),
    }
}

/// Runs JSON.SET or JSON.MERGE.
fn store(call: &mut Call<'_>, mut mode: Mode) -> CommandResult {
    let (args, mut indexes, mut rounding) = (call.args, 4..call.args.len(), None);
    while let Some(i) = indexes.next() {
        let mut value = || indexes.next().ok_or_else(|| call.command.wrong_arity());
        match mode {
            Mode::Set if args.is(i, "nx") => mode = Mode::Add,
            Mode::Set if args.is(i, "xx") => mode = Mode::Replace,
            _ if mode != Mode::Merge && args.is(i, "fpha") => {
                rounding = Some((precision(args, value()?)?, dialect(call)))
            }
            _ if args.is(i, "format") => {
                let i = value()?;
                if !args.is(i, "json") && !args.is(i, "string") {
                    return Err(CommandError::new("ERR wrong format"));
                }
            }
            _ => return Err(CommandError::SYNTAX),
        }
    }
    let value = Json::parse_rounded(args.at(3), rounding)?;
    let mut editor = Editor::new(call);
    if rounding.is_some() {
        editor.journal_effects();
    }
    let is_stored = Store::new(call, 1, value.into(), mode)?.run(call, &mut editor)?;
    reply_stored(call, is_stored);
    Ok(())
}

pub(super) fn set(call: &mut Call<'_>) -> CommandResult {
    store(call, Mode::Set)
}

pub(super) fn merge(call: &mut Call<'_>) -> CommandResult {
    store(call, Mode::Merge)
}

pub(super) fn mset(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if args.len() % 3 != 1 {
        return Err(call.command.wrong_arity());
    }
    let (mut checker, mut values, mut is_static) = (evaluator(call), Vec::new(), true);
    for i in (1..args.len()).step_by(3) {
        let value = Rc::new(Json::parse(args.at(i + 2))?);
        let store = Store::new(call, i, value.clone(), Mode::Set)?;
        is_static &= store.path.is_portable() && !matches!(store.path.target(), Target::Several);
        values.push((i, value, store.check(call, &mut checker)?));
    }
    let mut editor = match call.origin.is_replay() || (is_static && checker.is_portable()) {
        true => Editor::verbatim(Evaluator::new(
            dialect(call),
            Budget::new(VERBATIM_MSET_STEPS),
        )),
        false => Editor::new(call),
    };
    editor.journal_effects();
    let mut is_stored = true;
    for (i, value, had_place) in values {
        // The result differs from the check only after an earlier triple has changed the same document. As in Redis,
        // a target that has gone counts as stored. A limit gives null, because the earlier change remains.
        is_stored &= match Store::new(call, i, value, Mode::Set)?.run(call, &mut editor) {
            Ok(has_place) => has_place || had_place,
            Err(error) => had_place && [NOT_STATIC, NO_ELEMENT].contains(&error),
        };
    }
    reply_stored(call, is_stored);
    Ok(())
}

pub(super) fn del(call: &mut Call<'_>) -> CommandResult {
    let (key, path) = (call.args.at(1), path(call, 2)?);
    let mut editor = Editor::new(call);
    let (count, deletes_key) = match document_mut(call.keys, key)? {
        None => (0, false),
        Some(_) if path.is_root() => (1, true),
        // Only a filter can select a scalar root, and a scalar has nothing else to delete.
        Some(document) if !document.view().is_container() => {
            let is_selected = !editor.evaluator.on(document).select(&path)?.is_empty();
            (is_selected.into(), is_selected)
        }
        Some(document) => {
            let count = editor.edit(call.changes, key, document, |query| {
                let matches = query.select(&path)?.into_iter();
                Ok(matches.map(|found| (found, Edit::Delete)).collect())
            })?;
            (count, count > 0 && document.view().is_empty_container())
        }
    };
    if deletes_key {
        call.keys.delete(key);
        if editor.journals_effects() || !path.is_portable() {
            call.changes.journal(&[b"DEL", key]);
        }
    }
    if count > 0 {
        call.changes
            .modified(call.db, key, Class::MODULE, "json.del");
    }
    call.reply.length(count);
    Ok(())
}

pub(super) fn clear(call: &mut Call<'_>) -> CommandResult {
    if call.args.len() > 3 && !ignores_surplus_arguments(call) {
        return Err(call.command.wrong_arity());
    }
    let (key, path) = (call.args.at(1), path(call, 2)?);
    let mut editor = Editor::new(call);
    let document = document_mut(call.keys, key)?.ok_or(NO_KEY)?;
    let count = editor.edit(call.changes, key, document, |query| {
        let mut matches = query.select(&path)?;
        matches.retain(|found| match found.value.number() {
            Some(number) => number.to_f64() != 0.0,
            None => found.value.count() > 0,
        });
        Ok(matches
            .into_iter()
            .map(|found| (found, Edit::Clear))
            .collect())
    })?;
    if count > 0 {
        modified(call, key);
    }
    call.reply.length(count);
    Ok(())
}
