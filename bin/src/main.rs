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

use std::hash::{BuildHasher, RandomState};
use std::panic;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_engine::acl;
use almandine_engine::commands::table;
use almandine_engine::node::{Node, Origin};
use almandine_engine::process::memory::Counting;
use almandine_engine::process::open_files;
use almandine_node::actors::config::membership::Membership;
use tracing::{error, warn};

use crate::cli::{InfoText, Start};
use crate::daemon::{Daemon, Side};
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
        drill::end_with_drill();
    } else if args.next_if(|word| word == dev::NAME).is_some() {
        return dev::run(args);
    } else if let Some(name) = args.next_if(|word| manual::NAMES.iter().any(|name| word == name)) {
        return manual::print(&name, args);
    }
    match cli::start(args, environment) {
        Ok(start) => run(start),
        Err(InfoText::Usage(error)) => error.exit(),
        Err(InfoText::Configuration(error)) => refuse(&error),
    }
}

fn run(start: Start) -> ExitCode {
    let Start {
        mut params,
        renames,
        accounts,
        notes,
        config_file,
    } = start;
    let is_in_time = table::rename(&renames);
    assert!(is_in_time, "no command is looked up before it has its name");
    let (supervisor, unheard) = Supervisor::find(params.supervised);
    let daemon = match go_to_background(&mut params, &supervisor) {
        Ok(daemon) => daemon,
        Err(code) => return code,
    };
    if let Err(error) = std::env::set_current_dir(&params.dir) {
        return refuse(&format!("Can't chdir to '{}': {error}", params.dir));
    }
    let (users, note) = match acl::file::begin(&params, table::index(), &accounts) {
        Ok(begun) => begun,
        Err(reason) => return refuse(&reason),
    };
    let log = match Log::start(&params) {
        Ok(log) => log,
        Err(error) => {
            return refuse(&format!(
                "Can't open the log file '{}': {error}",
                params.logfile
            ));
        }
    };
    log_panics();
    let is_seen = log.is_on_terminal();
    for note in notes.into_iter().chain(unheard).chain(note) {
        warn!("{note}");
    }
    let fitted = open_files::fit(&mut params);
    fitted.iter().flatten().for_each(|note| warn!("{note}"));
    if let Err(reason) = fitted {
        error!("{reason}");
        return match is_seen {
            true => ExitCode::FAILURE,
            false => refuse(&reason),
        };
    }
    allocator::set_up(params.disable_thp);
    let pid_file = Rc::new(PidFile::new(&params.pidfile));
    let (levels, signals) = (log.clone(), log);
    let origin = Origin {
        config_file,
        set_log_level: Box::new(move |level| levels.set_level(level)),
        tell_stage: Box::new(move |stage| supervisor.tell(stage)),
        allocator: allocator::mimalloc(),
    };
    let seed = draw_seeds();
    let ended = Membership::open(&params, seed).and_then(|membership| {
        let node = node_of(params, seed, membership.as_ref());
        let node = Arc::new(node.with_origin(origin).with_users(users));
        serve(node, membership, signals, (&pid_file, daemon))
    });
    match ended {
        Ok(code) => code,
        Err(reason) => {
            error!("{reason}");
            if !is_seen {
                tell(&reason);
            }
            ExitCode::from(CANNOT_SERVE)
        }
    }
}

/// Seeds table hashing, and returns the seed of everything else that is random.
fn draw_seeds() -> u64 {
    // SipHash under a key from the operating system: no output reveals another.
    let random = RandomState::new();
    almandine_storage::table::seed_hashing([random.hash_one(1), random.hash_one(2)]);
    random.hash_one(0)
}

fn node_of(params: Params, seed: u64, membership: Option<&Membership>) -> Node {
    let place = membership.map(|known| (known.cluster_view(&params), known.is_new()));
    let is_in_group = params.is_in_group();
    let node = Node::new(params, table::index(), seed);
    match place {
        Some((cluster_view, is_new)) if is_in_group => node.in_group(cluster_view, is_new),
        Some((cluster_view, is_new)) => node.in_cluster(cluster_view, is_new),
        None => node,
    }
}

/// Daemonizes if `daemonize` is set and there is no supervisor. `Err` holds the code that this process must exit with.
fn go_to_background(
    params: &mut Params,
    supervisor: &Supervisor,
) -> Result<Option<Daemon>, ExitCode> {
    if !params.daemonize || supervisor.is_there() {
        return Ok(None);
    }
    if params.logfile.is_empty() {
        tell("Nothing is logged: a node in the background needs a logfile");
    }
    match daemon::detach() {
        Ok(Side::Parent(code)) => Err(code),
        Ok(Side::Child(daemon)) => {
            if params.pidfile.is_empty() {
                daemon::PID_FILE.clone_into(&mut params.pidfile);
            }
            Ok(Some(daemon))
        }
        Err(error) => Err(refuse(&format!(
            "The node cannot go to the background: {error}"
        ))),
    }
}

fn serve(
    node: Arc<Node>,
    membership: Option<Membership>,
    signals: Log,
    (pid_file, daemon): (&Rc<PidFile>, Option<Daemon>),
) -> Result<ExitCode, String> {
    let (written, known) = (pid_file.clone(), node.clone());
    almandine_node::run(node, membership, move || {
        written.write();
        daemon.into_iter().for_each(Daemon::release_parent);
        let caught = signals::caught(signals, known);
        async move {
            match caught {
                Ok(caught) => caught.await,
                Err(error) => {
                    error!(%error, "signals cannot be caught: the system's defaults end the node");
                    std::future::pending().await
                }
            }
        }
    })
}

/// Installs a hook that logs panics in addition to printing them to stderr.
fn log_panics() {
    let tell = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(ToString::to_string);
        let payload = panic.payload();
        let reason = match (
            payload.downcast_ref::<&str>(),
            payload.downcast_ref::<String>(),
        ) {
            (Some(reason), _) => reason,
            (_, Some(reason)) => reason.as_str(),
            _ => "no reason given",
        };
        error!("panicked at {}: {reason}", place.unwrap_or_default());
        tell(panic);
    }));
}

/// Prints `reason` to stderr and returns exit code 1.
fn refuse(reason: &str) -> ExitCode {
    tell(reason);
    ExitCode::FAILURE
}

#[expect(
    clippy::print_stderr,
    reason = "a person reads this who may not see the log"
)]
fn tell(reason: &str) {
    eprintln!("{reason}");
}
