//! The subcommands, and the rule that distinguishes them from the name of a configuration file.

use std::ffi::OsString;
use std::iter;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use almandine_admin::{RecordedCommand, Task};
use almandine_catalog::Args;
use almandine_catalog::params::{Params, conf, directives};
use almandine_engine::commands::table;
use clap::error::{ContextKind, ErrorKind};
use clap::{FromArgMatches, Subcommand as _};

use crate::{check, cli, dev, drill, manual, mistakes, print_error, service};

/// Exit code for a usage error of `status`. Monitoring reads the usual 2 as "unavailable".
const STATUS_UNKNOWN: u8 = 3;

/// Words that no release has accepted as the name of a configuration file.
const RESERVED: [&str; 4] = ["dev", "drill", "man", "completions"];

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Subcommand {
    #[command(flatten)]
    Task(Box<Task>),
    /// Check configuration files, ACL files or data without starting a node
    Check(check::Options),
    /// Run a local replication group or cluster for development, until Ctrl-C
    Dev(dev::Options),
    /// Kill the primaries of a temporary cluster under load and check for lost writes
    Drill(drill::Options),
    /// Install or remove a Windows service
    #[command(subcommand)]
    Service(service::Action),
    /// Print the manual page in roff format
    Man {
        /// Write the pages of almandine and of every subcommand to this directory instead
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Print a shell completion script
    Completions(manual::Completions),
}

impl Subcommand {
    fn run(self) -> ExitCode {
        match self {
            Subcommand::Task(task) => task.run(look_up_command),
            Subcommand::Check(options) => check::run(&options),
            Subcommand::Dev(options) => dev::run(&options),
            Subcommand::Drill(options) => drill::run(&options),
            Subcommand::Service(action) => action.run(),
            Subcommand::Man { dir: Some(dir) } => manual::write_pages(&dir),
            Subcommand::Man { dir: None } => manual::print_page(),
            Subcommand::Completions(completions) => completions.print(),
        }
    }
}

fn look_up_command(args: Args<'_>) -> Option<RecordedCommand> {
    let id = table::index().resolve_with_original_names(args).ok()?;
    RecordedCommand::new(table::entry(id), args)
}

/// Runs the subcommand that `args` start with. Returns `None` if they are the arguments of a node.
pub(crate) fn dispatch(args: &[OsString]) -> Option<ExitCode> {
    let word = args.first()?.to_str()?;
    if word != "help" && !Subcommand::has_subcommand(word) {
        let may_be_typo =
            word.bytes().all(|byte| byte.is_ascii_alphabetic()) && !Path::new(word).exists();
        if may_be_typo
            && mistakes::misplaced_word(word).is_none()
            && let Err(error) = parse(args)
            && error.get(ContextKind::SuggestedSubcommand).is_some()
        {
            error.exit();
        }
        return None;
    }
    // A new subcommand must not change the meaning of a command line that starts a node.
    if !RESERVED.contains(&word)
        && is_config_file(Path::new(word))
        && cli::accepts(args.iter().cloned())
    {
        print_error(&format!(
            "Reading the configuration file ./{word}; to use the subcommand, run it in another directory"
        ));
        return None;
    }
    if word == "check"
        && let Some(code) = check::run_for_flags(&args[1..])
    {
        return Some(code);
    }
    if args == ["help"] {
        let printed = cli::summary().print_help();
        return Some(printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS));
    }
    Some(match parse_with_host(word, args) {
        Ok(subcommand) => subcommand.run(),
        Err(error) if word == "status" && error.use_stderr() => {
            // The exit code reports the error even if stderr is closed.
            let _ = error.print();
            ExitCode::from(STATUS_UNKNOWN)
        }
        Err(error) => error.exit(),
    })
}

/// Reads `-h HOST` as redis-cli does. Printing the help instead would exit with 0, which a health check takes for success.
fn parse_with_host(word: &str, args: &[OsString]) -> Result<Subcommand, clap::Error> {
    let host_flag = args
        .windows(2)
        .position(|it| it[0] == "-h" && !it[1].as_encoded_bytes().starts_with(b"-"));
    match (parse(args), host_flag) {
        (Err(error), Some(at))
            if error.kind() == ErrorKind::DisplayHelp && Task::has_subcommand(word) =>
        {
            let mut args = args.to_vec();
            args[at] = "--host".into();
            parse(&args)
        }
        (result, _) => result,
    }
}

fn parse(args: &[OsString]) -> Result<Subcommand, clap::Error> {
    let args = iter::once("almandine".into()).chain(args.iter().cloned());
    Subcommand::from_arg_matches(&cli::command_without_file().try_get_matches_from(args)?)
}

/// Returns whether the file starts with a known directive, unlike the result of `almandine status > status`.
fn is_config_file(path: &Path) -> bool {
    let is_known = |line: &conf::Directive| {
        Params::find(&line.name).is_some()
            || directives::find(&String::from_utf8_lossy(&line.name).to_lowercase()).is_some()
    };
    path.is_file() && conf::read_file(path).is_ok_and(|lines| lines.first().is_some_and(is_known))
}
