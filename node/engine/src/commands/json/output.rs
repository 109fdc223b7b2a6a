//! Writes values as JSON text or as RESP. A short path can select a large value many times, so the output is bounded.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::{Reply, Version};
use almandine_storage::json::{JsonRef, Number, TEXT_MAX, Type, unquote};

use super::CommandResult;

/// Maximum size of one reply's values in bytes. The margin is for the brackets or framing around the largest document.
const OUTPUT_MAX: usize = TEXT_MAX + 1024;
const TOO_LARGE: CommandError = CommandError::new("ERR JSON reply would exceed 512 MiB");
/// Bytes counted for the framing of each RESP value.
const FRAMING: usize = 8;

/// How a value is represented in a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// JSON text.
    Text,
    /// RESP3 types.
    Expand,
    /// RESP3 types, except that strings and containers are JSON text.
    Expand1,
    /// The encoding of JSON.RESP, in which a container is an array that starts with its opening bracket.
    Resp,
}

impl Format {
    /// Parses argument `i`, the value of FORMAT. `text` is the command's name for [`Format::Text`].
    pub(super) fn parse(
        args: Args<'_>,
        i: usize,
        text: &str,
        version: Version,
    ) -> Result<Format, CommandError> {
        const NEEDS_RESP3: &str = "ERR FORMAT argument is not supported on RESP2";
        match () {
            () if version == Version::Resp2 => Err(CommandError::new(NEEDS_RESP3)),
            () if args.is(i, text) => Ok(Format::Text),
            () if args.is(i, "expand") => Ok(Format::Expand),
            () if args.is(i, "expand1") => Ok(Format::Expand1),
            () => Err(CommandError::new("ERR wrong reply format")),
        }
    }
}

/// The whitespace in JSON text. The default is compact.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Style<'a> {
    pub(super) indent: &'a [u8],
    pub(super) newline: &'a [u8],
    pub(super) space: &'a [u8],
}

/// The reply of one command.
pub(super) struct Output<'a> {
    pub(super) reply: Reply<'a>,
    pub(super) style: Style<'a>,
    /// The text of the next bulk string.
    text: Vec<u8>,
    /// The indentation level within that text.
    level: usize,
    size: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(reply: &'a mut Reply<'_>) -> Self {
        Output {
            reply: reply.reborrow(reply.version()),
            style: Style::default(),
            text: Vec::new(),
            level: 0,
            size: 0,
        }
    }

    fn charge(&mut self, len: usize) -> CommandResult {
        self.size += len;
        (self.size <= OUTPUT_MAX).then_some(()).ok_or(TOO_LARGE)
    }

    /// Replies with the contents of a quoted string.
    pub(super) fn string(&mut self, quoted: &[u8]) -> CommandResult {
        self.charge(FRAMING + quoted.len())?;
        self.reply.bulk(&unquote(quoted));
        Ok(())
    }

    /// Replies with a value.
    pub(super) fn value(&mut self, value: JsonRef<'_>, format: Format) -> CommandResult {
        self.charge(FRAMING)?;
        match (value.kind(), format) {
            (_, Format::Text) | (Type::String | Type::Array | Type::Object, Format::Expand1) => {
                self.bulk(|output| output.print(value))?;
            }
            (Type::Null | Type::Number, _) => {
                self.charge(value.text_len())?;
                number(&mut self.reply, value.number());
            }
            (Type::Boolean, Format::Resp) => self.reply.simple(&value.text()),
            (Type::Boolean, _) => self.reply.boolean(value.boolean() == Some(true)),
            (Type::String, _) => self.string(&value.text())?,
            (Type::Array | Type::Object, _) => self.container(value, format)?,
        }
        Ok(())
    }

    fn container(&mut self, value: JsonRef<'_>, format: Format) -> CommandResult {
        let (is_object, count) = (value.kind() == Type::Object, value.count());
        if format == Format::Resp {
            self.reply
                .array(1 + if is_object { 2 * count } else { count });
            self.reply.simple(if is_object { "{" } else { "[" });
        } else if is_object {
            self.reply.map(count);
        } else {
            self.reply.array(count);
        }
        value.entries().try_for_each(|(name, value)| {
            if is_object {
                self.string(name)?;
            }
            self.value(value, format)
        })
    }

    /// Replies with the text that `print` produces by calling the `print` methods.
    pub(super) fn bulk(&mut self, print: impl FnOnce(&mut Self) -> CommandResult) -> CommandResult {
        self.text.clear();
        print(self)?;
        self.reply.bulk(&self.text);
        Ok(())
    }

    pub(super) fn print(&mut self, value: JsonRef<'_>) -> CommandResult {
        if self.style != Style::default() && value.is_container() {
            return self.print_entries(value.kind(), value.entries(), Self::print);
        }
        self.charge(value.text_len())?;
        value.write(0..value.text_len(), &mut self.text);
        Ok(())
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
        self.print_raw(self.style.newline)?;
        self.charge(self.style.indent.len() * self.level)?;
        self.text.extend(self.style.indent.repeat(self.level));
        Ok(())
    }

    fn print_raw(&mut self, text: &[u8]) -> CommandResult {
        self.charge(text.len())?;
        self.text.extend_from_slice(text);
        Ok(())
    }
}

/// Replies with a number or null. An integer that RESP cannot represent becomes a double.
pub(super) fn number(reply: &mut Reply<'_>, number: Option<Number>) {
    match number {
        Some(Number::Integer(value)) if value <= i64::MAX.into() => reply.integer(value as i64),
        Some(number) => reply.double(number.to_f64()),
        None => reply.null(),
    }
}
