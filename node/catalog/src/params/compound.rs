//! Compound parameter values: address lists, save points, buffer limits, percentiles and event classes.

use almandine_protocol::number;

use crate::events::Class;
use crate::params::ParamError;
use crate::params::kind::{Kind, append, memory};

/// Listen addresses. A leading `-` marks one as optional; `*` and `::*` are wildcards.
pub struct Addresses;

impl Kind for Addresses {
    type Value = Vec<String>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<String>) -> Result<(), ParamError> {
        parsed.clear();
        let words = words.iter().flat_map(|word| {
            word.strip_suffix(b",")
                .unwrap_or(word)
                .split(|byte| *byte == b',')
        });
        let words = Vec::from_iter(words.map(<[u8]>::trim_ascii));
        if words.len() > 16 {
            return Err(ParamError::new("Too many bind addresses specified."));
        }
        for word in words {
            match std::str::from_utf8(word) {
                Ok(text) if !text.is_empty() && !text.contains('\0') => {
                    parsed.push(text.to_owned())
                }
                _ => return Err(ParamError::new("Failed to bind to specified addresses.")),
            }
        }
        Ok(())
    }

    fn print(&self, value: &Vec<String>, out: &mut Vec<u8>) {
        out.extend_from_slice(value.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "address...".into()
    }
}

/// Host names separated by spaces or commas. `*` may replace the leading labels or the entire name.
pub struct HostNames;

impl Kind for HostNames {
    type Value = Vec<String>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<String>) -> Result<(), ParamError> {
        parsed.clear();
        let names = words.iter().flat_map(|word| word.split(|b| *b == b','));
        for name in names.filter(|name| !name.is_empty()) {
            let text = std::str::from_utf8(name)
                .ok()
                .filter(|name| is_host_pattern(name));
            let error =
                ParamError::new("expected a host name such as db1.example.com, *.example.com or *");
            parsed.push(text.ok_or(error)?.to_owned());
        }
        Ok(())
    }

    fn print(&self, value: &Vec<String>, out: &mut Vec<u8>) {
        out.extend_from_slice(value.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "name...".into()
    }
}

fn is_host_pattern(text: &str) -> bool {
    let name = match text.strip_prefix('*') {
        Some(end) if end.is_empty() || end.starts_with('.') => end,
        Some(_) => return false,
        None => text,
    };
    name.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Addresses of the nodes to contact when joining a cluster (`host:port` or `host:port@bus-port`), separated by spaces
/// or commas.
pub struct Seeds;

impl Kind for Seeds {
    type Value = Vec<String>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<String>) -> Result<(), ParamError> {
        parsed.clear();
        for word in words
            .iter()
            .flat_map(|word| word.split(|byte| *byte == b','))
        {
            let seed = std::str::from_utf8(word).ok().filter(|word| is_seed(word));
            let error = ParamError::new("each seed must be host:port or host:port@bus-port");
            parsed.push(seed.ok_or(error)?.to_owned());
        }
        Ok(())
    }

    fn print(&self, value: &Vec<String>, out: &mut Vec<u8>) {
        out.extend_from_slice(value.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "host:port...".into()
    }
}

/// Splits a seed into its `host:port` and optional bus port.
pub fn seed_parts(text: &str) -> (&str, Option<&str>) {
    match text.split_once('@') {
        Some((address, bus_port)) => (address, Some(bus_port)),
        None => (text, None),
    }
}

fn is_seed(text: &str) -> bool {
    let (address, bus_port) = seed_parts(text);
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    !host.is_empty() && is_port(port) && bus_port.is_none_or(is_port)
}

/// Triggers a snapshot after `seconds` if at least `changes` writes occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SavePoint {
    /// Seconds since the last snapshot; at least 1.
    pub seconds: i64,
    /// Minimum number of changes; not negative.
    pub changes: i32,
}

/// `seconds changes` pairs.
pub struct SavePoints;

impl Kind for SavePoints {
    type Value = Vec<SavePoint>;
    /// A bare `--save` disables snapshots, as in Redis.
    const IMPLICIT_VALUE: Option<&'static str> = Some("");
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<SavePoint>) -> Result<(), ParamError> {
        const INVALID: ParamError = ParamError::new("Invalid save parameters");
        parsed.clear();
        let (pairs, []) = words.as_chunks::<2>() else {
            return Err(INVALID);
        };
        for pair in pairs {
            let [Some(seconds), Some(changes)] = pair.map(number::parse_i64) else {
                return Err(INVALID);
            };
            let changes = i32::try_from(changes).map_err(|_| INVALID)?;
            if seconds < 1 || changes < 0 {
                return Err(INVALID);
            }
            parsed.push(SavePoint { seconds, changes });
        }
        Ok(())
    }

    fn print(&self, value: &Vec<SavePoint>, out: &mut Vec<u8>) {
        let points = value
            .iter()
            .map(|point| format!("{} {}", point.seconds, point.changes));
        out.extend_from_slice(points.collect::<Vec<_>>().join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "seconds changes...".into()
    }
}

/// A client output buffer limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// Bytes above which the client is disconnected immediately; 0 disables the limit.
    pub hard: u64,
    /// Bytes above which the client is disconnected after `soft_seconds`; 0 disables the limit.
    pub soft: u64,
    /// Seconds for which the soft limit may be exceeded.
    pub soft_seconds: u64,
}

/// One limit for each class of clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutputLimits {
    /// Clients that are neither replicas nor subscribers.
    pub normal: OutputLimit,
    /// Links to replicas.
    pub replica: OutputLimit,
    /// Clients with a subscription.
    pub pubsub: OutputLimit,
}

/// `class hard soft seconds` groups; classes that are not named keep their limit.
pub struct ClassLimits;

impl Kind for ClassLimits {
    type Value = OutputLimits;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut OutputLimits) -> Result<(), ParamError> {
        let (groups, []) = words.as_chunks::<4>() else {
            return Err(ParamError::new(
                "Wrong number of arguments in buffer limit configuration.",
            ));
        };
        for group in groups {
            let limit = match group[0].to_ascii_lowercase().as_slice() {
                b"normal" => &mut parsed.normal,
                b"replica" | b"slave" => &mut parsed.replica,
                b"pubsub" => &mut parsed.pubsub,
                _ => {
                    return Err(ParamError::new(
                        "Invalid client class specified in buffer limit configuration.",
                    ));
                }
            };
            let seconds = number::parse_i64(group[3]).and_then(|value| u64::try_from(value).ok());
            let (Some(hard), Some(soft), Some(soft_seconds)) =
                (memory(group[1]), memory(group[2]), seconds)
            else {
                return Err(ParamError::new(
                    "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
                ));
            };
            *limit = OutputLimit {
                hard,
                soft,
                soft_seconds,
            };
        }
        Ok(())
    }

    fn print(&self, value: &OutputLimits, out: &mut Vec<u8>) {
        let classes = [
            ("normal", value.normal),
            ("slave", value.replica),
            ("pubsub", value.pubsub),
        ];
        let groups = classes.map(|(class, limit)| {
            let OutputLimit {
                hard,
                soft,
                soft_seconds,
            } = limit;
            format!("{class} {hard} {soft} {soft_seconds}")
        });
        out.extend_from_slice(groups.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "(normal|replica|pubsub bytes bytes seconds)...".into()
    }
}

/// Percentiles from 0 to 100.
pub struct Percentiles;

impl Kind for Percentiles {
    type Value = Vec<f64>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<f64>) -> Result<(), ParamError> {
        parsed.clear();
        for word in words {
            let percentile = number::parse_double(word)
                .filter(|value| !value.is_nan())
                .ok_or_else(|| {
                    ParamError::new("Invalid latency-tracking-info-percentiles parameters")
                })?;
            if !(0.0..=100.0).contains(&percentile) {
                return Err(ParamError::new(
                    "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]",
                ));
            }
            parsed.push(percentile);
        }
        Ok(())
    }

    fn print(&self, value: &Vec<f64>, out: &mut Vec<u8>) {
        let words: Vec<String> = value.iter().map(f64::to_string).collect();
        out.extend_from_slice(words.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "0..100...".into()
    }
}

/// The letters of `notify-keyspace-events`.
pub struct EventClasses;

impl EventClasses {
    /// The classes included in `A`, in print order.
    const ALL: &'static [(u8, Class)] = &[
        (b'g', Class::GENERIC),
        (b'$', Class::STRING),
        (b'l', Class::LIST),
        (b's', Class::SET),
        (b'h', Class::HASH),
        (b'z', Class::ZSET),
        (b'x', Class::EXPIRED),
        (b'e', Class::EVICTED),
        (b't', Class::STREAM),
        (b'd', Class::MODULE),
        (b'a', Class::ARRAY),
        (b'p', Class::PATH_HASH),
    ];
    /// Classes that `A` does not include.
    const EXPLICIT: &'static [(u8, Class)] = &[
        (b'n', Class::NEW),
        (b'o', Class::OVERWRITTEN),
        (b'c', Class::TYPE_CHANGED),
    ];
    /// The letters printed last: key misses, and the channels to publish on. A subkey is, for example, a hash field.
    const REST: &'static [(u8, Class)] = &[
        (b'K', Class::KEYSPACE),
        (b'E', Class::KEYEVENT),
        (b'm', Class::KEY_MISS),
        (b'S', Class::SUBKEYS_BY_KEY),
        (b'T', Class::SUBKEYS_BY_EVENT),
        (b'I', Class::EVENT_BY_SUBKEY),
        (b'V', Class::SUBKEYS_BY_BOTH),
    ];

    fn all_classes() -> Class {
        Self::ALL.iter().map(|(_, class)| *class).collect()
    }

    fn from_letter(letter: u8) -> Option<Class> {
        if letter == b'A' {
            return Some(Self::all_classes());
        }
        Self::ALL
            .iter()
            .chain(Self::EXPLICIT)
            .chain(Self::REST)
            .find(|(other, _)| *other == letter)
            .map(|(_, class)| *class)
    }
}

impl Kind for EventClasses {
    type Value = Class;

    fn read(&self, words: &[&[u8]], parsed: &mut Class) -> Result<(), ParamError> {
        let [word] = words else {
            return Err(ParamError::WORD_COUNT);
        };
        *parsed = Class::empty();
        for letter in *word {
            let class = Self::from_letter(*letter).ok_or_else(|| {
                ParamError::new("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")
            })?;
            parsed.insert(class);
        }
        Ok(())
    }

    fn print(&self, value: &Class, out: &mut Vec<u8>) {
        let put = |out: &mut Vec<u8>, (letter, class): &(u8, Class)| {
            if value.contains(*class) {
                out.push(*letter);
            }
        };
        if value.contains(Self::all_classes()) {
            out.push(b'A');
        } else {
            Self::ALL.iter().for_each(|entry| put(out, entry));
        }
        Self::EXPLICIT.iter().for_each(|entry| put(out, entry));
        Self::REST.iter().for_each(|entry| put(out, entry));
    }

    fn synopsis(&self) -> String {
        "letters of Ag$lshzxeKEtmdnocapSTIV".into()
    }
}

bitflags::bitflags! {
    /// SHUTDOWN modifiers. The empty set selects the default behavior.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct ShutdownOptions: u8 {
        /// Save even without save points.
        const SAVE = 1;
        /// Do not save.
        const NOSAVE = 2;
        /// Do not wait for replicas.
        const NOW = 4;
        /// Exit even if saving fails.
        const FORCE = 8;
    }
}

impl ShutdownOptions {
    /// Parses a modifier, ignoring case.
    pub fn parse(word: &[u8]) -> Option<Self> {
        let is_match = |name: &str| name.as_bytes().eq_ignore_ascii_case(word);
        let mut options = ShutdownWords::WORDS
            .iter()
            .map(|(name, option)| (*name, *option));
        options
            .find(|(name, option)| !option.is_empty() && is_match(name))
            .map(|(_, option)| option)
    }
}

/// A list of SHUTDOWN modifiers.
pub struct ShutdownWords;

impl ShutdownWords {
    const WORDS: &'static [(&'static str, ShutdownOptions)] = &[
        ("default", ShutdownOptions::empty()),
        ("save", ShutdownOptions::SAVE),
        ("nosave", ShutdownOptions::NOSAVE),
        ("now", ShutdownOptions::NOW),
        ("force", ShutdownOptions::FORCE),
    ];
}

impl Kind for ShutdownWords {
    type Value = ShutdownOptions;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut ShutdownOptions) -> Result<(), ParamError> {
        let names = || Self::WORDS.iter().map(|(name, _)| *name);
        *parsed = ShutdownOptions::empty();
        if words.is_empty() {
            return Err(ParamError::not_one_of(names()));
        }
        // Valkey's `failover` and `safe` select nothing: a primary always attempts a planned failover on shutdown.
        let is_implied = |word: &&&[u8]| {
            word.eq_ignore_ascii_case(b"failover") || word.eq_ignore_ascii_case(b"safe")
        };
        for word in words.iter().filter(|word| !is_implied(word)) {
            let found = Self::WORDS
                .iter()
                .find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
            parsed.insert(found.ok_or_else(|| ParamError::not_one_of(names()))?.1);
        }
        if parsed.contains(ShutdownOptions::SAVE | ShutdownOptions::NOSAVE) {
            return Err(ParamError::new(
                "shutdown options SAVE and NOSAVE can't be used simultaneously",
            ));
        }
        Ok(())
    }

    fn print(&self, value: &ShutdownOptions, out: &mut Vec<u8>) {
        let set = Self::WORDS
            .iter()
            .filter(|(_, option)| !option.is_empty() && value.contains(*option));
        let words: Vec<&str> = set.map(|(name, _)| *name).collect();
        out.extend_from_slice(match words.as_slice() {
            [] => b"default",
            _ => return out.extend_from_slice(words.join(" ").as_bytes()),
        });
    }

    fn synopsis(&self) -> String {
        "default|save|nosave|now|force...".into()
    }
}

/// Adjustments of the kernel's out-of-memory score.
pub struct OomScores;

impl Kind for OomScores {
    type Value = [i32; 3];
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut [i32; 3]) -> Result<(), ParamError> {
        let [primary, replica, child] = words else {
            return Err(ParamError::WORD_COUNT);
        };
        for (target, word) in parsed.iter_mut().zip([primary, replica, child]) {
            *target = number::parse_i64(word)
                .filter(|score| (-2000..=2000).contains(score))
                .and_then(|score| i32::try_from(score).ok())
                .ok_or_else(|| {
                    ParamError::new(
                        "Invalid oom-score-adj-values, elements must be between -2000 and 2000.",
                    )
                })?;
        }
        Ok(())
    }

    fn print(&self, value: &[i32; 3], out: &mut Vec<u8>) {
        let [primary, replica, child] = value;
        append(out, format_args!("{primary} {replica} {child}"));
    }

    fn synopsis(&self) -> String {
        "integer integer integer".into()
    }
}

/// `host port`, or `no one`.
pub struct HostPort;

impl Kind for HostPort {
    type Value = Option<(String, u16)>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Self::Value) -> Result<(), ParamError> {
        *parsed = match words {
            [] => None,
            [no, one] if no.eq_ignore_ascii_case(b"no") && one.eq_ignore_ascii_case(b"one") => None,
            [host, port] => {
                let port = number::parse_i64(port).and_then(|port| u16::try_from(port).ok());
                let port = port.ok_or(ParamError::new("Invalid master port"))?;
                Some((String::from_utf8_lossy(host).into_owned(), port))
            }
            _ => return Err(ParamError::WORD_COUNT),
        };
        Ok(())
    }

    fn print(&self, value: &Self::Value, out: &mut Vec<u8>) {
        if let Some((host, port)) = value {
            append(out, format_args!("{host} {port}"));
        }
    }

    fn synopsis(&self) -> String {
        "host port".into()
    }
}
