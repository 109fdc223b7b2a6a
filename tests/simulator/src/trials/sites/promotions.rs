//! Random sequences in which both sites are lost, return, are cut off from each other, and are promoted.

use std::thread;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::clients::Repeater;
use super::{DISTANCE, Sites, WRITING, missing_keys, quarantine};
use crate::os::{self, Survivors};
use crate::trials::host::Host;
use crate::trials::keys::Promise;
use crate::trials::operations::run_tool;
use crate::trials::schedule::choose;
use crate::trials::trial::Done;

/// The longest outlasts the time for which a restarted site holds its writes.
const PAUSES_MS: [u64; 4] = [50, 400, 1500, 4000];

pub(super) fn run(sites: &mut Sites, rng: &mut Rng) -> Done {
    sites.start_round();
    let (mut latest, mut is_cut) = ((sites.active, Instant::now()), false);
    for _ in 0..6 + rng.below(6) {
        let site = rng.below(2);
        let trial = &mut sites.sites[site];
        let first = trial.nodes[0].id;
        match (trial.nodes[0].is_started(), rng.below(5)) {
            (false, _) => trial.restart(),
            (true, 0) => is_cut = !is_cut,
            (true, 1) if trial.keeps_acknowledged => {
                (trial.nodes.iter()).for_each(|node| os::cut_power(node.id, Survivors::Nothing));
            }
            (true, 1 | 2) => trial.nodes.iter().for_each(Host::kill),
            (true, _) => {
                if promote(sites, site)? {
                    os::note(first, "the promotion has succeeded");
                    latest = (site, Instant::now());
                }
            }
        }
        sites.change_links(&sites.sites[sites.active].nodes, |a, b| match is_cut {
            true => os::partition(a, b),
            false => os::delay(a, b, DISTANCE),
        });
        thread::sleep(Duration::from_millis(choose(rng, &PAUSES_MS)));
    }
    sites.restart();
    check(sites, latest)?;
    sites.finish()
}

/// Returns whether the site has accepted the promotion.
fn promote(sites: &mut Sites, site: usize) -> Result<bool, String> {
    let mut is_promoted = false;
    sites.sites[site].wait("a reply to the promotion", |trial| {
        let reply = trial.nodes[0].call("CLUSTER STANDBY PROMOTE");
        is_promoted = reply.is_ok();
        let refusals = ["no complete copy", "already the active one"];
        reply
            .err()
            .is_none_or(|error| refusals.iter().any(|it| error.contains(it)))
    })?;
    Ok(is_promoted)
}

fn check(sites: &mut Sites, (winner, since): (usize, Instant)) -> Done {
    sites.converge()?;
    thread::sleep(WRITING);
    let round = std::mem::take(&mut sites.round);
    let writes = Vec::from_iter(round.writers.into_iter().flat_map(Repeater::stop));
    sites.active = sites.converge()?;
    sites.rounds += 1;
    if sites.active != winner {
        return Err(format!(
            "an earlier promotion has won: {}",
            sites.describe()
        ));
    }
    sites.await_equal_contents()?;
    for site in &mut sites.sites {
        let promises = writes.iter().map(|write| {
            let is_kept = write.site == winner && write.acknowledged > Some(since + WRITING);
            (
                write.key.clone(),
                Promise::Present.or_nothing(is_kept && site.keeps_acknowledged),
            )
        });
        site.promises.extend(Vec::from_iter(promises));
        site.check_keys()?;
    }
    let acknowledged = writes.into_iter().filter(|it| it.acknowledged.is_some());
    let keys = Vec::from_iter(acknowledged.map(|it| it.key));
    let missing = missing_keys(&mut sites.sites[winner], &keys)?;
    let [active, standby] = [winner, 1 - winner].map(|site| &sites.sites[site]);
    quarantine::check(standby, active, quarantine::not_saved(active, missing)?)?;
    let has_states = [active, standby]
        .into_iter()
        .all(quarantine::has_all_states);
    let active = &mut sites.sites[winner];
    let port = active.nodes[0].port;
    run_tool(active, &["quarantine", "apply", "--all", "--missing"], port)?;
    active.check_keys()?;
    match missing_keys(active, &keys)?.first() {
        Some(key) if has_states => {
            Err(format!("{} was not restored from its quarantine", key.name))
        }
        _ => sites.await_equal_contents(),
    }
}
