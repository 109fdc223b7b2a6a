//! Translates ARGREP's POSIX extended regular expressions to the syntax of [`Regex`].
//!
//! Matching is bytewise. The supported extensions are `\d \s \w` and their negations, `\b \B \< \>`, `\xHH`, `\Q...\E`,
//! `(?:...)` and `(?i)`. Backreferences are rejected, as in Redis. Approximate matching (`{~1}`) is not supported.

use std::fmt::Write;

use almandine_catalog::CommandError;
use almandine_storage::primitives::regex::{Regex, Rejection};
use almandine_storage::primitives::work::{Budget, Exhausted};

/// Maximum pattern length in bytes.
const LENGTH_MAX: usize = 2048;
/// Maximum repetition count in braces.
const REPEAT_MAX: u32 = 255;
/// Maximum size of the compiled expression in bytes.
const COMPILED_MAX: usize = 1 << 20;

const EMPTY: CommandError = CommandError::new("ERR regular expression is empty");
const TOO_LONG: CommandError =
    CommandError::new("ERR regular expression is too long, maximum is 2048 bytes");
const BACKREFERENCE: CommandError =
    CommandError::new("ERR regular expression backreferences are not supported");

/// The reason why a pattern is invalid.
type Reason = &'static str;

const UNKNOWN_GROUP: Reason = "Invalid regexp";
const BAD_BACKREFERENCE: Reason = "Invalid back reference";
const NO_BRACKET: Reason = "Missing ']'";
const NO_PARENTHESIS: Reason = "Missing ')'";
const NO_BRACE: Reason = "Missing '}'";
const BAD_BOUNDS: Reason = "Invalid contents of {}";
const REPEAT_TOO_LARGE: Reason = "Maximum repetition in {} larger than 255";
const BAD_RANGE: Reason = "Invalid character range";
const BAD_CLASS: Reason = "Unknown character class name";
const BAD_ELEMENT: Reason = "Unknown collating element";
const BAD_REPETITION: Reason = "Invalid use of repetition operators";
const LONE_BACKSLASH: Reason = "Trailing backslash";
const TOO_LARGE: Reason = "Out of memory";

/// Translates and compiles a POSIX pattern.
pub(super) fn compile(
    pattern: &[u8],
    ignores_case: bool,
    budget: &mut Budget,
) -> Result<Regex, CommandError> {
    match pattern.len() {
        0 => return Err(EMPTY),
        1..=LENGTH_MAX => {}
        _ => return Err(TOO_LONG),
    }
    let invalid = |reason| CommandError::text(format!("ERR invalid regular expression: {reason}"));
    let mut translation = Translation::new(pattern);
    translation.run().map_err(invalid)?;
    match translation.max_backreference {
        Some(group) if group > translation.groups => return Err(invalid(BAD_BACKREFERENCE)),
        Some(_) => return Err(BACKREFERENCE),
        None => {}
    }
    let flags = if ignores_case { "si" } else { "s" };
    let pattern = format!("(?-u)(?{flags}){}", translation.out);
    Regex::new(&pattern, COMPILED_MAX, &mut |steps| budget.spend(steps)).map_err(|rejection| {
        match rejection {
            Rejection::Exhausted => Exhausted.into(),
            Rejection::Invalid | Rejection::TooLarge => invalid(TOO_LARGE),
        }
    })
}

/// State of a translation from POSIX syntax to `regex` syntax.
struct Translation<'a> {
    rest: &'a [u8],
    out: String,
    /// Offsets in `out` of the unclosed groups.
    open_groups: Vec<usize>,
    /// Offset in `out` of the last repeatable atom, or `None` at the start of an alternative.
    atom: Option<usize>,
    /// Whether the previous token was a repetition operator.
    is_repeated: bool,
    groups: usize,
    /// The highest group number used in a backreference.
    max_backreference: Option<usize>,
}

impl<'a> Translation<'a> {
    fn new(pattern: &'a [u8]) -> Self {
        Translation {
            rest: pattern,
            out: String::new(),
            open_groups: Vec::new(),
            atom: None,
            is_repeated: false,
            groups: 0,
            max_backreference: None,
        }
    }

    fn run(&mut self) -> Result<(), Reason> {
        while let Some(byte) = self.take() {
            let was_repeated = std::mem::take(&mut self.is_repeated);
            match byte {
                b'(' => self.open_group()?,
                b')' if !self.open_groups.is_empty() => {
                    self.out.push(')');
                    self.atom = self.open_groups.pop();
                }
                b'|' => {
                    self.out.push('|');
                    self.atom = None;
                }
                // Lazy repetition does not affect whether a pattern matches.
                b'?' if was_repeated => {}
                b'*' | b'+' if was_repeated => return Err(BAD_REPETITION),
                b'*' => self.repeat("*"),
                b'+' => self.repeat("+"),
                b'?' => self.repeat("?"),
                b'{' => {
                    let repetition = self.repetition()?;
                    self.repeat(&repetition);
                }
                b'[' => self.set()?,
                b'.' => self.push("."),
                b'^' => self.push("(?:^)"),
                b'$' => self.push("(?:$)"),
                b'\\' => self.escaped()?,
                byte => self.literal(byte),
            }
        }
        match self.open_groups.is_empty() {
            true => Ok(()),
            false => Err(NO_PARENTHESIS),
        }
    }

    fn take(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    /// Consumes input through `end` and returns the bytes before it.
    fn take_to(&mut self, end: u8) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| *byte == end)?;
        let taken = &self.rest[..length];
        self.rest = &self.rest[length + 1..];
        Some(taken)
    }

    /// Emits a repeatable atom.
    fn push(&mut self, atom: &str) {
        self.atom = Some(self.out.len());
        self.out.push_str(atom);
    }

    fn literal(&mut self, byte: u8) {
        self.push("");
        write_byte(&mut self.out, byte);
    }

    /// Applies a repetition operator to the last atom, if there is one.
    fn repeat(&mut self, repetition: &str) {
        if let Some(start) = self.atom {
            self.out.insert_str(start, "(?:");
            self.out.push(')');
            self.out.push_str(repetition);
        }
        self.is_repeated = true;
    }

    fn open_group(&mut self) -> Result<(), Reason> {
        let start = self.out.len();
        let Some(rest) = self.rest.strip_prefix(b"?") else {
            self.groups += 1;
            self.out.push_str("(?:");
            self.open_groups.push(start);
            self.atom = None;
            return Ok(());
        };
        self.rest = rest;
        if self.rest.first() == Some(&b'#') {
            return self.take_to(b')').map(drop).ok_or(UNKNOWN_GROUP);
        }
        // Flags apply either to the new group or to the rest of the enclosing one.
        let (mut set, mut cleared, mut is_off) = (String::new(), String::new(), false);
        loop {
            let (on, off) = match is_off {
                false => (&mut set, &mut cleared),
                true => (&mut cleared, &mut set),
            };
            match self.take().ok_or(UNKNOWN_GROUP)? {
                b'i' => on.push('i'),
                // Newline-sensitive mode: `.` does not match a newline, and `^` and `$` match at line boundaries.
                b'n' => {
                    on.push('m');
                    off.push('s');
                }
                // These flags only affect captures, which are not reported.
                b'r' | b'U' => {}
                b'-' => is_off = true,
                end @ (b':' | b')') => {
                    let flags = flags(&set, &cleared);
                    if end == b':' {
                        let _ = write!(self.out, "(?{flags}:");
                        self.open_groups.push(start);
                        self.atom = None;
                    } else if !flags.is_empty() {
                        let _ = write!(self.out, "(?{flags})");
                    }
                    return Ok(());
                }
                _ => return Err(UNKNOWN_GROUP),
            }
        }
    }

    /// Translates the repetition bounds in `{...}`.
    fn repetition(&mut self) -> Result<String, Reason> {
        let text = self.take_to(b'}').ok_or(NO_BRACE)?;
        let text = std::str::from_utf8(text).map_err(|_| BAD_BOUNDS)?;
        let number = |text: &str| match text.trim_end() {
            "" => Ok(None),
            digits if !digits.bytes().all(|byte| byte.is_ascii_digit()) => Err(BAD_BOUNDS),
            digits => match digits.parse() {
                Ok(repetition @ 0..=REPEAT_MAX) => Ok(Some(repetition)),
                _ => Err(REPEAT_TOO_LARGE),
            },
        };
        match text.split_once(',') {
            None => {
                let repetition = number(text)?.ok_or(BAD_BOUNDS)?;
                Ok(format!("{{{repetition}}}"))
            }
            Some((min, max)) => {
                let (min, max) = (number(min)?.unwrap_or(0), number(max)?);
                match max {
                    None => Ok(format!("{{{min},}}")),
                    Some(max) if max < min => Err(BAD_BOUNDS),
                    Some(max) => Ok(format!("{{{min},{max}}}")),
                }
            }
        }
    }

    /// Translates a bracket expression, in which a backslash is literal.
    fn set(&mut self) -> Result<(), Reason> {
        self.push("[");
        if let Some(rest) = self.rest.strip_prefix(b"^") {
            self.rest = rest;
            self.out.push('^');
        }
        let mut is_first = true;
        loop {
            let byte = self.take().ok_or(NO_BRACKET)?;
            match (byte, self.rest) {
                (b']', _) if !is_first => break,
                (b'[', [b':', rest @ ..]) => {
                    self.rest = rest;
                    let name = self.take_to(b':').and_then(class).ok_or(BAD_CLASS)?;
                    self.rest = self.rest.strip_prefix(b"]").ok_or(BAD_CLASS)?;
                    let _ = write!(self.out, "[:{name}:]");
                    if matches!(self.rest, [b'-', next, ..] if *next != b']') {
                        return Err(BAD_RANGE);
                    }
                }
                (b'[', [b'.' | b'=', ..]) => return Err(BAD_ELEMENT),
                (first, [b'-', last, rest @ ..]) if *last != b']' => {
                    let is_class = *last == b'[' && rest.first() == Some(&b':');
                    if first > *last || is_class {
                        return Err(BAD_RANGE);
                    }
                    self.rest = rest;
                    write_byte(&mut self.out, first);
                    self.out.push('-');
                    write_byte(&mut self.out, *last);
                }
                (b'-', [next, ..]) if !is_first && *next != b']' => return Err(BAD_RANGE),
                (byte, _) => write_byte(&mut self.out, byte),
            }
            is_first = false;
        }
        self.out.push(']');
        Ok(())
    }

    fn escaped(&mut self) -> Result<(), Reason> {
        let byte = self.take().ok_or(LONE_BACKSLASH)?;
        match byte {
            b'0'..=b'9' => {
                let group = Some(usize::from(byte - b'0'));
                self.max_backreference = self.max_backreference.max(group);
            }
            b'd' | b'D' | b's' | b'S' | b'w' | b'W' => {
                self.push(&format!("\\{}", char::from(byte)));
            }
            b'b' | b'B' => self.push(&format!("(?:\\{})", char::from(byte))),
            b'<' => self.push(r"(?:\b{start})"),
            b'>' => self.push(r"(?:\b{end})"),
            b't' => self.literal(b'\t'),
            b'n' => self.literal(b'\n'),
            b'r' => self.literal(b'\r'),
            b'f' => self.literal(0x0c),
            b'a' => self.literal(0x07),
            b'e' => self.literal(0x1b),
            b'x' => {
                let number = self.hexadecimal()?;
                self.literal(number);
            }
            b'Q' => {
                let end = self.rest.windows(2).position(|next| next == b"\\E");
                let (text, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
                self.rest = rest.get(2..).unwrap_or_default();
                text.iter().for_each(|byte| self.literal(*byte));
            }
            byte => self.literal(byte),
        }
        Ok(())
    }

    /// Parses up to two hex digits, or any number of them in braces. Returns zero if there are none.
    fn hexadecimal(&mut self) -> Result<u8, Reason> {
        let digits = match self.rest.strip_prefix(b"{") {
            Some(rest) => {
                self.rest = rest;
                self.take_to(b'}').ok_or(NO_BRACE)?
            }
            None => {
                let digits = self.rest.iter().take(2);
                let length = digits.take_while(|byte| byte.is_ascii_hexdigit()).count();
                let (digits, rest) = self.rest.split_at(length);
                self.rest = rest;
                digits
            }
        };
        let text = std::str::from_utf8(digits).unwrap_or_default();
        Ok(u8::from_str_radix(text, 16).unwrap_or(0))
    }
}

fn flags(set: &str, cleared: &str) -> String {
    match cleared {
        "" => set.to_owned(),
        _ => format!("{set}-{cleared}"),
    }
}

/// Returns `name` if it is a POSIX character class.
fn class(name: &[u8]) -> Option<&'static str> {
    const CLASSES: [&str; 12] = [
        "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
        "upper", "xdigit",
    ];
    CLASSES.into_iter().find(|known| known.as_bytes() == name)
}

fn write_byte(out: &mut String, byte: u8) {
    match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => out.push(char::from(byte)),
        // Writing to memory cannot fail.
        _ => drop(write!(out, "\\x{byte:02x}")),
    }
}
