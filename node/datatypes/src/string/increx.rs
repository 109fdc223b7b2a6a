//! INCREX (Redis 8.8): increments a number within bounds and updates its TTL.

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::number::{self, Infinite, LongDouble};
use almandine_storage::{Db, Ttl};

use super::set::{journal, remove};
use crate::expiry::{self, ExpiryUnit};
use crate::{Call, CommandResult};

/// The options of INCREX.
struct Request {
    addition: Addition,
    /// SATURATE: clamp an out-of-range result instead of leaving the value unchanged.
    saturates: bool,
    ttl: Ttl,
    /// ENX: set the TTL only if the key has none.
    keeps_old_ttl: bool,
    /// Valkey 9.2: `true` if the key must exist (XX); `false` if it must not (NX).
    if_exists: Option<bool>,
}

/// The increment and the bounds of the result.
enum Addition {
    Int {
        by: i64,
        low: i64,
        high: i64,
    },
    Float {
        by: LongDouble,
        low: Real,
        high: Real,
    },
}

/// A long double that may be infinite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Real {
    NegInfinity,
    Finite(LongDouble),
    Infinity,
}

/// Replies with the new value and the increment that was actually applied.
pub(super) fn increx(call: &mut Call<'_>) -> CommandResult {
    let request = Request::parse(call.args, call.now_ms)?;
    match request.addition {
        Addition::Int { by, low, high } => add_int(call, &request, by, low, high),
        Addition::Float { by, low, high } => add_float(call, &request, by, low, high),
    }
}

fn add_int(call: &mut Call<'_>, request: &Request, by: i64, low: i64, high: i64) -> CommandResult {
    let key = call.args.at(1);
    let old = super::integer_at(call.keys, key)?;
    let sum = i128::from(old) + i128::from(by);
    let new = sum.clamp(i128::from(low), i128::from(high));
    let condition_met = request.condition_met(call);
    let (new, applied) = if condition_met && (new == sum || request.saturates) {
        // Lossless, because the value was clamped to `i64` bounds.
        let new = new as i64;
        let applied = new
            .checked_sub(old)
            .ok_or(CommandError::new("ERR applied increment would overflow"))?;
        let mut digits = itoa::Buffer::new();
        request.store(call, digits.format(new).as_bytes(), "incrby", |db| {
            db.set_int(key, new);
        });
        (new, applied)
    } else {
        (old, 0)
    };
    call.reply.array(2);
    call.reply.integer(new);
    call.reply.integer(applied);
    Ok(())
}

fn add_float(
    call: &mut Call<'_>,
    request: &Request,
    by: LongDouble,
    low: Real,
    high: Real,
) -> CommandResult {
    const INFINITE: CommandError = CommandError::new("ERR applied increment would be Infinity");
    let key = call.args.at(1);
    let old = float_at(call.keys, key)?;
    let sum = match old.plus(by) {
        Ok(sum) => Real::Finite(sum),
        Err(Infinite) if by < LongDouble::ZERO => Real::NegInfinity,
        Err(Infinite) => Real::Infinity,
    };
    let is_allowed = matches!(sum, Real::Finite(_)) && (low..=high).contains(&sum);
    let condition_met = request.condition_met(call);
    let (new, applied) = if condition_met && (is_allowed || request.saturates) {
        let Real::Finite(new) = sum.clamp(low, high) else {
            return Err(INFINITE);
        };
        let applied = new.minus(old).map_err(|Infinite| INFINITE)?;
        let text = new.to_string();
        request.store(call, text.as_bytes(), "incrbyfloat", |db| {
            db.set_float(key, text.as_bytes());
        });
        (text, applied)
    } else {
        (old.to_string(), LongDouble::ZERO)
    };
    call.reply.array(2);
    call.reply.double_text(new.as_bytes());
    call.reply.double_text(applied.to_string().as_bytes());
    Ok(())
}

/// Reads a key as a float. A missing key is zero.
fn float_at(db: &mut Db, key: &[u8]) -> Result<LongDouble, CommandError> {
    let Some(value) = db.string(key)? else {
        return Ok(LongDouble::ZERO);
    };
    let mut digits = itoa::Buffer::new();
    let text = value.bytes(&mut digits);
    if LongDouble::is_infinity(text) {
        return Err(CommandError::new("ERR value cannot be Infinity"));
    }
    LongDouble::parse(text).ok_or(CommandError::NOT_FLOAT)
}

impl Request {
    /// Returns whether the NX or XX condition is met.
    fn condition_met(&self, call: &mut Call<'_>) -> bool {
        let exists = call.keys.contains(call.args.at(1));
        self.if_exists.is_none_or(|must_exist| must_exist == exists)
    }

    /// Stores the result with `write`, applies the TTL, sends notifications and propagates `text` as a SET.
    fn store(
        &self,
        call: &mut Call<'_>,
        text: &[u8],
        event: &'static str,
        write: impl FnOnce(&mut Db),
    ) {
        let key = call.args.at(1);
        let db = &mut *call.keys;
        let old = db.expire_at(key).flatten();
        let ttl = match self.ttl {
            Ttl::At(_) if self.keeps_old_ttl && old.is_some() => Ttl::Keep,
            ttl => ttl,
        };
        if matches!(ttl, Ttl::At(at) if at <= call.now_ms) {
            remove(call, key);
            return;
        }
        write(db);
        call.changes.modified(call.db, key, Class::STRING, event);
        match ttl {
            Ttl::At(at) => {
                db.set_expire_at(key, Some(at));
                call.changes.notify(call.db, key, Class::GENERIC, "expire");
            }
            Ttl::Clear if old.is_some() => {
                db.set_expire_at(key, None);
                call.changes.notify(call.db, key, Class::GENERIC, "persist");
            }
            Ttl::Clear | Ttl::Keep => {}
        }
        journal(call, key, text, ttl);
    }

    /// Parses the options; each may appear once. Increments are validated immediately, bounds and expiry times at the
    /// end.
    fn parse(args: Args<'_>, now_ms: i64) -> Result<Self, CommandError> {
        let (mut int, mut float, mut low, mut high, mut time) = (None, None, None, None, None);
        let (mut saturates, mut persists, mut keeps_old_ttl) = (false, false, false);
        let (mut if_exists, mut i) = (None, 2);
        while i < args.len() {
            let is_first = int.is_none() && float.is_none();
            let mut width = 2;
            if (args.is(i, "nx") || args.is(i, "xx")) && if_exists.is_none() {
                (if_exists, width) = (Some(args.is(i, "xx")), 1);
            } else if args.is(i, "saturate") && !saturates {
                (saturates, width) = (true, 1);
            } else if args.is(i, "enx") && !keeps_old_ttl && !persists {
                (keeps_old_ttl, width) = (true, 1);
            } else if args.is(i, "persist") && !persists && !keeps_old_ttl && time.is_none() {
                (persists, width) = (true, 1);
            } else if i + 1 == args.len() {
                return Err(CommandError::SYNTAX);
            } else if args.is(i, "byint") && is_first {
                int = Some(parse_int(args.at(i + 1), "Increment")?);
            } else if args.is(i, "byfloat") && is_first {
                float = Some(parse_float_increment(args.at(i + 1))?);
            } else if args.is(i, "lbound") && low.is_none() {
                low = Some(args.at(i + 1));
            } else if args.is(i, "ubound") && high.is_none() {
                high = Some(args.at(i + 1));
            } else if let Some(unit) = ExpiryUnit::parse(args, i)
                && time.is_none()
                && !persists
            {
                time = Some((unit, i + 1));
            } else {
                return Err(CommandError::SYNTAX);
            }
            i += width;
        }
        let addition = match float {
            Some(by) => Addition::floats(by, low, high)?,
            None => Addition::ints(int.unwrap_or(1), low, high)?,
        };
        if keeps_old_ttl && time.is_none() {
            return Err(CommandError::new("ERR ENX flag requires an expiration"));
        }
        let ttl = match time {
            Some((unit, at)) => Ttl::At(expiry::parse_positive(args, at, unit, now_ms, "increx")?),
            None if persists => Ttl::Clear,
            None => Ttl::Keep,
        };
        Ok(Request {
            addition,
            saturates,
            ttl,
            keeps_old_ttl,
            if_exists,
        })
    }
}

impl Addition {
    fn ints(by: i64, low: Option<&[u8]>, high: Option<&[u8]>) -> Result<Self, CommandError> {
        let low = low.map_or(Ok(i64::MIN), |text| parse_int(text, "LBOUND"))?;
        let high = high.map_or(Ok(i64::MAX), |text| parse_int(text, "UBOUND"))?;
        check_bounds(low, high)?;
        Ok(Addition::Int { by, low, high })
    }

    fn floats(
        by: LongDouble,
        low: Option<&[u8]>,
        high: Option<&[u8]>,
    ) -> Result<Self, CommandError> {
        let low = low.map_or(Ok(Real::Finite(LongDouble::MIN)), |text| {
            Real::parse(text, "LBOUND")
        })?;
        let high = high.map_or(Ok(Real::Finite(LongDouble::MAX)), |text| {
            Real::parse(text, "UBOUND")
        })?;
        check_bounds(low, high)?;
        Ok(Addition::Float { by, low, high })
    }
}

fn check_bounds<T: Ord>(low: T, high: T) -> Result<(), CommandError> {
    if low <= high {
        Ok(())
    } else {
        Err(CommandError::new("ERR LBOUND can't be greater than UBOUND"))
    }
}

/// Parses an integer. `label` names the argument in the error.
fn parse_int(text: &[u8], label: &str) -> Result<i64, CommandError> {
    number::parse_i64(text)
        .ok_or_else(|| CommandError::text(format!("ERR {label} is not an integer or out of range")))
}

fn parse_float_increment(text: &[u8]) -> Result<LongDouble, CommandError> {
    match Real::parse(text, "Increment")? {
        Real::Finite(by) => Ok(by),
        Real::NegInfinity | Real::Infinity => Err(CommandError::new(
            "ERR BYFLOAT increment cannot be Infinity",
        )),
    }
}

impl Real {
    /// Parses a float that may be infinite. `label` names the argument in the error.
    fn parse(text: &[u8], label: &str) -> Result<Self, CommandError> {
        if LongDouble::is_infinity(text) {
            return Ok(match text {
                [b'-', ..] => Real::NegInfinity,
                _ => Real::Infinity,
            });
        }
        LongDouble::parse(text)
            .map(Real::Finite)
            .ok_or_else(|| CommandError::text(format!("ERR {label} is not a valid float")))
    }
}
