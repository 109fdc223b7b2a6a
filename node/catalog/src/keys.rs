//! Allocation-free key extraction for routing, ACL checks and COMMAND GETKEYS.
//!
//! Key specs locate the keys of most commands. Where specs are not enough (SORT with STORE, MIGRATE with KEYS, the
//! access flags of SET), the entry names a [`KeyParser`].

use almandine_protocol::number;

use crate::{Args, BeginSearch, Command, FindKeys, Flags, Handlers, KeyFlags, KeySpec};

/// A key of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Argument index.
    pub at: usize,
    /// How the command accesses the key.
    pub flags: KeyFlags,
}

/// The keys cannot be located in the arguments. The handler will report a more specific error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidKeyArgs;

/// Custom parsing for a command whose options determine its keys or their access flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyParser {
    /// SET, which reads the old value only with some options.
    Set,
    /// DELEX (conditional delete), which reads the value only if a condition is given.
    Delex,
    /// BITFIELD, which writes only with its SET and INCRBY operations.
    Bitfield,
    /// STORE names a target.
    Sort,
    /// Only the first argument; keys read through BY and GET are not known in advance.
    SortReadOnly,
    /// One key, or every argument after KEYS.
    Migrate,
    /// The first half of the arguments after STREAMS.
    Streams,
    /// STORE and STOREDIST name a target.
    Georadius,
    /// Every argument but `*`.
    Zcollect,
}

impl KeyParser {
    fn for_each(self, args: Args<'_>, visit: &mut impl FnMut(Key)) -> Result<(), InvalidKeyArgs> {
        match self {
            KeyParser::Set => visit(key(1, set_flags(args))),
            KeyParser::Delex => visit(key(1, delex_flags(args))),
            KeyParser::Bitfield => visit(key(1, bitfield_flags(args))),
            KeyParser::Sort => sort(args, visit),
            KeyParser::SortReadOnly => visit(key(1, ACCESS)),
            KeyParser::Migrate => migrate(args, visit)?,
            KeyParser::Streams => xread(args, visit)?,
            KeyParser::Georadius => georadius(args, visit),
            KeyParser::Zcollect => (1..args.len())
                .filter(|at| args.at(*at) != b"*")
                .for_each(|at| visit(key(at, KeyFlags::RW | KeyFlags::UPDATE))),
        }
        Ok(())
    }
}

/// Returns whether the command takes keys. Channels do not count.
pub fn has_keys<H: Handlers>(command: &Command<H>) -> bool {
    command.keys.iter().any(is_key)
}

/// Returns the key's flags if the first argument is always the only key and its flags are fixed.
pub fn single_key_flags<H: Handlers>(command: &Command<H>) -> Option<KeyFlags> {
    match command.keys {
        [
            KeySpec {
                begin: BeginSearch::Index(1),
                find: FindKeys::Range { last: 0, .. },
                flags,
            },
        ] if !flags.intersects(NEEDS_PARSER.union(KeyFlags::NOT_KEY)) => Some(*flags),
        _ => None,
    }
}

/// Calls `visit` for each key. The arity must be valid. On `Err`, no key has been visited.
#[inline]
pub fn for_each<H: Handlers>(
    command: &Command<H>,
    args: Args<'_>,
    mut visit: impl FnMut(Key),
) -> Result<(), InvalidKeyArgs> {
    if let [spec] = command.keys
        && !spec.flags.intersects(NEEDS_PARSER)
    {
        if !is_key(spec) {
            return Ok(());
        }
        let Some(key_range) = key_range(spec, args) else {
            return for_each_lenient(command, args, &mut visit);
        };
        key_range.for_each(&mut visit);
        return Ok(());
    }
    for_each_slow(command, args, &mut visit)
}

/// Specs with these flags need a [`KeyParser`].
const NEEDS_PARSER: KeyFlags = KeyFlags::INCOMPLETE.union(KeyFlags::VARIABLE_FLAGS);

const ACCESS: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);
const OVERWRITE: KeyFlags = KeyFlags::OW.union(KeyFlags::UPDATE);
const CHANGE: KeyFlags = KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE);
const TAKE: KeyFlags = KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE);

fn is_key(spec: &KeySpec) -> bool {
    !spec.flags.contains(KeyFlags::NOT_KEY)
}

fn for_each_slow<H: Handlers>(
    command: &Command<H>,
    args: Args<'_>,
    visit: &mut impl FnMut(Key),
) -> Result<(), InvalidKeyArgs> {
    if let Some(parser) = command.key_parser {
        return parser.for_each(args, visit);
    }
    // Validate all specs before visiting any key.
    let all_valid = command.keys.iter().filter(|spec| is_key(spec)).all(|spec| {
        let is_valid = key_range(spec, args).is_some() || is_empty_trailing_range(spec, args);
        is_valid && !spec.flags.intersects(NEEDS_PARSER)
    });
    if !all_valid {
        return for_each_lenient(command, args, visit);
    }
    for spec in command.keys.iter().filter(|spec| is_key(spec)) {
        if let Some(key_range) = key_range(spec, args) {
            key_range.for_each(visit);
        }
    }
    Ok(())
}

/// Returns whether the spec is a trailing range that is empty, as in PFMERGE without sources. The other specs still
/// apply.
fn is_empty_trailing_range(spec: &KeySpec, args: Args<'_>) -> bool {
    match (spec.begin, spec.find) {
        (BeginSearch::Index(first), FindKeys::Range { last: -1, .. }) => {
            usize::try_from(first).is_ok_and(|first| first == args.len())
        }
        _ => false,
    }
}

/// Fallback for an invalid key count. Redis reparses it with `atoi`, ignoring leading whitespace and trailing garbage.
/// It then reports the destination key last and all keys without flags.
fn for_each_lenient<H: Handlers>(
    command: &Command<H>,
    args: Args<'_>,
    visit: &mut impl FnMut(Key),
) -> Result<(), InvalidKeyArgs> {
    let counted = command.keys.iter().find_map(|spec| match spec.find {
        FindKeys::KeyNum { at, first, step: 1 } => Some((spec, at, first)),
        _ => None,
    });
    let found = counted.and_then(|(spec, at, first)| {
        let BeginSearch::Index(begin) = spec.begin else {
            return None;
        };
        let begin = index(begin, args)?;
        let count = parse_count_lenient(args.get(begin.checked_add_signed(at as isize)?)?)?;
        let first = begin.checked_add_signed(first as isize)?;
        let end = first.checked_add(count)?;
        (count > 0 && end <= args.len()).then_some(first..end)
    });
    let Some(counted) = found else {
        return check_keys_optional(command);
    };
    counted.for_each(|at| visit(key(at, KeyFlags::empty())));
    let specs = command.keys.iter().filter(|spec| is_key(spec));
    for spec in specs.filter(|spec| matches!(spec.find, FindKeys::Range { .. })) {
        if let Some(key_range) = key_range(spec, args) {
            let unflagged = KeyRange {
                flags: KeyFlags::empty(),
                ..key_range
            };
            unflagged.for_each(visit);
        }
    }
    Ok(())
}

fn parse_count_lenient(text: &[u8]) -> Option<usize> {
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let end = text.iter().position(|byte| !byte.is_ascii_digit());
    let digits = std::str::from_utf8(&text[..end.unwrap_or(text.len())]).ok()?;
    digits.parse().ok()
}

/// Succeeds only if keys are optional, as they are for scripts.
fn check_keys_optional<H: Handlers>(command: &Command<H>) -> Result<(), InvalidKeyArgs> {
    if command.flags.contains(Flags::NO_MANDATORY_KEYS) {
        Ok(())
    } else {
        Err(InvalidKeyArgs)
    }
}

fn key(at: usize, flags: KeyFlags) -> Key {
    Key { at, flags }
}

/// Keys at `first`, `first + step`, ... up to `last`. All indexes are in bounds.
struct KeyRange {
    first: usize,
    last: usize,
    step: usize,
    flags: KeyFlags,
}

impl KeyRange {
    #[inline]
    fn for_each(&self, visit: &mut impl FnMut(Key)) {
        let mut at = self.first;
        while at <= self.last {
            visit(key(at, self.flags));
            at += self.step;
        }
    }
}

/// Applies a spec to a request. Returns `None` if the request does not match it.
#[inline]
fn key_range(spec: &KeySpec, args: Args<'_>) -> Option<KeyRange> {
    let begin = match spec.begin {
        BeginSearch::Index(position) => index(position, args)?,
        BeginSearch::Keyword(word, from) => keyword(word, from, args)?,
        BeginSearch::Unknown => return None,
    };
    let (first, last, step) = match spec.find {
        FindKeys::Range { last, step, limit } => {
            let last = match usize::try_from(last) {
                Ok(last) => begin.checked_add(last)?,
                Err(_) if limit > 1 => {
                    let part = args.len().checked_sub(begin)? / usize::try_from(limit).ok()?;
                    (begin + part).checked_add_signed(last as isize)?
                }
                Err(_) => args.len().checked_add_signed(last as isize)?,
            };
            (begin, last, step)
        }
        FindKeys::KeyNum { at, first, step } => {
            let count = args.get(begin.checked_add_signed(at as isize)?)?;
            let count = usize::try_from(number::parse_i64(count)?).ok()?;
            let first = begin.checked_add_signed(first as isize)?;
            let steps = count.checked_sub(1)?;
            let last_offset = steps.checked_mul(usize::try_from(step).ok()?)?;
            (first, first.checked_add(last_offset)?, step)
        }
        FindKeys::Unknown => return None,
    };
    let step = usize::try_from(step).ok().filter(|step| *step > 0)?;
    (first <= last && last < args.len()).then_some(KeyRange {
        first,
        last,
        step,
        flags: spec.flags,
    })
}

fn index(position: i32, args: Args<'_>) -> Option<usize> {
    match usize::try_from(position) {
        Ok(position) => Some(position),
        Err(_) => args.len().checked_add_signed(position as isize),
    }
}

/// Returns the index after the keyword, searching forwards from `from`, or backwards if it is negative.
fn keyword(word: &str, from: i32, args: Args<'_>) -> Option<usize> {
    let at = match usize::try_from(from) {
        Ok(from) => (from..args.len()).find(|i| args.is(*i, word)),
        Err(_) => {
            let start = args.len().checked_add_signed(from as isize)?;
            (1..=start).rev().find(|i| args.is(*i, word))
        }
    };
    at.map(|at| at + 1)
}

/// SET returns the old value only with GET, and reads it only with GET or a comparison option.
fn set_flags(args: Args<'_>) -> KeyFlags {
    match (3..args.len()).any(|i| args.is(i, "get")) {
        true => CHANGE,
        false if has_comparison(args, 3) => KeyFlags::RW.union(KeyFlags::UPDATE),
        false => OVERWRITE,
    }
}

fn delex_flags(args: Args<'_>) -> KeyFlags {
    match has_comparison(args, 2) {
        true => KeyFlags::RW.union(KeyFlags::DELETE),
        false => KeyFlags::RM.union(KeyFlags::DELETE),
    }
}

/// Returns whether any argument from `start` onwards is a comparison option.
fn has_comparison(args: Args<'_>, start: usize) -> bool {
    let words = ["ifeq", "ifne", "ifdeq", "ifdne"];
    (start..args.len()).any(|i| words.iter().any(|word| args.is(i, word)))
}

/// BITFIELD is read-only if all its operations are GET.
fn bitfield_flags(args: Args<'_>) -> KeyFlags {
    let mut i = 2;
    while i < args.len() {
        let left = args.len() - i - 1;
        if args.is(i, "get") && left >= 2 {
            i += 3;
        } else if args.is(i, "overflow") && left >= 1 {
            i += 2;
        } else {
            return CHANGE;
        }
    }
    ACCESS
}

/// Visits the source key and the last STORE target. Keys read through BY and GET are not known in advance.
fn sort(args: Args<'_>, visit: &mut impl FnMut(Key)) {
    visit(key(1, ACCESS));
    let mut store = None;
    let mut i = 2;
    while i < args.len() {
        i += match () {
            () if args.is(i, "limit") => 2,
            () if args.is(i, "get") || args.is(i, "by") => 1,
            () if args.is(i, "store") && i + 1 < args.len() => {
                store = Some(i + 1);
                1
            }
            () => 0,
        };
        i += 1;
    }
    if let Some(at) = store {
        visit(key(at, OVERWRITE));
    }
}

/// `MIGRATE host port key ...`, or `MIGRATE host port "" ... KEYS key...`.
fn migrate(args: Args<'_>, visit: &mut impl FnMut(Key)) -> Result<(), InvalidKeyArgs> {
    let mut i = 6;
    while i < args.len() {
        // These options migrate entire slots, so the request names no keys.
        if args.is(i, "slots") || args.is(i, "slotsrange") {
            return Ok(());
        }
        if args.is(i, "keys") {
            if !args.at(3).is_empty() || i + 1 >= args.len() {
                return Err(InvalidKeyArgs);
            }
            (i + 1..args.len()).for_each(|at| visit(key(at, TAKE)));
            return Ok(());
        }
        i += match () {
            () if args.is(i, "auth") => 2,
            () if args.is(i, "auth2") => 3,
            () => 1,
        };
    }
    visit(key(3, TAKE));
    Ok(())
}

/// Visits the first half of the arguments after STREAMS. Options are parsed because a group or consumer may be named
/// STREAMS.
fn xread(args: Args<'_>, visit: &mut impl FnMut(Key)) -> Result<(), InvalidKeyArgs> {
    let with_value = ["block", "claim", "count", "maxcount", "maxsize"];
    let mut i = 1;
    while i < args.len() && !args.is(i, "streams") {
        i += match () {
            () if args.is(i, "noack") => 1,
            () if args.is(i, "group") => 3,
            () if with_value.iter().any(|word| args.is(i, word)) => 2,
            () => return Err(InvalidKeyArgs),
        };
    }
    let first = i + 1;
    let count = args.len().saturating_sub(first);
    if count == 0 || count % 2 == 1 {
        return Err(InvalidKeyArgs);
    }
    (first..first + count / 2).for_each(|at| visit(key(at, ACCESS)));
    Ok(())
}

/// Visits the source key and the last STORE or STOREDIST target.
fn georadius(args: Args<'_>, visit: &mut impl FnMut(Key)) {
    visit(key(1, ACCESS));
    let (mut target, mut i) = (None, 5);
    while i + 1 < args.len() {
        if args.is(i, "store") || args.is(i, "storedist") {
            target = Some(i + 1);
            i += 1;
        }
        i += 1;
    }
    if let Some(target) = target {
        visit(key(target, OVERWRITE));
    }
}
