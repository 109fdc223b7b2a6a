//! Parses the synopsis in [`Command::args`] and renders it for COMMAND DOCS and HELP.
//!
//! | synopsis | argument |
//! |---|---|
//! | `name`, `name:type` | a value; the type defaults to `string` |
//! | `TOKEN name:type` | a value preceded by a token |
//! | `TOKEN`, `name=TOKEN` | a pure token; the name defaults to the token in lowercase |
//! | `name=<a\|b>` | one of several alternatives |
//! | `name=(a b)`, `TOKEN name=(a b)` | a block of arguments |
//! | `[x]` | optional |
//! | `x...` | one or more |
//! | `{TOKEN x}...` | one or more, repeating the token |

use almandine_protocol::Reply;

use crate::{ArgNote, Command, Handlers, KeyFlags, Traits};

/// One argument of a synopsis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument {
    /// The name reported by COMMAND DOCS.
    pub name: String,
    /// The argument type.
    pub kind: Kind,
    /// The keyword that precedes the value, or the keyword itself for a pure token.
    pub token: Option<&'static str>,
    /// May be left out.
    pub optional: bool,
    /// May be repeated.
    pub multiple: bool,
    /// The token is repeated before each value.
    pub multiple_token: bool,
    /// The members of a block or the alternatives of a one-of.
    pub parts: Vec<Argument>,
}

/// The type of an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `string`
    String,
    /// `integer`
    Integer,
    /// `double`
    Double,
    /// `key`
    Key,
    /// `pattern`
    Pattern,
    /// `unix-time`
    UnixTime,
    /// `pure-token`
    PureToken,
    /// `oneof`
    OneOf,
    /// `block`
    Block,
}

impl Kind {
    const ALL: [Kind; 9] = [
        Kind::String,
        Kind::Integer,
        Kind::Double,
        Kind::Key,
        Kind::Pattern,
        Kind::UnixTime,
        Kind::PureToken,
        Kind::OneOf,
        Kind::Block,
    ];

    /// Returns the name used by COMMAND DOCS.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::Integer => "integer",
            Kind::Double => "double",
            Kind::Key => "key",
            Kind::Pattern => "pattern",
            Kind::UnixTime => "unix-time",
            Kind::PureToken => "pure-token",
            Kind::OneOf => "oneof",
            Kind::Block => "block",
        }
    }
}

/// A syntax error in a synopsis.
#[derive(Debug, PartialEq, Eq)]
pub struct SynopsisError {
    /// Description of the expected input.
    pub expected: &'static str,
    /// Offset in the synopsis.
    pub at: usize,
}

/// Parses a synopsis.
pub fn arguments(synopsis: &'static str) -> Result<Vec<Argument>, SynopsisError> {
    let mut parser = Parser {
        text: synopsis,
        at: 0,
    };
    let arguments = parser.sequence()?;
    if parser.at < synopsis.len() {
        return Err(parser.expected("an argument"));
    }
    Ok(arguments)
}

/// Returns the ways to call a subcommand, for HELP: one for each alternative if that is its only argument.
pub fn usage<H: Handlers>(command: &Command<H>) -> Vec<String> {
    let name = command.name.rsplit('|').next().unwrap_or_default();
    let form = |arguments: &[Argument]| {
        let words = [name.to_ascii_uppercase()].into_iter();
        Vec::from_iter(words.chain(arguments.iter().map(Argument::usage))).join(" ")
    };
    let arguments = arguments(command.args).expect("every synopsis is validated by a test");
    match &arguments[..] {
        [only] if only.is_single_choice() => only.parts.chunks(1).map(form).collect(),
        all => vec![form(all)],
    }
}

impl Argument {
    fn is_single_choice(&self) -> bool {
        self.kind == Kind::OneOf && self.token.is_none() && !self.optional && !self.multiple
    }

    fn usage(&self) -> String {
        let parts = |separator| Vec::from_iter(self.parts.iter().map(Self::usage)).join(separator);
        let value = match self.kind {
            Kind::PureToken => String::new(),
            Kind::Block => parts(" "),
            // The square brackets are enough.
            Kind::OneOf if self.optional && self.token.is_none() && !self.multiple => parts("|"),
            Kind::OneOf => format!("({})", parts("|")),
            _ => format!("<{}>", self.name),
        };
        let once = format!("{} {value}", self.token.unwrap_or_default());
        let once = once.trim();
        let repeated = if self.multiple_token { once } else { &value };
        match (self.optional, self.multiple) {
            (false, false) => once.to_owned(),
            (true, false) => format!("[{once}]"),
            (false, true) => format!("{once} [{repeated} ...]"),
            (true, true) => format!("[{once} ...]"),
        }
    }
}

/// Writes the entry of `command` in COMMAND DOCS, subcommands included.
pub fn write<H: Handlers>(reply: &mut Reply<'_>, command: &Command<H>) {
    let arguments = arguments(command.args).expect("every synopsis is validated by a test");
    let deprecated = command.deprecated;
    let subcommands = command.subcommands();
    let header = reply.reserve();
    let mut pairs = 0;
    let mut text = |reply: &mut Reply<'_>, key: &str, value: &str| {
        reply.bulk(key.as_bytes());
        reply.bulk(value.as_bytes());
        pairs += 1;
    };
    text(reply, "summary", command.summary);
    text(reply, "since", command.since);
    text(reply, "group", command.group.name());
    text(reply, "complexity", command.complexity);
    let doc_flag = match deprecated {
        Some(_) => Some("deprecated"),
        None => command.traits.contains(Traits::SYSTEM).then_some("syscmd"),
    };
    if let Some(flag) = doc_flag {
        reply.bulk(b"doc_flags");
        reply.set(1);
        reply.simple(flag);
    }
    let mut pairs = pairs + usize::from(doc_flag.is_some());
    if let Some(deprecated) = deprecated {
        reply.bulk(b"deprecated_since");
        reply.bulk(deprecated.since.as_bytes());
        reply.bulk(b"replaced_by");
        reply.bulk(deprecated.replaced_by.as_bytes());
        pairs += 2;
    }
    if !arguments.is_empty() {
        reply.bulk(b"arguments");
        write_arguments(reply, command, &arguments);
        pairs += 1;
    }
    if !subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(subcommands.len());
        for subcommand in subcommands {
            reply.bulk(subcommand.name.as_bytes());
            write(reply, subcommand);
        }
        pairs += 1;
    }
    reply.fill_map(header, pairs);
}

/// Writes arguments as COMMAND DOCS does.
fn write_arguments<H: Handlers>(
    reply: &mut Reply<'_>,
    command: &Command<H>,
    arguments: &[Argument],
) {
    let mut writer = Writer {
        command,
        path: String::new(),
        keys: 0,
    };
    writer.write_list(reply, arguments);
}

struct Writer<'a, H: Handlers> {
    command: &'a Command<H>,
    /// Slash-separated path of the current argument.
    path: String,
    /// Number of key arguments seen so far. The n-th belongs to the n-th key spec.
    keys: usize,
}

impl<H: Handlers> Writer<'_, H> {
    fn write_list(&mut self, reply: &mut Reply<'_>, arguments: &[Argument]) {
        reply.array(arguments.len());
        for argument in arguments {
            let outer = self.path.len();
            if outer > 0 {
                self.path.push('/');
            }
            self.path.push_str(&argument.name);
            self.write_argument(reply, argument);
            self.path.truncate(outer);
        }
    }

    fn write_argument(&mut self, reply: &mut Reply<'_>, argument: &Argument) {
        let note = self
            .command
            .notes
            .iter()
            .find(|note| note.path == self.path);
        let note = note.copied().unwrap_or(ArgNote::on(""));
        let header = reply.reserve();
        let mut pairs = 0;
        let mut text = |reply: &mut Reply<'_>, key: &str, value: &str| {
            reply.bulk(key.as_bytes());
            reply.bulk(value.as_bytes());
            pairs += 1;
        };
        text(reply, "name", &argument.name);
        text(reply, "type", argument.kind.name());
        if argument.parts.is_empty() {
            text(
                reply,
                "display_text",
                note.display.unwrap_or(&argument.name),
            );
        }
        let key_spec = self.key_spec(argument, note);
        if let Some(index) = key_spec {
            reply.bulk(b"key_spec_index");
            reply.length(index);
            pairs += 1;
        }
        for (key, value) in [
            ("token", argument.token),
            ("since", note.since),
            ("deprecated_since", note.deprecated_since),
        ] {
            if let Some(value) = value {
                reply.bulk(key.as_bytes());
                reply.bulk(value.as_bytes());
                pairs += 1;
            }
        }
        let flags = argument.flags();
        if flags.clone().next().is_some() {
            reply.bulk(b"flags");
            reply.set(flags.clone().count());
            flags.for_each(|flag| reply.simple(flag));
            pairs += 1;
        }
        if !argument.parts.is_empty() {
            reply.bulk(b"arguments");
            self.write_list(reply, &argument.parts);
            pairs += 1;
        }
        reply.fill_map(header, pairs);
    }

    fn key_spec(&mut self, argument: &Argument, note: ArgNote) -> Option<usize> {
        if note.key_spec.is_some() {
            return note.key_spec;
        }
        if argument.kind != Kind::Key {
            return None;
        }
        let index = self.keys;
        self.keys += 1;
        let keys = self.command.keys;
        // More key arguments than specs: one spec covers them all.
        let last = keys
            .iter()
            .filter(|spec| !spec.flags.contains(KeyFlags::NOT_KEY))
            .count();
        last.checked_sub(1).map(|last| index.min(last))
    }
}

impl Argument {
    fn value(name: &str, kind: Kind) -> Self {
        Argument {
            name: name.to_owned(),
            kind,
            token: None,
            optional: false,
            multiple: false,
            multiple_token: false,
            parts: Vec::new(),
        }
    }

    fn flags(&self) -> impl Iterator<Item = &'static str> + Clone {
        [
            (self.optional, "optional"),
            (self.multiple, "multiple"),
            (self.multiple_token, "multiple_token"),
        ]
        .into_iter()
        .filter_map(|(set, name)| set.then_some(name))
    }
}

struct Parser {
    text: &'static str,
    at: usize,
}

impl Parser {
    fn sequence(&mut self) -> Result<Vec<Argument>, SynopsisError> {
        let mut arguments = Vec::new();
        loop {
            while self.eat(" ") {}
            if self.rest().is_empty() || self.rest().starts_with(['|', ']', '>', ')', '}']) {
                return Ok(arguments);
            }
            let argument = self.argument()?;
            arguments.push(argument);
        }
    }

    fn argument(&mut self) -> Result<Argument, SynopsisError> {
        let mut argument = if self.eat("[") {
            let mut inner = self.single_argument("]")?;
            inner.optional = true;
            inner
        } else if self.eat("{") {
            let mut inner = self.single_argument("}")?;
            if inner.token.is_none() || !self.rest().starts_with("...") {
                return Err(self.expected("a token inside the braces and dots after them"));
            }
            inner.multiple_token = true;
            inner
        } else {
            self.word()?
        };
        argument.multiple |= self.eat("...");
        Ok(argument)
    }

    /// Parses exactly one argument followed by `close`.
    fn single_argument(&mut self, close: &'static str) -> Result<Argument, SynopsisError> {
        let mut inner = self.sequence()?;
        self.require(close)?;
        match (inner.pop(), inner.is_empty()) {
            (Some(argument), true) => Ok(argument),
            _ => Err(self.expected("exactly one argument in brackets")),
        }
    }

    fn word(&mut self) -> Result<Argument, SynopsisError> {
        let word = self.bare_word()?;
        if self.eat("=") {
            return self.definition(word);
        }
        if is_token(word) {
            return self.token(word);
        }
        if !self.eat(":") {
            return Ok(Argument::value(word, Kind::String));
        }
        let kind = self.bare_word()?;
        match Kind::ALL.into_iter().find(|known| known.name() == kind) {
            Some(kind) => Ok(Argument::value(word, kind)),
            None => Err(self.expected("a type")),
        }
    }

    /// Parses the definition after `name=`.
    fn definition(&mut self, name: &'static str) -> Result<Argument, SynopsisError> {
        if self.eat("<") {
            let mut argument = Argument::value(name, Kind::OneOf);
            loop {
                argument.parts.push(self.choice()?);
                if !self.eat("|") {
                    break;
                }
            }
            self.require(">")?;
            return Ok(argument);
        }
        if self.eat("(") {
            let mut argument = Argument::value(name, Kind::Block);
            argument.parts = self.sequence()?;
            self.require(")")?;
            return Ok(argument);
        }
        // The token may itself be an equals sign.
        let token = if self.eat("=") {
            "="
        } else {
            self.bare_word()?
        };
        let mut argument = Argument::value(name, Kind::PureToken);
        argument.token = Some(token);
        Ok(argument)
    }

    fn choice(&mut self) -> Result<Argument, SynopsisError> {
        let mut parts = self.sequence()?;
        match (parts.pop(), parts.is_empty()) {
            (Some(choice), true) => Ok(choice),
            _ => Err(self.expected("exactly one argument per choice; use a block for several")),
        }
    }

    /// Parses a pure token, or a token and its value.
    fn token(&mut self, token: &'static str) -> Result<Argument, SynopsisError> {
        let value_follows = self
            .rest()
            .strip_prefix(' ')
            .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()));
        if value_follows {
            self.require(" ")?;
            let mut argument = self.argument()?;
            // `TOKEN name=TOKEN2` would give one argument two tokens.
            if argument.token.replace(token).is_some() {
                return Err(self.expected("a value after the token"));
            }
            return Ok(argument);
        }
        let mut argument = Argument::value(&token.to_ascii_lowercase(), Kind::PureToken);
        argument.token = Some(token);
        Ok(argument)
    }

    fn bare_word(&mut self) -> Result<&'static str, SynopsisError> {
        let rest = self.rest();
        let delimiter = rest.find([' ', '|', ':', '=', '[', ']', '<', '>', '(', ')', '{', '}']);
        let word = &rest[..delimiter.unwrap_or(rest.len())];
        let word = word.strip_suffix("...").unwrap_or(word);
        if word.is_empty() {
            return Err(self.expected("a word"));
        }
        self.at += word.len();
        Ok(word)
    }

    fn rest(&self) -> &'static str {
        &self.text[self.at..]
    }

    fn eat(&mut self, text: &str) -> bool {
        let matched = self.rest().starts_with(text);
        if matched {
            self.at += text.len();
        }
        matched
    }

    fn require(&mut self, text: &'static str) -> Result<(), SynopsisError> {
        if self.eat(text) {
            Ok(())
        } else {
            Err(self.expected(text))
        }
    }

    fn expected(&self, expected: &'static str) -> SynopsisError {
        SynopsisError {
            expected,
            at: self.at,
        }
    }
}

/// Returns whether `word` is a literal token. Argument names start with a lowercase letter.
fn is_token(word: &str) -> bool {
    !word.starts_with(|c: char| c.is_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renders the parsed synopsis compactly for assertions.
    fn shape(synopsis: &'static str) -> String {
        fn render(argument: &Argument) -> String {
            let token = argument.token.map(|token| format!("{token}!"));
            let parts: Vec<_> = argument.parts.iter().map(render).collect();
            let parts = match parts.is_empty() {
                true => String::new(),
                false => format!("({})", parts.join(",")),
            };
            let flags: Vec<_> = argument.flags().map(|flag| format!("/{flag}")).collect();
            format!(
                "{}{}:{}{parts}{}",
                token.unwrap_or_default(),
                argument.name,
                argument.kind.name(),
                flags.concat()
            )
        }
        match arguments(synopsis) {
            Ok(arguments) => arguments.iter().map(render).collect::<Vec<_>>().join(" "),
            Err(SynopsisError { expected, at }) => format!("{at}: {expected}"),
        }
    }

    #[test]
    fn parses_every_form() {
        assert_eq!(shape(""), "");
        assert_eq!(shape("key:key value"), "key:key value:string");
        assert_eq!(
            shape("[username] password"),
            "username:string/optional password:string"
        );
        assert_eq!(shape("key:key..."), "key:key/multiple");
        assert_eq!(shape("[NOW]"), "NOW!now:pure-token/optional");
        assert_eq!(shape("[change=CH]"), "CH!change:pure-token/optional");
        assert_eq!(
            shape("[MATCH pattern:pattern]"),
            "MATCH!pattern:pattern/optional"
        );
        assert_eq!(
            shape("[{GET get-pattern:pattern}...]"),
            "GET!get-pattern:pattern/optional/multiple/multiple_token"
        );
        assert_eq!(
            shape("[LIMIT limit=(offset:integer count:integer)]"),
            "LIMIT!limit:block(offset:integer,count:integer)/optional"
        );
        assert_eq!(
            shape("data=(key:key value)..."),
            "data:block(key:key,value:string)/multiple"
        );
        assert_eq!(
            shape("e=<EX s:integer|PERSIST>"),
            "e:oneof(EX!s:integer,PERSIST!persist:pure-token)"
        );
        assert_eq!(
            shape("f=<old|new=<[ID id:integer...]|[SKIPME s=<YES|NO>]>...>"),
            "f:oneof(old:string,new:oneof(ID!id:integer/optional/multiple,\
             SKIPME!s:oneof(YES!yes:pure-token,NO!no:pure-token)/optional)/multiple)"
        );
    }

    #[test]
    fn errors_include_offset() {
        assert_eq!(shape("[key"), "4: ]");
        assert_eq!(shape("key]"), "3: an argument");
        assert_eq!(shape("key:number"), "10: a type");
        assert_eq!(
            shape("a=<b c|d>"),
            "6: exactly one argument per choice; use a block for several"
        );
        assert_eq!(shape("[a b]"), "5: exactly one argument in brackets");
        assert_eq!(
            shape("{x}..."),
            "3: a token inside the braces and dots after them"
        );
        assert_eq!(shape("key:"), "4: a word");
    }
}
