//! `almandine database set`: the eviction policy and the memory limit of single databases.

use almandine_catalog::params::kind::{Int, Keywords, Kind, OneOf};
use almandine_catalog::params::{DATABASE_LIMITS, DATABASE_POLICIES, Params, Policy};
use anyhow::{Context, Result, anyhow, ensure};

use crate::client::Connector;
use crate::deployment::{Deployment, Mode, Node, Usages, assign, read_settings};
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

fn describe(params: &Params, db: usize) -> String {
    let limit = params.database_maxmemory.get(&db);
    let limit = limit.map_or("no limit".to_owned(), |it| {
        format!("a limit of {}", output::bytes(*it))
    });
    let policy = params.policy_of(db).keyword();
    match params.database_maxmemory_policy.get(&db) {
        Some(_) => format!("the policy {policy} and {limit}"),
        None => format!("the server's policy, which is now {policy}, and {limit}"),
    }
}

impl SetFlags {
    /// Returns the parameters to set, with values that leave the other databases alone.
    fn assignments(&self) -> Vec<(&'static str, String)> {
        let policy = self.maxmemory_policy.map(|choice| match choice {
            PolicyChoice::Own(policy) => policy.keyword().to_owned(),
            PolicyChoice::Default => "default".to_owned(),
        });
        let limit = self.maxmemory.map(|bytes| match bytes {
            0 => "default".to_owned(),
            bytes => bytes.to_string(),
        });
        let all = [(DATABASE_POLICIES, policy), (DATABASE_LIMITS, limit)].into_iter();
        let change = |(name, value): (_, Option<String>)| {
            Some((name, format!("change {} {}", self.database, value?)))
        };
        all.filter_map(change).collect()
    }

    fn applied_to(&self, params: &Params) -> Result<Params> {
        let mut after = params.clone();
        for (name, value) in self.assignments() {
            assign(&mut after, name, &value)?;
        }
        Ok(after)
    }

    fn are_in_effect(&self, connector: &Connector, node: &Node) -> Result<bool> {
        let now = read_settings(connector, node)?;
        let wanted = self.applied_to(&now)?;
        Ok(
            now.database_maxmemory_policy == wanted.database_maxmemory_policy
                && now.database_maxmemory == wanted.database_maxmemory,
        )
    }
}

/// Checks the change, prints it, and returns the parameters that it leads to.
fn plan(connector: &Connector, deployment: &Deployment, flags: &SetFlags) -> Result<Params> {
    ensure!(
        deployment.standby().is_none(),
        "a standby takes the settings from the active site; run the command there"
    );
    let primary = deployment.primaries().find(|it| it.info.is_ok());
    let before = read_settings(connector, primary.context("no primary is reachable")?)?;
    let count = match deployment.mode {
        Mode::Cluster => deployment.database_count(),
        _ => before.databases,
    };
    let db = flags.database;
    ensure!(
        db < count,
        "there is no database {db}; the highest number is {}",
        count - 1
    );
    let after = flags.applied_to(&before)?;
    output::line(format_args!(
        "Plan: give database {db} {}.",
        describe(&after, db)
    ));
    if let Some(&limit) = after.database_maxmemory.get(&db) {
        let usage = Usages::read(connector, deployment)?.get(db);
        let outcome = match after.policy_of(db) {
            Policy::NoEviction => "its writes will get OOM",
            _ => "it will evict keys",
        };
        if usage.bytes > limit {
            let size = output::bytes(usage.bytes);
            output::line(format_args!("  It has about {size}, so {outcome}."));
        }
    }
    Ok(after)
}

pub(super) fn set(flags: &SetFlags) -> Result<()> {
    let mut operation = Operation::start(&flags.common)?;
    operation.require_quorum()?;
    operation.refresh()?;
    let (deployment, connector) = (operation.deployment.clone(), operation.connector.clone());
    let after = plan(&connector, &deployment, flags)?;
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    let (assignments, mut request) = (flags.assignments(), vec!["CONFIG", "SET"]);
    request.extend(
        assignments
            .iter()
            .flat_map(|(name, value)| [*name, value.as_str()]),
    );
    if deployment.mode == Mode::Standalone {
        // Its replicas share no settings, and one of them may take over.
        for node in &deployment.nodes {
            match node.info {
                Ok(_) => operation.call(node, &request)?,
                Err(_) => output::notice(format_args!(
                    "warning: {node} is unreachable; repeat the command when it is back"
                )),
            }
        }
    } else {
        operation.commit(&request)?;
        operation.wait_for("the primaries to apply the setting", |now| {
            let mut primaries = now.primaries().filter(|it| it.info.is_ok());
            Ok(primaries.all(|it| flags.are_in_effect(&connector, it).unwrap_or(false)))
        })?;
    }
    let db = flags.database;
    output::line(format_args!("Database {db} has {}.", describe(&after, db)));
    Ok(())
}
