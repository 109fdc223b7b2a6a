//! Sees the steps of all hosts, and crashes at them.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard};

use super::pair::{self, Loss, Pair};
use super::report;
use super::steps::{COMMIT, Labeller, is_routine};
use crate::os::forks::Side;
use crate::os::{self, FileAction, HostId, Step, Survivors};

/// The start of the role of a host that only repeats the steps of another.
const BYSTANDER: &str = "other ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9` of the process that is about to take the step.
    Kill,
    /// All hosts stop, and lose what they had not fsynced.
    PowerLoss(Survivors),
    Sites(Outage),
    /// One node of a pair is lost, whichever takes the step.
    Pair(Loss),
}

/// A fault of a trial with two sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// `kill -9` of all nodes of the site that is about to take the step.
    Kill,
    /// That site loses power.
    PowerLoss,
    /// This site loses power, whichever takes the step.
    Loss(usize),
    /// Nothing passes between the sites.
    Partition,
}

#[derive(Clone)]
pub(super) enum Trigger {
    /// Crashes a copy of the world at one in `every` of the points whose description contains `filter`.
    EveryStep {
        fault: Fault,
        filter: String,
        every: u64,
        first: u64,
    },
    /// Crashes this world after so many more steps.
    Countdown { fault: Fault, steps: usize },
}

#[derive(Default)]
pub(super) struct Tripwire {
    trigger: Option<Trigger>,
    labellers: BTreeMap<HostId, Labeller>,
    counts: BTreeMap<String, usize>,
    /// Whether the steps with which a starting node opens its metadata store count.
    pub(super) counts_store_opening: bool,
    /// How many points have matched the filter.
    points: u64,
    /// The nodes of each site, if the trial has two.
    pub(super) sites: [Vec<HostId>; 2],
    pub(super) pair: Pair,
    /// The hosts that the crash has stopped or disconnected.
    pub(super) crashed: Vec<HostId>,
}

pub(super) fn lock() -> MutexGuard<'static, Tripwire> {
    static TRIPWIRE: LazyLock<Mutex<Tripwire>> = LazyLock::new(Mutex::default);
    TRIPWIRE
        .try_lock()
        .expect("no thread blocks while it holds the tripwire")
}

pub(super) fn observe(host: HostId, step: Step<'_>) {
    lock().pass(host, step);
}

impl Tripwire {
    pub(super) fn add_host(&mut self, host: HostId, role: &'static str) {
        self.labellers.insert(host, Labeller::new(role));
    }

    pub(super) fn arm(&mut self, trigger: Trigger) {
        self.trigger = Some(trigger);
    }

    pub(super) fn disarm(&mut self) {
        self.trigger = None;
    }

    fn site_of(&self, host: HostId) -> Option<usize> {
        self.sites.iter().position(|site| site.contains(&host))
    }

    fn pass(&mut self, host: HostId, step: Step<'_>) {
        let site = self.site_of(host);
        let leaves_site = matches!(step, Step::Send(Some(to), _) if self.site_of(to) != site);
        let (Some(trigger), Some(labeller)) = (&mut self.trigger, self.labellers.get_mut(&host))
        else {
            return;
        };
        let follows_rename = labeller.has_renamed();
        let label = match step {
            Step::Send(_, bytes) if leaves_site => labeller.site_label(bytes),
            _ => labeller.label(step),
        };
        let Some(label) = label else {
            return;
        };
        let fault = match trigger {
            &mut Trigger::Countdown { fault, steps: 0 } => return self.crash(host, fault),
            Trigger::Countdown { steps, .. } => return *steps -= 1,
            Trigger::EveryStep { fault, .. } => *fault,
        };
        // The trials of one site cover the replication handshake within it.
        let is_handshake =
            site.is_some() && !leaves_site && label.contains("REPLCONF") && !is_routine(&label);
        let is_bystander = label.starts_with(BYSTANDER);
        let label = match site {
            Some(site) => format!("site {site}, {label}"),
            None => label,
        };
        let count = self.counts.entry(label.clone()).or_default();
        *count += 1;
        let is_commit = label.ends_with(COMMIT);
        let is_opening = label.contains("nodes.db") && !is_commit;
        // Every member commits each Raft entry, and the control plane's simulator crashes each of them there.
        let is_repeat = is_bystander
            || is_handshake
            || (is_commit && !label.contains("primary"))
            || (is_routine(&label) && *count != 1);
        let is_repeat = match fault {
            Fault::Pair(_) => !pair::is_step(&label),
            _ => is_repeat,
        };
        if is_repeat || (is_opening && !self.counts_store_opening) {
            return;
        }
        let moment = format!("before '{label}' #{count}");
        let is_sync = matches!(step, Step::File(FileAction::Fsync, _));
        match fault {
            // An fsync changes nothing that survives a kill, so the next step stands for it. Of a commit, it is the only step.
            Fault::Kill | Fault::Sites(Outage::Kill) if is_sync && !is_commit => {}
            // What a power loss leaves changes only with an fsync. Just before one, the most has been acknowledged.
            Fault::PowerLoss(_) if !is_sync => {}
            Fault::Sites(Outage::PowerLoss) if !is_sync && !leaves_site => {}
            // A partition has an effect only on what leaves a site, and a commit changes that.
            Fault::Sites(Outage::Partition) if !is_commit && !leaves_site => {}
            _ => self.branch(host, &moment, follows_rename),
        }
    }

    pub(super) fn pass_last_step(&mut self, host: HostId) {
        self.branch(host, "after the last step", true);
        self.disarm();
    }

    fn branch(&mut self, host: HostId, moment: &str, follows_rename: bool) {
        let Some(Trigger::EveryStep {
            fault,
            filter,
            every,
            first,
        }) = self.trigger.clone()
        else {
            return;
        };
        let variants: &[_] = match fault {
            Fault::Kill => &[("kill", fault)],
            Fault::Sites(Outage::Kill) => &[("site killed", fault)],
            Fault::Sites(Outage::PowerLoss) => &[("site without power", fault)],
            Fault::Sites(Outage::Loss(_)) => &[("site lost", fault)],
            Fault::Sites(Outage::Partition) => &[("partition", fault)],
            Fault::Pair(_) => &pair::LOSSES,
            _ if follows_rename => &[
                ("power loss", fault),
                (
                    "power loss that keeps renames",
                    Fault::PowerLoss(Survivors::Names),
                ),
            ],
            _ => &[("power loss", fault)],
        };
        for (name, fault) in variants {
            let point = format!("{name} {moment}");
            if !point.contains(&filter) {
                continue;
            }
            self.points += 1;
            if self.points % every == first
                && report::branch(format!("{} --points \"{point}\"", report::name())) == Side::Child
            {
                return self.crash(host, *fault);
            }
        }
    }

    pub(super) fn crash(&mut self, host: HostId, fault: Fault) {
        self.disarm();
        match fault {
            Fault::Kill => {
                self.crashed.push(host);
                os::kill(host);
            }
            Fault::PowerLoss(survivors) => {
                self.crashed.extend(os::hosts());
                os::hosts().for_each(|host| os::cut_power(host, survivors));
            }
            Fault::Sites(outage) => self.strike_site(host, outage),
            Fault::Pair(loss) => self.crashed.push(self.pair.strike(loss)),
        }
    }

    fn strike_site(&mut self, host: HostId, outage: Outage) {
        let site = match outage {
            Outage::Loss(site) => site,
            _ => self.site_of(host).expect("only nodes are running"),
        };
        os::note(host, &format!("{outage:?} of site {site}"));
        for &node in &self.sites[site] {
            self.crashed.push(node);
            match outage {
                Outage::Kill => os::kill(node),
                Outage::PowerLoss | Outage::Loss(_) => os::cut_power(node, Survivors::Nothing),
                Outage::Partition => self.sites[1 - site]
                    .iter()
                    .for_each(|&other| os::partition(node, other)),
            }
        }
    }
}
