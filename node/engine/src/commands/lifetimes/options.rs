//! Option parsing for the commands on field and member TTLs.

use std::ops::Range;

use almandine_catalog::{Args, Fault};

use super::Parts;
use crate::commands::Call;
use crate::commands::expiry::Form;

/// The latest expiry time that a client may set, in Unix milliseconds.
const LAST_MS: i64 = (1 << 46) - 1;

const TOO_FEW: Fault = Fault::new("ERR wrong number of arguments");

const TIME_MISSING: Fault = Fault::new("ERR missing expire time");
const TIME_NEGATIVE: Fault = Fault::new("ERR invalid expire time, must be >= 0");
const TIMES_TO_GET: Fault =
    Fault::new("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified");
const TIMES_TO_SET: Fault =
    Fault::new("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");
const CONDITIONS_TO_EXPIRE: Fault = Fault::new("ERR Multiple condition flags specified");

/// Parses argument `i` as an expiry and returns it in Unix milliseconds. It may be in the past.
pub(in crate::commands) fn time(call: &Call<'_>, i: usize, form: Form) -> Result<i64, Fault> {
    let value = call.args.integer(i)?;
    if value < 0 {
        return Err(TIME_NEGATIVE);
    }
    // `now_ms` is 0 when replaying writes. Skip the limit then, because Valkey allows later times.
    let last = match call.now_ms {
        0 => i64::MAX,
        _ => LAST_MS,
    };
    let at = form.unix_ms(value, call.now_ms).filter(|at| *at <= last);
    at.ok_or_else(|| Fault::invalid_expire(call.command.name))
}

/// The condition under which HEXPIRE or SEXPIRE changes a TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Condition {
    /// NX: the element has no TTL.
    None,
    /// XX: the element has a TTL.
    Some,
    /// GT: the new expiry is later.
    Later,
    /// LT: the new expiry is earlier.
    Earlier,
}

impl Condition {
    fn parse(args: Args<'_>, i: usize) -> Option<Self> {
        let conditions = [
            ("nx", Condition::None),
            ("xx", Condition::Some),
            ("gt", Condition::Later),
            ("lt", Condition::Earlier),
        ];
        let found = conditions.into_iter().find(|(word, _)| args.is(i, word));
        found.map(|(_, condition)| condition)
    }

    /// Returns whether the expiry may change from `old` to `new`. A missing TTL counts as infinite.
    pub(in crate::commands) fn allows(self, old: Option<i64>, new: i64) -> bool {
        match self {
            Condition::None => old.is_none(),
            Condition::Some => old.is_some(),
            Condition::Later => old.is_some_and(|old| new > old),
            Condition::Earlier => old.is_none_or(|old| new < old),
        }
    }
}

impl Parts {
    /// Validates `key FIELDS n field ...`, which must end the request, and returns the index of the first element.
    pub(in crate::commands) fn listed(self, args: Args<'_>) -> Result<usize, Fault> {
        let (word, one) = (self.word(), self.one());
        if !args.is(2, word) {
            return Err(Fault::text(format!(
                "ERR Mandatory argument {word} is missing or not at the right position"
            )));
        }
        let count = args.integer(3).ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| {
            Fault::text(format!("ERR Number of {one}s must be a positive integer"))
        })?;
        match usize::try_from(count) == Ok(args.len() - 4) {
            true => Ok(4),
            false => Err(Fault::text(format!(
                "ERR The `num{one}s` parameter must match the number of arguments"
            ))),
        }
    }

    /// Parses the condition and element list that follow the time in HEXPIRE or SEXPIRE, in either order.
    pub(super) fn to_expire(
        self,
        args: Args<'_>,
    ) -> Result<(Option<Condition>, Range<usize>), Fault> {
        let (word, one) = (self.word(), self.one());
        let (mut condition, mut clashes, mut places, mut i) = (None, false, None, 3);
        while i < args.len() {
            if let Some(another) = Condition::parse(args, i) {
                clashes |= condition.is_some_and(|condition| condition != another);
                condition = Some(another);
                i += 1;
            } else if args.is(i, word) {
                if places.is_none() && i + 2 >= args.len() {
                    return Err(Fault::text(format!(
                        "ERR {word} requires at least num{one}s and one {one} argument"
                    )));
                }
                i = self.block(args, i, 1, &mut places, || {
                    let (first, rest) = one.split_at(1);
                    let first = first.to_uppercase();
                    format!("ERR Parameter `num{first}{rest}s` should be greater than 0")
                })?;
            } else {
                return Err(unknown(args, i));
            }
        }
        let places = places.ok_or_else(|| self.missing())?;
        match clashes {
            true => Err(CONDITIONS_TO_EXPIRE),
            false => Ok((condition, places)),
        }
    }

    fn missing(self) -> Fault {
        Fault::text(format!("ERR missing {} argument", self.word()))
    }

    /// Parses `FIELDS n` and stores the range of the next `n * width` arguments in `arg_range`. Returns the index after
    /// them.
    fn block(
        self,
        args: Args<'_>,
        i: usize,
        width: usize,
        places: &mut Option<Range<usize>>,
        bad_count: impl Fn() -> String,
    ) -> Result<usize, Fault> {
        if places.is_some() {
            let word = self.word();
            let repeated = format!("ERR {word} keyword specified multiple times");
            return Err(Fault::text(repeated));
        }
        let count = args.integer(i + 1).ok().and_then(|n| i32::try_from(n).ok());
        let count = count.and_then(|n| usize::try_from(n).ok());
        let count = count.filter(|count| *count > 0);
        let count = count.ok_or_else(|| Fault::text(bad_count()))?;
        let (begin, end) = (i + 2, i + 2 + count * width);
        if end > args.len() {
            return Err(TOO_FEW);
        }
        *places = Some(begin..end);
        Ok(end)
    }
}

/// How HGETEX, HSETEX or SADDEX changes an element's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Life {
    /// KEEPTTL
    Keep,
    /// PERSIST
    Persist,
    /// Unix time in milliseconds.
    Until(i64),
}

/// The options of HGETEX, HSETEX and SADDEX, which may appear in any order.
#[derive(Debug, Clone, Default)]
pub(in crate::commands) struct Options {
    /// `None` if no TTL option was given.
    pub(in crate::commands) life: Option<Life>,
    /// `true` if all elements must exist (FXX, MXX); `false` if none may (FNX, MNX).
    pub(in crate::commands) if_parts: Option<bool>,
    /// `true` if the key must exist (XX); `false` if it must not (NX).
    pub(in crate::commands) if_key: Option<bool>,
    /// The arguments that hold the elements; for HSETEX, field-value pairs.
    pub(in crate::commands) places: Range<usize>,
}

impl Options {
    /// Parses `[EX time | .. | PERSIST] FIELDS n field ..`.
    pub(in crate::commands) fn to_get(call: &Call<'_>) -> Result<Self, Fault> {
        Options::parse(call, Parts::Fields, false)
    }

    /// Parses `[FNX | FXX] [EX time | .. | KEEPTTL] FIELDS n field value ..`, plus Valkey's NX and XX. For sets there
    /// are no values and the conditions are MNX and MXX.
    pub(in crate::commands) fn to_set(call: &Call<'_>, parts: Parts) -> Result<Self, Fault> {
        Options::parse(call, parts, true)
    }

    fn parse(call: &Call<'_>, parts: Parts, sets: bool) -> Result<Self, Fault> {
        let (args, mut options, mut places, mut i) = (call.args, Options::default(), None, 2);
        let width = if sets && parts == Parts::Fields { 2 } else { 1 };
        while i < args.len() {
            if args.is(i, parts.word()) {
                if i + 1 == args.len() && places.is_none() {
                    return Err(call.command.wrong_arity());
                }
                i = parts.block(args, i, width, &mut places, || {
                    format!("ERR invalid number of {}s", parts.one())
                })?;
                continue;
            }
            let form = Form::parse(args, i);
            if form.is_some() || args.is(i, if sets { "keepttl" } else { "persist" }) {
                if options.life.is_some() {
                    return Err(if sets { TIMES_TO_SET } else { TIMES_TO_GET });
                }
                options.life = Some(match form {
                    Some(_) if i + 1 == args.len() => return Err(TIME_MISSING),
                    Some(form) => Life::Until(time(call, i + 1, form)?),
                    None if sets => Life::Keep,
                    None => Life::Persist,
                });
                i += 1 + usize::from(form.is_some());
                continue;
            }
            if !sets || !options.parse_condition(args, i, parts)? {
                return Err(unknown(args, i));
            }
            i += 1;
        }
        options.places = places.ok_or_else(|| parts.missing())?;
        Ok(options)
    }

    /// Parses argument `i` if it is a condition, and returns whether it was.
    fn parse_condition(&mut self, args: Args<'_>, i: usize, parts: Parts) -> Result<bool, Fault> {
        let (all, none) = match parts {
            Parts::Fields => ("FXX", "FNX"),
            Parts::Members => ("MXX", "MNX"),
        };
        if args.is(i, all) || args.is(i, none) {
            return match self.if_parts.replace(args.is(i, all)) {
                None => Ok(true),
                Some(_) => Err(Fault::text(format!(
                    "ERR Only one of {all} or {none} arguments can be specified"
                ))),
            };
        }
        if args.is(i, "xx") || args.is(i, "nx") {
            let is_there = args.is(i, "xx");
            let before = self.if_key.replace(is_there);
            return match before.is_some_and(|before| before != is_there) {
                true => Err(Fault::SYNTAX),
                false => Ok(true),
            };
        }
        Ok(false)
    }

    /// Returns whether the existence conditions on the key and its elements are met.
    pub(in crate::commands) fn allow<'a>(
        &self,
        has_key: bool,
        has_part: impl Fn(&'a [u8]) -> bool,
        mut parts: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        self.if_key.is_none_or(|wanted| wanted == has_key)
            && self
                .if_parts
                .is_none_or(|wanted| parts.all(|part| has_part(part) == wanted))
    }
}

fn unknown(args: Args<'_>, i: usize) -> Fault {
    Fault::quoting("ERR unknown argument: ", args.at(i), "")
}
