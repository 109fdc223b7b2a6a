//! What happens to a deployment, and what the contract promises for it.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::super::schedule::{choose, send};
use super::super::trial::{Done, Mode, Persistence, Setting};
use super::super::verdict::Verdict;
use super::stage::{Layout, Stage};
use crate::os::{self, Condition, Survivors};

/// Longer than `shutdown-timeout`, so that a stopping primary cannot wait for its replicas.
const LONG_LAG: Duration = Duration::from_secs(4);
/// Longer than `cluster-node-timeout`.
const PAUSE: Duration = Duration::from_secs(4);

pub(super) struct Story {
    pub(super) name: &'static str,
    pub(super) applies: fn(Layout, Setting) -> bool,
    pub(super) run: fn(&mut Stage, &mut Rng) -> Done,
}

pub(super) const STORIES: &[Story] = &[
    Story {
        name: "planned",
        applies: |_, setting| has_files(setting),
        run: restart_in_any_order,
    },
    Story {
        name: "rolling",
        applies: |_, _| true,
        run: restart_one_by_one,
    },
    Story {
        name: "primary-last",
        applies: |_, setting| has_files(setting),
        run: start_the_primary_last,
    },
    Story {
        name: "ahead",
        applies: |_, setting| has_files(setting),
        run: restart_ahead_of_the_replicas,
    },
    Story {
        name: "alone",
        applies: |layout, setting| layout != Layout::Pair && has_files(setting),
        run: restart_without_a_replica,
    },
    Story {
        name: "gone",
        applies: |layout, setting| layout != Layout::Pair && setting.mode == Mode::Async,
        run: stop_for_good,
    },
    Story {
        name: "crash",
        applies: |layout, _| layout != Layout::Pair,
        run: crash_the_primary,
    },
    Story {
        name: "stale",
        applies: |layout, _| layout != Layout::Pair,
        run: crash_far_ahead_of_the_replicas,
    },
    Story {
        name: "unconfirmed",
        // The counter of a regional layout has other clients, whose increments could hide the loss of this one.
        applies: |layout, setting| {
            setting.mode == Mode::Durable && layout != Layout::Pair && !layout.has_regions()
        },
        run: read_a_write_that_is_then_lost,
    },
    Story {
        name: "outage",
        // After a restart, durable mode needs two AOFs to compare.
        applies: |layout, setting| match setting.mode {
            Mode::Durable => {
                matches!(layout, Layout::Three | Layout::RegionGroup)
                    && setting.persistence == Persistence::Aof
            }
            _ => layout != Layout::Pair,
        },
        run: lose_power_and_one_host,
    },
    Story {
        name: "verdict",
        applies: |_, _| true,
        run: judge_lasting_faults,
    },
];

fn has_files(setting: Setting) -> bool {
    setting.persistence != Persistence::None
}

pub(super) fn shuffled(mut nodes: Vec<usize>, rng: &mut Rng) -> Vec<usize> {
    for last in (1..nodes.len()).rev() {
        nodes.swap(last, rng.below(last + 1));
    }
    nodes
}

fn pause_briefly(rng: &mut Rng) {
    sleep(Duration::from_millis(choose(rng, &[0, 5, 50, 400, 2500])));
}

/// Stops some nodes and starts them again within the wait. A link may be slow, and a load may outlast the wait.
fn restart_in_any_order(stage: &mut Stage, rng: &mut Rng) -> Done {
    for _ in 0..3 {
        let lag = choose(rng, &[Duration::ZERO, Duration::from_millis(300), LONG_LAG]);
        stage.delay_stream(lag);
        pause_briefly(rng);
        if rng.below(3) == 0 {
            let replica = choose(rng, &stage.replicas()?);
            send(stage.host(replica), "CLUSTER FAILOVER".to_owned());
        }
        let mut nodes = shuffled(stage.all(), rng);
        nodes.truncate(1 + rng.below(nodes.len() + 1));
        for &node in &nodes {
            stage.stop(node)?;
            pause_briefly(rng);
        }
        let load = match rng.below(6) {
            0 => stage.wait + stage.recovery(),
            _ => Duration::ZERO,
        };
        let slow = stage.host(choose(rng, &nodes));
        os::note(slow.id, &format!("the next load takes {load:?}"));
        os::set_disk(slow.id, Condition::SlowToLoad(load));
        for node in shuffled(nodes, rng) {
            pause_briefly(rng);
            stage.start(node);
        }
        stage.delay_stream(Duration::ZERO);
        stage.expect_service(load + lag + stage.recovery())?;
        stage.expect_no_loss()?;
        sleep(load);
        stage.await_replicas()?;
    }
    Ok(())
}

/// A rolling restart needs no files.
fn restart_one_by_one(stage: &mut Stage, rng: &mut Rng) -> Done {
    for node in shuffled(stage.all(), rng) {
        stage.stop(node)?;
        pause_briefly(rng);
        stage.start(node);
        sleep(Duration::from_secs(1));
        stage.await_replicas()?;
        stage.expect_no_loss()?;
    }
    Ok(())
}

/// The replicas stop first, and are back first. They are not yet stale, but they cannot know that.
fn start_the_primary_last(stage: &mut Stage, _: &mut Rng) -> Done {
    let (primary, replicas) = (stage.primary()?, stage.replicas()?);
    let mut others = stage.all();
    others.retain(|it| *it != primary && !replicas.contains(it));
    replicas.iter().try_for_each(|&it| stage.stop(it))?;
    sleep(Duration::from_secs(2));
    stage.stop(primary)?;
    others.iter().try_for_each(|&it| stage.stop(it))?;
    replicas
        .iter()
        .chain(&others)
        .for_each(|&it| stage.start(it));
    sleep(PAUSE);
    stage.start(primary);
    stage.expect_service(stage.recovery())?;
    stage.expect_no_loss()
}

/// Stops the primary while its replicas lag too much for a switchover, and returns it.
fn stop_ahead_of_the_replicas(stage: &mut Stage) -> Result<usize, String> {
    let primary = stage.primary()?;
    // The replicas never get what is still in flight, because the host is switched off.
    stage.delay_stream(3 * LONG_LAG);
    sleep(Duration::from_secs(1));
    stage.stop(primary)?;
    os::cut_power(stage.host(primary).id, Survivors::Nothing);
    stage.delay_stream(Duration::ZERO);
    Ok(primary)
}

fn restart_ahead_of_the_replicas(stage: &mut Stage, _: &mut Rng) -> Done {
    let primary = stop_ahead_of_the_replicas(stage)?;
    sleep(PAUSE);
    stage.start(primary);
    stage.expect_service(stage.recovery())?;
    stage.expect_no_loss()
}

/// The wait for a primary that has stopped cleanly has an end.
fn stop_for_good(stage: &mut Stage, _: &mut Rng) -> Done {
    stop_ahead_of_the_replicas(stage)?;
    stage.expect_service(stage.wait + stage.recovery())?;
    expect_bounded_loss(stage)
}

/// A replica is away for longer than every timeout, and the primary restarts.
fn restart_without_a_replica(stage: &mut Stage, rng: &mut Rng) -> Done {
    let primary = stage.primary()?;
    stage.stop(choose(rng, &stage.replicas()?))?;
    sleep(choose(rng, &[PAUSE, stage.wait + PAUSE]));
    stage.expect_service(stage.recovery())?;
    stage.stop(primary)?;
    pause_briefly(rng);
    stage.start(primary);
    stage.expect_service(stage.recovery())?;
    stage.expect_no_loss()
}

pub(super) fn crash(stage: &Stage, node: usize, rng: &mut Rng) {
    match rng.below(2) {
        0 => stage.host(node).kill(),
        _ => os::cut_power(stage.host(node).id, Survivors::TornAppends),
    }
}

pub(super) fn expect_bounded_loss(stage: &Stage) -> Done {
    if stage.setting.mode == Mode::Durable {
        return stage.expect_no_loss();
    }
    let lost = stage.take_loss()?;
    let span = lost.first().zip(lost.last());
    match span.map(|(first, last)| last.acknowledged_at - first.acknowledged_at) {
        Some(span) if span > stage.validity => Err(format!(
            "the promotion has lost the writes of {span:?}, and the limit is {:?}",
            stage.validity
        )),
        _ => Ok(()),
    }
}

/// The primary crashes and stays away, while its replicas lag by any amount.
fn crash_the_primary(stage: &mut Stage, rng: &mut Rng) -> Done {
    let lag = stage.validity * choose(rng, &[0, 20, 50, 80, 90, 105]) / 100;
    crash_with_lag(stage, lag, rng)
}

fn crash_far_ahead_of_the_replicas(stage: &mut Stage, rng: &mut Rng) -> Done {
    let lag = stage.validity * choose(rng, &[130, 200]) / 100;
    crash_with_lag(stage, lag, rng)
}

fn crash_with_lag(stage: &mut Stage, lag: Duration, rng: &mut Rng) -> Done {
    let primary = stage.primary()?;
    if !lag.is_zero() {
        stage.delay_stream(lag + 2 * stage.recovery());
    }
    sleep(lag);
    crash(stage, primary, rng);
    stage.delay_stream(Duration::ZERO);
    // The Raft log must remember the stale replicas when all of its voters have restarted.
    let restarts_all = lag > stage.validity && has_files(stage.setting) && rng.below(2) == 0;
    if restarts_all {
        let mut others = stage.all();
        others.retain(|&it| it != primary);
        others.iter().try_for_each(|&it| stage.stop(it))?;
        others.iter().for_each(|&it| stage.start(it));
    }
    let is_permitted = match stage.setting.mode {
        Mode::Durable => lag.is_zero(),
        _ => lag <= stage.validity / 2,
    };
    if is_permitted {
        stage.expect_service(stage.recovery())?;
    } else if !stage.serves_within(stage.wait + stage.recovery()) {
        return return_to_a_shard_that_waits(stage, primary, restarts_all);
    }
    expect_bounded_loss(stage)
}

/// The primary runs an increment that reaches no replica, gets a read of it while its lease lasts, and loses power. If it
/// has replied to that read, its successor contradicts it.
fn read_a_write_that_is_then_lost(stage: &mut Stage, _: &mut Rng) -> Done {
    let read_or_write = |stage: &Stage, command: &str| {
        let primary = stage.host(stage.primary()?).address();
        let has_succeeded = stage.counter.request(primary, command);
        (has_succeeded.then_some(())).ok_or_else(|| format!("{command} of the counter has failed"))
    };
    read_or_write(stage, "INCR")?;
    let primary = stage.host(stage.primary()?);
    os::note(primary.id, "isolated");
    os::isolate(primary.id);
    for command in ["INCR", "GET"] {
        let (counter, address) = (stage.counter.clone(), primary.address());
        thread::spawn(move || counter.request(address, command));
        sleep(Duration::from_millis(50));
    }
    os::cut_power(primary.id, Survivors::TornAppends);
    stage.expect_service(stage.recovery())?;
    read_or_write(stage, "GET")?;
    stage.expect_no_loss()
}

/// No replica was recent enough. The best copy serves once the primary is back, even if its files are old.
fn return_to_a_shard_that_waits(stage: &mut Stage, primary: usize, has_restarted: bool) -> Done {
    stage.start(primary);
    let has_aof = stage.setting.persistence == Persistence::Aof;
    // Without an AOF, durable mode keeps a write only while some member keeps running.
    // A primary without any files cannot have it any more, so the shard must not wait for an operator.
    let has_snapshots = has_files(stage.setting) && !has_aof;
    if stage.setting.mode == Mode::Durable && has_snapshots && !has_restarted {
        // Acknowledged writes are gone, and only an operator may accept that.
        if stage.serves_within(stage.recovery()) {
            return stage.expect_no_loss();
        }
        send(stage.host(primary), "CLUSTER FAILOVER TAKEOVER".to_owned());
    }
    stage.expect_service(stage.recovery())?;
    match has_aof {
        true => expect_bounded_loss(stage),
        false => stage.take_loss().map(drop),
    }
}

/// All hosts lose power, and one member of the shard stays away.
fn lose_power_and_one_host(stage: &mut Stage, rng: &mut Rng) -> Done {
    let saved_at = Instant::now();
    stage.await_replicas()?;
    stage.save()?;
    pause_briefly(rng);
    let away = choose(rng, &stage.members());
    for node in stage.all() {
        os::cut_power(stage.host(node).id, Survivors::TornAppends);
    }
    for node in shuffled(stage.all(), rng) {
        if node != away {
            pause_briefly(rng);
            stage.start(node);
        }
    }
    stage.expect_service(match stage.setting.persistence {
        Persistence::None => stage.recovery(),
        _ => stage.wait + stage.recovery(),
    })?;
    if stage.setting.mode == Mode::Durable {
        return stage.expect_no_loss();
    }
    let lost = stage.take_loss()?;
    match has_files(stage.setting) && lost.iter().any(|it| it.acknowledged_at < saved_at) {
        true => Err("a write that every node had saved is lost".to_owned()),
        false => Ok(()),
    }
}

/// Leaves one or two faults in place. The verdict must notice them, and agree with real writes.
fn judge_lasting_faults(stage: &mut Stage, rng: &mut Rng) -> Done {
    const HOUR_MS: i64 = 3_600_000;
    let (primary, replica) = (stage.primary()?, choose(rng, &stage.replicas()?));
    let mut repairs = Vec::new();
    let mut wait = PAUSE;
    for _ in 0..=rng.below(2) {
        let any = rng.below(stage.all().len());
        let is_last = stage
            .all()
            .iter()
            .filter(|&&it| stage.is_running(it))
            .count()
            == 1;
        let (setting, repair) = match rng.below(6) {
            0 => ("min-replicas-to-write 4", "min-replicas-to-write 0"),
            1 => ("maxmemory 1", "maxmemory 0"),
            2 => {
                os::jump_clock(stage.host(replica).id, HOUR_MS);
                continue;
            }
            3 => {
                stage.delay_stream(stage.wait);
                wait = Duration::from_secs(14);
                continue;
            }
            _ if is_last => continue,
            _ => {
                os::note(stage.host(any).id, "killed");
                stage.host(any).kill();
                continue;
            }
        };
        if stage.is_running(primary) {
            stage.host(primary).call(&format!("CONFIG SET {setting}"))?;
            repairs.push(format!("CONFIG SET {repair}"));
        }
    }
    sleep(wait);
    if stage.verdict()? == Verdict::Healthy {
        return Err("the verdict is healthy in spite of a fault".to_owned());
    }
    os::synchronize_clocks();
    for line in repairs.iter().filter(|_| stage.is_running(primary)) {
        stage.host(primary).call(line)?;
    }
    stage.delay_stream(Duration::ZERO);
    let stopped = stage.all().into_iter().filter(|&it| !stage.is_running(it));
    stopped.for_each(|node| stage.start(node));
    // The streams that are already delayed, and a shard that has lost data, both need this long.
    stage.expect_service(stage.wait + stage.recovery())?;
    stage.take_loss().map(drop)
}
