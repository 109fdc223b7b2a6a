//! ZADD and ZINCRBY.

use almandine_catalog::events::Class;
use almandine_catalog::{ArgNote, Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_storage::{Rng, Thresholds, Zset};

use super::FAMILY;
use crate::{Call, Command, CommandResult, Run};

/// NX, XX, GT, LT, CH and INCR of ZADD.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AddOptions {
    pub(crate) only_new: bool,
    pub(crate) only_present: bool,
    only_greater: bool,
    only_less: bool,
    pub(crate) counts_changes: bool,
    increments: bool,
}

fn zadd(call: &mut Call<'_>) -> CommandResult {
    let (options, at) = parse_options(call.args)?;
    add(call, options, at)
}

fn zincrby(call: &mut Call<'_>) -> CommandResult {
    // As in Redis, ZINCRBY uses ZADD's parser, so `ZINCRBY key nx member` is a syntax error, not an invalid float.
    let (options, at) = parse_options(call.args)?;
    let options = AddOptions {
        increments: true,
        ..options
    };
    add(call, options, at)
}

fn parse_options(args: Args<'_>) -> Result<(AddOptions, usize), CommandError> {
    let (mut options, mut i) = (AddOptions::default(), 2);
    while i < args.len() {
        let flag = match args.at(i) {
            word if word.eq_ignore_ascii_case(b"nx") => &mut options.only_new,
            word if word.eq_ignore_ascii_case(b"xx") => &mut options.only_present,
            word if word.eq_ignore_ascii_case(b"gt") => &mut options.only_greater,
            word if word.eq_ignore_ascii_case(b"lt") => &mut options.only_less,
            word if word.eq_ignore_ascii_case(b"ch") => &mut options.counts_changes,
            word if word.eq_ignore_ascii_case(b"incr") => &mut options.increments,
            _ => break,
        };
        *flag = true;
        i += 1;
    }
    let words = args.len() - i;
    if words == 0 || words % 2 == 1 {
        return Err(CommandError::SYNTAX);
    }
    if options.only_new && options.only_present {
        return Err(CommandError::new(
            "ERR XX and NX options at the same time are not compatible",
        ));
    }
    let compares = options.only_greater || options.only_less;
    if (options.only_greater && options.only_less) || (compares && options.only_new) {
        return Err(CommandError::new(
            "ERR GT, LT, and/or NX options at the same time are not compatible",
        ));
    }
    if options.increments && words > 2 {
        return Err(CommandError::new(
            "ERR INCR option supports a single increment-element pair",
        ));
    }
    Ok((options, i))
}

/// Adds the `score member` pairs starting at argument `at`. Validates all scores first.
fn add(call: &mut Call<'_>, options: AddOptions, at: usize) -> CommandResult {
    let args = call.args;
    let pairs = (at..args.len()).step_by(2);
    for i in pairs.clone() {
        args.double(i)?;
    }
    put(
        call,
        options,
        pairs.map(|i| Ok((args.double(i)?, args.at(i + 1)))),
    )
}

/// Applies `pairs` to the key at argument 1 and writes the reply. Scores must not be NaN.
pub(crate) fn put<'a>(
    call: &mut Call<'a>,
    options: AddOptions,
    pairs: impl ExactSizeIterator<Item = Result<(f64, &'a [u8]), CommandError>>,
) -> CommandResult {
    let key = call.args.at(1);
    let is_missing = call.keys.get_mut::<Zset>(key)?.is_none();
    if is_missing && options.only_present {
        match options.increments {
            true => call.reply.null(),
            false => call.reply.integer(0),
        }
        return Ok(());
    }
    let zset = call.keys.get_or_create::<Zset>(key)?;
    // Like Redis, choose the encoding by the number of pairs, even if members repeat.
    zset.prepare_insert(pairs.len(), 0, call.thresholds, call.rng);
    let (mut added, mut updated, mut last) = (0, 0, Ok(None));
    let mut has_persisted = false;
    for pair in pairs {
        let (score, member) = pair?;
        last = options.apply(zset, member, score, call.thresholds, call.rng);
        has_persisted |= !options.increments && matches!(last, Ok(Some(_))) && zset.persist(member);
        match last {
            Ok(Some(Applied { is_new: true, .. })) => added += 1,
            Ok(Some(Applied {
                is_changed: true, ..
            })) => updated += 1,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    if has_persisted {
        call.keys.update_field_expiry(key);
    }
    if added + updated > 0 || has_persisted {
        let event = if options.increments { "zincr" } else { "zadd" };
        call.changes.modified(call.db, key, Class::ZSET, event);
    }
    call.keys.remove_if_empty(key);
    match last? {
        _ if !options.increments => call.reply.length(if options.counts_changes {
            added + updated
        } else {
            added
        }),
        Some(applied) => call.reply.double(applied.score),
        None => call.reply.null(),
    }
    Ok(())
}

/// The result of applying one pair.
struct Applied {
    score: f64,
    is_new: bool,
    is_changed: bool,
}

impl AddOptions {
    /// Applies one pair. Returns `None` if a condition rejects it.
    fn apply(
        self,
        zset: &mut Zset,
        member: &[u8],
        score: f64,
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> Result<Option<Applied>, CommandError> {
        let Some(old) = zset.score(member) else {
            if self.only_present {
                return Ok(None);
            }
            zset.set(member, score, limits, rng);
            return Ok(Some(Applied {
                score,
                is_new: true,
                is_changed: false,
            }));
        };
        let new = if self.increments { old + score } else { score };
        if self.only_new {
            return Ok(None);
        }
        if new.is_nan() {
            return Err(CommandError::new(
                "ERR resulting score is not a number (NaN)",
            ));
        }
        if (self.only_greater && new <= old) || (self.only_less && new >= old) {
            return Ok(None);
        }
        if new != old {
            zset.set(member, new, limits, rng);
        }
        Ok(Some(Applied {
            score: new,
            is_new: false,
            is_changed: new != old,
        }))
    }
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "zadd",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "1.2.0",
        summary: "Sets the scores of sorted set members, and adds missing ones.",
        complexity: "O(log(N)) for each member",
        args: "key:key [condition=<NX|XX>] [comparison=<GT|LT>] [change=CH] [increment=INCR] data=(score:double member)...",
        notes: &[
            ArgNote::on("condition").since("3.0.2"),
            ArgNote::on("comparison").since("6.2.0"),
            ArgNote::on("change").since("3.0.2"),
            ArgNote::on("increment").since("3.0.2"),
        ],
        run: Run::Keyspace(zadd),
        ..FAMILY
    },
    Command {
        name: "zincrby",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        since: "1.2.0",
        summary: "Increments the score of a sorted set member.",
        complexity: "O(log(N))",
        args: "key:key increment:integer member",
        run: Run::Keyspace(zincrby),
        ..FAMILY
    },
];
