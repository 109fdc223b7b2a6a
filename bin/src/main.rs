//! The `almandine` binary: parses the configuration, sets up logging and runs a node or a subcommand.
//!
//! ```text
//!   arguments, environment, file ── cli.rs, garnet/ ──▶ parameters ──▶ logging/, pid_file.rs ──▶ almandine_node::run
//!
//!   service.rs    the Windows service        supervisor.rs  systemd and Upstart notifications
//!   signals.rs    shutdown, log reopening    subcommands.rs the list of subcommands
//!   drill/        failover test under load   dev/           local nodes for development
//!   manual.rs     man pages and completions  check/         offline checks of a node's files
//!   startup.rs    steps that check shares    mistakes.rs    advice on wrong flags and units
//!   sentinel_conf.rs  the command line that replaces a sentinel.conf
//!   aliases.rs    the names redis-server and redis-cli    drop_in/  the conventions of other images
//!   examples.rs   the examples in the help   temp_dir.rs    temporary directories
//!   process_list.rs  masks the secrets among the arguments
//! ```

mod aliases;
mod check;
mod cli;
mod dev;
mod drill;
mod drop_in;
mod examples;
mod garnet;
mod logging;
mod manual;
mod mistakes;
mod pid_file;
mod process_list;
mod sentinel_conf;
mod service;
mod signals;
mod startup;
mod subcommands;
mod supervisor;
mod temp_dir;

use std::ffi::OsString;
use std::io::{self, Write};
use std::panic;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_engine::node::{Node, ProcessContext};
use almandine_node::actors::config::membership::Membership;
use almandine_platform::service::{Daemon, Fork, detach};
use tracing::{error, warn};

use crate::aliases::{Alias, on_removed_file};
use crate::cli::{EarlyExit, StartupConfig};
use crate::logging::Log;
use crate::pid_file::PidFile;
use crate::supervisor::Supervisor;

/// Exit code when the node cannot serve, for example because binding failed or a required kernel feature is
/// unavailable.
const CANNOT_SERVE: u8 = 3;

/// Default PID file of a daemonized node, as in Redis.
const DAEMON_PID_FILE: &str = "/var/run/redis.pid";

fn main() -> ExitCode {
    almandine_platform::process::prepare();
    almandine_platform::fs::make_new_files_private();
    let command_line = process_list::take_command_line();
    if Alias::of_process() == Some(Alias::Client) {
        return almandine_admin::redis_cli(&command_line);
    }
    let mut args: Vec<OsString> = command_line.into_iter().skip(1).collect();
    if args.first().is_some_and(|it| it == drop_in::PATHS_FLAG) {
        return drop_in::print_paths(args.split_off(1));
    }
    if args.iter().take(2).eq(drill::CHILD_NODE) {
        args.drain(..2);
        drill::exit_with_parent();
    } else if let Some(code) = subcommands::dispatch(&args) {
        return code;
    }
    drop_in::extend_arguments(&mut args);
    start(args)
}

/// Runs the node that `args` describe.
fn start(args: Vec<OsString>) -> ExitCode {
    let parsed = cli::parse(args.iter().cloned()).map_err(|exit| mistakes::explain(exit, &args));
    let adapt = |config| drop_in::adapt(config, &args).map_err(EarlyExit::Configuration);
    match parsed.and_then(adapt) {
        Ok(config) if config.is_check_only => check::run_for_config(config, check::Scope::Files),
        Ok(config) => run(config),
        Err(EarlyExit::Usage(error)) => error.exit(),
        Err(EarlyExit::Configuration(error)) => fail(&error),
    }
}

fn run(config: StartupConfig) -> ExitCode {
    let StartupConfig {
        mut params,
        renames,
        accounts,
        warnings,
        config_file,
        ..
    } = config;
    let (supervisor, supervisor_warning) = Supervisor::detect(params.supervised);
    let daemon = match maybe_daemonize(&mut params, &supervisor) {
        Ok(daemon) => daemon,
        Err(code) => return code,
    };
    let (users, warning) = match startup::prepare(&params, &renames, &accounts) {
        Ok(loaded) => loaded,
        Err(reason) => return fail(&reason),
    };
    if let Err(reason) = drop_in::check_users(&params, &users) {
        return fail(&reason);
    }
    let log = match Log::start(&params) {
        Ok(log) => log,
        Err(error) => return fail(&startup::log_file_error(&params, &error)),
    };
    log_panics();
    almandine_platform::process::survive_file_size_limit();
    let logs_to_terminal = log.is_on_terminal();
    let warnings = warnings.into_iter().chain(supervisor_warning);
    let warnings = warnings.chain(drop_in::warnings(&params, &users));
    for warning in warnings.chain(warning) {
        warn!("{warning}");
    }
    startup::warn_of_exposed_files(&params, &users);
    let fatal = |reason: &str, code| {
        error!("{reason}");
        if !logs_to_terminal {
            print_error(reason);
        }
        code
    };
    match startup::complete_params(&mut params) {
        Ok(None) => {}
        Ok(Some(warning)) => warn!("{warning}"),
        Err(reason) => return fatal(&reason, ExitCode::FAILURE),
    }
    almandine_allocator::configure(params.disable_thp);
    let pid_file = Rc::new(PidFile::new(&params.pidfile));
    let (level_log, signal_log) = (log.clone(), log);
    let context = ProcessContext {
        commit: env!("COMMIT"),
        config_file,
        set_log_level: Box::new(move |level| level_log.set_level(level)),
        report_stage: Box::new(move |stage| supervisor.notify(stage)),
        allocator: almandine_allocator::mimalloc(),
    };
    let seed = startup::init_seeds();
    let result = Membership::open(&params, seed, on_removed_file()).and_then(|membership| {
        let node = almandine_node::build_node(params, users, seed, membership.as_ref());
        if membership.is_some() {
            signal_log.set_level(node.params().loglevel);
        }
        startup::warn_of_memory_limits(&node.params());
        let tier = startup::create_tier(&node.params(), node.params().tier_dir.as_ref())?;
        let node = Arc::new(node.with_process(context).with_tier(tier));
        let _audit = logging::audit::AuditWriter::start(&node)?;
        serve(node, membership, signal_log, (&pid_file, daemon))
    });
    result.unwrap_or_else(|reason| fatal(&reason, ExitCode::from(CANNOT_SERVE)))
}

/// Daemonizes if `daemonize` is set and there is no supervisor. `Err` holds the code that this process must exit with.
fn maybe_daemonize(
    params: &mut Params,
    supervisor: &Supervisor,
) -> Result<Option<Daemon>, ExitCode> {
    if !params.daemonize || supervisor.is_present() {
        return Ok(None);
    }
    if params.logfile.is_empty() && !params.syslog_enabled {
        print_error("Logs will be discarded: daemonize is enabled but logfile is not set");
    }
    match detach() {
        Ok(Fork::Parent(code)) => Err(code),
        Ok(Fork::Child(daemon)) => {
            if params.pidfile.is_empty() {
                DAEMON_PID_FILE.clone_into(&mut params.pidfile);
            }
            Ok(Some(daemon))
        }
        Err(error) => Err(fail(&format!("Failed to daemonize: {error}"))),
    }
}

fn serve(
    node: Arc<Node>,
    membership: Option<Membership>,
    log: Log,
    (pid_file, daemon): (&Rc<PidFile>, Option<Daemon>),
) -> Result<ExitCode, String> {
    let (pid_writer, signal_node) = (pid_file.clone(), node.clone());
    // The first call opens a file for good; do that before clients can use up the descriptors.
    almandine_platform::process::resident_memory();
    almandine_node::run(node, membership, move || {
        // Install the handlers first: a script may send SIGTERM as soon as it can read the PID.
        let handler = signals::install_handlers(log, signal_node);
        pid_writer.write();
        if let Some(Err(error)) = daemon.map(Daemon::release_parent) {
            warn!(%error, "Failed to redirect stderr to /dev/null");
        }
        async move {
            match handler {
                Ok(handler) => handler.await,
                Err(error) => {
                    error!(%error, "Failed to install signal handlers; SIGTERM and SIGINT will kill the node without a clean shutdown");
                    std::future::pending().await
                }
            }
        }
    })
}

/// Installs a hook that logs panics in addition to printing them to stderr.
fn log_panics() {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let location = panic.location().map(ToString::to_string);
        let payload = panic.payload();
        let reason = match (
            payload.downcast_ref::<&str>(),
            payload.downcast_ref::<String>(),
        ) {
            (Some(reason), _) => reason,
            (_, Some(reason)) => reason.as_str(),
            _ => "no reason given",
        };
        error!("panicked at {}: {reason}", location.unwrap_or_default());
        default_hook(panic);
    }));
}

/// Prints `reason` to stderr and returns exit code 1.
fn fail(reason: &str) -> ExitCode {
    print_error(reason);
    ExitCode::FAILURE
}

#[expect(clippy::print_stderr, reason = "the operator may not see the log")]
fn print_error(reason: &str) {
    eprintln!("{reason}");
}

/// Prints a line of a subcommand's output.
fn print_line(line: &str) {
    // A closed pipe must not interrupt the work or change the exit code.
    let _ = writeln!(io::stdout(), "{line}");
}
