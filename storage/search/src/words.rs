//! Reads the arguments of a command.

use std::str::FromStr;

use crate::error::{Result, ensure, error, shown, unsupported};

/// A command's name and arguments.
pub type Command = Vec<Vec<u8>>;

/// The arguments that have not been read yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Words<'a>(pub(crate) &'a [Vec<u8>]);

impl<'a> Words<'a> {
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Reads the value of `option`.
    pub(crate) fn value(&mut self, option: &str) -> Result<&'a [u8]> {
        let first = self.0.split_off_first().map(Vec::as_slice);
        first.ok_or_else(|| {
            error!("Bad arguments for {option}: Expected an argument, but none provided")
        })
    }

    /// Reads a word in upper case.
    pub(crate) fn keyword(&mut self) -> Option<String> {
        self.0
            .split_off_first()
            .map(|it| shown(it).to_ascii_uppercase())
    }

    pub(crate) fn is(self, at: usize, keyword: &str) -> bool {
        self.0
            .get(at)
            .is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    /// Skips `keyword` if it comes next.
    pub(crate) fn take(&mut self, keyword: &str) -> bool {
        self.is(0, keyword) && self.0.split_off_first().is_some()
    }

    pub(crate) fn require(&mut self, keyword: &str) -> Result<()> {
        ensure!(self.take(keyword), "Missing argument: expected {keyword}");
        Ok(())
    }

    /// Reads `[option value]`.
    pub(crate) fn optional(&mut self, option: &str) -> Result<Option<&'a [u8]>> {
        self.take(option).then(|| self.value(option)).transpose()
    }

    pub(crate) fn count(&mut self, option: &str) -> Result<usize> {
        count(self.value(option)?, option)
    }

    pub(crate) fn amount(&mut self, option: &str) -> Result<f64> {
        amount(self.value(option)?, option)
    }

    /// Reads a count and that many words.
    pub(crate) fn list(&mut self, option: &str) -> Result<Words<'a>> {
        let count = self.count(option)?;
        let list = self.0.split_off(..count).map(Words);
        list.ok_or_else(|| error!("Bad arguments for {option}: Expected {count} arguments"))
    }

    pub(crate) fn choice<T: Copy>(&mut self, option: &str, choices: &[(&str, T)]) -> Result<T> {
        choice(self.value(option)?, option, choices)
    }

    pub(crate) fn finish(self) -> Result<()> {
        self.0.first().map_or(Ok(()), |word| Err(unsupported(word)))
    }
}

pub(crate) fn choice<T: Copy>(word: &[u8], option: &str, choices: &[(&str, T)]) -> Result<T> {
    let found = choices
        .iter()
        .find(|it| it.0.as_bytes().eq_ignore_ascii_case(word));
    found.map(|it| it.1).ok_or_else(|| {
        error!(
            "Bad arguments for {option}: `{}` is not supported",
            shown(word)
        )
    })
}

pub(crate) fn name_of<T: PartialEq>(choice: T, choices: &[(&'static str, T)]) -> &'static str {
    choices
        .iter()
        .find(|it| it.1 == choice)
        .expect("every choice has a name")
        .0
}

fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Parses any number but NaN.
pub(crate) fn number(word: &[u8]) -> Option<f64> {
    // Adding zero turns -0 into 0.
    parse::<f64>(word)
        .filter(|it| !it.is_nan())
        .map(|it| it + 0.0)
}

/// Parses an integer that is not negative. The sum of two cannot overflow.
pub(crate) fn count(word: &[u8], option: &str) -> Result<usize> {
    let count = parse::<isize>(word).and_then(|it| it.try_into().ok());
    count.ok_or_else(|| {
        error!("Bad arguments for {option}: Could not convert argument to expected type")
    })
}

/// Parses a finite number that is not negative.
pub(crate) fn amount(word: &[u8], option: &str) -> Result<f64> {
    let amount = number(word).filter(|it| it.is_finite() && *it >= 0.0);
    amount
        .ok_or_else(|| error!("Bad arguments for {option}: Expected a number that is not negative"))
}
