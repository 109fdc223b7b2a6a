//! Writes values as JSON text or as RESP. A short path can select a large value many times, so the output is bounded.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::{Reply, Version};
use almandine_storage::types::json::{JsonRef, Number, Query, TEXT_MAX, Type, unquote};

use super::CommandResult;
use super::printer::{Printer, Style, TOO_LARGE};

/// Maximum size of one reply's values in bytes. The margin is for the brackets or framing around the largest document.
const OUTPUT_MAX: usize = TEXT_MAX + 1024;
/// Bytes counted for the framing of each RESP value.
const FRAMING: usize = 8;
/// Steps per byte of a container that is taken apart for a reply, rather than copied.
const EXPANSION_STEPS: usize = 12;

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

/// The reply of one command.
pub(super) struct Output<'a> {
    pub(super) reply: Reply<'a>,
    pub(super) style: Style<'a>,
    size: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(reply: &'a mut Reply<'_>) -> Self {
        Output {
            reply: reply.reborrow(reply.version()),
            style: Style::default(),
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
                self.bulk(|printer| printer.print(value))?;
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

    /// Replies with the text that `print` produces. It is measured first, so it needs no separate buffer.
    pub(super) fn bulk(
        &mut self,
        print: impl Fn(&mut Printer<'_>) -> CommandResult,
    ) -> CommandResult {
        let len = Printer::run(self.style, None, OUTPUT_MAX - self.size, &print)?;
        self.size += len;
        self.reply
            .bulk_with(len, |out| Printer::run(self.style, Some(out), len, &print))
            .transpose()?;
        Ok(())
    }

    /// Charges in advance for replying with `values`.
    pub(super) fn prepare<'v>(
        &self,
        query: &mut Query<'_, '_>,
        mut values: impl Iterator<Item = JsonRef<'v>>,
        format: Format,
    ) -> CommandResult {
        let is_text = matches!(format, Format::Text | Format::Expand1);
        if is_text && self.style == Style::default() {
            return Ok(());
        }
        let steps = |it: JsonRef<'_>| {
            it.text_len()
                * if it.is_container() {
                    EXPANSION_STEPS
                } else {
                    1
                }
        };
        Ok(values.try_for_each(|value| query.spend(steps(value)))?)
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
