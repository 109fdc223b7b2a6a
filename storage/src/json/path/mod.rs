//! JSONPath in the dialect of RedisJSON 8.8, and its legacy paths.

mod parse;
mod select;

use super::{Error, Json, JsonRef, PACKED_MAX};

/// A parsed path.
#[derive(Debug)]
pub struct Path {
    selectors: Vec<Selector>,
    is_legacy: bool,
}

/// Maps a value to any number of values.
#[derive(Debug)]
enum Selector {
    /// `.a` or `['a','b']`. The names are quoted as in canonical text.
    Names(Vec<Box<[u8]>>),
    /// `[0,-1]`
    Indexes(Vec<i64>),
    /// `[start:end:step]`
    Slice { start: i64, end: i64, step: usize },
    /// `*`
    Children,
    /// `..`: the value and everything in it.
    Descendants,
    /// `[?(filter)]`
    Filter(Filter),
}

#[derive(Debug)]
enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Exists(Operand),
    Compare(Operand, Operator, Operand),
}

#[derive(Debug)]
enum Operand {
    Literal(Json),
    /// A path from `@`.
    Relative(Vec<Selector>),
    /// A path from `$`.
    Absolute(Vec<Selector>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
}

/// The positions of the elements and members that lead from the root to a value.
pub type Location = Vec<usize>;

/// A value that a path selected.
#[derive(Debug, Clone)]
pub struct Match<'a> {
    pub location: Location,
    pub value: JsonRef<'a>,
}

/// What a path refers to, whether or not the value exists.
#[derive(Debug)]
pub enum Target<'a> {
    Root,
    /// A member with this quoted name.
    Member(&'a [u8]),
    Element,
    /// The path can select more than one value.
    Several,
}

/// The work that one command may still do, in steps. A step is about the cost of visiting one small value.
#[derive(Debug)]
pub struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Budget(64 << 20)
    }
}

impl Budget {
    /// Bytes of text that one step scans.
    const STEP_BYTES: usize = 16;

    pub fn spend(&mut self, steps: usize) -> Result<(), Error> {
        self.0 = self.0.checked_sub(steps).ok_or(Error::TooComplex)?;
        Ok(())
    }

    /// Spends the steps for scanning `len` bytes.
    pub fn scan(&mut self, len: usize) -> Result<(), Error> {
        self.spend(1 + len / Budget::STEP_BYTES)
    }

    /// Compares two values, and spends the steps for that.
    pub fn are_equal(&mut self, left: JsonRef<'_>, right: JsonRef<'_>) -> Result<bool, Error> {
        match left.text_len() {
            len if len != right.text_len() => self.scan(len.min(PACKED_MAX))?,
            len if left.is_container() => self.spend(len)?,
            len => self.scan(len)?,
        }
        Ok(left == right)
    }
}

impl Path {
    /// Whether the path does not start with the root `$`. Commands then reply with one result instead of an array.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.selectors.is_empty()
    }

    pub fn target(&self) -> Target<'_> {
        let mut target = Target::Root;
        for selector in &self.selectors {
            target = match selector {
                Selector::Names(names) if names.len() == 1 => Target::Member(&names[0]),
                Selector::Indexes(indexes) if indexes.len() == 1 => Target::Element,
                _ => return Target::Several,
            };
        }
        target
    }

    /// Returns the selected values. A value may be selected more than once.
    pub fn select<'a>(
        &self,
        document: &'a Json,
        budget: &mut Budget,
    ) -> Result<Vec<Match<'a>>, Error> {
        select::matches(&self.selectors, document.view(), budget)
    }

    /// Like [`Path::select`], without the path's last step.
    pub fn select_parents<'a>(
        &self,
        document: &'a Json,
        budget: &mut Budget,
    ) -> Result<Vec<Match<'a>>, Error> {
        let end = self.selectors.len().saturating_sub(1);
        select::matches(&self.selectors[..end], document.view(), budget)
    }
}
