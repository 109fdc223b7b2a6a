//! `almandine standby follow`.

use std::time::{Duration, Instant};

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{ExternalPrimary, Site};
use anyhow::{Result, bail, ensure};

use super::{Progress, end_pairing, is_following, link_problems, start, wait_until_writable};
use crate::client::Endpoint;
use crate::deployment::{Deployment, Node, Role, State};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, Unit, count, list};

/// How long the nodes may fail to reach the source before the address or the credentials count as wrong.
const CONTACT_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Nodes of the source, separated by commas, as the standby's nodes reach them
    #[arg(long, value_name = "HOST:PORT", required = true)]
    from: Vec<Endpoint>,
    /// The addresses in --from are Sentinels that monitor a primary of this name
    #[arg(long, value_name = "NAME")]
    sentinel: Option<String>,
    /// Return once the standby has recorded its source
    #[arg(long)]
    no_wait: bool,
    /// Do not ask before replacing data that the source has lost
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

impl Flags {
    fn seeds(&self) -> Result<Vec<String>> {
        for Endpoint { options, .. } in &self.from {
            ensure!(
                !options.has_login_or_tls(),
                "--from takes only addresses, because the nodes connect to the source; set standby-user, \
                 standby-password or standby-password-file, and standby-tls on every node"
            );
            ensure!(
                options.db.is_none_or(|db| db == 0),
                "a standby copies all databases; remove the number from the URL"
            );
        }
        let addresses = self.from.iter().flat_map(|it| &it.addresses);
        let seeds = Vec::from_iter(addresses.map(ToString::to_string));
        ensure!(
            seeds.len() <= Site::SEEDS_MAX
                && seeds.iter().all(|it| ExternalPrimary::parse(it).is_some()),
            "--from takes up to {} addresses of the form HOST:PORT",
            Site::SEEDS_MAX
        );
        Ok(seeds)
    }
}

pub(super) fn run(flags: &Flags) -> Result<()> {
    let seeds = flags.seeds()?;
    let mut operation = start(&flags.common)?;
    let (deployment, source) = (&operation.deployment, list(&seeds));
    let mut refusing = String::new();
    if let Some(site) = deployment.site() {
        ensure!(
            site.is_standby(),
            "this is the active site of {}; name the standby with --node, or run `almandine standby switch`",
            site.peer()
        );
        output::line(format_args!(
            "Plan: stay a standby, and look for the source at {source}."
        ));
        refusing = list(site.with_link("refused"));
    } else {
        require_empty(deployment)?;
        output::line(format_args!(
            "Plan: become a read-only standby of {source}."
        ));
        announce_kinds(deployment);
    }
    if !refusing.is_empty() {
        output::line(format_args!(
            "  Quarantine and replace the data of {refusing}, which the source does not continue. To keep it, run `almandine standby promote` instead."
        ));
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    if !refusing.is_empty() && !flags.yes {
        output::confirm("Replace the data?")?;
    }
    let mut request = vec!["CLUSTER", "STANDBY", "FOLLOW"];
    request.extend(flags.sentinel.iter().flat_map(|name| ["SENTINEL", name]));
    request.extend(seeds.iter().map(String::as_str));
    operation.commit(&request)?;
    if flags.no_wait {
        output::line("This site is a standby; `almandine status` shows its progress.");
        return Ok(());
    }
    wait_for_contact(&mut operation)?;
    wait_for_copy(&mut operation)?;
    output::line(format_args!(
        "This site follows {source}, and has {} in {}.",
        count(operation.deployment.keys(), "key"),
        count(operation.deployment.primaries().count(), "shard")
    ));
    Ok(())
}

/// A standby takes the kinds of its source, which undoes an earlier `almandine database whole`.
fn announce_kinds(deployment: &Deployment) {
    for (db, _) in deployment.homes().iter() {
        output::line(format_args!(
            "  Make database {db} sharded, unless it is whole at the source. In a Redis or Valkey cluster, no database is."
        ));
    }
}

/// The node that receives the command can check only its own keys.
fn require_empty(deployment: &Deployment) -> Result<()> {
    ensure!(
        !deployment.follows_external_primary(),
        "the group replicates from another server; run REPLICAOF NO ONE on its primary first"
    );
    for node in deployment
        .nodes
        .iter()
        .filter(|it| matches!(it.role, Role::Primary | Role::Spare))
    {
        match (node.keys(), deployment.state(node)) {
            (Some(keys @ 1..), _) => bail!(
                "only an empty deployment can become a standby, but {node} has {}; --node names the standby, and --from the source",
                count(keys, "key")
            ),
            (None, state) | (_, state @ (State::Loading | State::Syncing))
                if node.role == Role::Primary =>
            {
                bail!("cannot check that {node} is empty: its state is {state}")
            }
            _ => {}
        }
    }
    Ok(())
}

/// Undoes a pairing whose source has never answered, so that a mistake does not leave the deployment read-only.
fn wait_for_contact(operation: &mut Operation) -> Result<()> {
    let (began, mut failure, mut has_other_mode) = (Instant::now(), None, false);
    let mut progress = Progress::new(output::spinner("Waiting for the source to answer"));
    operation.poll("the source to answer", |deployment| {
        let is_late = began.elapsed() > CONTACT_TIME;
        let Some(site) = deployment.standby() else {
            return Ok(is_late);
        };
        progress.report(link_problems(site));
        failure = site
            .peer_error()
            .map(|error| (site.epoch, error.to_owned()));
        has_other_mode = site.has_other_mode();
        Ok(match &failure {
            Some(_) => is_late || has_other_mode,
            None => site.epoch > 0,
        })
    })?;
    let advice = match has_other_mode {
        true => {
            "Start the nodes of this site with cluster-enabled if the source has it, and otherwise with replication-group"
        }
        false => {
            "Check --from, the network, and the standby-* parameters of the nodes. For Sentinels, add --sentinel"
        }
    };
    match failure {
        None => Ok(()),
        Some((0, error)) => {
            end_pairing(operation)?;
            bail!("cannot follow the source: {error}\n{advice}. This deployment is not a standby.")
        }
        Some((_, error)) => {
            bail!("cannot follow the source: {error}\n{advice}. The standby keeps trying.")
        }
    }
}

fn wait_for_copy(operation: &mut Operation) -> Result<()> {
    let mut progress = Progress::new(output::progress("Syncing", SLOTS as u64, Unit::Slots));
    let (mut last_accepted, mut refusal) = (Instant::now(), None);
    operation.poll("the standby to sync", |deployment| {
        let Some(site) = deployment.standby() else {
            bail!("another client has promoted or detached this site");
        };
        let received = site
            .shards()
            .filter_map(|it| it.number("total_net_repl_input_bytes"));
        progress
            .bar
            .set_message(format!("{} received", output::bytes(received.sum())));
        progress
            .bar
            .set_position((SLOTS - site.missing_slots()) as u64);
        progress.report(link_problems(site));
        // A node reports its last failure until the link is up.
        let idle = site
            .shards()
            .filter(|it| it.get("master_sync_in_progress") != Some("1"));
        refusal = idle
            .filter(|it| it.is_site_link_rejected())
            .find_map(Node::site_link_problem)
            .map(str::to_owned);
        if refusal.is_none() {
            last_accepted = Instant::now();
        }
        Ok(is_following(site) || last_accepted.elapsed() > CONTACT_TIME)
    })?;
    drop(progress);
    let (Some(refusal), Some(site)) = (refusal, operation.deployment.standby()) else {
        return Ok(());
    };
    let advice = "Allow PSYNC and REPLCONF at the source, or copy its keys with `almandine import`";
    if site.is_foreign() && site.missing_slots() == SLOTS && operation.deployment.keys() == 0 {
        end_pairing(operation)?;
        wait_until_writable(operation)?;
        bail!("cannot follow the source: {refusal}\n{advice}. This deployment is not a standby.");
    }
    bail!("cannot follow the source: {refusal}\nThe standby keeps trying.")
}
