//! The arguments of XREAD and XREADGROUP.

use super::super::wait::after;
use almandine_catalog::{Args, Fault};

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
    pub(super) most: usize,
    /// MAXSIZE: reply size in bytes at which no more entries are added.
    pub(super) bytes: usize,
    /// Set if BLOCK was given. The inner value is the deadline in Unix milliseconds, if any.
    pub(super) block: Option<Option<i64>>,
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
    pub(super) fn parse(args: Args<'a>, of: Syntax, now_ms: i64) -> Result<Self, Fault> {
        let mut query = Query {
            reader: None,
            count: usize::MAX,
            most: usize::MAX,
            bytes: usize::MAX,
            block: None,
            claim_ms: None,
            is_noack: false,
            first: 0,
            streams: 0,
        };
        let mut i = 1;
        while i < args.len() && query.first == 0 {
            i = query.option(args, i, of, now_ms)?;
        }
        if query.first == 0 {
            return Err(Fault::SYNTAX);
        }
        if of == Syntax::Xreadgroup && query.reader.is_none() {
            return Err(Fault::new("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(query)
    }

    /// Parses the option at argument `i` and returns the index of the next one.
    fn option(
        &mut self,
        args: Args<'a>,
        i: usize,
        of: Syntax,
        now_ms: i64,
    ) -> Result<usize, Fault> {
        let more = args.len() - 1 - i;
        if args.is(i, "block") && more > 0 {
            let millis = args.integer(i + 1);
            let wrong = Fault::new("ERR timeout is not an integer or out of range");
            self.block = Some(after(millis.map_err(|_| wrong)?, now_ms)?);
        } else if args.is(i, "count") && more > 0 {
            let count = args.integer(i + 1)?;
            self.count = usize::try_from(count)
                .ok()
                .filter(|count| *count > 0)
                .unwrap_or(usize::MAX);
        } else if args.is(i, "maxcount") && more > 0 {
            let wrong = "ERR MAXCOUNT must be a positive integer";
            self.most = positive(args.integer(i + 1)?, wrong)?;
        } else if args.is(i, "maxsize") && more > 0 {
            let wrong = "ERR MAXSIZE must be a positive integer";
            self.bytes = positive(args.integer(i + 1)?, wrong)?;
        } else if args.is(i, "streams") && more > 0 {
            return self.streams(i + 1, more, of).map(|()| args.len());
        } else if args.is(i, "group") && more > 1 {
            only_in_groups(of, "GROUP")?;
            self.reader = Some((args.at(i + 1), args.at(i + 2)));
            return Ok(i + 3);
        } else if args.is(i, "noack") {
            only_in_groups(of, "NOACK")?;
            self.is_noack = true;
            return Ok(i + 1);
        } else if args.is(i, "claim") && more > 0 {
            only_in_groups(of, "CLAIM")?;
            let millis = args.integer(i + 1);
            let wrong = Fault::new("ERR min-idle-time is not an integer or out of range");
            let millis = millis.map_err(|_| wrong)?;
            if millis < 0 {
                return Err(Fault::new("ERR min-idle-time must be a positive integer"));
            }
            self.claim_ms = Some(millis);
        } else {
            return Err(Fault::SYNTAX);
        }
        Ok(i + 2)
    }

    fn streams(&mut self, first: usize, words: usize, of: Syntax) -> Result<(), Fault> {
        if !words.is_multiple_of(2) {
            return Err(Fault::new(match of {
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
    pub(super) fn each(self, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let keys = args.from(self.first).take(self.streams);
        keys.zip(args.from(self.first + self.streams))
    }
}

fn positive(n: i64, wrong: &'static str) -> Result<usize, Fault> {
    let n = usize::try_from(n).ok().filter(|n| *n > 0);
    n.ok_or(Fault::new(wrong))
}

fn only_in_groups(of: Syntax, option: &str) -> Result<(), Fault> {
    match of {
        Syntax::Xreadgroup => Ok(()),
        Syntax::Xread => Err(Fault::text(format!(
            "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
        ))),
    }
}
