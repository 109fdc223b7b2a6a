//! XTRIM, and the options that XADD shares with it.

use almandine_catalog::{Acl, Args, Fault, Flags, Group, KeyFlags, KeySpec, Note, events::Class};
use std::borrow::Cow;

use almandine_storage::stream::{Bound, Id, References, Trim};
use almandine_storage::{Stream, ValueRef};

use super::super::{Call, Command, Outcome, Run};
use super::ids::{self, NewId};
use super::is_replayed;

/// Upper bound on the default LIMIT of an approximate trim.
const LIMIT_MAX: u64 = 1_000_000;
/// Default LIMIT if `stream-node-max-entries` is 0.
const LIMIT_UNBOUNDED: u64 = 10_000;
/// Default LIMIT of an approximate trim, in stream nodes.
const NODES: u64 = 100;

const TWO_STRATEGIES: Fault =
    Fault::new("ERR syntax error, MAXLEN and MINID options at the same time are not compatible");

/// The options of XADD and XTRIM.
#[derive(Debug, Default)]
pub(super) struct Options<'a> {
    /// Argument index of the ID in XADD.
    pub(super) id_at: usize,
    pub(super) id: Option<NewId>,
    pub(super) may_create: bool,
    pub(super) sender: Option<Sender<'a>>,
    pub(super) references: References,
    pub(super) to: Option<Bound>,
    /// Whether `~` was given.
    is_loose: bool,
    /// Argument index of the trim threshold.
    bound_at: usize,
    /// The LIMIT value and its argument index.
    limit: Option<(u64, usize)>,
}

/// The IDMP or IDMPAUTO option, which deduplicates a producer's entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) producer: &'a [u8],
    /// The idempotent ID, or `None` to derive it from the entry's contents.
    pub(super) name: Option<&'a [u8]>,
}

/// The command being parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Xadd,
    Xtrim,
}

impl<'a> Options<'a> {
    /// Parses the options starting at argument 2.
    pub(super) fn parse(args: Args<'a>, of: Syntax, is_replayed: bool) -> Result<Self, Fault> {
        let mut options = Options {
            may_create: true,
            id_at: args.len(),
            ..Options::default()
        };
        let (mut i, mut has_references) = (2, false);
        while i < args.len() {
            let more = args.len() - 1 - i;
            let references = references_at(args, i).filter(|_| !has_references);
            if of == Syntax::Xadd && args.at(i) == b"*" {
                options.id = Some(NewId::Any);
            } else if (args.is(i, "maxlen") || args.is(i, "minid")) && more > 0 {
                i = options.bound(args, i)?;
            } else if args.is(i, "limit") && more > 0 {
                let limit = u64::try_from(args.integer(i + 1)?)
                    .map_err(|_| Fault::new("ERR The LIMIT argument must be >= 0."))?;
                options.limit = Some((limit, i + 1));
                i += 1;
            } else if of == Syntax::Xadd && args.is(i, "nomkstream") {
                options.may_create = false;
            } else if let Some(references) = references {
                (options.references, has_references) = (references, true);
            } else if of == Syntax::Xtrim {
                return Err(Fault::SYNTAX);
            } else if args.is(i, "idmpauto") && more > 0 {
                options.sent_by(args.at(i + 1), None)?;
                i += 1;
            } else if args.is(i, "idmp") && more > 1 {
                options.sent_by(args.at(i + 1), Some(args.at(i + 2)))?;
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
        options.check(of, is_replayed)?;
        Ok(options)
    }

    /// Parses `MAXLEN [=|~] count` or `MINID [=|~] id` and returns the index of its last argument.
    fn bound(&mut self, args: Args<'_>, at: usize) -> Result<usize, Fault> {
        if self.to.is_some() {
            return Err(TWO_STRATEGIES);
        }
        let has_operator = at + 2 < args.len() && matches!(args.at(at + 1), b"~" | b"=");
        self.is_loose = has_operator && args.at(at + 1) == b"~";
        self.bound_at = at + 1 + usize::from(has_operator);
        self.to = Some(match args.is(at, "maxlen") {
            true => {
                let most = u64::try_from(args.integer(self.bound_at)?);
                Bound::Length(
                    most.map_err(|_| Fault::new("ERR The MAXLEN argument must be >= 0."))?,
                )
            }
            false => Bound::From(ids::parse(args.at(self.bound_at))?),
        });
        Ok(self.bound_at)
    }

    fn sent_by(&mut self, producer: &'a [u8], name: Option<&'a [u8]>) -> Result<(), Fault> {
        if self.sender.is_some() {
            return Err(Fault::new(
                "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            ));
        }
        if producer.is_empty() {
            return Err(Fault::new(match name {
                Some(_) => "ERR syntax error, IDMP requires a non-empty producer ID",
                None => "ERR syntax error, IDMPAUTO requires a non-empty producer ID",
            }));
        }
        if name.is_some_and(<[u8]>::is_empty) {
            return Err(Fault::new(
                "ERR syntax error, IDMP requires a non-empty idempotent ID",
            ));
        }
        self.sender = Some(Sender { producer, name });
        Ok(())
    }

    /// Rejects invalid combinations of options.
    fn check(&self, of: Syntax, is_replayed: bool) -> Result<(), Fault> {
        if self.limit.is_some_and(|(limit, _)| limit > 0) && self.to.is_none() {
            return Err(Fault::new(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        if of == Syntax::Xtrim && self.to.is_none() {
            return Err(Fault::new(
                "ERR syntax error, XTRIM must be called with a trimming strategy",
            ));
        }
        if is_replayed {
            return Ok(());
        }
        if self.limit.is_some() && !self.is_loose {
            return Err(Fault::new(
                "ERR syntax error, LIMIT cannot be used without the special ~ option",
            ));
        }
        let is_given = matches!(self.id, Some(NewId::In(_) | NewId::Given(_)));
        if self.sender.is_some() && is_given {
            return Err(Fault::new(
                "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
            ));
        }
        Ok(())
    }

    /// Trims the stream at `key` and returns the number of entries deleted.
    pub(super) fn trim(&self, call: &mut Call<'_>, key: &[u8]) -> Result<u64, Fault> {
        let Some(to) = self.to else { return Ok(0) };
        let by_nodes = match call.thresholds.stream_node_max_entries as u64 {
            0 => LIMIT_UNBOUNDED,
            entries => entries.saturating_mul(NODES).min(LIMIT_MAX),
        };
        let most = match self.limit {
            // A replayed trim has an exact threshold, so no limit applies.
            _ if is_replayed(call) || !self.is_loose => None,
            Some((limit, _)) => Some(limit).filter(|limit| *limit > 0),
            None => Some(by_nodes),
        };
        let trim = Trim {
            to,
            whole_nodes: self.is_loose,
            most,
            references: self.references,
        };
        let stream = call.dbs[call.db].stream_mut(key)?;
        let deleted = stream.map_or(0, |stream| stream.trim(&trim));
        if deleted > 0 {
            call.changes.notify(call.db, key, Class::STREAM, "xtrim");
        }
        Ok(deleted)
    }

    /// Propagates a deterministic form of the request, with the exact trim threshold and the generated `id`. Does
    /// nothing if the request is already deterministic.
    pub(super) fn journal(&self, call: &mut Call<'_>, key: &[u8], id: Option<Id>) {
        let is_settled = match self.id {
            Some(NewId::Given(_)) | None => true,
            Some(NewId::Any | NewId::In(_)) => false,
        };
        if (is_settled && !self.is_loose) || !call.changes.is_journalled() {
            return;
        }
        let mut words: Vec<Cow<'_, [u8]>> = call.args.from(0).map(Cow::Borrowed).collect();
        if let (false, Some(id)) = (is_settled, id) {
            words[self.id_at] = id.to_string().into_bytes().into();
        }
        if let (true, Some(ValueRef::Stream(stream))) = (self.is_loose, call.dbs[call.db].view(key))
        {
            self.settle_bound(stream, &mut words);
        }
        let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        call.changes.journal(&words);
    }

    /// `MAXLEN ~ 1000 LIMIT 100` becomes `MAXLEN = 1017`.
    fn settle_bound(&self, stream: &Stream, words: &mut Vec<Cow<'_, [u8]>>) {
        words[self.bound_at - 1] = b"=".into();
        words[self.bound_at] = match self.to {
            // With ACKED, retained entries may precede deleted ones, so only MAXLEN can describe the result.
            Some(Bound::From(_)) if self.references == References::Respect => {
                words[self.bound_at - 2] = b"MAXLEN".into();
                stream.len().to_string()
            }
            Some(Bound::From(_)) if stream.is_empty() => Id::MAX.to_string(),
            Some(Bound::From(_)) => stream.first_id().to_string(),
            _ => stream.len().to_string(),
        }
        .into_bytes()
        .into();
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
        ("acked", References::Respect),
    ];
    let found = words.into_iter().find(|(word, _)| args.is(at, word));
    found.map(|(_, references)| references)
}

fn xtrim(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call.args, Syntax::Xtrim, is_replayed(call))?;
    let key = call.args.at(1);
    let deleted = options.trim(call, key)?;
    if deleted > 0 {
        call.changes.touch(call.db, key);
        call.changes.dirty += deleted;
        options.journal(call, key, None);
    }
    call.reply.integer(deleted as i64);
    Ok(())
}

pub(in crate::commands) static COMMANDS: &[Command] = &[Command {
    name: "xtrim",
    arity: -4,
    flags: Flags::WRITE,
    acl: Acl::STREAM,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
    group: Group::Stream,
    since: "5.0.0",
    summary: "Deletes entries from the front of a stream.",
    complexity: "O(N), with N being the number of deleted entries",
    args: "key:key trim=(strategy=<MAXLEN|MINID> [operator=<equal==|approximately=~>] threshold \
           [LIMIT count:integer] [condition=<KEEPREF|DELREF|ACKED>])",
    tips: &["nondeterministic_output"],
    notes: &[
        Note::on("trim/strategy/minid").since("6.2.0"),
        Note::on("trim/count").since("6.2.0"),
    ],
    run: Run::Shard(xtrim),
    ..Command::PLAIN
}];
