//! Names the likely cause of a command line that starts no node, and warns of values in the wrong unit.

use std::ffi::OsString;
use std::path::Path;

use almandine_catalog::params::{Params, layers};
use clap::Subcommand as _;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli::EarlyExit;
use crate::subcommands::Subcommand;
use crate::{garnet, sentinel_conf};

const FILE_FIRST: &str =
    "a configuration file is the first argument: almandine FILE [--PARAMETER VALUE...]";

/// Flags of other servers and of clients, and what to write instead.
const FOREIGN_FLAGS: [(&[&str], &str); 7] = [
    (
        &[
            "-f",
            "--conf",
            "--config",
            "--config-file",
            "--configfile",
            "--file",
        ],
        FILE_FIRST,
    ),
    (
        &["-b", "--addr", "--address", "--host", "--listen"],
        "the addresses to listen on are set by --bind, and the port by --port",
    ),
    (
        &["-a", "--pass", "--passwd"],
        "the password is set by --requirepass",
    ),
    (
        &["--data", "--data-dir", "--datadir", "--directory"],
        "the data directory is set by --dir",
    ),
    (
        &["-d", "--daemon", "--detach"],
        "to run in the background, pass --daemonize yes",
    ),
    (
        &["--join", "--peers", "--seeds"],
        "the other nodes are named by --cluster-seeds",
    ),
    (
        &["-n", "-u", "--node"],
        "this flag follows a subcommand, as in: almandine cli --node HOST:PORT",
    ),
];

/// Parameters, the lowest value other than 0 that is likely to be meant, and their unit.
const LOWEST_LIKELY: [(&str, u64, Unit); 12] = [
    ("maxmemory", 1 << 20, Unit::Bytes),
    ("tier-size", 1 << 20, Unit::Bytes),
    ("maxmemory-clients", 4097, Unit::Bytes),
    ("search-query-memory", 4097, Unit::Bytes),
    ("repl-backlog-size", 4097, Unit::Bytes),
    ("repl-spill-limit", 4097, Unit::Bytes),
    ("auto-aof-rewrite-min-size", 4097, Unit::Bytes),
    ("quarantine-max-bytes", 4097, Unit::Bytes),
    ("cluster-node-timeout", 61, Unit::Milliseconds),
    ("cluster-manual-failover-timeout", 61, Unit::Milliseconds),
    ("cluster-dead-member-timeout", 61, Unit::Milliseconds),
    ("ack-timeout", 61, Unit::Milliseconds),
];

#[derive(Clone, Copy)]
enum Unit {
    Bytes,
    Milliseconds,
}

/// Returns a warning for each value that was probably meant in a larger unit.
pub(crate) fn unit_warnings(params: &Params) -> impl Iterator<Item = String> {
    LOWEST_LIKELY.into_iter().filter_map(|(name, lowest, unit)| {
        let (param, _) = Params::find(name.as_bytes())?;
        let value: u64 = String::from_utf8(param.get(params)).ok()?.parse().ok()?;
        (1..lowest).contains(&value).then(|| match unit {
            Unit::Bytes => {
                format!("'{name}' is only {value} bytes; a larger size needs a unit, such as mb or gb")
            }
            Unit::Milliseconds => {
                format!("'{name}' is only {value} milliseconds; for {value} seconds, write {value}000")
            }
        })
    })
}

/// Adds the likely cause to the error that `args` have caused.
pub(crate) fn explain(exit: EarlyExit, args: &[OsString]) -> EarlyExit {
    let words = Vec::from_iter(args.iter().map(|it| it.to_str().unwrap_or_default()));
    let is_help = matches!(&exit, EarlyExit::Usage(error) if !error.use_stderr());
    let file = args
        .iter()
        .find(|it| *it != "--sentinel" && *it != "--check-config");
    if !is_help && let Some(advice) = file.and_then(|it| sentinel_conf::advice(Path::new(it))) {
        return EarlyExit::Configuration(advice);
    }
    match exit {
        EarlyExit::Usage(error) if error.use_stderr() => EarlyExit::Usage(with_tip(error, &words)),
        EarlyExit::Configuration(reason) => EarlyExit::Configuration(match not_a_file(&words) {
            Some(tip) => format!("{}\n\n  tip: {tip}", reason.trim_end()),
            None => reason,
        }),
        help => help,
    }
}

fn with_tip(mut error: clap::Error, words: &[&str]) -> clap::Error {
    if error.kind() != ErrorKind::UnknownArgument {
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default();
        let reason = reason.trim_start_matches("error: ");
        return match misused_flag(reason, words) {
            Some(tip) => {
                crate::cli::command().error(error.kind(), format!("{reason}\n\n  tip: {tip}"))
            }
            None => error,
        };
    }
    let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let tip = unknown_flag(&unknown.unwrap_or_default(), words).or_else(|| not_a_file(words));
    // A flag that exists only to be ignored is no help.
    let is_useless = |it: &ContextValue| garnet::is_ignored(it.to_string().trim_start_matches('-'));
    if tip.is_some() || error.get(ContextKind::SuggestedArg).is_some_and(is_useless) {
        error.remove(ContextKind::SuggestedArg);
    }
    // This also drops clap's advice to put `--` before the word, which would make it the name of a file.
    error.remove(ContextKind::Suggested);
    if let Some(tip) = tip {
        let tips = ContextValue::StyledStrs(vec![StyledStr::from(tip)]);
        error.insert(ContextKind::Suggested, tips);
    }
    error
}

fn is_parameter(name: &str) -> bool {
    Params::find(name.as_bytes()).is_some()
}

fn is_port(word: &str) -> bool {
    word.parse::<u16>().is_ok()
}

/// Explains a word that clap does not know. Of a word with one dash, clap reports only the first letter.
fn unknown_flag(unknown: &str, words: &[&str]) -> Option<String> {
    let word = words.iter().find(|it| it.starts_with(unknown))?;
    let name = word.split('=').next()?;
    if let Some(name) = name.strip_prefix('-').filter(|it| is_parameter(it)) {
        return Some(format!("a parameter has two dashes: --{name}"));
    }
    if let Some(port) = word.strip_prefix("-p").filter(|it| is_port(it)) {
        return Some(format!("to set the port, write --port {port}"));
    }
    let foreign = FOREIGN_FLAGS
        .iter()
        .find(|(flags, _)| flags.contains(&name));
    foreign.map(|(_, tip)| (*tip).to_owned())
}

/// Explains the flag with whose name `reason` starts.
fn misused_flag(reason: &str, words: &[&str]) -> Option<String> {
    let (flag, _) = reason.split_once(": ")?;
    let short = |word: &str| match word.as_bytes() {
        [b'-', letter] => garnet::long_flag(*letter),
        _ => None,
    };
    let is_flag = |word: &&str| {
        *word == flag || short(word) == Some(flag) || (*word, flag) == ("-c", "--dir")
    };
    let at = words.iter().position(is_flag)?;
    let values = words[at + 1..].iter().take_while(|it| !it.starts_with('-'));
    let values = Vec::from_iter(values.copied());
    let is_file = |word: &str| word.ends_with(".conf") || Path::new(word).is_file();
    let is_unit = |word: &str| ["k", "kb", "m", "mb", "g", "gb"].contains(&&*word.to_lowercase());
    let has_extra_value = reason.contains("wrong number of arguments");
    Some(match (words[at], &values[..]) {
        ("-p", [port, ..]) if is_port(port) => {
            format!("to set the port, write --port {port}; -p is Garnet's flag for the page size")
        }
        ("-c", [file]) if is_file(file) => format!("-c is Garnet's flag for --dir; {FILE_FIRST}"),
        ("-s", [path]) if path.contains('/') => "a Unix socket is set by --unixsocket".to_owned(),
        ("-l", _) => "-l is Garnet's flag for --logdir; see --logfile and --bind".to_owned(),
        (_, [address]) if has_extra_value && flag == "--replicaof" && address.contains(':') => {
            "separate the host and the port with a space".to_owned()
        }
        (_, [_, .., last]) if has_extra_value && is_unit(last) => {
            "write the unit without a space, as in 512mb".to_owned()
        }
        (_, [_, .., last]) if has_extra_value && is_file(last) => FILE_FIRST.to_owned(),
        (_, [_, word, ..]) if has_extra_value && Subcommand::has_subcommand(word) => {
            format!("a subcommand comes before its flags: almandine {word} ...")
        }
        _ => return None,
    })
}

/// Explains a first argument that was taken for the name of a configuration file.
fn not_a_file(words: &[&str]) -> Option<String> {
    let first = *words.first()?;
    if first.starts_with('-') || Path::new(first).exists() {
        return None;
    }
    misplaced_word(first).or_else(|| Some(format!("did you mean --{}?", layers::closest(first)?)))
}

/// Explains a first argument that has a meaning elsewhere, and so is no misspelled subcommand.
pub(crate) fn misplaced_word(first: &str) -> Option<String> {
    let name = first.split('=').next()?;
    Some(match first {
        _ if is_port(first) => format!("to set the port, write --port {first}"),
        _ if is_parameter(name) => format!("a parameter has two dashes: --{name}"),
        "run" | "serve" | "server" | "start" | "redis-server" | "valkey-server" => {
            format!("a node starts without a subcommand; remove '{first}'")
        }
        "stop" => "to stop a node, run: almandine cli SHUTDOWN".to_owned(),
        _ if almandine_engine::commands::table::named(first.to_lowercase().as_bytes())
            .is_some() =>
        {
            format!("to run a command, write: almandine cli {first} ...")
        }
        _ => return None,
    })
}
