//! Command-line parsing. Flags are generated from the parameter table, with aliases for the equivalent flags of Garnet,
//! Microsoft's Redis-compatible server.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use almandine_catalog::Renames;
use almandine_catalog::params::directives::{DIRECTIVES, DirectiveKind, is_ignored_module_param};
use almandine_catalog::params::layers::{Account, Layers};
use almandine_catalog::params::{Param, Params, Support, TABLE, conf};
use almandine_engine::commands::table;
use almandine_platform::fs::canonicalize;
use almandine_platform::process::argument_from_bytes;
use clap::builder::OsStringValueParser;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, Subcommand as _};

use crate::aliases::Alias;
use crate::garnet::{MissingDir, Origin, Replacement, SettingError, Settings, Translation};
use crate::subcommands::Subcommand;
use crate::{aliases, drop_in, examples, garnet, mistakes};

/// The configuration that a node starts with.
#[derive(Debug)]
pub(crate) struct StartupConfig {
    /// Parameters merged from defaults, config file, environment and flags.
    pub(crate) params: Params,
    /// The `rename-command` directives.
    pub(crate) renames: Renames,
    /// ACL user and role declarations.
    pub(crate) accounts: Vec<Account>,
    /// Configuration warnings to log at startup.
    pub(crate) warnings: Vec<String>,
    /// The file that CONFIG REWRITE updates.
    pub(crate) config_file: Option<PathBuf>,
    /// The names of the parameters that a flag has set.
    pub(crate) flags: Vec<&'static str>,
    /// `--check-config` was given, so no node starts.
    pub(crate) is_check_only: bool,
}

/// A message to print instead of starting a node.
#[derive(Debug)]
pub(crate) enum EarlyExit {
    /// Help, version or a usage error. clap chooses the output stream and the exit code (0 or 2).
    Usage(clap::Error),
    /// An invalid configuration (exit code 1).
    Configuration(String),
}

impl From<clap::Error> for EarlyExit {
    fn from(error: clap::Error) -> Self {
        EarlyExit::Usage(error)
    }
}

impl From<SettingError> for EarlyExit {
    fn from(
        SettingError {
            origin,
            subject,
            reason,
        }: SettingError,
    ) -> Self {
        match origin {
            Origin::Flag => usage_error(&subject, &reason).into(),
            Origin::File => EarlyExit::Configuration(format!("{subject}: {reason}")),
        }
    }
}

/// Parses the arguments (excluding the binary name), the config file and the environment.
///
/// # Errors
/// Returns the message to print if help or the version was requested, or the configuration is invalid.
pub(crate) fn parse(args: impl Iterator<Item = OsString>) -> Result<StartupConfig, EarlyExit> {
    let (args, module_params) = split_off_module_params(join_flag_values(args));
    // Only the help needs the subcommands. With them, clap would report any stray word as a subcommand.
    let matches = match node_command().try_get_matches_from(&args) {
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            let wants_all = args.iter().any(|it| it == "--help-all");
            let help = if wants_all { command() } else { summary() };
            help.try_get_matches_from(&args)?
        }
        parsed => parsed?,
    };
    let mut settings = Settings::from_args(&args);
    let config_file = config_file(&matches, &mut settings)?;
    let mut layers = Layers::new(table::named);
    if Alias::of_process() == Some(Alias::Server) {
        layers.use_redis_defaults();
    }
    drop_in::set_defaults(&mut layers).map_err(EarlyExit::Configuration)?;
    translation(&settings, &mut layers, &matches, Origin::File).apply()?;
    let config_error = |error: &dyn std::fmt::Display| EarlyExit::Configuration(error.to_string());
    if let Some(path) = &config_file {
        layers.file(path).map_err(|error| config_error(&error))?;
    }
    let included: Vec<&[u8]> =
        directives(&matches, |directive| directive == DirectiveKind::Include)
            .flat_map(|(_, words)| words.into_iter().map(OsStr::as_encoded_bytes))
            .collect();
    if !included.is_empty() {
        let result = layers.include(&included);
        result.map_err(|error| config_error(&error))?;
    }
    if matches.get_flag(STDIN) {
        layers.stdin().map_err(|error| config_error(&error))?;
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    layers
        .environment(environment)
        .map_err(|error| config_error(&error))?;
    apply_flags(
        translation(&settings, &mut layers, &matches, Origin::Flag),
        &matches,
    )?;
    for name in module_params {
        layers
            .flag(&name, &[])
            .map_err(|reason| usage_error(&format!("--{name}"), &reason))?;
    }
    let (renames, accounts) = (layers.renames().clone(), layers.accounts().to_vec());
    let (mut params, mut warnings) = layers.finish().map_err(|error| config_error(&error))?;
    garnet::reconcile(&settings, &mut params, &accounts)?;
    garnet::check_dirs(&settings, &params).map_err(EarlyExit::Configuration)?;
    warnings.extend(garnet::warnings(&settings, &params));
    warnings.extend(mistakes::unit_warnings(&params));
    Ok(StartupConfig {
        params,
        renames,
        accounts,
        warnings,
        config_file: config_file.map(|path| canonicalize(&path).unwrap_or(path)),
        flags: (TABLE.iter().map(|param| param.name))
            .filter(|name| matches.contains_id(name))
            .collect(),
        is_check_only: matches.get_flag(CHECK_CONFIG),
    })
}

/// Returns whether `args` are syntactically valid arguments of a node.
pub(crate) fn accepts(args: impl Iterator<Item = OsString>) -> bool {
    node_command()
        .try_get_matches_from(split_off_module_params(join_flag_values(args)).0)
        .is_ok()
}

/// Argument IDs that do not correspond to parameters.
const FILE: &str = "FILE";
const STDIN: &str = "stdin";
const QUIET: &str = "quiet";
const CHECK_CONFIG: &str = "check-config";

/// Delimiter that [`join_flag_values`] puts between a flag's values. NUL cannot occur in an argument.
const SEPARATOR: char = '\0';

/// Joins each flag's values: `--save 60 1 --port 7000` becomes `--save=60\01 --port=7000`. This lets a value start with
/// a dash (`--bind 127.0.0.1 -::1`), and clap need not know each flag's arity.
fn join_flag_values(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut joined = vec![OsString::from("almandine")];
    let mut has_values = false;
    let mut in_flag = false;
    for arg in args {
        let flag = joined.last_mut().expect("it starts with a name");
        if in_flag && !has_values && is_dashed_value(flag, &arg) {
            flag.push("=");
            flag.push(arg);
            has_values = true;
            continue;
        }
        let arg = lowercase_name(split_inline_values(arg));
        match arg.as_encoded_bytes() {
            b"-" => {
                joined.push("--stdin".into());
                in_flag = false;
            }
            // This flag has no value, so FILE may follow it.
            b"--check-config" => {
                joined.push(arg);
                in_flag = false;
            }
            [b'-', b'-', _, ..] => {
                has_values = arg.as_encoded_bytes().contains(&b'=');
                in_flag = true;
                joined.push(arg);
            }
            [b'-', short] if garnet::long_flag(*short).is_some() || b"hvV".contains(short) => {
                in_flag = garnet::long_flag(*short).is_some();
                has_values = false;
                joined.push(garnet::long_flag(*short).map_or(arg, OsString::from));
            }
            _ if in_flag => {
                let flag = joined.last_mut().expect("a flag was pushed");
                flag.push(if has_values { "\0" } else { "=" });
                flag.push(arg);
                has_values = true;
            }
            _ => joined.push(arg),
        }
    }
    joined
}

/// Returns the name in `--name`, `--name=value` or `--name value`, in lowercase.
fn flag_name(arg: &OsStr) -> Option<String> {
    let rest = arg.as_encoded_bytes().strip_prefix(b"--")?;
    let name = rest.split(|byte| b"= ".contains(byte)).next()?;
    Some(str::from_utf8(name).ok()?.to_ascii_lowercase())
}

/// Parameters and directives may be written in any case, as in Redis.
fn lowercase_name(arg: OsString) -> OsString {
    let is_setting = |name: &String| {
        Params::find(name.as_bytes()).is_some()
            || DIRECTIVES.iter().any(|(known, _)| known == name)
            || is_ignored_module_param(name)
    };
    match flag_name(&arg).filter(is_setting) {
        Some(name) => {
            let rest = &arg.as_encoded_bytes()[2 + name.len()..];
            argument_from_bytes([b"--", name.as_bytes(), rest].concat())
        }
        None => arg,
    }
}

/// Returns whether `arg` is the value that `flag` needs although it starts with two dashes, as a password may. A known
/// flag never is: `--requirepass $UNSET --appendonly` must fail.
fn is_dashed_value(flag: &OsStr, arg: &OsStr) -> bool {
    let (Some(flag), Some(name)) = (flag_name(flag), flag_name(arg)) else {
        return false;
    };
    let needs_value = |param: &Param| {
        let mut names = param.names().chain(param.flags.iter().copied());
        param.implicit_value.is_none() && names.any(|it| it == flag)
    };
    let has_name = |known: &Arg| {
        let aliases = known.get_all_aliases().unwrap_or_default();
        (known.get_long().into_iter().chain(aliases)).any(|it| it == name)
    };
    TABLE.iter().any(needs_value)
        && name != "help"
        && !is_ignored_module_param(&name)
        && !node_flags().get_arguments().any(has_name)
}

/// Returns the arguments for clap, and the names of the ignored module parameters, which are known only by prefix.
fn split_off_module_params(joined: Vec<OsString>) -> (Vec<OsString>, Vec<String>) {
    let (mut args, mut names) = (Vec::new(), Vec::new());
    for arg in joined {
        let text = arg.to_string_lossy();
        match text.strip_prefix("--").and_then(|it| it.split_once('=')) {
            Some((name, _)) if is_ignored_module_param(name) => names.push(name.to_owned()),
            _ => args.push(arg),
        }
    }
    (args, names)
}

/// Rewrites the single argument `--save 60 1` to `--save=60\01`. As in Redis, it is split like a config file line.
fn split_inline_values(arg: OsString) -> OsString {
    let words = conf::split(arg.as_encoded_bytes()).unwrap_or_default();
    // An escaped NUL would be mistaken for the separator.
    let has_nul = words.iter().any(|word| word.contains(&0));
    match &words[..] {
        [name, values @ ..]
            if arg.as_encoded_bytes().starts_with(b"--")
                && !name.contains(&b'=')
                && !values.is_empty()
                && !has_nul =>
        {
            argument_from_bytes([name, b"=".as_slice(), &values.join(&0)].concat())
        }
        _ => arg,
    }
}

const USAGE: &str = "almandine [FILE] [--PARAMETER VALUE...]... [-]\n       almandine COMMAND ...";
const FILE_HELP: &str = "Configuration file in redis.conf syntax. Pass `-` as the last argument to read more \
    configuration from standard input";
const AFTER_HELP: &str = "\
Flags override environment variables (ALMANDINE_MAXMEMORY=1gb), which override FILE.
Sizes accept k, kb, m, mb, g, gb. `almandine COMMAND --help` describes a command.

Examples:
  almandine dev                                       Try a local group
  almandine --dir /var/lib/almandine                  Run a single node
  almandine --save \"\"                                 Run a cache, which stores nothing
  almandine almandine.conf --replication-group --cluster-seeds db1:6379 db2:6379 db3:6379
                                                      Run one node of a group with automatic failover";

/// Builds the clap definition of the command line.
pub(crate) fn command() -> Command {
    with_subcommands(node_command())
}

/// Like [`command`], but its help has only the common parameters, each with one sentence.
pub(crate) fn summary() -> Command {
    command().mut_args(
        |flag| match Params::find(flag.get_id().as_str().as_bytes()) {
            Some((param, _)) if COMMON.contains(&param.name) => {
                let sentence = param.doc.split(". ").next().unwrap_or_default();
                flag.help(describe(param, sentence.trim_end_matches('.')))
                    .help_heading("Common parameters")
            }
            Some(_) => flag.hide(true),
            None => flag,
        },
    )
}

/// Defines the subcommands and flags, so that a first word can only be a subcommand.
pub(crate) fn command_without_file() -> Command {
    with_subcommands(node_flags())
}

fn with_subcommands(command: Command) -> Command {
    examples::add(Subcommand::augment_subcommands(command))
        .args_conflicts_with_subcommands(true)
        .about("A Redis-protocol server with built-in automatic failover.")
        .long_about(None)
}

fn node_command() -> Command {
    let file = Arg::new(FILE).value_parser(OsStringValueParser::new());
    node_flags().arg(file.help(FILE_HELP))
}

fn node_flags() -> Command {
    let switch = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let (name, version) = aliases::version_line();
    Command::new("almandine")
        .display_name(name)
        .version(version)
        .override_usage(USAGE)
        .after_help(AFTER_HELP)
        .disable_version_flag(true)
        .arg(
            Arg::new("version")
                .short('v')
                .visible_short_alias('V')
                .long("version")
                .action(ArgAction::Version)
                .help("Print the version"),
        )
        .arg(
            Arg::new("help-all")
                .long("help-all")
                .action(ArgAction::HelpLong)
                .help("Print help with all parameters"),
        )
        .arg(switch(CHECK_CONFIG).help("Check FILE, the environment and the flags, and exit"))
        .args([STDIN, QUIET].map(|name| switch(name).hide(true)))
        .args(garnet::args())
        .args(
            DIRECTIVES
                .iter()
                .map(|(name, _)| multi_value_flag(name).hide(true)),
        )
        .args(TABLE.iter().map(flag))
}

/// The parameters that `--help` lists.
const COMMON: &[&str] = &[
    "port",
    "bind",
    "requirepass",
    "masterauth",
    "dir",
    "appendonly",
    "maxmemory",
    "replicaof",
    "replication-group",
    "cluster-enabled",
    "cluster-seeds",
    "cluster-primaries",
    "cluster-secret",
    "ack-mode",
    "min-insync",
    "endpoint-port",
    "http-port",
    "logfile",
];

fn describe(param: &Param, text: &str) -> String {
    let mut help = text.to_owned();
    if !param.default.is_empty() {
        help.push_str(&format!(" [default: {}]", param.default));
    }
    match param.support {
        Support::Works => {}
        Support::Inert(why) => help.push_str(&format!(" [no effect: {why}]")),
        Support::Refused(why) => help.push_str(&format!(" [only the default is accepted: {why}]")),
    }
    help
}

fn flag(param: &'static Param) -> Arg {
    let synopsis = param.synopsis();
    let flag = multi_value_flag(param.name);
    let flag = match param.implicit_value {
        Some(value) => flag.num_args(0..=1).default_missing_value(value),
        None => flag,
    };
    flag.aliases(param.aliases.iter().chain(param.flags).copied())
        .value_name(synopsis)
        .help(describe(param, param.doc))
        .help_heading(param.section)
}

/// Defines a flag that takes any number of values, joined by [`join_flag_values`].
pub(crate) fn multi_value_flag(name: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .num_args(1)
        .value_delimiter(SEPARATOR)
        .action(ArgAction::Append)
        .value_parser(OsStringValueParser::new())
}

/// Returns the values of each occurrence of a flag.
fn occurrences<'a>(
    matches: &'a ArgMatches,
    name: &str,
) -> impl Iterator<Item = Vec<&'a OsStr>> + use<'a> {
    let occurrences = matches.get_occurrences::<OsString>(name);
    occurrences
        .into_iter()
        .flatten()
        .map(|words| words.map(OsString::as_os_str).collect())
}

/// Returns the occurrences of directive flags (such as `--include`) that match `predicate`.
fn directives(
    matches: &ArgMatches,
    predicate: impl Fn(DirectiveKind) -> bool,
) -> impl Iterator<Item = (&'static str, Vec<&OsStr>)> {
    let names = DIRECTIVES
        .iter()
        .filter(move |(_, directive)| predicate(*directive));
    names.flat_map(|(name, _)| occurrences(matches, name).map(|words| (*name, words)))
}

fn translation<'a>(
    settings: &'a Settings,
    layers: &'a mut Layers,
    matches: &ArgMatches,
    origin: Origin,
) -> Translation<'a> {
    let missing_dir = if matches.get_flag(CHECK_CONFIG) {
        MissingDir::UseAncestor
    } else {
        MissingDir::Create
    };
    Translation {
        settings,
        layers,
        origin,
        missing_dir,
    }
}

fn apply_flags(mut translation: Translation<'_>, matches: &ArgMatches) -> Result<(), EarlyExit> {
    translation.layers.begin_flags();
    translation.apply()?;
    let param_occurrences = |param: &'static Param| {
        occurrences(matches, param.name).map(|mut words| {
            if let (Some("yes"), [word]) = (param.implicit_value, &mut words[..]) {
                *word = garnet::yes_or_no(word);
            } else if let ("loglevel", [word]) = (param.name, &mut words[..]) {
                *word = garnet::log_level(word);
            }
            (param.name, words)
        })
    };
    let given = TABLE.iter().flat_map(param_occurrences);
    for (name, words) in given.chain(directives(matches, |directive| {
        directive != DirectiveKind::Include
    })) {
        let replacement = match words[..] {
            [word] => translation.replacement(name, word)?,
            _ => Replacement::Keep,
        };
        let words: Vec<&[u8]> = match &replacement {
            Replacement::Keep => words.iter().map(|word| word.as_encoded_bytes()).collect(),
            Replacement::Path(path) => vec![path.as_os_str().as_encoded_bytes()],
            Replacement::Skip => continue,
        };
        let result = translation.layers.flag(name, &words);
        result.map_err(|reason| usage_error(&format!("--{name}"), &reason))?;
    }
    Ok(())
}

/// Returns the config file given as FILE or with `--config-import-path`. A `garnet.conf` goes into `settings` instead,
/// so that CONFIG REWRITE cannot overwrite it.
fn config_file(
    matches: &ArgMatches,
    settings: &mut Settings,
) -> Result<Option<PathBuf>, SettingError> {
    const IMPORT: &str = "config-import-path";
    let file = matches.get_one::<OsString>(FILE).map(PathBuf::from);
    let imported = occurrences(matches, IMPORT)
        .flatten()
        .last()
        .map(PathBuf::from);
    match (file, imported) {
        (Some(_), Some(_)) => {
            Err(settings.error(IMPORT, "cannot be combined with a FILE argument"))
        }
        (Some(path), None) if garnet::is_json(&path) => settings.read_file(&path).map(|()| None),
        (None, Some(path)) if !settings.is("config-import-format", "RedisConf") => {
            settings.read_file(&path).map(|()| None)
        }
        (file, imported) => Ok(file.or(imported)),
    }
}

fn usage_error(flag: &str, reason: &str) -> clap::Error {
    command().error(ErrorKind::ValueValidation, format!("{flag}: {reason}"))
}
