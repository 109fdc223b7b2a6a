//! An interruptible Lua 5.1 pattern matcher. The stock matcher can backtrack almost indefinitely and cannot be stopped.
//! This one counts steps, so a script can yield or be killed during a match.

use crate::vm::exchange::ChoicePoint;

/// Maximum number of captures in a pattern.
const CAPTURES_MAX: usize = 32;
/// Steps between interrupt checks.
const CHECK_INTERVAL: u32 = 10_000;
const ESCAPE: u8 = b'%';

/// The reason that matching was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MatchError {
    /// The pattern is invalid.
    Malformed(&'static str),
    /// The script must abort.
    Aborted,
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
    is_anchored: bool,
    /// Steps left until the next interrupt check.
    steps: u32,
}

/// A match in progress.
struct Search<'m, 'a, F> {
    matcher: &'m mut Matcher<'a>,
    choices: &'m mut Vec<ChoicePoint>,
    should_abort: F,
}

/// Offsets into the text and the pattern.
type Cursor = (usize, usize);

impl<'a> Matcher<'a> {
    /// Creates a matcher. As in Lua, the pattern ends at its first NUL.
    #[inline]
    pub(crate) fn new(text: &'a [u8], pattern: &'a [u8]) -> Self {
        let end = pattern.iter().position(|byte| *byte == 0);
        let unset = Capture {
            start: 0,
            length: Length::Open,
        };
        Matcher {
            text,
            pattern: &pattern[..end.unwrap_or(pattern.len())],
            captures: [unset; CAPTURES_MAX],
            count: 0,
            is_anchored: false,
            steps: CHECK_INTERVAL,
        }
    }

    /// Treats a leading `^` as an anchor, and returns whether there was one.
    #[inline]
    pub(crate) fn take_anchor(&mut self) -> bool {
        let rest = self.pattern.strip_prefix(b"^");
        self.pattern = rest.unwrap_or(self.pattern);
        self.is_anchored = rest.is_some();
        self.is_anchored
    }

    #[inline]
    pub(crate) fn captures(&self) -> &[Capture] {
        &self.captures[..self.count]
    }

    /// Returns the start and end of the first match at or after `from`. `choices` is the backtracking stack;
    /// `should_abort` is polled periodically.
    ///
    /// # Errors
    /// Fails if the pattern is malformed or the script must abort.
    #[inline]
    pub(crate) fn find(
        &mut self,
        from: usize,
        choices: &mut Vec<ChoicePoint>,
        should_abort: impl FnMut() -> bool,
    ) -> Result<Option<(usize, usize)>, MatchError> {
        let (text, first_byte) = (self.text, self.first_byte());
        let last = if self.is_anchored { from } else { text.len() };
        let mut search = Search {
            matcher: self,
            choices,
            should_abort,
        };
        for at in from..last + 1 {
            if first_byte.is_some() && text.get(at).copied() != first_byte {
                search.step()?;
                continue;
            }
            search.matcher.count = 0;
            search.choices.clear();
            if let Some(end) = search.run((at, 0))? {
                return Ok(Some((at, end)));
            }
        }
        Ok(None)
    }

    /// Fast path for a pattern of one literal byte, such as a separator. Returns `None` if [`Matcher::find`] is needed,
    /// which includes every interrupt check.
    #[inline]
    pub(crate) fn find_byte(&mut self, from: usize) -> Option<(usize, usize)> {
        let byte = self
            .first_byte()
            .filter(|_| self.pattern.len() == 1 && !self.is_anchored)?;
        let at = self
            .text
            .get(from..)?
            .iter()
            .take(self.steps as usize - 1)
            .position(|it| *it == byte)?;
        self.steps -= at as u32 + 1;
        Some((from + at, from + at + 1))
    }

    /// Returns the literal that every match starts with, if there is one.
    #[inline]
    fn first_byte(&self) -> Option<u8> {
        match self.pattern {
            [] | [b'(' | b')' | b'.' | b'[' | b'$' | ESCAPE, ..] | [_, b'*' | b'?' | b'-', ..] => {
                None
            }
            [literal, ..] => Some(*literal),
        }
    }

    /// Returns the pattern byte at `item`, or 0 past the end.
    #[inline]
    fn pattern_byte(&self, item: usize) -> u8 {
        self.pattern.get(item).copied().unwrap_or(0)
    }

    /// Returns the end of the character class that starts at `item`.
    #[inline]
    fn end_of_item(&self, item: usize) -> Result<usize, MatchError> {
        match self.pattern_byte(item) {
            ESCAPE if item + 1 >= self.pattern.len() => {
                Err(MatchError::Malformed("malformed pattern (ends with '%')"))
            }
            ESCAPE => Ok(item + 2),
            b'[' => {
                let mut end = item + 1 + usize::from(self.pattern_byte(item + 1) == b'^');
                // The first member of a set may be a literal `]`.
                loop {
                    if end >= self.pattern.len() {
                        return Err(MatchError::Malformed("malformed pattern (missing ']')"));
                    }
                    let is_escaped =
                        self.pattern_byte(end) == ESCAPE && end + 1 < self.pattern.len();
                    end += 1 + usize::from(is_escaped);
                    if self.pattern_byte(end) == b']' {
                        return Ok(end + 1);
                    }
                }
            }
            _ => Ok(item + 1),
        }
    }

    /// Returns whether the byte at `at` matches the character class at `item..end`.
    #[inline]
    fn matches_at(&self, at: usize, item: usize, end: usize) -> bool {
        let Some(byte) = self.text.get(at).copied() else {
            return false;
        };
        match self.pattern_byte(item) {
            b'.' => true,
            ESCAPE => is_in_class(byte, self.pattern_byte(item + 1)),
            b'[' => is_in_set(byte, &self.pattern[item + 1..end - 1]),
            literal => literal == byte,
        }
    }

    /// Returns the index of the innermost open capture.
    fn open_capture(&self) -> Result<usize, MatchError> {
        let mut captures = self.captures().iter();
        let open = captures.rposition(|capture| capture.length == Length::Open);
        open.ok_or(MatchError::Malformed("invalid pattern capture"))
    }

    /// Returns the text for a back-reference `%1` to `%9`, or `None` for a position capture.
    fn captured(&self, digit: u8) -> Result<Option<&'a [u8]>, MatchError> {
        let number = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = number.and_then(|number| self.captures().get(number));
        match capture {
            None
            | Some(Capture {
                length: Length::Open,
                ..
            }) => Err(MatchError::Malformed("invalid capture index")),
            Some(Capture {
                start,
                length: Length::Bytes(length),
            }) => Ok(Some(&self.text[*start..start + length])),
            Some(_) => Ok(None),
        }
    }
}

impl<F: FnMut() -> bool> Search<'_, '_, F> {
    fn run(&mut self, start: Cursor) -> Result<Option<usize>, MatchError> {
        let mut cursor = start;
        loop {
            self.step()?;
            if cursor.1 == self.matcher.pattern.len() {
                return Ok(Some(cursor.0));
            }
            let next = match self.item(cursor)? {
                Some(next) => Some(next),
                None => self.backtrack()?,
            };
            match next {
                Some(next) => cursor = next,
                None => return Ok(None),
            }
        }
    }

    /// Counts one step and periodically checks for an interrupt.
    #[inline]
    fn step(&mut self) -> Result<(), MatchError> {
        self.matcher.steps -= 1;
        if self.matcher.steps > 0 {
            return Ok(());
        }
        self.matcher.steps = CHECK_INTERVAL;
        match (self.should_abort)() {
            true => Err(MatchError::Aborted),
            false => Ok(()),
        }
    }

    /// Matches one pattern item. Returns the next position, or `None` on a mismatch.
    fn item(&mut self, (at, item): Cursor) -> Result<Option<Cursor>, MatchError> {
        let second = self.matcher.pattern_byte(item + 1);
        match self.matcher.pattern_byte(item) {
            b'(' if second == b')' => self.open((at, item + 2), Length::Position),
            b'(' => self.open((at, item + 1), Length::Open),
            b')' => {
                let open = self.matcher.open_capture()?;
                let capture = &mut self.matcher.captures[open];
                capture.length = Length::Bytes(at - capture.start);
                self.choices.push(ChoicePoint::Closed(open));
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

    fn open(&mut self, next: Cursor, length: Length) -> Result<Option<Cursor>, MatchError> {
        let count = self.matcher.count;
        if count == CAPTURES_MAX {
            return Err(MatchError::Malformed("too many captures"));
        }
        self.matcher.captures[count] = Capture {
            start: next.0,
            length,
        };
        self.matcher.count += 1;
        self.choices.push(ChoicePoint::Opened);
        Ok(Some(next))
    }

    /// Matches a character class with an optional quantifier.
    fn repeated(&mut self, at: usize, item: usize) -> Result<Option<Cursor>, MatchError> {
        let end = self.matcher.end_of_item(item)?;
        let matches_at = self.matcher.matches_at(at, item, end);
        match self.matcher.pattern_byte(end) {
            b'?' if matches_at => {
                self.choices
                    .push(ChoicePoint::Alternative { at, item: end + 1 });
                Ok(Some((at + 1, end + 1)))
            }
            b'?' => Ok(Some((at, end + 1))),
            b'*' => self.match_greedy(at, item, end).map(Some),
            b'+' if matches_at => self.match_greedy(at + 1, item, end).map(Some),
            b'-' => {
                self.choices.push(ChoicePoint::Lazy { at, item, end });
                Ok(Some((at, end + 1)))
            }
            b'+' => Ok(None),
            _ => Ok(matches_at.then_some((at + 1, end))),
        }
    }

    fn match_greedy(&mut self, min: usize, item: usize, end: usize) -> Result<Cursor, MatchError> {
        let mut at = min;
        while self.matcher.matches_at(at, item, end) {
            self.step()?;
            at += 1;
        }
        let item = end + 1;
        if at > min {
            self.choices.push(ChoicePoint::Greedy { min, at, item });
        }
        Ok((at, item))
    }

    /// Matches `%bxy`: a balanced span from `x` to `y`.
    fn balanced(&mut self, at: usize, delimiters: usize) -> Result<Option<Cursor>, MatchError> {
        let [start, end] = [delimiters, delimiters + 1].map(|item| self.matcher.pattern_byte(item));
        if end == 0 {
            return Err(MatchError::Malformed("unbalanced pattern"));
        }
        let text = self.matcher.text;
        if text.get(at) != Some(&start) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for (after, byte) in (at + 2..).zip(&text[at + 1..]) {
            self.step()?;
            if *byte == end {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some((after, delimiters + 2)));
                }
            } else if *byte == start {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// Matches `%f[set]`: the current byte is in the set and the previous one is not. Bytes outside the text count as
    /// NUL.
    fn frontier(&mut self, at: usize, item: usize) -> Result<Option<Cursor>, MatchError> {
        let matcher = &*self.matcher;
        if matcher.pattern_byte(item) != b'[' {
            let reason = "missing '[' after '%f' in pattern";
            return Err(MatchError::Malformed(reason));
        }
        let end = matcher.end_of_item(item)?;
        let set = &matcher.pattern[item + 1..end - 1];
        let byte = |at: usize| matcher.text.get(at).copied().unwrap_or(0);
        let before = at.checked_sub(1).map_or(0, byte);
        let matched = !is_in_set(before, set) && is_in_set(byte(at), set);
        Ok(matched.then_some((at, end)))
    }

    /// Backtracks to the next alternative, or returns `None` if there is none.
    fn backtrack(&mut self) -> Result<Option<Cursor>, MatchError> {
        while let Some(choice) = self.choices.pop() {
            self.step()?;
            match choice {
                ChoicePoint::Opened => self.matcher.count -= 1,
                ChoicePoint::Closed(number) => self.matcher.captures[number].length = Length::Open,
                ChoicePoint::Alternative { at, item } => return Ok(Some((at, item))),
                ChoicePoint::Greedy { min, at, item } => {
                    let at = at - 1;
                    if at > min {
                        self.choices.push(ChoicePoint::Greedy { min, at, item });
                    }
                    return Ok(Some((at, item)));
                }
                ChoicePoint::Lazy { at, item, end } => {
                    if self.matcher.matches_at(at, item, end) {
                        let at = at + 1;
                        self.choices.push(ChoicePoint::Lazy { at, item, end });
                        return Ok(Some((at, end + 1)));
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Tests a class such as `%a`. Any other escaped byte matches itself.
#[inline]
fn is_in_class(byte: u8, class: u8) -> bool {
    let in_class = match class.to_ascii_lowercase() {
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
    in_class == class.is_ascii_lowercase()
}

/// Tests a set, given the bytes between `[` and `]`.
fn is_in_set(byte: u8, set: &[u8]) -> bool {
    let (is_negated, mut rest) = match set {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, set),
    };
    loop {
        let (matched, after) = match rest {
            [] => return is_negated,
            [ESCAPE, class, after @ ..] => (is_in_class(byte, *class), after),
            [low, b'-', high, after @ ..] => ((low..=high).contains(&&byte), after),
            [literal, after @ ..] => (*literal == byte, after),
        };
        if matched {
            return !is_negated;
        }
        rest = after;
    }
}
