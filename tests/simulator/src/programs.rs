//! What a simulated host can run: a node, or one of the operator's subcommands.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use almandine_acl::AclSnapshot;
use almandine_admin::{RecordedCommand, Task};
use almandine_catalog::params::layers::Layers;
use almandine_cluster::version::ClusterVersion;
use almandine_engine::commands::table;
use almandine_node::actors::config::membership::Membership;
use almandine_node::actors::config::removed_file::OnRemovedFile;
use almandine_storage::formats::meta_store::MetaStore;
use almandine_storage::keyspace::tier::{Size, Tier};
use clap::Parser;

/// Sets up what the binary sets up once per process.
pub(crate) fn initialise() {
    tracing_subscriber::fmt()
        .without_time()
        .with_ansi(false)
        .with_target(false)
        .init();
    almandine_storage::primitives::table::seed_hashing([1, 2]);
    table::index();
}

/// Makes the calling host the owner of sled's global threads and Tokio's signal pipe, so that they outlive any node.
pub(crate) fn start_shared_services() {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    MetaStore::open(Path::new("first.db")).expect("a metadata store");
}

/// Runs the binary with these arguments, and returns its exit code. A node acts on the bus like `release`.
pub(crate) fn run(args: &[String], release: ClusterVersion) -> i32 {
    let result = if args[0].starts_with("--") {
        run_node(args, release)
    } else {
        run_task(args)
    };
    let result = result.inspect_err(|reason| eprintln!("{reason}"));
    // An `ExitCode` can only be compared.
    let code = (0..=u8::MAX).find(|&code| result == Ok(ExitCode::from(code)));
    code.unwrap_or(1).into()
}

/// Each flag has one value.
fn run_node(args: &[String], release: ClusterVersion) -> Result<ExitCode, String> {
    let mut layers = Layers::new(table::named);
    for flag in args.chunks(2) {
        layers.flag(&flag[0][2..], &[flag[1].as_bytes()])?;
    }
    let (params, _) = layers.finish().map_err(|error| error.to_string())?;
    let seed = RandomState::new().hash_one(0);
    let membership = Membership::open(&params, seed, OnRemovedFile::KeepIdentity)?;
    let membership = membership.map(|it| it.limited_to(release)).transpose()?;
    let tier = params
        .has_tier()
        .then(|| Tier::create(params.tier_dir.as_ref(), Size::Bytes(params.tier_size)));
    let tier = tier.transpose().map_err(|error| error.to_string())?;
    let users = AclSnapshot::new(&params, table::index());
    let node = almandine_node::build_node(params, users, seed, membership.as_ref()).with_tier(tier);
    almandine_node::run(Arc::new(node), membership, std::future::pending)
}

fn run_task(args: &[String]) -> Result<ExitCode, String> {
    #[derive(Parser)]
    #[command(no_binary_name = true)]
    struct Line {
        #[command(subcommand)]
        task: Task,
    }
    let line = Line::try_parse_from(args).map_err(|error| error.to_string())?;
    Ok(line
        .task
        .run(|args| RecordedCommand::new(table::resolve_entry(args).ok()?.1, args)))
}
