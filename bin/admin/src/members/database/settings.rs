//! `almandine database set`: the eviction policy and the memory limit of single databases.

use almandine_catalog::params::kind::{Int, Keywords, Kind, OneOf};
use almandine_catalog::params::{DATABASE_LIMITS, DATABASE_POLICIES, Param, Params, Policy};
use anyhow::{Context, Result, anyhow, bail, ensure};

use crate::client::Connector;
use crate::deployment::{Deployment, Mode, Node, Role, Usages};
use crate::members::operation::{CommonFlags, Operation};
use crate::output;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("setting").required(true).multiple(true))]
pub struct SetFlags {
    /// The number of the database
    database: usize,
    /// Its eviction policy, or `default` to follow maxmemory-policy again
    #[arg(long, value_name = "POLICY", value_parser = parse_policy, group = "setting")]
    maxmemory_policy: Option<PolicyChoice>,
    /// The most memory that its keys may take on all shards together, such as 100mb, or 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = parse_size, group = "setting")]
    maxmemory: Option<u64>,
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

#[derive(Debug, Clone, Copy)]
enum PolicyChoice {
    Own(Policy),
    Default,
}

fn parse<K: Kind>(kind: &K, text: &str) -> Result<K::Value> {
    let mut value = K::Value::default();
    let result = kind.read(&[text.as_bytes()], &mut value);
    result.map_err(|error| anyhow!("{error}"))?;
    Ok(value)
}

fn parse_policy(text: &str) -> Result<PolicyChoice> {
    match text {
        "default" => Ok(PolicyChoice::Default),
        _ => parse(&OneOf::ANY, text).map(PolicyChoice::Own),
    }
}

fn parse_size(text: &str) -> Result<u64> {
    parse(&Int::memory(), text)
}

fn param(name: &str) -> &'static Param {
    let (param, _) = Params::find(name.as_bytes()).expect("this release has the parameter");
    param
}

/// Returns the parameters of `node` that concern its databases. An earlier release has no settings for single ones.
pub(super) fn read(connector: &Connector, node: &Node) -> Result<Params> {
    let names = [
        "maxmemory-policy",
        "databases",
        DATABASE_POLICIES,
        DATABASE_LIMITS,
    ];
    let mut connection = connector.connect(&node.address)?;
    let reply = connection.call(&[&["CONFIG", "GET"], &names[..]].concat())?;
    let mut params = Params::default();
    for (name, value) in crate::client::Fields::from_pairs(reply).iter() {
        if names.contains(&name) {
            let result = param(name).set(&mut params, &[value.as_bytes()]);
            result.map_err(|error| anyhow!("{node} has an unknown {name}: {error}"))?;
        }
    }
    Ok(params)
}

fn describe(params: &Params, db: usize) -> String {
    let limit = params.database_maxmemory.get(&db);
    let limit = limit.map_or("no limit".to_owned(), |it| {
        format!("a limit of {}", output::bytes(*it))
    });
    format!("the policy {} and {limit}", params.policy_of(db).keyword())
}

/// A node that does not know the parameters would evict a protected database after its promotion.
fn check_releases(connector: &Connector, deployment: &Deployment) -> Result<()> {
    let nodes = deployment.nodes.iter();
    for node in nodes.filter(|it| it.info.is_ok() && it.role != Role::Witness) {
        let mut connection = connector.connect(&node.address)?;
        let reply = connection.call(&["CONFIG", "GET", DATABASE_POLICIES])?;
        ensure!(
            reply.elements().is_some_and(|it| !it.is_empty()),
            "{node} has no settings for single databases; upgrade it first"
        );
    }
    Ok(())
}

fn changed(before: &Params, flags: &SetFlags) -> Params {
    let (mut after, db) = (before.clone(), flags.database);
    match flags.maxmemory_policy {
        Some(PolicyChoice::Own(policy)) => drop(after.database_maxmemory_policy.insert(db, policy)),
        Some(PolicyChoice::Default) => drop(after.database_maxmemory_policy.remove(&db)),
        None => {}
    }
    match flags.maxmemory {
        Some(0) => drop(after.database_maxmemory.remove(&db)),
        Some(bytes) => drop(after.database_maxmemory.insert(db, bytes)),
        None => {}
    }
    after
}

fn texts(params: &Params) -> [String; 2] {
    let text = |name| String::from_utf8_lossy(&param(name).get(params)).into_owned();
    [DATABASE_POLICIES, DATABASE_LIMITS].map(text)
}

pub(super) fn set(flags: &SetFlags) -> Result<()> {
    let mut operation = Operation::start(&flags.common)?;
    operation.require_quorum()?;
    operation.refresh()?;
    let (deployment, connector) = (operation.deployment.clone(), operation.connector.clone());
    if deployment.standby().is_some() {
        bail!("a standby takes the settings from the active site; run the command there");
    }
    let primary = deployment.primaries().find(|it| it.info.is_ok());
    let (db, before) = (
        flags.database,
        read(&connector, primary.context("no primary is reachable")?)?,
    );
    let count = match deployment.mode {
        Mode::Cluster => deployment.database_count(),
        _ => before.databases,
    };
    ensure!(
        db < count,
        "there is no database {db}; the highest number is {}",
        count - 1
    );
    check_releases(&connector, &deployment)?;
    let after = changed(&before, flags);
    output::line(format_args!(
        "Plan: give database {db} {}.",
        describe(&after, db)
    ));
    if let Some(&limit) = after.database_maxmemory.get(&db) {
        let usage = Usages::read(&connector, &deployment)?.get(db);
        if usage.bytes > limit {
            let outcome = match after.policy_of(db) {
                Policy::NoEviction => "its writes will get OOM",
                _ => "it will evict keys",
            };
            output::line(format_args!(
                "  It has about {}, so {outcome}.",
                output::bytes(usage.bytes)
            ));
        }
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    let [policies, limits] = texts(&after);
    let request = [
        "CONFIG",
        "SET",
        DATABASE_POLICIES,
        &policies,
        DATABASE_LIMITS,
        &limits,
    ];
    let reachable = || deployment.nodes.iter().filter(|it| it.info.is_ok());
    if deployment.mode == Mode::Standalone {
        // Its replicas share no settings, and one of them may take over.
        reachable().try_for_each(|node| operation.call(node, &request))?;
        for node in deployment.nodes.iter().filter(|it| it.info.is_err()) {
            output::notice(format_args!(
                "warning: {node} is unreachable; repeat the command when it is back"
            ));
        }
    } else {
        operation.commit(&request)?;
        operation.wait_for("the primaries to apply the setting", |now| {
            let has_applied = |node| {
                read(&connector, node).is_ok_and(|it| texts(&changed(&it, flags)) == texts(&it))
            };
            Ok(now
                .primaries()
                .filter(|it| it.info.is_ok())
                .all(has_applied))
        })?;
    }
    output::line(format_args!("Database {db} has {}.", describe(&after, db)));
    Ok(())
}
