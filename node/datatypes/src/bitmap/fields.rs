//! BITFIELD: gets, sets and increments variable-width integers in a string.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::{before_nul, number};

use super::integer::{Integer, Overflow};
use super::{offset, offset_of_nth, zero_extend};
use crate::{Call, CommandResult};

#[derive(Debug, Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

struct Step {
    integer: Integer,
    action: Action,
}

pub(super) fn bitfield(call: &mut Call<'_>) -> CommandResult {
    let steps = parse(call)?;
    match required_string_len(&steps) {
        Some(len) => write(call, &steps, len),
        None => read(call, &steps),
    }
}

pub(super) fn bitfield_ro(call: &mut Call<'_>) -> CommandResult {
    let steps = parse(call)?;
    match required_string_len(&steps) {
        Some(_) => Err(CommandError::new(
            "ERR BITFIELD_RO only supports the GET subcommand",
        )),
        None => read(call, &steps),
    }
}

/// Returns the string length that the writes require, or `None` if there are no writes.
fn required_string_len(steps: &[Step]) -> Option<usize> {
    let writes = steps
        .iter()
        .filter(|step| !matches!(step.action, Action::Get));
    writes.map(|step| step.integer.end()).max()
}

fn parse(call: &Call<'_>) -> Result<Vec<Step>, CommandError> {
    let args = call.args;
    let (mut steps, mut overflow, mut i) = (Vec::new(), Overflow::Wrap, 2);
    while i < args.len() {
        let has = |word: &str, more: usize| args.is(i, word) && i + more < args.len();
        if has("overflow", 1) {
            overflow = parse_overflow(call, i + 1)?;
            i += 2;
            continue;
        }
        let (is_get, is_set) = (has("get", 2), has("set", 3));
        if !is_get && !is_set && !has("incrby", 3) {
            return Err(CommandError::SYNTAX);
        }
        let integer = parse_integer(call, i + 1)?;
        let action = if is_get {
            Action::Get
        } else if is_set {
            Action::Set(args.integer(i + 3)?, overflow)
        } else {
            Action::Add(args.integer(i + 3)?, overflow)
        };
        steps.push(Step { integer, action });
        i += if is_get { 3 } else { 4 };
    }
    Ok(steps)
}

fn parse_overflow(call: &Call<'_>, i: usize) -> Result<Overflow, CommandError> {
    let words = [
        ("wrap", Overflow::Wrap),
        ("sat", Overflow::Saturate),
        ("fail", Overflow::Fail),
    ];
    let found = words.iter().find(|(word, _)| call.args.is(i, word));
    let (_, overflow) = found.ok_or(CommandError::new("ERR Invalid OVERFLOW type specified"))?;
    Ok(*overflow)
}

/// Parses a type such as `u8` or `i16` at argument `i`, followed by a bit offset or a `#`-prefixed field index.
fn parse_integer(call: &Call<'_>, i: usize) -> Result<Integer, CommandError> {
    let (is_signed, width) = match before_nul(call.args.at(i)) {
        [b'i', width @ ..] => (true, width),
        [b'u', width @ ..] => (false, width),
        _ => return Err(BAD_TYPE),
    };
    let width = number::parse_i64(width).and_then(|width| usize::try_from(width).ok());
    let max_width = if is_signed { 64 } else { 63 };
    let width = width
        .filter(|width| (1..=max_width).contains(width))
        .ok_or(BAD_TYPE)?;
    let offset_arg = call.args.at(i + 1);
    let offset = match offset_arg.strip_prefix(b"#") {
        Some(nth) => offset_of_nth(nth, width, call.string_len_max())?,
        None => offset(offset_arg, call.string_len_max())?,
    };
    Ok(Integer {
        offset,
        width,
        is_signed,
    })
}

const BAD_TYPE: CommandError = CommandError::new(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

fn read(call: &mut Call<'_>, steps: &[Step]) -> CommandResult {
    let mut digits = itoa::Buffer::new();
    let value = call.keys.string(call.args.at(1))?;
    let bytes = value.map_or(b"".as_slice(), |value| value.bytes(&mut digits));
    call.reply.array(steps.len());
    for step in steps {
        call.reply.integer(step.integer.get(bytes));
    }
    Ok(())
}

fn write(call: &mut Call<'_>, steps: &[Step], len: usize) -> CommandResult {
    let (key, reply) = (call.args.at(1), &mut call.reply);
    let (changes, is_longer) = call.keys.edit_string(
        key,
        |bytes| {
            let (mut changes, is_longer) = (0, zero_extend(bytes, len));
            reply.array(steps.len());
            for step in steps {
                match step.run(bytes) {
                    StepResult::Read(number) => reply.integer(number),
                    StepResult::Overflowed => reply.null(),
                    StepResult::Written { value, is_changed } => {
                        reply.integer(value);
                        changes += usize::from(is_changed || is_longer);
                    }
                }
            }
            (changes, is_longer)
        },
        |&(changes, is_longer)| changes > 0 || is_longer,
    )?;
    if changes > 0 {
        call.changes
            .modified_by(changes, call.db, key, Class::STRING, "setbit");
    } else if is_longer {
        // The string grew although every write overflowed. Redis neither notifies nor propagates this; propagate it so
        // that replicas do not diverge.
        let request: Vec<&[u8]> = call.args.from(0).collect();
        call.changes.journal(&request);
    }
    Ok(())
}

enum StepResult {
    Read(i64),
    Overflowed,
    Written { value: i64, is_changed: bool },
}

impl Step {
    fn run(&self, bytes: &mut [u8]) -> StepResult {
        let old = self.integer.get(bytes);
        let (number, overflow) = match self.action {
            Action::Get => return StepResult::Read(old),
            Action::Set(number, overflow) => (self.integer.widen_operand(number), overflow),
            Action::Add(number, overflow) => (i128::from(old) + i128::from(number), overflow),
        };
        let Some(new) = self.integer.fit(number, overflow) else {
            return StepResult::Overflowed;
        };
        self.integer.set(bytes, new);
        StepResult::Written {
            value: match self.action {
                Action::Set(..) => old,
                _ => new,
            },
            is_changed: old != new,
        }
    }
}
