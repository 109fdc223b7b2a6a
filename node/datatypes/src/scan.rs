//! Cursors, options and paging shared by SCAN, SSCAN, HSCAN and ZSCAN.
//!
//! ```text
//! // Parse the cursor before the key lookup and the options after it, so a missing key hides bad options.
//! let cursor = scan::cursor(call.args.at(2))?;
//! let options = Options::parse(call.args, 3, ScanKind::Fields)?;
//! options.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
//!     table.scan(cursor, &mut |f| page.pair(f.key(), |r| r.bulk(f.value())))
//! })
//! ```

use almandine_catalog::{Args, CommandError};
use almandine_protocol::{Reply, number};
use almandine_storage::Kind;
use almandine_storage::primitives::glob::NameFilter;

use crate::cursor::Cursors;

/// The kind of scan, which determines the valid options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanKind {
    /// SCAN, which accepts TYPE.
    Keys,
    /// SSCAN.
    Members,
    /// HSCAN, which accepts NOVALUES.
    Fields,
    /// ZSCAN.
    Scores,
}

/// MATCH, COUNT, TYPE, NOVALUES.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    pattern: Option<&'a [u8]>,
    count: usize,
    kind: Option<&'a [u8]>,
    no_values: bool,
}

/// Filters and writes the elements of one reply.
#[derive(Debug)]
pub struct Page<'p, 'r> {
    options: &'p Options<'p>,
    filter: NameFilter<'p>,
    reply: &'p mut Reply<'r>,
    visited: usize,
    written: usize,
}

pub const INVALID_CURSOR: CommandError = CommandError::new("ERR invalid cursor");
const NO_VALUES_ONLY_IN_HSCAN: CommandError =
    CommandError::new("ERR NOVALUES option can only be used in HSCAN");

/// Parses a cursor.
pub fn cursor(text: &[u8]) -> Result<u64, CommandError> {
    number::parse_u64(text).ok_or(INVALID_CURSOR)
}

/// Writes an empty final page, the reply for a missing key.
pub fn empty_page(reply: &mut Reply<'_>) {
    let header = reply.reserve();
    reply.fill_page(header, "0", 0);
}

impl<'a> Options<'a> {
    /// Creates options with only COUNT set.
    pub fn with_count(count: usize) -> Self {
        Options {
            pattern: None,
            count,
            kind: None,
            no_values: false,
        }
    }

    /// Sets the MATCH pattern. `None` matches everything.
    pub fn matching(self, pattern: Option<&'a [u8]>) -> Self {
        let pattern = pattern.filter(|pattern| *pattern != b"*");
        Options { pattern, ..self }
    }

    /// Returns the MATCH pattern, or `None` if it matches everything.
    pub fn pattern(&self) -> Option<&'a [u8]> {
        self.pattern
    }

    /// Parses the options starting at argument `at`.
    pub fn parse(args: Args<'a>, at: usize, scan_kind: ScanKind) -> Result<Self, CommandError> {
        Options::parse_with(args, at, scan_kind, |_| Err(CommandError::SYNTAX))
    }

    /// Like [`Options::parse`], but calls `other` with the index of each unrecognized option that has a value.
    pub fn parse_with(
        args: Args<'a>,
        mut at: usize,
        scan_kind: ScanKind,
        mut other: impl FnMut(usize) -> Result<(), CommandError>,
    ) -> Result<Self, CommandError> {
        let mut options = Options::with_count(10);
        while at < args.len() {
            let value = args.get(at + 1);
            match value {
                Some(_) if args.is(at, "count") => {
                    let count = args.integer(at + 1)?;
                    options.count = usize::try_from(count)
                        .ok()
                        .filter(|count| *count > 0)
                        .ok_or(CommandError::SYNTAX)?;
                    at += 2;
                }
                Some(pattern) if args.is(at, "match") => {
                    options = options.matching(Some(pattern));
                    at += 2;
                }
                Some(_) if args.is(at, "type") && scan_kind == ScanKind::Keys => {
                    options.kind = value;
                    at += 2;
                }
                _ if args.is(at, "novalues") => {
                    if scan_kind != ScanKind::Fields {
                        return Err(NO_VALUES_ONLY_IN_HSCAN);
                    }
                    options.no_values = true;
                    at += 1;
                }
                Some(_) => {
                    other(at)?;
                    at += 2;
                }
                None => return Err(CommandError::SYNTAX),
            }
        }
        Ok(options)
    }

    /// Writes `[cursor, [elements]]`.
    ///
    /// `step` passes the elements at a cursor to the page and returns the next cursor. It is called until COUNT
    /// elements have been visited or the cursor is 0. The number of steps is capped, so a run of empty buckets cannot
    /// make a call slow.
    pub fn page<'r>(
        &self,
        reply: &mut Reply<'r>,
        cursors: Cursors,
        cursor: u64,
        mut step: impl FnMut(u64, &mut Page<'_, 'r>) -> u64,
    ) -> Result<(), CommandError> {
        let mut cursor = cursors.position(cursor);
        let header = reply.reserve();
        let written = self.fill(reply, |page| {
            cursor = step(cursor, page);
            cursor != 0
        })?;
        reply.fill_page(
            header,
            itoa::Buffer::new().format(cursors.cursor(cursor)),
            written,
        );
        Ok(())
    }

    /// Writes the elements of a page without its header and returns their number. `step` returns whether more may
    /// follow.
    pub fn fill<'r>(
        &self,
        reply: &mut Reply<'r>,
        mut step: impl FnMut(&mut Page<'_, 'r>) -> bool,
    ) -> Result<usize, CommandError> {
        let mut page = Page {
            options: self,
            filter: NameFilter::new(self.pattern),
            reply,
            visited: 0,
            written: 0,
        };
        for _ in 0..self.count.saturating_mul(10) {
            if !step(&mut page) || page.visited >= self.count {
                break;
            }
        }
        page.filter.finish()?;
        Ok(page.written)
    }
}

impl<'r> Page<'_, 'r> {
    /// Adds a set member if it passes MATCH.
    #[inline]
    pub fn member(&mut self, name: &[u8]) {
        if self.admits(name) {
            self.reply.bulk(name);
            self.written += 1;
        }
    }

    /// Adds a key if it passes TYPE and MATCH.
    #[inline]
    pub fn key(&mut self, name: &[u8], kind: Kind) {
        let wanted = self.options.kind;
        if wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind.name().as_bytes())) {
            self.member(name);
        } else {
            self.visited += 1;
        }
    }

    /// Adds a name with its value or score. `write` must write exactly one element, and is skipped with NOVALUES.
    pub fn pair(&mut self, name: &[u8], write: impl FnOnce(&mut Reply<'r>)) {
        if self.admits(name) {
            self.reply.bulk(name);
            self.written += 1;
            if !self.options.no_values {
                write(self.reply);
                self.written += 1;
            }
        }
    }

    #[inline]
    fn admits(&mut self, name: &[u8]) -> bool {
        self.visited += 1;
        self.filter.passes(name)
    }
}

#[cfg(test)]
mod tests {
    use almandine_protocol::{Span, Version};

    use super::*;

    fn parsed<T>(
        line: &str,
        check: impl FnOnce(Result<Options<'_>, CommandError>) -> T,
        scan_kind: ScanKind,
    ) -> T {
        let mut spans = Vec::new();
        let mut start = 0;
        for word in line.split(' ').filter(|word| !word.is_empty()) {
            spans.push(Span {
                start,
                end: start + word.len() as u32,
            });
            start += word.len() as u32 + 1;
        }
        check(Options::parse(
            Args::new(line.as_bytes(), &spans),
            0,
            scan_kind,
        ))
    }

    fn parse_error(line: &str, scan_kind: ScanKind) -> Option<CommandError> {
        parsed(line, |options| options.err(), scan_kind)
    }

    #[test]
    fn options_are_checked_from_left_to_right() {
        assert_eq!(parse_error("match a count 3", ScanKind::Members), None);
        assert_eq!(parse_error("type set", ScanKind::Keys), None);
        assert_eq!(parse_error("NoValues", ScanKind::Fields), None);
        for line in ["count 0", "count -1", "count", "match", "foo", "type set"] {
            assert_eq!(
                parse_error(line, ScanKind::Members),
                Some(CommandError::SYNTAX),
                "{line}"
            );
        }
        assert_eq!(
            parse_error("count x", ScanKind::Keys),
            Some(CommandError::NOT_INTEGER)
        );
        assert_eq!(
            parse_error("novalues count 0", ScanKind::Scores),
            Some(NO_VALUES_ONLY_IN_HSCAN)
        );
    }

    #[test]
    fn page_ends_at_count_or_step_limit() {
        let page = |line: &str, empty: u64| {
            let mut out = Vec::new();
            parsed(
                line,
                |options| {
                    options
                        .unwrap()
                        .page(
                            &mut Reply::new(&mut out, Version::Resp2),
                            Cursors::default(),
                            0,
                            |cursor, page| {
                                if cursor >= empty {
                                    page.pair(cursor.to_string().as_bytes(), |reply| {
                                        reply.integer(1)
                                    });
                                }
                                (cursor + 1) % 1_000
                            },
                        )
                        .unwrap();
                },
                ScanKind::Fields,
            );
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            page("count 2", 0),
            "*2\r\n$1\r\n2\r\n*4\r\n$1\r\n0\r\n:1\r\n$1\r\n1\r\n:1\r\n"
        );
        assert_eq!(
            page("count 2 novalues", 1),
            "*2\r\n$1\r\n3\r\n*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
        );
        assert_eq!(page("count 2", 900), "*2\r\n$2\r\n20\r\n*0\r\n");
        assert_eq!(page("count 2 match x", 0), "*2\r\n$1\r\n2\r\n*0\r\n");
    }
}
