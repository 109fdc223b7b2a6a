//! An interruptible Lua 5.1 pattern matcher. The stock matcher can backtrack almost indefinitely and cannot be stopped.
//! This one counts steps, so a script can yield or be killed during a match.

use crate::vm::exchange::Choice;

/// Maximum number of captures in a pattern.
const CAPTURES_MAX: usize = 32;
/// Steps between interrupt checks.
const STEPS: u32 = 10_000;
const ESCAPE: u8 = b'%';

/// The reason that matching was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The pattern is invalid.
    Malformed(&'static str),
    /// The script must abort.
    Ended,
}

/// The length of a capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    /// The closing parenthesis has not been reached.
    Open,
    /// A position capture, `()`.
    Position,
    Bytes(usize),
}

/// A captured range of the text.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capture {
    pub(crate) start: usize,
    pub(crate) length: Length,
}

/// Matches a pattern against a text. Needs no destructor, so a Lua error may `longjmp` past it.
pub(crate) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    count: usize,
    /// Steps left until the next interrupt check.
    steps: u32,
}

/// A match in progress.
struct Search<'m, 'a, F> {
    matcher: &'m mut Matcher<'a>,
    choices: &'m mut Vec<Choice>,
    must_end: F,
}

/// Offsets into the text and the pattern.
type Place = (usize, usize);

impl<'a> Matcher<'a> {
    /// Creates a matcher. As in Lua, the pattern ends at its first NUL.
    pub(crate) fn new(text: &'a [u8], pattern: &'a [u8]) -> Self {
        let end = pattern.iter().position(|byte| *byte == 0);
        let nothing = Capture {
            start: 0,
            length: Length::Open,
        };
        Matcher {
            text,
            pattern: &pattern[..end.unwrap_or(pattern.len())],
            captures: [nothing; CAPTURES_MAX],
            count: 0,
            steps: STEPS,
        }
    }

    /// Strips a leading `^` and returns whether there was one.
    pub(crate) fn take_anchor(&mut self) -> bool {
        let rest = self.pattern.strip_prefix(b"^");
        self.pattern = rest.unwrap_or(self.pattern);
        rest.is_some()
    }

    pub(crate) fn captures(&self) -> &[Capture] {
        &self.captures[..self.count]
    }

    /// Returns the end of the match that starts at `at`, if any. `choices` is the backtracking stack; `should_abort` is
    /// polled periodically.
    ///
    /// # Errors
    /// Fails if the pattern is malformed or the script must abort.
    pub(crate) fn end_of_match(
        &mut self,
        at: usize,
        choices: &mut Vec<Choice>,
        must_end: impl FnMut() -> bool,
    ) -> Result<Option<usize>, Stop> {
        self.count = 0;
        choices.clear();
        let mut search = Search {
            matcher: self,
            choices,
            must_end,
        };
        search.run((at, 0))
    }

    /// Returns the pattern byte at `item`, or 0 past the end.
    fn sign(&self, item: usize) -> u8 {
        self.pattern.get(item).copied().unwrap_or(0)
    }

    /// Returns the end of the character class that starts at `item`.
    fn end_of_item(&self, item: usize) -> Result<usize, Stop> {
        match self.sign(item) {
            ESCAPE if item + 1 >= self.pattern.len() => {
                Err(Stop::Malformed("malformed pattern (ends with '%')"))
            }
            ESCAPE => Ok(item + 2),
            b'[' => {
                let mut end = item + 1 + usize::from(self.sign(item + 1) == b'^');
                // The first member of a set may be a literal `]`.
                loop {
                    if end >= self.pattern.len() {
                        return Err(Stop::Malformed("malformed pattern (missing ']')"));
                    }
                    let is_escaped = self.sign(end) == ESCAPE && end + 1 < self.pattern.len();
                    end += 1 + usize::from(is_escaped);
                    if self.sign(end) == b']' {
                        return Ok(end + 1);
                    }
                }
            }
            _ => Ok(item + 1),
        }
    }

    /// Returns whether the byte at `at` matches the character class at `item..end`.
    fn fits(&self, at: usize, item: usize, end: usize) -> bool {
        let Some(byte) = self.text.get(at).copied() else {
            return false;
        };
        match self.sign(item) {
            b'.' => true,
            ESCAPE => is_of_class(byte, self.sign(item + 1)),
            b'[' => is_in_set(byte, &self.pattern[item + 1..end - 1]),
            literal => literal == byte,
        }
    }

    /// Returns the index of the innermost open capture.
    fn open_capture(&self) -> Result<usize, Stop> {
        let mut captures = self.captures().iter();
        let open = captures.rposition(|capture| capture.length == Length::Open);
        open.ok_or(Stop::Malformed("invalid pattern capture"))
    }

    /// Returns the text for a back-reference `%1` to `%9`, or `None` for a position capture.
    fn captured(&self, digit: u8) -> Result<Option<&'a [u8]>, Stop> {
        let number = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = number.and_then(|number| self.captures().get(number));
        match capture {
            None
            | Some(Capture {
                length: Length::Open,
                ..
            }) => Err(Stop::Malformed("invalid capture index")),
            Some(Capture {
                start,
                length: Length::Bytes(length),
            }) => Ok(Some(&self.text[*start..start + length])),
            Some(_) => Ok(None),
        }
    }
}

impl<F: FnMut() -> bool> Search<'_, '_, F> {
    fn run(&mut self, begin: Place) -> Result<Option<usize>, Stop> {
        let mut place = begin;
        loop {
            self.step()?;
            if place.1 == self.matcher.pattern.len() {
                return Ok(Some(place.0));
            }
            let next = match self.item(place)? {
                Some(next) => Some(next),
                None => self.back()?,
            };
            match next {
                Some(next) => place = next,
                None => return Ok(None),
            }
        }
    }

    /// Counts one step and periodically checks for an interrupt.
    fn step(&mut self) -> Result<(), Stop> {
        self.matcher.steps -= 1;
        if self.matcher.steps > 0 {
            return Ok(());
        }
        self.matcher.steps = STEPS;
        match (self.must_end)() {
            true => Err(Stop::Ended),
            false => Ok(()),
        }
    }

    /// Matches one pattern item. Returns the next position, or `None` on a mismatch.
    fn item(&mut self, (at, item): Place) -> Result<Option<Place>, Stop> {
        let second = self.matcher.sign(item + 1);
        match self.matcher.sign(item) {
            b'(' if second == b')' => self.open((at, item + 2), Length::Position),
            b'(' => self.open((at, item + 1), Length::Open),
            b')' => {
                let open = self.matcher.open_capture()?;
                let capture = &mut self.matcher.captures[open];
                capture.length = Length::Bytes(at - capture.start);
                self.choices.push(Choice::Closed(open));
                Ok(Some((at, item + 1)))
            }
            b'$' if item + 1 == self.matcher.pattern.len() => {
                let is_end = at == self.matcher.text.len();
                Ok(is_end.then_some((at, item + 1)))
            }
            ESCAPE if second == b'b' => self.balanced(at, item + 2),
            ESCAPE if second == b'f' => self.frontier(at, item + 2),
            ESCAPE if second.is_ascii_digit() => {
                let captured = self.matcher.captured(second)?;
                let found =
                    captured.filter(|captured| self.matcher.text[at..].starts_with(captured));
                Ok(found.map(|captured| (at + captured.len(), item + 2)))
            }
            _ => self.repeated(at, item),
        }
    }

    fn open(&mut self, next: Place, length: Length) -> Result<Option<Place>, Stop> {
        let count = self.matcher.count;
        if count == CAPTURES_MAX {
            return Err(Stop::Malformed("too many captures"));
        }
        self.matcher.captures[count] = Capture {
            start: next.0,
            length,
        };
        self.matcher.count += 1;
        self.choices.push(Choice::Opened);
        Ok(Some(next))
    }

    /// Matches a character class with an optional quantifier.
    fn repeated(&mut self, at: usize, item: usize) -> Result<Option<Place>, Stop> {
        let end = self.matcher.end_of_item(item)?;
        let fits = self.matcher.fits(at, item, end);
        match self.matcher.sign(end) {
            b'?' if fits => {
                self.choices.push(Choice::Other { at, item: end + 1 });
                Ok(Some((at + 1, end + 1)))
            }
            b'?' => Ok(Some((at, end + 1))),
            b'*' => self.most(at, item, end).map(Some),
            b'+' if fits => self.most(at + 1, item, end).map(Some),
            b'-' => {
                self.choices.push(Choice::More { at, item, end });
                Ok(Some((at, end + 1)))
            }
            b'+' => Ok(None),
            _ => Ok(fits.then_some((at + 1, end))),
        }
    }

    fn most(&mut self, least: usize, item: usize, end: usize) -> Result<Place, Stop> {
        let mut at = least;
        while self.matcher.fits(at, item, end) {
            self.step()?;
            at += 1;
        }
        let item = end + 1;
        if at > least {
            self.choices.push(Choice::Less { least, at, item });
        }
        Ok((at, item))
    }

    /// Matches `%bxy`: a balanced span from `x` to `y`.
    fn balanced(&mut self, at: usize, signs: usize) -> Result<Option<Place>, Stop> {
        let [begin, end] = [signs, signs + 1].map(|item| self.matcher.sign(item));
        if end == 0 {
            return Err(Stop::Malformed("unbalanced pattern"));
        }
        let text = self.matcher.text;
        if text.get(at) != Some(&begin) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for (behind, byte) in (at + 2..).zip(&text[at + 1..]) {
            self.step()?;
            if *byte == end {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some((behind, signs + 2)));
                }
            } else if *byte == begin {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// Matches `%f[set]`: the current byte is in the set and the previous one is not. Bytes outside the text count as
    /// NUL.
    fn frontier(&mut self, at: usize, item: usize) -> Result<Option<Place>, Stop> {
        let matcher = &*self.matcher;
        if matcher.sign(item) != b'[' {
            let reason = "missing '[' after '%f' in pattern";
            return Err(Stop::Malformed(reason));
        }
        let end = matcher.end_of_item(item)?;
        let set = &matcher.pattern[item + 1..end - 1];
        let byte = |at: usize| matcher.text.get(at).copied().unwrap_or(0);
        let before = at.checked_sub(1).map_or(0, byte);
        let is_here = !is_in_set(before, set) && is_in_set(byte(at), set);
        Ok(is_here.then_some((at, end)))
    }

    /// Backtracks to the next alternative, or returns `None` if there is none.
    fn back(&mut self) -> Result<Option<Place>, Stop> {
        while let Some(choice) = self.choices.pop() {
            self.step()?;
            match choice {
                Choice::Opened => self.matcher.count -= 1,
                Choice::Closed(number) => self.matcher.captures[number].length = Length::Open,
                Choice::Other { at, item } => return Ok(Some((at, item))),
                Choice::Less { least, at, item } => {
                    let at = at - 1;
                    if at > least {
                        self.choices.push(Choice::Less { least, at, item });
                    }
                    return Ok(Some((at, item)));
                }
                Choice::More { at, item, end } => {
                    if self.matcher.fits(at, item, end) {
                        let at = at + 1;
                        self.choices.push(Choice::More { at, item, end });
                        return Ok(Some((at, end + 1)));
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Tests a class such as `%a`. Any other escaped byte matches itself.
fn is_of_class(byte: u8, class: u8) -> bool {
    let is = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte == b' ' || (b'\t'..=b'\r').contains(&byte),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is == class.is_ascii_lowercase()
}

/// Tests a set, given the bytes between `[` and `]`.
fn is_in_set(byte: u8, set: &[u8]) -> bool {
    let (is_negated, mut rest) = match set {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, set),
    };
    loop {
        let (is_here, after) = match rest {
            [] => return is_negated,
            [ESCAPE, class, after @ ..] => (is_of_class(byte, *class), after),
            [low, b'-', high, after @ ..] => ((low..=high).contains(&&byte), after),
            [literal, after @ ..] => (*literal == byte, after),
        };
        if is_here {
            return !is_negated;
        }
        rest = after;
    }
}
