//! Option parsing for the commands on field and member TTLs.

use std::ops::Range;

use almandine_catalog::{Args, CommandError};

use super::ElementKind;
use crate::Call;
use crate::expiry::ExpiryUnit;

/// The latest expiry time that a client may set, in Unix milliseconds.
pub(super) const EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

const TOO_FEW: CommandError = CommandError::new("ERR wrong number of arguments");

const TIME_MISSING: CommandError = CommandError::new("ERR missing expire time");
const TIME_NEGATIVE: CommandError = CommandError::new("ERR invalid expire time, must be >= 0");
const GET_TTL_CONFLICT: CommandError =
    CommandError::new("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified");
const SET_TTL_CONFLICT: CommandError =
    CommandError::new("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");
const CONDITION_CONFLICT: CommandError =
    CommandError::new("ERR Multiple condition flags specified");

/// Parses argument `i` as an expiry and returns it in Unix milliseconds. It may be in the past.
pub(crate) fn parse_expiry(
    call: &Call<'_>,
    i: usize,
    unit: ExpiryUnit,
) -> Result<i64, CommandError> {
    let value = call.args.integer(i)?;
    if value < 0 {
        return Err(TIME_NEGATIVE);
    }
    // `now_ms` is 0 when applying the AOF or the replication stream. Skip the limit then, because the write may come
    // from Valkey, which allows later times.
    let last = match call.now_ms {
        0 => i64::MAX,
        _ => EXPIRY_MAX_MS,
    };
    let at = unit.unix_ms(value, call.now_ms).filter(|at| *at <= last);
    at.ok_or_else(|| CommandError::invalid_expire(call.command.name))
}

/// The condition under which HEXPIRE or SEXPIRE changes a TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    /// NX: the element has no TTL.
    NoTtl,
    /// XX: the element has a TTL.
    HasTtl,
    /// GT: the new expiry is later.
    Later,
    /// LT: the new expiry is earlier.
    Earlier,
}

impl Condition {
    fn parse(args: Args<'_>, i: usize) -> Option<Self> {
        let conditions = [
            ("nx", Condition::NoTtl),
            ("xx", Condition::HasTtl),
            ("gt", Condition::Later),
            ("lt", Condition::Earlier),
        ];
        let found = conditions.into_iter().find(|(word, _)| args.is(i, word));
        found.map(|(_, condition)| condition)
    }

    /// Returns whether the expiry may change from `old` to `new`. A missing TTL counts as infinite.
    pub(crate) fn allows(self, old: Option<i64>, new: i64) -> bool {
        match self {
            Condition::NoTtl => old.is_none(),
            Condition::HasTtl => old.is_some(),
            Condition::Later => old.is_some_and(|old| new > old),
            Condition::Earlier => old.is_none_or(|old| new < old),
        }
    }
}

impl ElementKind {
    /// Validates `key FIELDS n field ...`, which must end the request, and returns the index of the first element.
    pub(crate) fn parse_list(self, args: Args<'_>) -> Result<usize, CommandError> {
        let (word, noun) = (self.keyword(), self.noun());
        if !args.is(2, word) {
            return Err(CommandError::text(format!(
                "ERR Mandatory argument {word} is missing or not at the right position"
            )));
        }
        let count = args.integer(3).ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| {
            CommandError::text(format!("ERR Number of {noun}s must be a positive integer"))
        })?;
        match usize::try_from(count) == Ok(args.len() - 4) {
            true => Ok(4),
            false => Err(CommandError::text(format!(
                "ERR The `num{noun}s` parameter must match the number of arguments"
            ))),
        }
    }

    /// Parses the condition and element list that follow the time in HEXPIRE or SEXPIRE, in either order.
    pub(super) fn parse_expire_options(
        self,
        args: Args<'_>,
    ) -> Result<(Option<Condition>, Range<usize>), CommandError> {
        let (word, noun) = (self.keyword(), self.noun());
        let (mut condition, mut clashes, mut arg_range, mut i) = (None, false, None, 3);
        while i < args.len() {
            if let Some(another) = Condition::parse(args, i) {
                clashes |= condition.is_some_and(|condition| condition != another);
                condition = Some(another);
                i += 1;
            } else if args.is(i, word) {
                if arg_range.is_none() && i + 2 >= args.len() {
                    return Err(CommandError::text(format!(
                        "ERR {word} requires at least num{noun}s and one {noun} argument"
                    )));
                }
                i = self.parse_block(args, i, 1, &mut arg_range, || {
                    let (first, rest) = noun.split_at(1);
                    let first = first.to_uppercase();
                    format!("ERR Parameter `num{first}{rest}s` should be greater than 0")
                })?;
            } else {
                return Err(unknown(args, i));
            }
        }
        let arg_range = arg_range.ok_or_else(|| self.missing())?;
        match clashes {
            true => Err(CONDITION_CONFLICT),
            false => Ok((condition, arg_range)),
        }
    }

    fn missing(self) -> CommandError {
        CommandError::text(format!("ERR missing {} argument", self.keyword()))
    }

    /// Parses `FIELDS n` and stores the range of the next `n * width` arguments in `arg_range`. Returns the index after
    /// them.
    fn parse_block(
        self,
        args: Args<'_>,
        i: usize,
        width: usize,
        arg_range: &mut Option<Range<usize>>,
        bad_count: impl Fn() -> String,
    ) -> Result<usize, CommandError> {
        if arg_range.is_some() {
            let word = self.keyword();
            let repeated = format!("ERR {word} keyword specified multiple times");
            return Err(CommandError::text(repeated));
        }
        let count = args.integer(i + 1).ok().and_then(|n| i32::try_from(n).ok());
        let count = count.and_then(|n| usize::try_from(n).ok());
        let count = count.filter(|count| *count > 0);
        let count = count.ok_or_else(|| CommandError::text(bad_count()))?;
        let (start, end) = (i + 2, i + 2 + count * width);
        if end > args.len() {
            return Err(TOO_FEW);
        }
        *arg_range = Some(start..end);
        Ok(end)
    }
}

/// How HGETEX, HSETEX or SADDEX changes an element's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TtlUpdate {
    /// KEEPTTL
    Keep,
    /// PERSIST
    Persist,
    /// Unix time in milliseconds.
    ExpireAt(i64),
}

/// The options of HGETEX, HSETEX and SADDEX, which may appear in any order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// `None` if no TTL option was given.
    pub(crate) ttl: Option<TtlUpdate>,
    /// `true` if all elements must exist (FXX, MXX); `false` if none may (FNX, MNX).
    pub(crate) if_elements: Option<bool>,
    /// `true` if the key must exist (XX); `false` if it must not (NX).
    pub(crate) if_key: Option<bool>,
    /// The arguments that hold the elements; for HSETEX, field-value pairs.
    pub(crate) arg_range: Range<usize>,
}

impl Options {
    /// Parses `[EX time | .. | PERSIST] FIELDS n field ..`.
    pub(crate) fn parse_get(call: &Call<'_>) -> Result<Self, CommandError> {
        Options::parse(call, ElementKind::Fields, false)
    }

    /// Parses `[FNX | FXX] [EX time | .. | KEEPTTL] FIELDS n field value ..`, plus Valkey's NX and XX. For sets there
    /// are no values and the conditions are MNX and MXX.
    pub(crate) fn parse_set(call: &Call<'_>, kind: ElementKind) -> Result<Self, CommandError> {
        Options::parse(call, kind, true)
    }

    fn parse(
        call: &Call<'_>,
        kind: ElementKind,
        is_set_command: bool,
    ) -> Result<Self, CommandError> {
        let (args, mut options, mut arg_range, mut i) = (call.args, Options::default(), None, 2);
        let width = if is_set_command && kind == ElementKind::Fields {
            2
        } else {
            1
        };
        while i < args.len() {
            if args.is(i, kind.keyword()) {
                if i + 1 == args.len() && arg_range.is_none() {
                    return Err(call.command.wrong_arity());
                }
                i = kind.parse_block(args, i, width, &mut arg_range, || {
                    format!("ERR invalid number of {}s", kind.noun())
                })?;
                continue;
            }
            let unit = ExpiryUnit::parse(args, i);
            if unit.is_some() || args.is(i, if is_set_command { "keepttl" } else { "persist" }) {
                if options.ttl.is_some() {
                    return Err(if is_set_command {
                        SET_TTL_CONFLICT
                    } else {
                        GET_TTL_CONFLICT
                    });
                }
                options.ttl = Some(match unit {
                    Some(_) if i + 1 == args.len() => return Err(TIME_MISSING),
                    Some(unit) => TtlUpdate::ExpireAt(parse_expiry(call, i + 1, unit)?),
                    None if is_set_command => TtlUpdate::Keep,
                    None => TtlUpdate::Persist,
                });
                i += 1 + usize::from(unit.is_some());
                continue;
            }
            if !is_set_command || !options.parse_condition(args, i, kind)? {
                return Err(unknown(args, i));
            }
            i += 1;
        }
        options.arg_range = arg_range.ok_or_else(|| kind.missing())?;
        Ok(options)
    }

    /// Parses argument `i` if it is a condition, and returns whether it was.
    fn parse_condition(
        &mut self,
        args: Args<'_>,
        i: usize,
        kind: ElementKind,
    ) -> Result<bool, CommandError> {
        let (all, none) = match kind {
            ElementKind::Fields => ("FXX", "FNX"),
            ElementKind::Members | ElementKind::SortedMembers => ("MXX", "MNX"),
        };
        if args.is(i, all) || args.is(i, none) {
            return match self.if_elements.replace(args.is(i, all)) {
                None => Ok(true),
                Some(_) => Err(CommandError::text(format!(
                    "ERR Only one of {all} or {none} arguments can be specified"
                ))),
            };
        }
        if args.is(i, "xx") || args.is(i, "nx") {
            let must_exist = args.is(i, "xx");
            let before = self.if_key.replace(must_exist);
            return match before.is_some_and(|before| before != must_exist) {
                true => Err(CommandError::SYNTAX),
                false => Ok(true),
            };
        }
        Ok(false)
    }

    /// Returns whether the existence conditions on the key and its elements are met.
    pub(crate) fn allow<'a>(
        &self,
        has_key: bool,
        has_element: impl Fn(&'a [u8]) -> bool,
        mut elements: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        self.if_key.is_none_or(|must_exist| must_exist == has_key)
            && self
                .if_elements
                .is_none_or(|must_exist| elements.all(|element| has_element(element) == must_exist))
    }
}

fn unknown(args: Args<'_>, i: usize) -> CommandError {
    CommandError::quoting("ERR unknown argument: ", args.at(i), "")
}
