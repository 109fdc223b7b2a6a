//! What happens to a deployment across regions, and what is promised for it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use almandine_storage::Rng;
use almandine_tests::golden::flatten;
use almandine_tests::resp::Client;

use super::super::schedule::{choose, send};
use super::super::trial::{Done, Mode};
use super::super::verdict::Verdict;
use super::stage::{Layout, Stage};
use super::stories::{Story, crash, expect_bounded_loss};
use super::wan::{Direction, Region};
use crate::os;

/// The longest pause that the network alone may cause, with a durable replica that must leave the in-sync set.
const HICCUP: Duration = Duration::from_secs(5);
/// After a cut, the links return within this time. The voters cannot tell that from a longer cut.
const RECONNECTION: Duration = Duration::from_millis(1500);
/// An election, a fence and a commit, at the longest round trip and with lost packets.
const TAKEOVER: Duration = Duration::from_secs(7);
/// The time for returning nodes to quarantine their writes, resync and get their votes.
const REJOINING: Duration = Duration::from_secs(30);

pub(super) const STORIES: &[Story] = &[
    story("calm", stay_calm),
    story("blip", cut_home_briefly),
    story("split", cut_one_pair),
    story("loss", lose_home_twice),
    story("late-loss", lose_home_after_a_split),
    story("stranded", cut_off_only_the_primary),
    story("evacuation", evacuate),
    story("force", force_during_a_cut),
    story("storm", cut_and_crash_at_random),
    Story {
        applies: |layout, _| layout == Layout::RegionGroup,
        ..story("neighbour", crash_beside_a_neighbour)
    },
    Story {
        applies: |layout, _| layout == Layout::RegionGroup,
        ..story("gradual-loss", lose_home_after_a_promotion)
    },
];

const fn story(name: &'static str, run: fn(&mut Stage, &mut Rng) -> Done) -> Story {
    Story {
        name,
        applies: |_, _| true,
        run,
    }
}

fn up_to(limit: Duration, rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.below(limit.as_millis() as usize + 1) as u64)
}

fn voters(stage: &Stage) -> Result<String, String> {
    let reply = flatten(stage.host(stage.primary()?).call("CLUSTER VOTERS")?);
    let voters = reply
        .split_once(" voters ")
        .and_then(|(_, rest)| rest.split_once("learners"));
    Ok(voters
        .ok_or_else(|| format!("no voters in {reply}"))?
        .0
        .to_owned())
}

/// Fails unless one node has served all the time since `since`, with no longer pause than `pause_max`.
fn expect_one_primary(stage: &Stage, since: Instant, pause_max: Duration) -> Done {
    let (nodes, pause) = stage.counter.service_since(since);
    if nodes.len() != 1 {
        return Err(format!("the role has moved: {nodes:?}"));
    }
    if pause > pause_max {
        return Err(format!("requests have paused for {pause:?}"));
    }
    stage.expect_no_loss()
}

/// Nothing fails, so latency, jitter and lost packets must cause no failover and no alarm.
fn stay_calm(stage: &mut Stage, _: &mut Rng) -> Done {
    let since = Instant::now();
    sleep(Duration::from_secs(30));
    expect_one_primary(stage, since, Duration::from_millis(2500))?;
    match stage.verdict()? {
        Verdict::Healthy => Ok(()),
        verdict => Err(format!("the verdict is {verdict:?} without a fault")),
    }
}

fn cut_home_briefly(stage: &mut Stage, rng: &mut Rng) -> Done {
    let since = Instant::now();
    for _ in 0..3 {
        stage.wan().cut_off_home(choose(rng, &Direction::ALL));
        sleep(up_to(stage.region_delay - RECONNECTION, rng));
        stage.wan().heal();
        stage.expect_service(stage.recovery())?;
        sleep(up_to(Duration::from_secs(3), rng));
    }
    expect_one_primary(stage, since, stage.region_delay + HICCUP)
}

/// Two regions lose each other, steadily or again and again, while both reach the third.
fn cut_one_pair(stage: &mut Stage, rng: &mut Rng) -> Done {
    let (since, before) = (Instant::now(), voters(stage)?);
    let pair = choose(
        rng,
        &[
            Region::PAIRS[0],
            Region::PAIRS[0],
            Region::PAIRS[1],
            Region::PAIRS[2],
        ],
    );
    let (direction, flaps) = (choose(rng, &Direction::ALL), rng.below(3) == 0);
    while since.elapsed() < Duration::from_secs(20) {
        stage.wan().cut(pair, direction);
        sleep(up_to(Duration::from_secs(4), rng));
        if flaps {
            stage.wan().heal();
            sleep(up_to(Duration::from_secs(2), rng));
        }
        if voters(stage)? != before {
            return Err("a node has lost its vote in a partial cut".to_owned());
        }
    }
    stage.wan().heal();
    // When the cut flaps, the wait for one replica can run into that for the next.
    let pause_max = if flaps { HICCUP * 3 / 2 } else { HICCUP };
    expect_one_primary(stage, since, pause_max)
}

/// A client and a subscriber of one node's endpoint.
struct Application {
    client: Client,
    subscriber: Client,
}

impl Application {
    fn connect(stage: &Stage, region: Region) -> Result<Application, String> {
        let host = stage.host(stage.wan().nodes_in(region)[0]);
        let (client, mut subscriber) = (host.endpoint_client()?, host.endpoint_client()?);
        subscriber
            .line("SUBSCRIBE news")
            .map_err(|error| error.to_string())?;
        Ok(Application { client, subscriber })
    }

    /// The request may fail, but its connection must not.
    fn request(&mut self) -> Done {
        let reply = self.client.line("INCR visits");
        reply
            .map(drop)
            .map_err(|error| format!("the endpoint has closed a connection: {error}"))
    }

    fn expect_connected(&mut self, stage: &Stage) -> Done {
        self.request()?;
        // Without whole databases, a cluster's subscribers are disconnected by every failover.
        if stage.layout == Layout::RegionGroup {
            let reply = self.subscriber.line("PING");
            reply.map_err(|error| format!("the endpoint has closed a subscriber: {error}"))?;
        }
        Ok(())
    }
}

/// The home region is cut off or loses power, returns, and fails again.
fn lose_home_twice(stage: &mut Stage, rng: &mut Rng) -> Done {
    for doublings in 0..2 {
        stage.await_protection()?;
        let (home, is_cut) = (stage.wan().nodes_in(Region::Home), rng.below(3) > 0);
        let mut applications = vec![Application::connect(stage, Region::Away)?];
        if is_cut {
            applications.push(Application::connect(stage, Region::Home)?);
        }
        // A subscriber is disconnected if the failover loses the part of the stream in which it subscribed.
        sleep(Duration::from_secs(2));
        if is_cut {
            stage.wan().cut_off_home(Direction::Both);
        } else {
            home.iter()
                .for_each(|&it| os::cut_power(stage.host(it).id, os::Survivors::TornAppends));
        }
        let lost_at = Instant::now();
        let served_at = stage.await_service_in(Region::Away, stage.region_delay + TAKEOVER)?;
        if served_at - lost_at < stage.region_delay {
            return Err(format!(
                "the other region has served after {:?}",
                served_at - lost_at
            ));
        }
        applications.iter_mut().try_for_each(Application::request)?;
        sleep(up_to(Duration::from_secs(15), rng));
        stage.wan().heal();
        home.iter()
            .filter(|_| !is_cut)
            .for_each(|&it| stage.start(it));
        let healed_at = Instant::now();
        sleep(HICCUP);
        expect_bounded_loss(stage)?;
        let wait = stage.return_delay * (1 << doublings);
        // Lost packets can take a durable replica out of the in-sync set for a moment, which starts the wait again.
        let waits = 1 + u32::from(stage.setting.mode == Mode::Durable);
        let returned_at = stage.await_service_in(Region::Home, waits * wait + REJOINING)?;
        if returned_at - healed_at < wait {
            return Err(format!(
                "the primary has returned after {:?}",
                returned_at - healed_at
            ));
        }
        stage.expect_no_loss()?;
        applications
            .iter_mut()
            .try_for_each(|it| it.expect_connected(stage))?;
    }
    Ok(())
}

/// The other region has fallen behind, so it may serve only within the bound on lost writes.
fn lose_home_after_a_split(stage: &mut Stage, rng: &mut Rng) -> Done {
    let split = stage.validity * choose(rng, &[10, 50, 80, 95, 110, 150]) / 100;
    stage.wan().cut(Region::PAIRS[0], Direction::Both);
    let before_switchover = up_to(split, rng);
    sleep(before_switchover);
    // A new primary starts its own record of the lag, which must not extend the bound.
    if stage.layout == Layout::RegionGroup && rng.below(2) == 0 {
        let mut replicas = stage.replicas()?;
        replicas.retain(|&it| stage.wan().region(it) == Region::Home);
        send(
            stage.host(choose(rng, &replicas)),
            "CLUSTER FAILOVER".to_owned(),
        );
    }
    sleep(split - before_switchover);
    stage.wan().cut_off_home(Direction::Both);
    let served = stage.await_service_in(Region::Away, stage.region_delay + TAKEOVER);
    if stage.setting.mode == Mode::Async && split <= stage.validity / 10 {
        served?;
    }
    stage.wan().heal();
    sleep(HICCUP);
    stage.expect_service(stage.recovery())?;
    expect_bounded_loss(stage)
}

/// The primary's host loses its route to the other regions. The nodes beside it still hear it, but are no quorum.
fn cut_off_only_the_primary(stage: &mut Stage, _: &mut Rng) -> Done {
    let primary = stage.host(stage.primary()?).id;
    for region in [Region::Away, Region::Third] {
        for node in stage.wan().nodes_in(region) {
            os::partition(primary, stage.host(node).id);
        }
    }
    sleep(Duration::from_secs(3));
    stage.expect_service(stage.region_delay + TAKEOVER)?;
    stage.wan().heal();
    sleep(HICCUP);
    expect_bounded_loss(stage)
}

fn crash_beside_a_neighbour(stage: &mut Stage, rng: &mut Rng) -> Done {
    let primary = stage.primary()?;
    crash(stage, primary, rng);
    // Only a silent primary must first be suspected, and replaced as the Raft leader.
    stage.await_service_in(Region::Home, TAKEOVER)?;
    expect_bounded_loss(stage)
}

/// The other region's replicas need many round trips to link to the new primary, and must stay promotable meanwhile.
fn lose_home_after_a_promotion(stage: &mut Stage, rng: &mut Rng) -> Done {
    if rng.below(2) == 0 {
        stage.host(stage.primary()?).kill();
    } else {
        let mut replicas = stage.replicas()?;
        replicas.retain(|&it| stage.wan().region(it) == Region::Home);
        stage.insist(choose(rng, &replicas), "CLUSTER FAILOVER")?;
    }
    sleep(up_to(Duration::from_secs(3), rng));
    stage.wan().cut_off_home(Direction::Both);
    stage.await_service_in(Region::Away, stage.region_delay + TAKEOVER)?;
    stage.wan().heal();
    sleep(HICCUP);
    expect_bounded_loss(stage)
}

/// An operator changes the home region while the witness is down, and again with the return turned off.
fn evacuate(stage: &mut Stage, rng: &mut Rng) -> Done {
    stage.host(stage.wan().nodes_in(Region::Third)[0]).kill();
    sleep(up_to(Duration::from_secs(8), rng));
    for region in [Region::Away, Region::Home] {
        let any = choose(rng, &stage.members());
        stage.insist(
            any,
            &format!("CONFIG SET cluster-home-region {}", region.name()),
        )?;
        stage.await_service_in(region, 2 * TAKEOVER)?;
        stage.expect_no_loss()?;
        stage.insist(
            any,
            "CLUSTER SETTINGS CONFIG SET cluster-region-return-delay 0",
        )?;
    }
    let away = stage
        .members()
        .into_iter()
        .find(|&it| stage.wan().region(it) == Region::Away);
    stage.insist(
        away.ok_or("the shard has no copy in the other region")?,
        "CLUSTER FAILOVER",
    )?;
    let since = stage.await_service_in(Region::Away, TAKEOVER)?;
    sleep(stage.return_delay + HICCUP);
    expect_one_primary(stage, since, HICCUP)
}

/// FORCE waits for neither a suspicion nor the delay, so only the grants keep the two primaries apart.
fn force_during_a_cut(stage: &mut Stage, rng: &mut Rng) -> Done {
    let mut replicas = stage.replicas()?;
    replicas.retain(|&it| stage.wan().region(it) == Region::Away);
    stage.wan().cut_off_home(Direction::Both);
    send(
        stage.host(choose(rng, &replicas)),
        "CLUSTER FAILOVER FORCE".to_owned(),
    );
    stage.await_service_in(Region::Away, stage.region_delay + TAKEOVER)?;
    sleep(Duration::from_secs(2));
    stage.wan().heal();
    sleep(HICCUP);
    expect_bounded_loss(stage)
}

/// Any cuts, for any time, and sometimes a crash in their midst.
fn cut_and_crash_at_random(stage: &mut Stage, rng: &mut Rng) -> Done {
    for _ in 0..3 {
        for pair in Region::PAIRS {
            if rng.below(2) == 0 {
                stage.wan().cut(pair, choose(rng, &Direction::ALL));
                sleep(up_to(Duration::from_secs(2), rng));
            }
        }
        // Without its files, a killed node may have had the only copy that durable mode permits.
        let victim = (stage.has_aof() && rng.below(3) == 0).then(|| choose(rng, &stage.all()));
        sleep(up_to(stage.region_delay, rng));
        victim.iter().for_each(|&it| stage.host(it).kill());
        sleep(up_to(2 * stage.region_delay, rng));
        stage.wan().heal();
        victim.iter().for_each(|&it| stage.start(it));
        sleep(HICCUP);
        stage.expect_service(stage.recovery())?;
        expect_bounded_loss(stage)?;
        stage.await_replicas()?;
    }
    Ok(())
}
