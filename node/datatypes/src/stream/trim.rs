//! XTRIM, and the options that XADD shares with it.

use std::borrow::Cow;

use almandine_catalog::{ArgNote, Args, CommandError, Flags, KeyFlags, KeySpec, events::Class};
use almandine_storage::types::stream::{Bound, Id, References, Trim, Trimmed};
use almandine_storage::{Stream, ValueRef};

use super::FAMILY;
use super::ids::{self, NewId};
use crate::{Call, Command, CommandResult, Run};

/// Upper bound on the default LIMIT of an approximate trim.
const LIMIT_MAX: u64 = 1_000_000;
/// Default LIMIT if `stream-node-max-entries` is 0.
const LIMIT_FOR_UNCAPPED_NODES: u64 = 10_000;
/// Default LIMIT of an approximate trim, in stream nodes.
const LIMIT_NODES: u64 = 100;

const TWO_STRATEGIES: CommandError = CommandError::new(
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
);

/// The options of XADD and XTRIM.
#[derive(Debug, Default)]
pub(super) struct Options<'a> {
    /// Argument index of the ID in XADD.
    pub(super) id_at: usize,
    pub(super) id: Option<NewId>,
    pub(super) may_create: bool,
    pub(super) idmp: Option<Idempotency<'a>>,
    pub(super) references: References,
    pub(super) bound: Option<Bound>,
    /// Whether `~` was given.
    is_approximate: bool,
    /// Argument index of MAXLEN or MINID.
    strategy_at: usize,
    /// Argument index of the trim threshold.
    bound_at: usize,
    /// The LIMIT value and its argument index.
    limit: Option<(u64, usize)>,
}

/// The IDMP or IDMPAUTO option, which deduplicates a producer's entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idempotency<'a> {
    pub(super) producer: &'a [u8],
    /// The idempotent ID, or `None` to derive it from the entry's contents.
    pub(super) iid: Option<&'a [u8]>,
}

/// The command being parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Xadd,
    Xtrim,
}

impl<'a> Options<'a> {
    /// Parses the options starting at argument 2.
    pub(super) fn parse(
        args: Args<'a>,
        syntax: Syntax,
        is_replayed: bool,
    ) -> Result<Self, CommandError> {
        let mut options = Options {
            may_create: true,
            id_at: args.len(),
            ..Options::default()
        };
        let (mut i, mut has_references) = (2, false);
        while i < args.len() {
            let more = args.len() - 1 - i;
            let references = references_at(args, i).filter(|_| !has_references);
            if syntax == Syntax::Xadd && args.at(i) == b"*" {
                options.id = Some(NewId::Auto);
            } else if (args.is(i, "maxlen") || args.is(i, "minid")) && more > 0 {
                i = options.parse_bound(args, i)?;
            } else if args.is(i, "limit") && more > 0 {
                let limit = u64::try_from(args.integer(i + 1)?)
                    .map_err(|_| CommandError::new("ERR The LIMIT argument must be >= 0."))?;
                options.limit = Some((limit, i + 1));
                i += 1;
            } else if syntax == Syntax::Xadd && args.is(i, "nomkstream") {
                options.may_create = false;
            } else if let Some(references) = references {
                (options.references, has_references) = (references, true);
            } else if syntax == Syntax::Xtrim {
                return Err(CommandError::SYNTAX);
            } else if args.is(i, "idmpauto") && more > 0 {
                options.set_idmp(args.at(i + 1), None)?;
                i += 1;
            } else if args.is(i, "idmp") && more > 1 {
                options.set_idmp(args.at(i + 1), Some(args.at(i + 2)))?;
                i += 2;
            } else {
                options.id = Some(ids::parse_new(args.at(i))?);
            }
            if options.id.is_some() {
                options.id_at = i;
                break;
            }
            i += 1;
        }
        options.check(syntax, is_replayed)?;
        Ok(options)
    }

    /// Parses `MAXLEN [=|~] count` or `MINID [=|~] id` and returns the index of its last argument.
    fn parse_bound(&mut self, args: Args<'_>, at: usize) -> Result<usize, CommandError> {
        if self.bound.is_some() {
            return Err(TWO_STRATEGIES);
        }
        let has_operator = at + 2 < args.len() && matches!(args.at(at + 1), b"~" | b"=");
        self.is_approximate = has_operator && args.at(at + 1) == b"~";
        self.strategy_at = at;
        self.bound_at = at + 1 + usize::from(has_operator);
        self.bound = Some(match args.is(at, "maxlen") {
            true => {
                let max_entries = u64::try_from(args.integer(self.bound_at)?);
                Bound::MaxLen(
                    max_entries
                        .map_err(|_| CommandError::new("ERR The MAXLEN argument must be >= 0."))?,
                )
            }
            false => Bound::MinId(ids::parse(args.at(self.bound_at))?),
        });
        Ok(self.bound_at)
    }

    fn set_idmp(&mut self, producer: &'a [u8], iid: Option<&'a [u8]>) -> Result<(), CommandError> {
        if self.idmp.is_some() {
            return Err(CommandError::new(
                "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            ));
        }
        if producer.is_empty() {
            return Err(CommandError::new(match iid {
                Some(_) => "ERR syntax error, IDMP requires a non-empty producer ID",
                None => "ERR syntax error, IDMPAUTO requires a non-empty producer ID",
            }));
        }
        if iid.is_some_and(<[u8]>::is_empty) {
            return Err(CommandError::new(
                "ERR syntax error, IDMP requires a non-empty idempotent ID",
            ));
        }
        self.idmp = Some(Idempotency { producer, iid });
        Ok(())
    }

    /// Rejects invalid combinations of options.
    fn check(&self, syntax: Syntax, is_replayed: bool) -> Result<(), CommandError> {
        if self.limit.is_some_and(|(limit, _)| limit > 0) && self.bound.is_none() {
            return Err(CommandError::new(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        if syntax == Syntax::Xtrim && self.bound.is_none() {
            return Err(CommandError::new(
                "ERR syntax error, XTRIM must be called with a trimming strategy",
            ));
        }
        if is_replayed {
            return Ok(());
        }
        if self.limit.is_some() && !self.is_approximate {
            return Err(CommandError::new(
                "ERR syntax error, LIMIT cannot be used without the special ~ option",
            ));
        }
        let is_given = matches!(self.id, Some(NewId::AutoSeq(_) | NewId::Explicit(_)));
        if self.idmp.is_some() && is_given {
            return Err(CommandError::new(
                "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
            ));
        }
        Ok(())
    }

    /// Trims the stream at `key`.
    pub(super) fn trim(&self, call: &mut Call<'_>, key: &[u8]) -> Result<Trimmed, CommandError> {
        let Some(trim) = self.plan(call) else {
            return Ok(Trimmed::default());
        };
        let stream = call.keys.get_mut::<Stream>(key)?;
        let trimmed = stream.map(|stream| stream.trim(&trim)).unwrap_or_default();
        if trimmed.count > 0 {
            call.changes.notify(call.db, key, Class::STREAM, "xtrim");
        }
        Ok(trimmed)
    }

    fn plan(&self, call: &Call<'_>) -> Option<Trim> {
        let bound = self.bound?;
        let default_limit = match call.thresholds.stream_node_max_entries as u64 {
            0 => LIMIT_FOR_UNCAPPED_NODES,
            entries => entries.saturating_mul(LIMIT_NODES).min(LIMIT_MAX),
        };
        let max_entries = match self.limit {
            // A replayed trim has an exact threshold, so no limit applies.
            _ if call.origin.is_replay() || !self.is_approximate => None,
            Some((limit, _)) => Some(limit).filter(|limit| *limit > 0),
            None => Some(default_limit),
        };
        Some(Trim {
            to: bound,
            approximate: self.is_approximate,
            limit: max_entries,
            references: self.references,
        })
    }

    /// Loads what the trim will need after `added` more entries.
    pub(super) fn load(&self, call: &mut Call<'_>, key: &[u8], added: u64) -> CommandResult {
        if let Some(trim) = self.plan(call)
            && let Some(ValueRef::Stream(stream)) = call.keys.view(key)
        {
            stream.load_for_trim(&trim, added, call.parts)?;
        }
        Ok(())
    }

    /// Propagates a deterministic form of the request, with the exact trim threshold and the generated `id`. Does
    /// nothing if the request is already deterministic.
    pub(super) fn journal(
        &self,
        call: &mut Call<'_>,
        key: &[u8],
        id: Option<Id>,
        trimmed: Trimmed,
    ) {
        let is_explicit = match self.id {
            Some(NewId::Explicit(_)) | None => true,
            Some(NewId::Auto | NewId::AutoSeq(_)) => false,
        };
        let is_acked = self.bound.is_some() && self.references == References::Acked;
        // Where these trims stop depends on how this node has divided the entries into stream nodes.
        let depends_on_nodes = self.is_approximate || is_acked;
        if (is_explicit && !depends_on_nodes) || !call.changes.is_journalled() {
            return;
        }
        let mut words: Vec<Cow<'_, [u8]>> = call.args.from(0).map(Cow::Borrowed).collect();
        if let (false, Some(id)) = (is_explicit, id) {
            words[self.id_at] = id.to_string().into_bytes().into();
        }
        if depends_on_nodes && let Some(ValueRef::Stream(stream)) = call.keys.view(key) {
            self.make_bound_exact(stream, trimmed, &mut words);
        }
        let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        call.changes.journal(&words);
    }

    /// Rewrites a trim as its result: `MAXLEN ~ 1000 LIMIT 100` becomes `MAXLEN = 1017` if 1017 entries
    /// remain.
    fn make_bound_exact(&self, stream: &Stream, trimmed: Trimmed, words: &mut Vec<Cow<'_, [u8]>>) {
        let bound = match self.bound {
            // ACKED keeps unacknowledged entries and deletes later ones, so only the last deleted ID shows where trimming
            // stopped.
            _ if self.references == References::Acked => {
                let first_kept = trimmed.reached.map_or(Some(Id::MIN), Id::next);
                first_kept.map_or(Bound::MaxLen(0), Bound::MinId)
            }
            Some(Bound::MinId(_)) if stream.is_empty() => Bound::MinId(Id::MAX),
            Some(Bound::MinId(_)) => Bound::MinId(stream.first_id()),
            _ => Bound::MaxLen(stream.len()),
        };
        let (strategy, threshold) = match bound {
            Bound::MaxLen(length) => ("MAXLEN", length.to_string()),
            Bound::MinId(id) => ("MINID", id.to_string()),
        };
        words[self.strategy_at] = strategy.as_bytes().into();
        words[self.strategy_at + 1..self.bound_at].fill(b"=".into());
        words[self.bound_at] = threshold.into_bytes().into();
        if let Some((_, at)) = self.limit {
            words.drain(at - 1..=at);
        }
    }
}

/// Parses KEEPREF, DELREF or ACKED.
pub(super) fn references_at(args: Args<'_>, at: usize) -> Option<References> {
    let words = [
        ("keepref", References::Keep),
        ("delref", References::Drop),
        ("acked", References::Acked),
    ];
    let found = words.into_iter().find(|(word, _)| args.is(at, word));
    found.map(|(_, references)| references)
}

fn xtrim(call: &mut Call<'_>) -> CommandResult {
    let options = Options::parse(call.args, Syntax::Xtrim, call.origin.is_replay())?;
    let key = call.args.at(1);
    options.load(call, key, 0)?;
    let trimmed = options.trim(call, key)?;
    let deleted = trimmed.count;
    if deleted > 0 {
        call.changes.touch(call.db, key);
        call.changes.dirty += deleted;
        options.journal(call, key, None, trimmed);
    }
    call.reply.integer(deleted as i64);
    Ok(())
}

pub static COMMANDS: &[Command] = &[Command {
    name: "xtrim",
    arity: -4,
    flags: Flags::WRITE,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
    since: "5.0.0",
    summary: "Deletes entries from the front of a stream.",
    complexity: "O(N), with N being the number of deleted entries",
    args: "key:key trim=(strategy=<MAXLEN|MINID> [operator=<equal==|approximately=~>] threshold \
           [LIMIT count:integer] [condition=<KEEPREF|DELREF|ACKED>])",
    tips: &["nondeterministic_output"],
    notes: &[
        ArgNote::on("trim/strategy/minid").since("6.2.0"),
        ArgNote::on("trim/count").since("6.2.0"),
    ],
    run: Run::Keyspace(xtrim),
    ..FAMILY
}];
