//! The parameter entry type, and the macros that generate `Params` and `TABLE` from the entries in `table/`.

use std::fmt;

use crate::params::kind::Kind;
use crate::params::{ParamError, Params, Successor};

/// One parameter. Flags, the configuration file, CONFIG GET/SET/REWRITE and the manual read this entry.
pub struct Param {
    /// The canonical name, as CONFIG GET prints it.
    pub name: &'static str,
    /// Alternative names used by Redis and Valkey.
    pub aliases: &'static [&'static str],
    /// Command-line aliases for compatibility with Microsoft Garnet, another Redis-protocol server.
    pub flags: &'static [&'static str],
    /// The heading in `--help-all` and the manual.
    pub section: &'static str,
    /// The default value, as text.
    pub default: &'static str,
    /// When the value may be changed.
    pub change: Change,
    /// Whether the parameter is implemented, ignored or rejected.
    pub support: Support,
    /// What the value must be on a node that takes a primary's place.
    pub successor: Successor,
    /// The description in `--help-all` and the manual.
    pub doc: &'static str,
    /// Whether the value is redacted in logs.
    pub is_secret: bool,
    /// The value implied by a bare flag, or `None` if a value is required.
    pub implicit_value: Option<&'static str>,
    pub(super) print: fn(&Params, &mut Vec<u8>),
    /// Prints the value in config file form.
    pub(super) print_source: fn(&Params, &mut Vec<u8>),
    pub(super) read: fn(&mut Params, &[&[u8]]) -> Result<(), ParamError>,
    pub(super) synopsis: fn() -> String,
    pub(super) multi_word: bool,
}

/// When a parameter may be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// At any time, by CONFIG SET.
    Live,
    /// Only by the file, the environment and the command line.
    Startup,
    /// By CONFIG SET only where `enable-protected-configs` allows it.
    Protected,
}

/// The level of support for a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// Behaves as documented.
    Works,
    /// Accepted and reported for compatibility, but ignored for the given reason.
    Inert(&'static str),
    /// Non-default values are rejected with the given reason, because ignoring them would endanger data or security.
    Refused(&'static str),
}

impl Param {
    /// Returns the value as CONFIG GET prints it.
    pub fn get(&self, params: &Params) -> Vec<u8> {
        let mut text = Vec::new();
        (self.print)(params, &mut text);
        text
    }

    /// Returns the value in config file form. Unlike [`Param::get`], this is lossless.
    pub fn source(&self, params: &Params) -> Vec<u8> {
        let mut text = Vec::new();
        (self.print_source)(params, &mut text);
        text
    }

    /// Sets the value. As in Redis, a single argument to a multi-word parameter is split at spaces, and an empty one
    /// means no words.
    ///
    /// # Errors
    /// Fails if the value is rejected, possibly leaving this parameter partly updated.
    pub fn set(&self, params: &mut Params, words: &[&[u8]]) -> Result<(), ParamError> {
        match words {
            [word] if self.multi_word => (self.read)(params, &split_words(word))?,
            words => (self.read)(params, words)?,
        }
        params.explicit.insert(self.name);
        params.derive_tls(self.name);
        match self.support {
            Support::Refused(reason) if !self.is_default(params) => Err(ParamError::new(reason)),
            _ => Ok(()),
        }
    }

    /// Returns whether the value is the default.
    pub fn is_default(&self, params: &Params) -> bool {
        self.source(params) == self.default.as_bytes()
    }

    /// Returns whether the value consists of multiple words.
    pub fn is_multi_word(&self) -> bool {
        self.multi_word
    }

    /// Describes the accepted values for help output.
    pub fn synopsis(&self) -> String {
        (self.synopsis)()
    }

    /// Iterates over the name and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }
}

impl fmt::Debug for Param {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name)
    }
}

/// Splits a value at spaces. An empty value has no words.
fn split_words(text: &[u8]) -> Vec<&[u8]> {
    let words = text.split(|byte| *byte == b' ');
    words
        .take(if text.is_empty() { 0 } else { usize::MAX })
        .collect()
}

/// Parses a default value. Panics if it is invalid, which any test would catch.
pub(super) fn default_of<K: Kind>(kind: &K, text: &str) -> K::Value {
    let mut value = K::Value::default();
    let words = if K::MULTI_WORD {
        split_words(text.as_bytes())
    } else {
        vec![text.as_bytes()]
    };
    match kind.read(&words, &mut value) {
        Ok(()) => {
            K::mark_default(&mut value);
            value
        }
        Err(error) => panic!("default {text:?}: {error}"),
    }
}

pub(super) const fn multi_word<K: Kind>(_: &K) -> bool {
    K::MULTI_WORD
}

pub(super) const fn is_secret<K: Kind>(_: &K) -> bool {
    K::IS_SECRET
}

/// Returns the value implied by a command-line flag that is given without one.
pub(super) const fn alone<K: Kind>(_: &K) -> Option<&'static str> {
    K::IMPLICIT_VALUE
}

/// Converts a field name to a parameter name by replacing underscores with dashes.
pub(super) const fn dashed<const N: usize>(field: &str) -> [u8; N] {
    let mut name = [0; N];
    let mut i = 0;
    while i < N {
        name[i] = match field.as_bytes()[i] {
            b'_' => b'-',
            byte => byte,
        };
        i += 1;
    }
    name
}

/// Holds the sections of one file of the table.
///
/// A struct cannot be declared in pieces, so this only defines a macro, which hands the sections to `join_topics!`.
macro_rules! topic {
    ($($sections:tt)*) => {
        macro_rules! append_sections {
            ($remaining:tt, $earlier:tt) => {
                join_topics! { $remaining, $earlier, $($sections)* }
            };
        }
        pub(super) use append_sections;
    };
}
pub(super) use topic;

/// Collects the sections of the listed modules in order, and passes all of them to `parameters!`.
macro_rules! join_topics {
    ($topics:tt) => {
        join_topics! { $topics, {}, }
    };
    ([$next:ident, $($remaining:tt)*], { $($earlier:tt)* }, $($sections:tt)*) => {
        $next::append_sections! { [$($remaining)*], { $($earlier)* $($sections)* } }
    };
    ([], { $($earlier:tt)* }, $($sections:tt)*) => {
        parameters! { $($earlier)* $($sections)* }
    };
}
pub(super) use join_topics;

/// Generates [`Params`] and `TABLE` from sections of entries, whose form `table/mod.rs` describes.
macro_rules! parameters {
    ($($section:literal {
        $(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty {
                $(aliases: [$($alias:literal),+],)?
                $(flags: [$($flag:literal),+],)?
                default: $default:literal,
                kind: $kind:expr,
                change: $change:ident,
                support: $support:expr,
                successor: $successor:expr,
            }
        )*
    })*) => {
        /// The typed values of all parameters.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Params {
            $($(
                $(#[doc = $doc])+
                pub $field: $type,
            )*)*
            /// The parameters whose default in this process is not the table's. CONFIG REWRITE always writes them.
            pub changed_defaults: Vec<&'static str>,
            /// Whether files and acknowledgements have Redis's defaults, as under the name `redis-server`.
            pub has_redis_defaults: bool,
            /// The secrets that environment variables have set. CONFIG REWRITE does not copy them.
            pub environment_secrets: Vec<(&'static str, $crate::params::PasswordHash)>,
            /// The parameters that have been set, and so keep their value whatever the other parameters imply.
            pub explicit: $crate::params::explicit::Explicit,
        }

        impl Params {
            /// Returns the defaults that the table states.
            pub(super) fn from_table() -> Self {
                Params {
                    $($($field: $crate::params::entry::default_of(&$kind, $default),)*)*
                    changed_defaults: Vec::new(),
                    has_redis_defaults: false,
                    environment_secrets: Vec::new(),
                    explicit: Default::default(),
                }
            }
        }

        /// All parameters, in section order.
        pub static TABLE: &[$crate::params::Param] = &[
            $($($crate::params::Param {
                name: {
                    const LEN: usize = stringify!($field).len();
                    const NAME: [u8; LEN] = $crate::params::entry::dashed(stringify!($field));
                    match std::str::from_utf8(&NAME) {
                        Ok(name) => name,
                        Err(_) => panic!("a field's name is ASCII"),
                    }
                },
                aliases: &[$($($alias),+)?],
                flags: &[$($($flag),+)?],
                section: $section,
                default: $default,
                change: $crate::params::Change::$change,
                support: $support,
                successor: $successor,
                // Each line of a doc comment starts with a space.
                doc: concat!($($doc),+).trim_ascii_start(),
                is_secret: {
                    const fn of<K: $crate::params::kind::Kind<Value = $type>>(kind: &K) -> bool {
                        $crate::params::entry::is_secret(kind)
                    }
                    of(&$kind)
                },
                implicit_value: {
                    const fn of<K: $crate::params::kind::Kind<Value = $type>>(kind: &K) -> Option<&'static str> {
                        $crate::params::entry::alone(kind)
                    }
                    of(&$kind)
                },
                print: |params, out| $crate::params::kind::Kind::print(&$kind, &params.$field, out),
                print_source: |params, out| $crate::params::kind::Kind::print_source(&$kind, &params.$field, out),
                read: |params, words| $crate::params::kind::Kind::read(&$kind, words, &mut params.$field),
                synopsis: || {
                    // Infers the kind's integer type from the field type.
                    fn of<K: $crate::params::kind::Kind<Value = $type>>(kind: &K) -> String {
                        kind.synopsis()
                    }
                    of(&$kind)
                },
                multi_word: {
                    const fn of<K: $crate::params::kind::Kind<Value = $type>>(kind: &K) -> bool {
                        $crate::params::entry::multi_word(kind)
                    }
                    of(&$kind)
                },
            },)*)*
        ];
    };
}
pub(super) use parameters;
