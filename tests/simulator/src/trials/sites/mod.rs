//! Two sites, one of which is the standby of the other.
//!
//! A trial consists of rounds, in each of which the roles change at most once. [`Sites::start_round`] starts the writers, and
//! [`Sites::check_round`] waits for the sites to converge and checks what the clients have seen.
//!
//! The operations `site-*` and `schedules --sites` run two groups, or two clusters of two shards, with an AOF and a
//! round trip of 80 ms. Writers try the data ports of both sites. A poll of the other site is a step only if its report
//! has changed.
//!
//! | operation | fault at each step |
//! |---|---|
//! | `site-follow`, `site-switch`, `site-return` | The node or its whole site is killed, that site loses power, or the sites are partitioned. The outage lasts 0.1, 2.5 or 7 s. |
//! | `site-follow-alone` | The standby is killed or loses power during its first sync, while its in-sync set is empty. |
//! | `site-switch-slow-*` | A site fails while the replication stream lags behind the polls, or one shard behind the other. |
//! | `site-loss*` | The active site loses power during a slot migration or a switch. The standby is promoted without FORCE, and the old site returns. Variants delay or partition the link of the migration's source or target, or keep the returning site from the new one for 2.6 s. |
//!
//! Each trial checks that:
//!
//! - No shard of the old site accepts a write after the new site's first, unless the promotion was during a partition.
//! - A switch keeps every acknowledged write. In async mode, this is promised only if no node fails.
//! - A promoted standby has every key that it has ever served. In durable mode, each acknowledged write that it lacks
//!   is in a quarantine file of the old site.
//! - The sites converge to one active site and one standby, with equal slots and digests, and a further switch
//!   succeeds.
//!
//! `schedules --promotions` loses, restarts, partitions and promotes both sites in any order. The site of the latest
//! promotion must end up active, and every acknowledged write must be in its data or in quarantine, from where
//! `almandine quarantine apply` must restore it.

mod clients;
pub(super) mod operations;
mod promotions;
mod quarantine;
mod refusals;
pub(super) mod schedule;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{mem, thread};

use almandine_tests::resp::info_field;

use self::clients::{Repeater, Write};
use super::host::Host;
use super::keys::{self, Key, Promise};
use super::trial::{Done, Mode, OTHER_DB, Persistence, SHARDED_DB, Setting, Trial};
use super::tripwire::{self, Fault};
use super::{Options, databases, reshapes};
use crate::os::{self, Survivors};

/// Half of the round trip between the sites.
const DISTANCE: Duration = Duration::from_millis(40);
/// Long enough for each writer to try all nodes of its site.
const WRITING: Duration = Duration::from_millis(200);
/// An outage ends before any timeout, after a failover, or after a switch has stopped draining.
const OUTAGES_MS: [u64; 3] = [100, 2500, 7000];
/// The start of a replication stream between the sites, which is a Zstandard frame.
const STREAM: &[u8] = b"\x28\xb5\x2f\xfd";
const MODES: [Mode; 2] = [Mode::Durable, Mode::Async];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// Three nodes at each site.
    Group,
    /// Two shards of two nodes at each site.
    Cluster,
}

struct Sites {
    sites: [Trial; 2],
    /// The active site at the start of the round.
    active: usize,
    rounds: usize,
    round: Round,
}

#[derive(Default)]
struct Round {
    writers: Vec<Repeater<Vec<Write>>>,
    readers: Vec<Repeater<BTreeSet<Key>>>,
    /// The keys that were readable at the standby before its promotion.
    seen: BTreeSet<String>,
    is_promoted: bool,
    /// Whether the old site may have run without learning of the promotion.
    is_split: bool,
    /// Whether a fault has struck that may lose acknowledged writes in async mode.
    has_failed: bool,
}

impl Sites {
    /// Starts two unpaired deployments. The first has the saved keys.
    fn start(shape: Shape, mode: Mode, options: Options) -> Result<Sites, String> {
        let setting = Setting {
            persistence: Persistence::Aof,
            mode,
        };
        let mut sites =
            [(); 2].map(|()| Trial::new(setting, Fault::PowerLoss(Survivors::Nothing), options));
        match shape {
            Shape::Group => sites.iter_mut().try_for_each(Trial::form_shard)?,
            Shape::Cluster => {
                databases::form(&mut sites[0], &reshapes::TWO_SHARDS, 2)?;
                // A standby takes the number and the kinds of its databases from the active site.
                reshapes::form(&mut sites[1], &reshapes::TWO_SHARDS, 2, &[])?;
                sites[1].other_dbs = databases::DATABASES;
            }
        }
        os::congest(STREAM, Duration::ZERO);
        sites[0].store_saved_keys()?;
        sites[1].promises = sites[0].promises.clone();
        tripwire::lock().sites = sites
            .each_ref()
            .map(|site| site.nodes.iter().map(|it| it.id).collect());
        let sites = Sites {
            sites,
            active: 0,
            rounds: 0,
            round: Round::default(),
        };
        sites.change_links(&sites.sites[0].nodes, |a, b| os::delay(a, b, DISTANCE));
        Ok(sites)
    }

    /// Changes the links between these nodes of the active site and all nodes of the standby.
    fn change_links(&self, nodes: &[Host], change: impl Fn(os::HostId, os::HostId)) {
        for node in nodes {
            self.sites[1 - self.active]
                .nodes
                .iter()
                .for_each(|other| change(node.id, other.id));
        }
    }

    fn follow(&mut self) -> Done {
        self.request_follow()?;
        self.converge().map(drop)
    }

    /// Pairs the sites, and fsyncs both. A source that lost writes from before the pairing would be [refused](refusals).
    fn follow_durably(&mut self) -> Done {
        self.follow()?;
        (self.sites.iter_mut()).try_for_each(|site| site.save(Persistence::Aof))
    }

    /// Like [`Sites::follow`] after a fault in the first sync. It resolves an [expected refusal](refusals) as the manual says.
    fn resume_follow(&mut self) -> Done {
        self.request_follow()?;
        self.wait("the sites to converge", |sites| {
            active_site(sites).is_some() || sites[1].nodes.iter().any(refusals::is_refusing)
        })?;
        let line = self.follow_command();
        let [source, standby] = &self.sites;
        for node in standby.nodes.iter().filter(|it| refusals::is_refusing(it)) {
            refusals::check_reason(node, source)?;
            os::note(node.id, &line);
            node.call(&line)?;
        }
        self.converge().map(drop)
    }

    fn follow_command(&self) -> String {
        let source = self.sites[0].nodes[0].address();
        format!("CLUSTER STANDBY FOLLOW {source}")
    }

    fn request_follow(&mut self) -> Done {
        let line = self.follow_command();
        // A second FOLLOW would be an operator's consent to a resync.
        self.sites[1].wait("FOLLOW to be accepted", |site| {
            site.nodes
                .iter()
                .any(|it| it.info("replication", "site_role") == "standby")
                || site.nodes[0].call(&line).is_ok()
        })
    }

    fn start_round(&mut self) {
        (0..2).for_each(|site| self.start_writers(site));
        thread::sleep(WRITING);
    }

    fn start_writers(&mut self, site: usize) {
        let trial = &self.sites[site];
        let kind = format!("site{site}:round{}:live", self.rounds);
        let dbs: &[usize] = match trial.is_cluster {
            true => &[0, SHARDED_DB, 0, OTHER_DB],
            false => &[OTHER_DB],
        };
        for (number, &db) in dbs.iter().enumerate() {
            let nodes = trial.nodes.iter().map(Host::address).collect();
            let writer = clients::start_writer(site, nodes, Key::new(&kind, number, db));
            self.round.writers.push(writer);
        }
    }

    /// Reads from the standby's primaries until its promotion.
    fn start_readers(&mut self) -> Done {
        let standby = &mut self.sites[1 - self.active];
        for shard in standby.settled_shards()? {
            let primary = standby.nodes[shard.nodes[0]].address();
            let start = |db| clients::start_reader(primary, db);
            (self.round.readers).extend(standby.dbs().into_iter().map(start));
        }
        Ok(())
    }

    /// Requests a switch at `site`, which must succeed.
    fn switch(&mut self, site: usize) -> Done {
        // A standby that has just got its replica back is unfit until the next rehearsal and heartbeat.
        let repaired_by = Instant::now() + Duration::from_secs(4);
        while let Err(error) = self.sites[site].nodes[0].call("CLUSTER STANDBY SWITCH") {
            if !error.contains("not fit to take over") || Instant::now() > repaired_by {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(250));
        }
        match self.converge()? == self.active {
            true => Err(format!("the switch has failed: {}", self.describe())),
            false => Ok(()),
        }
    }

    /// Promotes the standby without FORCE. It must then have every key that it has ever served.
    fn promote(&mut self) -> Done {
        tripwire::lock().crashed.clear();
        self.round.is_promoted = true;
        self.round.is_split = self.sites[self.active].nodes.iter().any(Host::is_started);
        let standby = &mut self.sites[1 - self.active];
        // The last step of a switch may come first.
        if let Err(error) = standby.nodes[0].call("CLUSTER STANDBY PROMOTE")
            && standby.nodes[0].info("replication", "site_role") != "active"
        {
            return Err(error);
        }
        standby.wait("the promotion", |site| {
            site.shards()
                .is_some_and(|shards| shards.iter().all(|it| site.is_primary(it.nodes[0])))
        })?;
        let seen: BTreeSet<_> = self
            .round
            .readers
            .drain(..)
            .flat_map(Repeater::stop)
            .collect();
        let promised = standby
            .promises
            .iter()
            .filter(|it| it.1 == Promise::Present);
        let keys = Vec::from_iter(promised.map(|it| it.0.clone()).chain(seen));
        if let Some(key) = missing_keys(standby, &keys)?.first() {
            return Err(format!(
                "the promotion has lost {}, which the standby had",
                key.name
            ));
        }
        self.round.seen = keys.into_iter().map(|key| key.name).collect();
        thread::sleep(WRITING);
        Ok(())
    }

    /// Restarts the stopped nodes, and repairs all links.
    fn restart(&mut self) {
        os::congest(STREAM, Duration::ZERO);
        for site in &mut self.sites {
            self.round.has_failed |= !site.nodes.iter().all(Host::is_started);
            site.restart();
        }
        self.change_links(&self.sites[self.active].nodes, |a, b| {
            os::delay(a, b, DISTANCE)
        });
    }

    fn wait(&mut self, what: &str, mut condition: impl FnMut([&Trial; 2]) -> bool) -> Done {
        let [first, second] = &mut self.sites;
        let done = first.wait(what, |first| condition([first, second]));
        done.map_err(|error| format!("{error}: {}", self.describe()))
    }

    /// Waits for one active site and one synced standby, and returns the former.
    fn converge(&mut self) -> Result<usize, String> {
        let mut active = 0;
        self.wait("the sites to converge", |sites| {
            active_site(sites).map(|site| active = site).is_some()
        })?;
        Ok(active)
    }

    fn describe(&self) -> String {
        let fields = [
            "role:",
            "master_link_status",
            "shard_state",
            "group_state",
            "insync",
            "site_role:",
            "site_epoch",
            "site_link",
            "site_switch",
            "site_synced",
            "site_peer_error",
        ];
        let describe = |node: &Host| {
            let info = node.text("INFO replication");
            let lines = info
                .lines()
                .filter(|line| fields.iter().any(|it| line.starts_with(it)));
            format!("\n  {} {}", node.port, Vec::from_iter(lines).join(" "))
        };
        self.sites
            .iter()
            .flat_map(|site| &site.nodes)
            .map(describe)
            .collect()
    }

    fn check_round(&mut self) -> Done {
        self.converge()?;
        thread::sleep(WRITING);
        let mut round = mem::take(&mut self.round);
        let writes = Vec::from_iter(round.writers.drain(..).flat_map(Repeater::stop));
        let active = self.converge()?;
        if round.is_promoted && active == self.active {
            return Err("the promotion was undone".to_owned());
        } else if !round.is_split {
            clients::check_one_writable_site(&writes, active)?;
        }
        self.active = active;
        self.rounds += 1;
        self.await_equal_contents()?;
        let keeps_writes = self.sites[0].keeps_acknowledged || !round.has_failed;
        let mut abandoned = Vec::new();
        for write in writes {
            let is_kept = keeps_writes && write.acknowledged.is_some();
            let is_abandoned = round.is_promoted && write.site != active;
            let promise = Promise::Present
                .or_nothing((is_kept && !is_abandoned) || round.seen.contains(&write.key.name));
            for site in &mut self.sites {
                site.promises.push((write.key.clone(), promise));
            }
            abandoned.extend((is_kept && is_abandoned).then_some(write.key));
        }
        for site in &mut self.sites {
            site.check_keys()?;
            site.save(Persistence::Aof)?;
        }
        let missing = missing_keys(&mut self.sites[active], &abandoned)?;
        quarantine::check(&self.sites[1 - active], &self.sites[active], missing)
    }

    fn await_equal_contents(&mut self) -> Done {
        os::synchronize_clocks();
        self.wait("both sites to have the same slots and digests", |sites| {
            let [first, second] = sites.map(contents);
            first.is_some() && first == second
        })
    }

    /// Ends a trial with a switch that no fault disturbs, and then as [`Trial::check`] does.
    fn finish(&mut self) -> Done {
        self.start_round();
        let done = self.switch(self.active).and_then(|()| self.check_round());
        done.map_err(|error| format!("in a further switch, {error}"))?;
        let written = self.sites[self.active].write_to_every_shard()?;
        self.await_equal_contents()?;
        for site in &mut self.sites {
            site.expect_everywhere(written.clone())?;
        }
        let done = self.check_last_kill();
        done.map_err(|error| format!("after the last kill, {error}"))
    }

    fn check_last_kill(&mut self) -> Done {
        for site in [1 - self.active, self.active] {
            self.sites[site].kill_once_more()?;
        }
        if self.converge()? != self.active {
            return Err("the sites have changed roles".to_owned());
        }
        self.sites.iter_mut().try_for_each(Trial::check_keys)
    }
}

/// Returns the active site, if all nodes agree on it, no switch is running, and the standby is in sync.
fn active_site(sites: [&Trial; 2]) -> Option<usize> {
    let mut agreed = None;
    for (index, site) in sites.iter().enumerate() {
        for node in &site.nodes {
            let info = node.text("INFO replication");
            let field = |name| info_field(&info, name);
            let active = match field("site_role")? {
                "active" => index,
                _ => (field("site_synced_slots")? == "16384").then_some(1 - index)?,
            };
            let view = (active, field("site_epoch")?.to_owned());
            let is_steady = ["idle", "aborted"].contains(&field("site_switch")?)
                && field("site_unpaired_shards")? == "0"
                && field("site_link").is_none_or(|link| link == "up");
            (is_steady && *agreed.get_or_insert_with(|| view.clone()) == view).then_some(())?;
        }
    }
    sites
        .iter()
        .all(|site| site.shards().is_some())
        .then_some(agreed?.0)
}

/// Returns the slots and the digest of each shard.
fn contents(site: &Trial) -> Option<BTreeSet<String>> {
    let shards = site.shards()?.into_iter().map(|shard| {
        let digest = site.nodes[shard.nodes[0]].call("DEBUG DIGEST").ok()?;
        Some(format!("{:?} {digest:?}", shard.slots))
    });
    shards.collect()
}

fn missing_keys(site: &mut Trial, keys: &[Key]) -> Result<Vec<Key>, String> {
    let mut missing = Vec::new();
    for shard in site.settled_shards()? {
        let own = keys.iter().filter(|key| shard.owns(key)).cloned().collect();
        missing.extend(missing_on(&site.nodes[shard.nodes[0]], own)?);
    }
    Ok(missing)
}

fn missing_on(node: &Host, keys: Vec<Key>) -> Result<Vec<Key>, String> {
    let found = keys::find(&mut node.client()?, &keys)?;
    let both = keys.into_iter().zip(found);
    Ok(both
        .filter_map(|(key, is_found)| (!is_found).then_some(key))
        .collect())
}
