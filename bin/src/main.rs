//! The `almandine` binary: parses the configuration, sets up logging and runs a node or a subcommand.
//!
//! ```text
//!   arguments, environment, file ── cli.rs, garnet.rs ──▶ parameters ──▶ logging.rs, pid_file.rs ──▶ almandine_node::run
//!
//!   daemon.rs     daemonization              supervisor.rs  systemd and Upstart notifications
//!   signals.rs    shutdown, log reopening    allocator.rs   mimalloc and huge page settings
//!   drill/        failover test under load   dev/           local nodes for development
//!   manual.rs     man page and shell completions
//! ```

mod allocator;
mod cli;
mod daemon;
mod dev;
mod drill;
mod garnet;
mod logging;
mod manual;
mod pid_file;
mod signals;
mod supervisor;
mod tasks;

use std::hash::{BuildHasher, RandomState};
use std::panic;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_engine::acl;
use almandine_engine::commands::{settings, table};
use almandine_engine::node::{Node, ProcessContext};
use almandine_engine::process::memory::Counting;
use almandine_engine::process::open_files;
use almandine_node::actors::config::membership::Membership;
use tracing::{error, warn};

use crate::cli::{EarlyExit, StartupConfig};
use crate::daemon::{Daemon, Fork};
use crate::logging::Log;
use crate::pid_file::PidFile;
use crate::supervisor::Supervisor;

/// Exit code when the node cannot serve, for example because binding failed or a required kernel feature is
/// unavailable.
const CANNOT_SERVE: u8 = 3;

#[global_allocator]
static ALLOCATOR: Counting<allocator::Mimalloc> = Counting(allocator::Mimalloc);

fn main() -> ExitCode {
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let mut args = std::env::args_os().skip(1).peekable();
    if args.next_if(|word| word == drill::NAME).is_some() {
        if args.next_if(|word| word == drill::NODE).is_none() {
            return drill::run(args);
        }
        drill::exit_with_parent();
    } else if args.next_if(|word| word == dev::NAME).is_some() {
        return dev::run(args);
    } else if let Some(name) = args.next_if(|word| manual::NAMES.iter().any(|name| word == name)) {
        return manual::print(&name, args);
    } else if args.peek().is_some_and(|word| tasks::exists(word)) {
        return tasks::run();
    }
    match cli::parse(args, environment) {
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
    } = config;
    let renamed = table::rename(&renames);
    assert!(renamed, "renames must precede the first lookup");
    let (supervisor, supervisor_warning) = Supervisor::detect(params.supervised);
    let daemon = match maybe_daemonize(&mut params, &supervisor) {
        Ok(daemon) => daemon,
        Err(code) => return code,
    };
    if let Err(error) = std::env::set_current_dir(&params.dir) {
        return fail(&format!("Can't chdir to '{}': {error}", params.dir));
    }
    let (mut users, warning) = match acl::file::load_at_startup(&params, table::index(), &accounts)
    {
        Ok(loaded) => loaded,
        Err(reason) => return fail(&reason),
    };
    let log = match Log::start(&params) {
        Ok(log) => log,
        Err(error) => {
            return fail(&format!(
                "Can't open the log file '{}': {error}",
                params.logfile
            ));
        }
    };
    log_panics();
    let logs_to_terminal = log.is_on_terminal();
    let warnings = warnings.into_iter().chain(supervisor_warning);
    for warning in warnings.chain(warning) {
        warn!("{warning}");
    }
    let fatal = |reason: &str, code| {
        error!("{reason}");
        if !logs_to_terminal {
            print_error(reason);
        }
        code
    };
    match open_files::fit_maxclients(&mut params) {
        Ok(None) => {}
        Ok(Some(warning)) => warn!("{warning}"),
        Err(reason) => return fatal(&reason, ExitCode::FAILURE),
    }
    allocator::configure(params.disable_thp);
    let pid_file = Rc::new(PidFile::new(&params.pidfile));
    let (level_log, signal_log) = (log.clone(), log);
    let context = ProcessContext {
        config_file,
        set_log_level: Box::new(move |level| level_log.set_level(level)),
        report_stage: Box::new(move |stage| supervisor.notify(stage)),
        allocator: allocator::mimalloc(),
    };
    let seed = init_seeds();
    let result = Membership::open(&params, seed).and_then(|membership| {
        if let Some(membership) = &membership {
            settings::apply_at_startup(membership.settings(), &mut params, &mut users);
            signal_log.set_level(params.loglevel);
        }
        let node = build_node(params, seed, membership.as_ref());
        let node = Arc::new(node.with_process(context).with_users(users));
        serve(node, membership, signal_log, (&pid_file, daemon))
    });
    result.unwrap_or_else(|reason| fatal(&reason, ExitCode::from(CANNOT_SERVE)))
}

/// Seeds table hashing, and returns the seed of everything else that is random.
fn init_seeds() -> u64 {
    // SipHash under a key from the operating system: no output reveals another.
    let random = RandomState::new();
    almandine_storage::table::seed_hashing([random.hash_one(1), random.hash_one(2)]);
    random.hash_one(0)
}

fn build_node(params: Params, seed: u64, membership: Option<&Membership>) -> Node {
    let cluster_state = membership.map(|member| (member.cluster_view(&params), member.is_new()));
    let is_in_group = params.is_in_group();
    let node = Node::new(params, table::index(), seed);
    // A replication group is a single shard that clients use like a standalone server.
    match cluster_state {
        Some((cluster_view, is_new)) if is_in_group => node.in_group(cluster_view, is_new),
        Some((cluster_view, is_new)) => node.in_cluster(cluster_view, is_new),
        None => node,
    }
}

/// Daemonizes if `daemonize` is set and there is no supervisor. `Err` holds the code that this process must exit with.
fn maybe_daemonize(
    params: &mut Params,
    supervisor: &Supervisor,
) -> Result<Option<Daemon>, ExitCode> {
    if !params.daemonize || supervisor.is_present() {
        return Ok(None);
    }
    if params.logfile.is_empty() {
        print_error("Logs will be discarded: daemonize is enabled but logfile is not set");
    }
    match daemon::detach() {
        Ok(Fork::Parent(code)) => Err(code),
        Ok(Fork::Child(daemon)) => {
            if params.pidfile.is_empty() {
                daemon::PID_FILE.clone_into(&mut params.pidfile);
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
    almandine_node::run(node, membership, move || {
        pid_writer.write();
        daemon.into_iter().for_each(Daemon::release_parent);
        let handler = signals::install_handlers(log, signal_node);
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
