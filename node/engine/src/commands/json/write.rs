//! Commands that write values of any type.

use std::rc::Rc;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_storage::json::{Budget, Edit, Edits, Path, Precision, Target, Type};
use almandine_storage::{Json, Value};

use super::{Call, CommandResult, NO_KEY, Plan, document_mut, edit, modified, path};

const NOT_AT_ROOT: CommandError = CommandError::new("ERR new objects must be created at the root");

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
    fn new(args: Args<'a>, i: usize, value: Rc<Json>, mode: Mode) -> Result<Self, CommandError> {
        let (key, path) = (args.at(i), path(args, i + 1)?);
        Ok(Store {
            key,
            path,
            value,
            mode,
        })
    }

    fn plan<'d>(self, document: &'d Json, budget: &mut Budget) -> Result<Plan<'d>, CommandError> {
        let mut matches = self.path.select(document, budget)?;
        let edit = match (self.mode, matches.is_empty(), self.path.target()) {
            (Mode::Set | Mode::Replace, false, _) => Edit::Set(self.value),
            (Mode::Merge, false, _) => Edit::Merge(self.value),
            (Mode::Replace, true, _) => return Ok(Vec::new()),
            (_, _, Target::Several) => return Err(CommandError::new("Err wrong static path")),
            (Mode::Add, false, _) => return Ok(Vec::new()),
            (_, true, Target::Member(name)) => {
                matches = self.path.select_parents(document, budget)?;
                matches.retain(|parent| parent.value.kind() == Type::Object);
                Edit::AddMember(name.into(), self.value)
            }
            (_, true, _) => return Err(CommandError::new("ERR array index out of range")),
        };
        Ok(matches
            .into_iter()
            .map(|found| (found, edit.clone()))
            .collect())
    }

    /// Returns the error with which [`Store::run`] would fail.
    fn check(self, call: &mut Call<'_>, budget: &mut Budget) -> CommandResult {
        match document_mut(call.keys, self.key)? {
            Some(document) => drop(Edits::new(document, self.plan(document, budget)?, budget)?),
            None if self.path.is_root() => {}
            None => return Err(NOT_AT_ROOT),
        }
        Ok(())
    }

    /// Returns whether the value was stored.
    fn run(self, call: &mut Call<'_>, budget: &mut Budget) -> Result<bool, CommandError> {
        let key = self.key;
        let is_stored = match document_mut(call.keys, key)? {
            Some(document) => {
                edit(document, budget, |document, budget| {
                    self.plan(document, budget)
                })? > 0
            }
            None if self.mode == Mode::Replace => false,
            None if self.path.is_root() => {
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
                rounding = Some(precision(args, value()?)?)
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
    let is_stored = Store::new(args, 1, value.into(), mode)?.run(call, &mut Budget::default())?;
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
    let (mut budget, mut values) = (Budget::default(), Vec::new());
    for i in (1..args.len()).step_by(3) {
        let value = Rc::new(Json::parse(args.at(i + 2))?);
        Store::new(args, i, value.clone(), Mode::Set)?.check(call, &mut budget)?;
        values.push((i, value));
    }
    let (mut budget, mut is_stored) = (Budget::default(), true);
    for (i, value) in values {
        // This fails only after an earlier triple has changed the same document. That change remains, so the reply is
        // null, as for a path without a parent, and not an error.
        let result = Store::new(args, i, value, Mode::Set)?.run(call, &mut budget);
        is_stored &= result.unwrap_or(false);
    }
    reply_stored(call, is_stored);
    Ok(())
}

pub(super) fn del(call: &mut Call<'_>) -> CommandResult {
    let (key, path) = (call.args.at(1), path(call.args, 2)?);
    let (count, deletes_key) = match document_mut(call.keys, key)? {
        None => (0, false),
        Some(_) if path.is_root() => (1, true),
        // Only a filter can select a scalar root, and a scalar has nothing else to delete.
        Some(document) if !document.view().is_container() => {
            let is_selected = !path.select(document, &mut Budget::default())?.is_empty();
            (is_selected.into(), is_selected)
        }
        Some(document) => {
            let count = edit(document, &mut Budget::default(), |document, budget| {
                let matches = path.select(document, budget)?.into_iter();
                Ok(matches.map(|found| (found, Edit::Delete)).collect())
            })?;
            (count, count > 0 && document.view().is_empty_container())
        }
    };
    if deletes_key {
        call.keys.delete(key);
    }
    if count > 0 {
        call.changes
            .modified(call.db, key, Class::MODULE, "json.del");
    }
    call.reply.length(count);
    Ok(())
}

pub(super) fn clear(call: &mut Call<'_>) -> CommandResult {
    let (key, path) = (call.args.at(1), path(call.args, 2)?);
    let document = document_mut(call.keys, key)?.ok_or(NO_KEY)?;
    let count = edit(document, &mut Budget::default(), |document, budget| {
        let mut matches = path.select(document, budget)?;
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
