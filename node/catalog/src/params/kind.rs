//! Parsing and printing of scalar parameter values. Multi-word values (`save`, `bind`, ...) are in `compound.rs`.

use std::fmt;
use std::io::Write;
use std::marker::PhantomData;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::str::FromStr;

use almandine_platform::fs::SEPARATORS;
use almandine_protocol::number;

use crate::params::ParamError;

/// Parses and prints one kind of parameter value.
pub trait Kind {
    /// The parsed type.
    type Value: Default;

    /// Whether the value has multiple words, as in `bind a b`. Within a single argument they are space-separated.
    const MULTI_WORD: bool = false;

    /// Whether the value is a credential that must be redacted in logs.
    const IS_SECRET: bool = false;

    /// The value implied by a bare flag, or `None` if a value is required.
    const IMPLICIT_VALUE: Option<&'static str> = None;

    /// Parses `words` into the given value.
    ///
    /// # Errors
    /// Returns Redis's message for an invalid value, leaving the output unspecified.
    fn read(&self, words: &[&[u8]], parsed: &mut Self::Value) -> Result<(), ParamError>;

    /// Appends the value as CONFIG GET prints it.
    fn print(&self, value: &Self::Value, out: &mut Vec<u8>);

    /// Appends the value in config file form.
    fn print_source(&self, value: &Self::Value, out: &mut Vec<u8>) {
        self.print(value, out);
    }

    /// Describes the accepted values for help output, such as `yes|no` or `0..65535`.
    fn synopsis(&self) -> String;

    /// Marks a value as the default rather than explicitly configured.
    fn mark_default(_: &mut Self::Value) {}
}

/// Returns the only word, or an error if there is not exactly one.
pub(super) fn single<'a>(words: &[&'a [u8]]) -> Result<&'a [u8], ParamError> {
    match words {
        [word] => Ok(word),
        _ => Err(ParamError::WORD_COUNT),
    }
}

/// Appends formatted text; writing into a vector cannot fail.
pub(super) fn append(out: &mut Vec<u8>, text: impl fmt::Display) {
    write!(out, "{text}").expect("writing to a Vec cannot fail");
}

/// `yes` or `no`.
pub struct YesNo;

impl Kind for YesNo {
    type Value = bool;
    /// A bare boolean flag means `yes`, as in Microsoft's Garnet server.
    const IMPLICIT_VALUE: Option<&'static str> = Some("yes");

    fn read(&self, words: &[&[u8]], parsed: &mut bool) -> Result<(), ParamError> {
        *parsed = match single(words)? {
            word if word.eq_ignore_ascii_case(b"yes") => true,
            word if word.eq_ignore_ascii_case(b"no") => false,
            _ => return Err(ParamError::new("argument must be 'yes' or 'no'")),
        };
        Ok(())
    }

    fn print(&self, value: &bool, out: &mut Vec<u8>) {
        out.extend_from_slice(if *value { b"yes" } else { b"no" });
    }

    fn synopsis(&self) -> String {
        "yes|no".into()
    }
}

/// An integer in a range, which must fit in `T`.
pub struct Int<T> {
    min: i64,
    max: i64,
    clamp: Option<(i64, i64)>,
    notation: Notation,
    value: PhantomData<T>,
}

/// How a number is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Notation {
    Signed,
    /// Redis uses a different error for negative values of unsigned parameters.
    Unsigned,
    /// `10mb`; never negative.
    Memory,
    /// Like `Memory`, but signed in Redis, which changes the error for values above `i64::MAX`.
    SignedMemory,
    Octal,
}

impl<T> Int<T> {
    const fn with(min: i64, max: i64, notation: Notation) -> Self {
        Int {
            min,
            max,
            clamp: None,
            notation,
            value: PhantomData,
        }
    }

    /// Accepts `min..=max`.
    pub const fn new(min: i64, max: i64) -> Self {
        Int::with(min, max, Notation::Signed)
    }

    /// Accepts `min..=max`, with Redis's errors for unsigned parameters.
    pub const fn unsigned(min: i64, max: i64) -> Self {
        Int::with(min, max, Notation::Unsigned)
    }

    /// Accepts a byte count with an optional unit.
    pub const fn memory() -> Self {
        Int::with(0, i64::MAX, Notation::Memory)
    }

    /// Accepts at least `min` bytes, with an optional unit.
    pub const fn memory_from(min: i64) -> Self {
        Int::with(min, i64::MAX, Notation::SignedMemory)
    }

    /// Accepts `min..=max` in octal.
    pub const fn octal(min: i64, max: i64) -> Self {
        Int::with(min, max, Notation::Octal)
    }

    /// Clamps accepted values to `min..=max`.
    pub const fn clamped(mut self, min: i64, max: i64) -> Self {
        self.clamp = Some((min, max));
        self
    }

    fn number(&self, word: &[u8]) -> Result<i64, ParamError> {
        match self.notation {
            Notation::Signed | Notation::Unsigned => {
                let value = number::parse_i64(word).ok_or_else(|| {
                    ParamError::new("argument couldn't be parsed into an integer")
                })?;
                if value < 0 && self.notation == Notation::Unsigned {
                    return Err(ParamError::NEGATIVE);
                }
                Ok(value)
            }
            Notation::Octal => std::str::from_utf8(word)
                .ok()
                .filter(|word| !word.starts_with('+'))
                .and_then(|word| i64::from_str_radix(word, 8).ok())
                .ok_or_else(|| ParamError::new("argument couldn't be parsed as an octal number")),
            Notation::Memory | Notation::SignedMemory => {
                let value = memory(word)
                    .ok_or_else(|| ParamError::new("argument must be a memory value"))?;
                i64::try_from(value).map_err(|_| match self.notation {
                    Notation::Memory => ParamError::NEGATIVE,
                    _ => self.range_error(),
                })
            }
        }
    }

    fn range_error(&self) -> ParamError {
        let (min, max) = (self.min, self.max);
        ParamError::text(if self.notation == Notation::Octal {
            format!("argument must be between {min:o} and {max:o} inclusive")
        } else {
            format!("argument must be between {min} and {max} inclusive")
        })
    }
}

impl<T: TryFrom<i64> + fmt::Display + fmt::Octal + Default> Kind for Int<T> {
    type Value = T;

    fn read(&self, words: &[&[u8]], parsed: &mut T) -> Result<(), ParamError> {
        let mut value = self.number(single(words)?)?;
        if value < self.min || value > self.max {
            return Err(self.range_error());
        }
        if let Some((min, max)) = self.clamp {
            value = value.clamp(min, max);
        }
        *parsed = T::try_from(value).map_err(|_| self.range_error())?;
        Ok(())
    }

    fn print(&self, value: &T, out: &mut Vec<u8>) {
        match self.notation {
            Notation::Octal => append(out, format_args!("{value:o}")),
            _ => append(out, value),
        }
    }

    fn synopsis(&self) -> String {
        let (min, max) = self.clamp.unwrap_or((self.min, self.max));
        match self.notation {
            Notation::Octal => format!("octal, {min:o}..{max:o}"),
            Notation::Memory | Notation::SignedMemory if min <= 0 => "bytes".into(),
            Notation::Memory | Notation::SignedMemory => format!("bytes, at least {min}"),
            _ if max >= i64::from(i32::MAX) => format!("integer, at least {min}"),
            _ => format!("{min}..{max}"),
        }
    }
}

/// Parses a Redis memory size: digits and an optional case-insensitive unit `b`, `k` (1000), `kb` (1024), `m`, `mb`,
/// `g` or `gb`. Missing digits mean zero, and overflow saturates. Returns `None` for invalid syntax.
pub fn memory(word: &[u8]) -> Option<u64> {
    let digits = word.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, unit) = word.split_at(digits);
    let factor: u64 = match unit.to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" => 1 << 30,
        _ => return None,
    };
    let number = digits.iter().fold(0_u64, |number, digit| {
        number
            .saturating_mul(10)
            .saturating_add(u64::from(digit - b'0'))
    });
    Some(number.saturating_mul(factor))
}

/// A byte count or a percentage of `maxmemory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryOrPercent {
    /// A byte count; 0 means no limit.
    Bytes(u64),
    /// A percentage of `maxmemory`, from 1 to 100.
    Percent(u8),
}

impl MemoryOrPercent {
    /// Returns the limit in bytes, or `None` if unlimited.
    pub fn to_bytes(self, maxmemory: u64) -> Option<u64> {
        let bytes = match self {
            MemoryOrPercent::Bytes(bytes) => bytes,
            MemoryOrPercent::Percent(percent) => maxmemory / 100 * u64::from(percent),
        };
        (bytes > 0).then_some(bytes)
    }
}

impl Default for MemoryOrPercent {
    fn default() -> Self {
        MemoryOrPercent::Bytes(0)
    }
}

/// `10mb` or `5%`.
pub struct MemoryShare;

impl Kind for MemoryShare {
    type Value = MemoryOrPercent;

    fn read(&self, words: &[&[u8]], parsed: &mut MemoryOrPercent) -> Result<(), ParamError> {
        let invalid = || ParamError::new("argument must be a memory or percent value");
        let word = single(words)?;
        *parsed = match word.strip_suffix(b"%") {
            Some(digits) => {
                let percent = number::parse_i64(digits)
                    .filter(|percent| *percent >= 0)
                    .ok_or_else(invalid)?;
                match u8::try_from(percent) {
                    Ok(0) => MemoryOrPercent::Bytes(0),
                    Ok(percent) if percent <= 100 => MemoryOrPercent::Percent(percent),
                    _ => {
                        return Err(ParamError::new(
                            "percentage argument must be less or equal to 100",
                        ));
                    }
                }
            }
            None => {
                let bytes = memory(word).ok_or_else(invalid)?;
                i64::try_from(bytes).map_err(|_| ParamError::NEGATIVE)?;
                MemoryOrPercent::Bytes(bytes)
            }
        };
        Ok(())
    }

    fn print(&self, value: &MemoryOrPercent, out: &mut Vec<u8>) {
        match value {
            MemoryOrPercent::Bytes(bytes) => append(out, bytes),
            MemoryOrPercent::Percent(percent) => append(out, format_args!("{percent}%")),
        }
    }

    fn synopsis(&self) -> String {
        "bytes or percent".into()
    }
}

/// An enum that is configured by keyword.
pub trait Keywords: Copy + Default + PartialEq + 'static {
    /// All keywords, in the order that errors list them. If a value has several, the first is printed.
    const KEYWORDS: &'static [(&'static str, Self)];

    /// Returns the first keyword of this value.
    fn keyword(self) -> &'static str {
        let found = Self::KEYWORDS.iter().find(|(_, other)| *other == self);
        found.map_or("", |(name, _)| name)
    }
}

/// Parses one of the keywords of `T`.
pub struct OneOf<T>(PhantomData<T>);

impl<T> OneOf<T> {
    /// Accepts every keyword of `T`.
    pub const ANY: Self = OneOf(PhantomData);
}

impl<T: Keywords> Kind for OneOf<T> {
    type Value = T;

    fn read(&self, words: &[&[u8]], parsed: &mut T) -> Result<(), ParamError> {
        let word = single(words)?;
        let found = T::KEYWORDS
            .iter()
            .find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
        let all = || T::KEYWORDS.iter().map(|(name, _)| *name);
        *parsed = found.ok_or_else(|| ParamError::not_one_of(all()))?.1;
        Ok(())
    }

    fn print(&self, value: &T, out: &mut Vec<u8>) {
        out.extend_from_slice(value.keyword().as_bytes());
    }

    fn synopsis(&self) -> String {
        let words: Vec<&str> = T::KEYWORDS.iter().map(|(name, _)| *name).collect();
        words.join("|")
    }
}

/// One of a fixed set of keywords, stored as a string. Only for parameters without effect; others use [`OneOf`].
pub struct Choice(pub &'static [&'static str]);

impl Kind for Choice {
    type Value = &'static str;

    fn read(&self, words: &[&[u8]], parsed: &mut &'static str) -> Result<(), ParamError> {
        let word = single(words)?;
        let found = self
            .0
            .iter()
            .find(|name| name.as_bytes().eq_ignore_ascii_case(word));
        *parsed = found.ok_or_else(|| ParamError::not_one_of(self.0.iter().copied()))?;
        Ok(())
    }

    fn print(&self, value: &&'static str, out: &mut Vec<u8>) {
        out.extend_from_slice(value.as_bytes());
    }

    fn synopsis(&self) -> String {
        self.0.join("|")
    }
}

/// Bytes that need not be UTF-8: names, passwords.
#[derive(Clone, Default)]
pub struct Bytes {
    bytes: Vec<u8>,
    is_explicit: bool,
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Bytes {}

impl Bytes {
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether the value is empty.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns whether the value was set explicitly, even if to the empty string.
    pub fn is_explicit(&self) -> bool {
        self.is_explicit
    }
}

/// Prints only the length, to keep passwords out of logs.
impl fmt::Debug for Bytes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} bytes", self.bytes.len())
    }
}

/// Arbitrary bytes, redacted in logs.
pub struct AnyBytes;

impl Kind for AnyBytes {
    type Value = Bytes;
    const IS_SECRET: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Bytes) -> Result<(), ParamError> {
        parsed.bytes = single(words)?.to_vec();
        parsed.is_explicit = true;
        Ok(())
    }

    fn print(&self, value: &Bytes, out: &mut Vec<u8>) {
        out.extend_from_slice(&value.bytes);
    }

    fn synopsis(&self) -> String {
        "text".into()
    }

    fn mark_default(value: &mut Bytes) {
        value.is_explicit = false;
    }
}

/// A UTF-8 string with a validator.
pub struct Text(pub fn(&str) -> Result<(), ParamError>);

impl Text {
    /// Any text.
    pub const ANY: Text = Text(|_| Ok(()));
    /// A directory that exists.
    pub const DIRECTORY: Text = Text(check_directory);
    /// The absolute or relative path of a file.
    pub const FILE_PATH: Text = Text(|path| match path.rsplit(SEPARATORS).next() {
        Some("" | "." | "..") => Err(ParamError::new("argument must name a file")),
        _ => Ok(()),
    });
    /// An address, or empty.
    pub const IPV4: Text = Text(|text| check_address::<Ipv4Addr>(text, "Invalid IPv4 address"));
    pub const IPV6: Text = Text(|text| check_address::<Ipv6Addr>(text, "Invalid IPv6 address"));
    /// A DNS host name.
    pub const HOSTNAME: Text = Text(check_hostname);
    /// A name without characters that would break CLUSTER NODES output.
    pub const NODE_NAME: Text = Text(check_node_name);
    /// The name of a region.
    pub const REGION: Text = Text(super::group_name::check_region);
    /// A template that uses only known `{variables}`.
    pub const PROCESS_TITLE: Text = Text(check_process_title);
}

fn check_address<A: FromStr>(text: &str, error: &'static str) -> Result<(), ParamError> {
    (text.is_empty() || text.parse::<A>().is_ok())
        .then_some(())
        .ok_or(ParamError::new(error))
}

impl Kind for Text {
    type Value = String;

    fn read(&self, words: &[&[u8]], parsed: &mut String) -> Result<(), ParamError> {
        let text = std::str::from_utf8(single(words)?)
            .map_err(|_| ParamError::new("argument must be UTF-8 text"))?;
        if text.contains('\0') {
            return Err(ParamError::new("argument must not contain a NUL byte"));
        }
        (self.0)(text)?;
        text.clone_into(parsed);
        Ok(())
    }

    fn print(&self, value: &String, out: &mut Vec<u8>) {
        out.extend_from_slice(value.as_bytes());
    }

    fn synopsis(&self) -> String {
        "text".into()
    }
}

/// A file or directory name without a path.
pub struct FileName {
    /// The parameter name, for error messages.
    pub what: &'static str,
    /// `filename` or `dirname`.
    pub noun: &'static str,
    /// Whether an empty name is rejected.
    pub is_required: bool,
}

impl Kind for FileName {
    type Value = String;

    fn read(&self, words: &[&[u8]], parsed: &mut String) -> Result<(), ParamError> {
        Text::ANY.read(words, parsed)?;
        let (what, noun) = (self.what, self.noun);
        if parsed.is_empty() && self.is_required {
            return Err(ParamError::text(format!("{what} can't be empty")));
        }
        if parsed.contains(SEPARATORS) {
            let text = format!("{what} can't be a path, just a {noun}");
            return Err(ParamError::text(text));
        }
        Ok(())
    }

    fn print(&self, value: &String, out: &mut Vec<u8>) {
        out.extend_from_slice(value.as_bytes());
    }

    fn synopsis(&self) -> String {
        self.noun.into()
    }
}

fn check_directory(text: &str) -> Result<(), ParamError> {
    let reason = match Path::new(text).metadata() {
        Ok(found) if found.is_dir() => return Ok(()),
        Ok(_) => "Not a directory".to_owned(),
        Err(error) => match error.kind() {
            std::io::ErrorKind::NotFound => "No such file or directory".to_owned(),
            std::io::ErrorKind::PermissionDenied => "Permission denied".to_owned(),
            _ => error.to_string(),
        },
    };
    Err(ParamError::text(reason))
}

fn check_hostname(text: &str) -> Result<(), ParamError> {
    if text.len() >= 256 {
        return Err(ParamError::new(
            "Hostnames must be less than 256 characters",
        ));
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    if text.bytes().all(is_plain) {
        return Ok(());
    }
    Err(ParamError::new(
        "Hostnames may only contain alphanumeric characters, hyphens or dots",
    ))
}

fn check_node_name(text: &str) -> Result<(), ParamError> {
    const FORBIDDEN: &[u8] = b"!#$%&()*+:;<>?@[]^{|}~,='\"\\";
    if text.bytes().any(|byte| FORBIDDEN.contains(&byte)) {
        return Err(ParamError::new(
            "Announced human node name contained invalid character",
        ));
    }
    Ok(())
}

fn check_process_title(text: &str) -> Result<(), ParamError> {
    const VARIABLES: &[&str] = &[
        "title",
        "listen-addr",
        "server-mode",
        "port",
        "tls-port",
        "unixsocket",
        "config-file",
    ];
    let invalid = || ParamError::new("template format is invalid or contains unknown variables");
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('{') {
        let (variable, tail) = after.split_once('}').ok_or_else(invalid)?;
        if !VARIABLES.contains(&variable) {
            return Err(invalid());
        }
        rest = tail;
    }
    Ok(())
}
