//! The arguments of XREAD and XREADGROUP.

use crate::commands::blocking::deadline_after;
use crate::registries::wait::Deadline;
use almandine_catalog::{Args, CommandError};

/// The command being parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Xread,
    Xreadgroup,
}

/// A parsed XREAD or XREADGROUP request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Query<'a> {
    /// Names of the group and of the consumer.
    pub(super) reader: Option<(&'a [u8], &'a [u8])>,
    /// COUNT: maximum number of entries per stream.
    pub(super) count: usize,
    /// MAXCOUNT: maximum number of entries across all streams.
    pub(super) max_count: usize,
    /// MAXSIZE: reply size in bytes at which no more entries are added.
    pub(super) max_bytes: usize,
    /// Set if BLOCK was given.
    pub(super) block: Option<Deadline>,
    /// CLAIM: minimum idle time, in milliseconds, for claiming pending entries.
    pub(super) claim_ms: Option<i64>,
    /// NOACK: delivered entries are not added to the pending list.
    pub(super) is_noack: bool,
    /// Argument index of the first key.
    pub(super) first: usize,
    /// Number of streams.
    pub(super) streams: usize,
}

impl<'a> Query<'a> {
    pub(super) fn parse(args: Args<'a>, syntax: Syntax, now_ms: i64) -> Result<Self, CommandError> {
        let mut query = Query {
            reader: None,
            count: usize::MAX,
            max_count: usize::MAX,
            max_bytes: usize::MAX,
            block: None,
            claim_ms: None,
            is_noack: false,
            first: 0,
            streams: 0,
        };
        let mut i = 1;
        while i < args.len() && query.first == 0 {
            i = query.option(args, i, syntax, now_ms)?;
        }
        if query.first == 0 {
            return Err(CommandError::SYNTAX);
        }
        if syntax == Syntax::Xreadgroup && query.reader.is_none() {
            return Err(CommandError::new("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(query)
    }

    /// Parses the option at argument `i` and returns the index of the next one.
    fn option(
        &mut self,
        args: Args<'a>,
        i: usize,
        syntax: Syntax,
        now_ms: i64,
    ) -> Result<usize, CommandError> {
        let more = args.len() - 1 - i;
        if args.is(i, "block") && more > 0 {
            let millis = args.integer(i + 1);
            let error = CommandError::new("ERR timeout is not an integer or out of range");
            self.block = Some(deadline_after(millis.map_err(|_| error)?, now_ms)?);
        } else if args.is(i, "count") && more > 0 {
            let count = args.integer(i + 1)?;
            self.count = usize::try_from(count)
                .ok()
                .filter(|count| *count > 0)
                .unwrap_or(usize::MAX);
        } else if args.is(i, "maxcount") && more > 0 {
            let error = "ERR MAXCOUNT must be a positive integer";
            self.max_count = positive(args.integer(i + 1)?, error)?;
        } else if args.is(i, "maxsize") && more > 0 {
            let error = "ERR MAXSIZE must be a positive integer";
            self.max_bytes = positive(args.integer(i + 1)?, error)?;
        } else if args.is(i, "streams") && more > 0 {
            return self.streams(i + 1, more, syntax).map(|()| args.len());
        } else if args.is(i, "group") && more > 1 {
            require_xreadgroup(syntax, "GROUP")?;
            self.reader = Some((args.at(i + 1), args.at(i + 2)));
            return Ok(i + 3);
        } else if args.is(i, "noack") {
            require_xreadgroup(syntax, "NOACK")?;
            self.is_noack = true;
            return Ok(i + 1);
        } else if args.is(i, "claim") && more > 0 {
            require_xreadgroup(syntax, "CLAIM")?;
            let millis = args.integer(i + 1);
            let error = CommandError::new("ERR min-idle-time is not an integer or out of range");
            let millis = millis.map_err(|_| error)?;
            if millis < 0 {
                return Err(CommandError::new(
                    "ERR min-idle-time must be a positive integer",
                ));
            }
            self.claim_ms = Some(millis);
        } else {
            return Err(CommandError::SYNTAX);
        }
        Ok(i + 2)
    }

    fn streams(&mut self, first: usize, words: usize, syntax: Syntax) -> Result<(), CommandError> {
        if !words.is_multiple_of(2) {
            return Err(CommandError::new(match syntax {
                Syntax::Xread => {
                    "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."
                }
                Syntax::Xreadgroup => {
                    "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
                }
            }));
        }
        (self.first, self.streams) = (first, words / 2);
        Ok(())
    }

    /// Returns each key with its ID argument.
    pub(super) fn keys_and_ids(self, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let keys = args.from(self.first).take(self.streams);
        keys.zip(args.from(self.first + self.streams))
    }
}

fn positive(n: i64, error: &'static str) -> Result<usize, CommandError> {
    let n = usize::try_from(n).ok().filter(|n| *n > 0);
    n.ok_or(CommandError::new(error))
}

fn require_xreadgroup(syntax: Syntax, option: &str) -> Result<(), CommandError> {
    match syntax {
        Syntax::Xreadgroup => Ok(()),
        Syntax::Xread => Err(CommandError::text(format!(
            "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
        ))),
    }
}
