//! Random schedules. In each round an operator acts while clients write, a fault strikes, and the deployment must recover.
//! Meanwhile a clock may jump, a node may exceed `maxmemory`, and a second fault may strike during the recovery.
//!
//! Clients write to a random deployment, while an operator saves, rewrites, fails over and migrates. Each round has a
//! fault: a kill at any step, a power loss with torn writes, a shutdown, a freeze, a partition, or a disk that is full,
//! slow or fails its fsyncs. In a third of the rounds a second fault strikes during the recovery. A clock jumps by up
//! to an hour in either direction. No operator repairs anything.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::host::Host;
use super::keys::{REPLY_TIME, moving_slot, request};
use super::trial::{Done, Mode, Persistence, Setting, Trial};
use super::tripwire::{self, Fault, Trigger};
use super::{
    Options, Subject, churn, clocks, databases, endpoint, eviction, releases, report, reshapes,
};
use crate::os::forks::Side;
use crate::os::{self, Condition, Survivors};

/// Longer than `shutdown-timeout`.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Trouble {
    /// The host that takes a random one of the next steps is killed, or all lose power.
    Crash(Fault),
    PowerLoss(Survivors),
    Shutdown,
    Freeze,
    Isolation,
    /// Only the link to one other node fails.
    Partition,
    Disk(Condition),
}

pub(super) fn choose<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}

/// Sets up the deployment of `options.seed`, and runs each schedule on a copy of it.
pub(super) fn run_all(options: Options, seeds: Range<u64>) -> Done {
    let mut rng = Rng::new(options.seed);
    let outage = Fault::PowerLoss(Survivors::Nothing);
    let cases = Setting::all().flat_map(|setting| [(setting, Fault::Kill), (setting, outage)]);
    let (setting, fault) = choose(
        &mut rng,
        &Vec::from_iter(cases.filter(|(setting, fault)| setting.keeps_saved(*fault))),
    );
    let mut trial = Trial::new(setting, fault, options);
    let is_replicated = setting.mode != Mode::Standalone;
    let is_cluster = is_replicated && rng.below(2) == 0;
    let has_older_releases = is_replicated && rng.below(3) == 0;
    match is_cluster {
        true => databases::form_for_setting(&mut trial, &reshapes::TWO_SHARDS, 2)?,
        false => trial.form_shard()?,
    }
    trial.store_saved_keys()?;
    eviction::store_cache(&mut trial)?;
    trial.start_writer();
    if setting.mode == Mode::Durable && trial.keeps_acknowledged {
        endpoint::start(&mut trial, 2)?;
    }
    if has_older_releases {
        releases::mix(&mut trial, &mut rng)?;
    }
    for seed in seeds {
        if os::outside(|| report::branch(options.repeat_schedule(Subject::OneSite, seed)))
            == Side::Child
        {
            os::reseed(seed);
            let result = run(&mut trial, &mut Rng::new(!seed));
            report::finish(result.map_err(|error| {
                format!("with {setting} on {} nodes, {error}", trial.nodes.len())
            }));
        }
    }
    Ok(())
}

fn run(trial: &mut Trial, rng: &mut Rng) -> Done {
    let churn = churn::start(
        trial.nodes.iter().map(Host::address).collect(),
        Rng::new(rng.bits()),
    );
    for _ in 0..=rng.below(3) {
        run_round(trial, rng)?;
    }
    drop(churn);
    if trial.entry.is_some() {
        endpoint::finish(trial)?;
    }
    trial.stop_writer();
    trial.check()?;
    trial
        .check_verdict(trial.nodes[0].port, REPLY_TIME)
        .map(drop)
}

fn run_round(trial: &mut Trial, rng: &mut Rng) -> Done {
    let victim = choose_victim(trial, rng);
    for _ in 0..rng.below(4) {
        operate(trial, rng);
    }
    let mut is_limited = rng.below(6) == 0;
    if is_limited {
        os::note(trial.nodes[victim].id, eviction::LIMIT);
        allow_errors(trial);
        trial.nodes[victim].call(eviction::LIMIT)?;
    }
    thread::sleep(Duration::from_micros(rng.below(20_000) as u64));
    let trouble = choose_trouble(trial, rng);
    let is_disk_error = matches!(
        trouble,
        Trouble::Disk(Condition::Full(_) | Condition::Failing)
    );
    if is_disk_error {
        allow_errors(trial);
    }
    endure(trial, victim, trouble, rng);
    // A supervisor restarts a node that had a reason to exit.
    let may_exit = is_disk_error || matches!(trouble, Trouble::Shutdown);
    let restart_exited = |trial: &Trial| {
        let has_exited = trial.nodes[victim].exit_code().is_some();
        if may_exit && has_exited {
            trial.nodes[victim].start();
        }
        has_exited
    };
    let stopped = (trial.nodes.iter()).position(|it| !it.is_started() || it.exit_code().is_some());
    trial.restart();
    let has_second_fault = rng.below(3) == 0;
    if has_second_fault {
        restart_exited(trial);
        strike_during_recovery(trial, stopped, rng);
        trial.restart();
    }
    let mut recover = |trial: &mut Trial| {
        trial.wait("the deployment to recover", |trial| {
            is_limited = is_limited && trial.nodes[victim].call(eviction::NO_LIMIT).is_err();
            let is_settled = trial.shards().is_some();
            !restart_exited(trial) && is_settled && !is_limited
        })
    };
    if let Err(error) = recover(trial) {
        if !(has_second_fault && awaits_operator(trial, stopped)) {
            return Err(error);
        }
        let code = trial.exit_code_of(&["failover", "--yes"], trial.nodes[0].port)?;
        if code != 0 {
            return Err(format!("failover has exited with {code}"));
        }
        recover(trial)?;
    }
    endpoint::resume(trial)
}

/// Whether a durable shard without an AOF has lost every in-sync copy, while a replica outside that set still has its
/// data in memory. The manual promises no automatic recovery then: either copy may lack acknowledged writes.
/// `stopped` is the node whose process the first fault has ended.
fn awaits_operator(trial: &Trial, stopped: Option<usize>) -> bool {
    let is_waiting = |(number, node): (usize, &Host)| {
        let states = ["group_state", "shard_state"].map(|it| node.info("replication", it));
        let restarted_replicas = usize::from(stopped.is_some_and(|it| it != number));
        let in_sync = node.info("replication", "insync_replicas").parse::<usize>();
        states.contains(&"waiting".to_owned()) && in_sync.is_ok_and(|it| it <= restarted_replicas)
    };
    trial.setting.mode == Mode::Durable
        && trial.setting.persistence != Persistence::Aof
        && os::log().contains("the primary restarted without its latest writes")
        && trial.nodes.iter().enumerate().any(is_waiting)
}

/// A second draw favours the primaries.
fn choose_victim(trial: &Trial, rng: &mut Rng) -> usize {
    let first = rng.below(trial.nodes.len());
    if trial.is_primary(first) {
        first
    } else {
        rng.below(trial.nodes.len())
    }
}

fn allow_errors(trial: &mut Trial) {
    if let Some(entry) = &mut trial.entry {
        entry.allows_errors = true;
    }
}

/// Lets a trouble last for a while. Only [`Trial::restart`] ends its effects on processes and links.
fn endure(trial: &Trial, victim: usize, trouble: Trouble, rng: &mut Rng) {
    strike(trial, victim, trouble, rng);
    for _ in 0..2 {
        if rng.below(6) == 0 {
            clocks::jump(&trial.nodes[rng.below(trial.nodes.len())], rng);
        }
        thread::sleep(Duration::from_millis(choose(
            rng,
            &[10, 50, 100, 400, 1200],
        )));
        if rng.below(3) == 0 {
            operate(trial, rng);
        }
    }
    tripwire::lock().disarm();
    let id = trial.nodes[victim].id;
    os::note(id, "the trouble ends");
    os::set_disk(id, Condition::Healthy);
}

/// Strikes while nodes still load, resync or elect. `stopped` is a node whose process the first fault has ended.
fn strike_during_recovery(trial: &Trial, stopped: Option<usize>, rng: &mut Rng) {
    let limit_us = choose(rng, &[1000, 30_000, 300_000]);
    thread::sleep(Duration::from_micros(rng.below(limit_us) as u64));
    let any = rng.below(trial.nodes.len());
    let power_loss = Trouble::PowerLoss(Survivors::TornAppends);
    let mut choices = vec![(any, Trouble::Freeze), (any, Trouble::Isolation)];
    choices.extend(stopped.map(|node| (node, power_loss)));
    // Where a promise rests on the memory of another node, that node must keep running.
    let outage = Fault::PowerLoss(Survivors::Nothing);
    if trial.setting.keeps_saved(outage)
        && (trial.setting.keeps_acknowledged(outage) || !trial.keeps_acknowledged)
    {
        let crashes = [Fault::Kill, trial.fault].map(Trouble::Crash);
        choices.extend(crashes.into_iter().chain([power_loss]).map(|it| (any, it)));
    }
    let (victim, trouble) = choose(rng, &choices);
    os::note(trial.nodes[victim].id, "a second fault");
    endure(trial, victim, trouble, rng);
}

fn choose_trouble(trial: &Trial, rng: &mut Rng) -> Trouble {
    let survivors = choose(
        rng,
        &[Survivors::Nothing, Survivors::Names, Survivors::TornAppends],
    );
    let worst = match trial.fault {
        Fault::Kill | Fault::Sites(_) | Fault::Pair(_) => trial.fault,
        Fault::PowerLoss(_) => Fault::PowerLoss(survivors),
    };
    let free = rng.below(2000);
    choose(
        rng,
        &[
            Trouble::Crash(Fault::Kill),
            Trouble::Crash(worst),
            Trouble::Crash(worst),
            Trouble::PowerLoss(survivors),
            Trouble::Shutdown,
            Trouble::Freeze,
            Trouble::Isolation,
            Trouble::Partition,
            Trouble::Disk(Condition::Full(free)),
            Trouble::Disk(Condition::Failing),
            Trouble::Disk(Condition::Slow),
        ],
    )
}

fn strike(trial: &Trial, victim: usize, trouble: Trouble, rng: &mut Rng) {
    let host = &trial.nodes[victim];
    os::note(host.id, &format!("{trouble:?}"));
    match trouble {
        Trouble::Crash(fault) => tripwire::lock().arm(Trigger::Countdown {
            fault,
            steps: rng.below(40),
        }),
        Trouble::PowerLoss(survivors) => os::cut_power(host.id, survivors),
        Trouble::Shutdown => shut_down(host),
        Trouble::Freeze => os::freeze(host.id),
        Trouble::Isolation => os::isolate(host.id),
        Trouble::Partition => os::partition(host.id, trial.nodes[rng.below(trial.nodes.len())].id),
        Trouble::Disk(condition) => os::set_disk(host.id, condition),
    }
}

/// Success closes the connection without a reply. A primary that has handed over does that before it exits, and the exit
/// must not fall into the next round.
pub(super) fn shut_down(host: &Host) {
    let is_accepted = host
        .client()
        .is_ok_and(|mut it| it.line("SHUTDOWN").is_err());
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while is_accepted
        && host.is_started()
        && host.exit_code().is_none()
        && Instant::now() < deadline
    {
        thread::sleep(Duration::from_millis(5));
    }
}

/// Sends a random node a random command.
pub(super) fn operate(trial: &Trial, rng: &mut Rng) {
    let migration = format!("CLUSTER MIGRATION IMPORT 0 {}", moving_slot());
    let mut lines = vec![
        "CLIENT KILL TYPE replica",
        "CLUSTER FAILOVER",
        "CONFIG SET repl-backlog-size 16kb",
    ];
    if super::operations::has_files(trial.setting) {
        lines.extend(["BGSAVE", "BGREWRITEAOF", "BACKUP START", "BACKUP ABORT"]);
    }
    if trial.is_cluster {
        lines.extend([
            &migration,
            &migration,
            &migration,
            "CLUSTER MIGRATION CANCEL ALL",
        ]);
    } else {
        lines.push("FAILOVER");
    }
    let line = choose(rng, &lines).to_owned();
    send(&trial.nodes[rng.below(trial.nodes.len())], line);
}

/// Sends a command without waiting for the reply, which may be a refusal.
pub(super) fn send(host: &Host, line: String) {
    os::note(host.id, &line);
    let address = host.address();
    thread::spawn(move || request(address, 0, &Vec::from_iter(line.split(' '))));
}
