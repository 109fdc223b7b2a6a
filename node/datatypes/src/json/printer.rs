//! Prints values as JSON text, or measures that text without building it.

use almandine_catalog::CommandError;
use almandine_storage::types::json::{JsonRef, Type};

use super::CommandResult;

pub(super) const TOO_LARGE: CommandError = CommandError::new("ERR JSON reply would exceed 512 MiB");

/// The whitespace in JSON text. The default is compact.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Style<'a> {
    pub(super) indent: &'a [u8],
    pub(super) newline: &'a [u8],
    pub(super) space: &'a [u8],
}

pub(super) struct Printer<'a> {
    style: Style<'a>,
    /// `None` while measuring.
    out: Option<&'a mut Vec<u8>>,
    /// Bytes that may still be printed.
    allowance: usize,
    level: usize,
}

impl<'a> Printer<'a> {
    /// Runs `print`, and returns the length of its text, which may be at most `len_max`.
    pub(super) fn run(
        style: Style<'a>,
        out: Option<&'a mut Vec<u8>>,
        len_max: usize,
        print: impl FnOnce(&mut Printer<'_>) -> CommandResult,
    ) -> Result<usize, CommandError> {
        let mut printer = Printer {
            style,
            out,
            allowance: len_max,
            level: 0,
        };
        print(&mut printer)?;
        Ok(len_max - printer.allowance)
    }

    pub(super) fn print(&mut self, value: JsonRef<'_>) -> CommandResult {
        if self.style != Style::default() && value.is_container() {
            return self.print_entries(value.kind(), value.entries(), Self::print);
        }
        self.emit(value.text_len(), |out| {
            value.write(0..value.text_len(), out)
        })
    }

    /// Prints an object, whose entries have quoted names, or an array.
    pub(super) fn print_entries<T>(
        &mut self,
        kind: Type,
        entries: impl Iterator<Item = (impl AsRef<[u8]>, T)>,
        mut print: impl FnMut(&mut Self, T) -> CommandResult,
    ) -> CommandResult {
        let (is_object, mut is_empty) = (kind == Type::Object, true);
        self.print_raw(if is_object { b"{" } else { b"[" })?;
        self.level += 1;
        for (name, value) in entries {
            if !is_empty {
                self.print_raw(b",")?;
            }
            is_empty = false;
            self.print_line_break()?;
            if is_object {
                for text in [name.as_ref(), b":", self.style.space] {
                    self.print_raw(text)?;
                }
            }
            print(self, value)?;
        }
        self.level -= 1;
        if !is_empty {
            self.print_line_break()?;
        }
        self.print_raw(if is_object { b"}" } else { b"]" })
    }

    fn print_line_break(&mut self) -> CommandResult {
        let (
            Style {
                newline, indent, ..
            },
            level,
        ) = (self.style, self.level);
        self.emit(newline.len() + indent.len() * level, |out| {
            out.extend_from_slice(newline);
            if !indent.is_empty() {
                (0..level).for_each(|_| out.extend_from_slice(indent));
            }
        })
    }

    fn print_raw(&mut self, text: &[u8]) -> CommandResult {
        self.emit(text.len(), |out| out.extend_from_slice(text))
    }

    #[inline]
    fn emit(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> CommandResult {
        self.allowance = self.allowance.checked_sub(len).ok_or(TOO_LARGE)?;
        if let Some(out) = &mut self.out {
            write(out);
        }
        Ok(())
    }
}
