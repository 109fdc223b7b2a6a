//! Schedules in which the endpoint must show its clients only what one server could. They use every kind of connection
//! state while primaries are replaced, slots move and the entry node stops.
//!
//! ```text
//!   mirror.rs      random requests, whose replies must equal those of a standalone node
//!   observers.rs   subscribers, caches and watches, which must miss nothing while their connection lasts
//!   impatient.rs   clients that time out and retry, or close their sending half
//!   shared.rs      what the clients share
//! ```
//!
//! The deployments are durable and suffer one fault at a time, so no error reply is excused.
//!
//! `schedules --endpoint` runs them on a durable group, on sharded databases, or on a whole one with three shards.
//! Every request must end, and the clients' memory must be released.

mod impatient;
mod mirror;
mod observers;
mod shared;

use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_resources::buffers::Account;
use almandine_storage::Rng;
use almandine_tests::resp::Value;

use self::observers::Channel;
use self::shared::{Keyspace, Phase, QUIET_TAG, Shared, sleep_ms};
use super::host::Host;
use super::keys::{HOME, TAGS, moving_slot, request};
use super::schedule::{choose, send, shut_down};
use super::trial::{Done, Mode, Persistence, Setting, Trial};
use super::tripwire::Fault;
use super::{Options, Subject, databases, endpoint, report, reshapes};
use crate::os;
use crate::os::forks::Side;

/// Too large for a receipt.
const JOB_BYTES: usize = 1100 << 10;
/// What idle links and the test's own connections may hold.
const IDLE_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Switchover,
    /// A switchover while a large reply crosses a slow link.
    SlowSwitchover,
    Kill,
    Freeze,
    /// The primary cannot confirm writes, and then refuses them.
    FrozenReplicas,
    /// Between the entry node and a primary.
    Partition,
    /// Between the primaries of a cluster.
    ShardPartition,
    SlotMove,
    EntryStop,
}

type Client = fn(&Shared, usize, &mut Rng) -> Done;

struct Run {
    trial: Trial,
    entry: Host,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Done>>,
}

/// Sets up the deployment of `options.seed`, and runs each schedule on a copy of it.
pub(super) fn run_all(options: Options, seeds: Range<u64>) -> Done {
    let persistence = choose(
        &mut Rng::new(options.seed),
        &[Persistence::None, Persistence::Aof],
    );
    let mode = Mode::Durable;
    let mut trial = Trial::new(Setting { persistence, mode }, Fault::Kill, options);
    let keyspace = match options.seed % 5 {
        0 | 3 => Keyspace::Sharded,
        1 | 4 => Keyspace::Group,
        _ => Keyspace::Whole,
    };
    let [a, b, c, d] = reshapes::TWO_SHARDS;
    match keyspace {
        Keyspace::Sharded => {
            reshapes::form(&mut trial, &[a, b, c, d], 2, &["--cluster-databases", "2"])?;
            trial.insist(0, "SELECT 1")?;
        }
        Keyspace::Group => trial.form_shard()?,
        Keyspace::Whole => databases::form(&mut trial, &[a, b, c, d, c, d], 3)?,
    }
    let entry = endpoint::start_witness(&mut trial, &["--endpoint-drain-time", "1"])?;
    let oracle = Host::for_node("standalone node");
    for mut client in [oracle.start_and_connect()?, entry.endpoint_client()?] {
        let lines = [
            "ACL SETUSER app on >secret ~* &* +@all",
            "CONFIG SET notify-keyspace-events Kh",
        ];
        for line in lines {
            shared::expect(
                line,
                &client.line(line).map_err(|it| it.to_string())?,
                &Value::ok(),
            )?;
        }
    }
    for seed in seeds {
        if os::outside(|| report::branch(options.repeat_schedule(Subject::Endpoint, seed)))
            == Side::Child
        {
            os::reseed(seed);
            let shared = Shared::new(entry.endpoint(), oracle.address(), keyspace);
            let run = Run {
                trial,
                entry,
                shared: Arc::new(shared),
                clients: Vec::new(),
            };
            report::finish(run.run(&mut Rng::new(!seed)));
        }
    }
    Ok(())
}

impl Run {
    fn run(mut self, rng: &mut Rng) -> Done {
        let idle_bytes = Account::Clients.total();
        self.start_clients(rng);
        let mut has_ended_process = false;
        for _ in 0..=rng.below(3) {
            self.await_clients()?;
            sleep_ms(rng.below(300));
            let trouble = self.choose_trouble(rng);
            has_ended_process |= matches!(trouble, Trouble::Kill | Trouble::EntryStop);
            self.run_round(trouble, rng)?;
        }
        self.await_clients()?;
        self.shared.stop();
        self.join_clients()?;
        let entry = &self.entry;
        self.trial.wait("the clients to be released", |trial| {
            let forwards = |node: &Host| node.info("clients", "forwarded_clients") != "0";
            entry.info("clients", "endpoint_clients") == "0" && !trial.nodes.iter().any(forwards)
        })?;
        // All hosts share the account, and a process that ends frees nothing.
        let kept = Account::Clients.total().saturating_sub(idle_bytes);
        if kept > IDLE_BYTES_MAX && !has_ended_process {
            return Err(format!("{kept} bytes of client memory outlast the clients"));
        }
        self.trial.check()
    }

    fn start_clients(&mut self, rng: &mut Rng) {
        let clients: [Client; 11] = [
            mirror::run,
            mirror::run,
            |shared, number, _| observers::subscribe(shared, number, Channel::Plain),
            |shared, number, _| observers::subscribe(shared, number, Channel::Script),
            |shared, number, _| observers::subscribe(shared, number, Channel::Shard),
            |shared, number, _| observers::subscribe(shared, number, Channel::Events),
            observers::publish,
            observers::cache,
            observers::watch,
            impatient::retry,
            impatient::half_close,
        ];
        for client in clients {
            let (shared, mut rng) = (self.shared.clone(), Rng::new(rng.bits()));
            let number = shared.add_client();
            self.clients.push(thread::spawn(move || {
                client(&shared, number, &mut rng).inspect_err(|_| shared.stop())
            }));
        }
    }

    /// Waits until every client has completed another step, which shows that none of its requests hangs.
    fn await_clients(&mut self) -> Done {
        let (shared, before) = (self.shared.clone(), self.shared.steps());
        let is_stuck = |(now, before): &(u64, &u64)| *now < **before + 2;
        let stuck = || {
            shared
                .steps()
                .into_iter()
                .zip(&before)
                .position(|it| is_stuck(&it))
        };
        let waited = (self.trial).wait("a client", |_| shared.is_stopped() || stuck().is_none());
        if shared.is_stopped() {
            self.join_clients()?;
        }
        waited.map_err(|error| format!("{error}: number {:?}", stuck()))
    }

    fn join_clients(&mut self) -> Done {
        let mut clients = self.clients.drain(..);
        clients.try_for_each(|client| client.join().expect("a panic ends the trial"))
    }

    fn choose_trouble(&self, rng: &mut Rng) -> Trouble {
        let mut troubles = vec![
            Trouble::Switchover,
            Trouble::SlowSwitchover,
            Trouble::Kill,
            Trouble::Freeze,
            Trouble::FrozenReplicas,
            Trouble::Partition,
            Trouble::EntryStop,
        ];
        if self.trial.is_cluster {
            troubles.push(Trouble::ShardPartition);
            troubles.extend([Trouble::SlotMove; 3]);
        }
        choose(rng, &troubles)
    }

    fn run_round(&mut self, trouble: Trouble, rng: &mut Rng) -> Done {
        let shards = self.trial.settled_shards()?;
        let is_whole = self.shared.keyspace == Keyspace::Whole;
        let needs_data = is_whole && (trouble == Trouble::SlowSwitchover || rng.below(2) == 0);
        let owner = shards.iter().find(|it| needs_data && it.has_slot(HOME));
        let shard = owner.unwrap_or(&shards[rng.below(shards.len())]);
        let (primary, replicas) = (shard.nodes[0], &shard.nodes[1..]);
        let id = self.trial.nodes[primary].id;
        os::note(id, &format!("{trouble:?}"));
        self.shared.enter(match trouble {
            Trouble::Switchover | Trouble::Kill => Phase::Outage,
            Trouble::EntryStop => Phase::EntryStop,
            _ => Phase::Delays,
        });
        let outage_ms = choose(rng, &[200, 1500, 6000]);
        match trouble {
            Trouble::Switchover => self.switch_over(replicas[0])?,
            Trouble::SlowSwitchover => {
                let has_tag = |tag: &&String| is_whole || shard.has_slot(shared::slot(tag));
                let tag = TAGS.iter().find(has_tag).ok_or("a shard without a tag")?;
                self.pop_during_switchover(tag, primary, replicas[0])?;
            }
            Trouble::Kill => self.trial.nodes[primary].kill(),
            Trouble::Freeze => os::freeze(id),
            Trouble::FrozenReplicas => replicas
                .iter()
                .for_each(|&it| os::freeze(self.trial.nodes[it].id)),
            Trouble::Partition => os::partition(self.entry.id, id),
            Trouble::ShardPartition => {
                let [first, second] = [0, 1].map(|it| self.trial.nodes[shards[it].nodes[0]].id);
                os::partition(first, second);
            }
            Trouble::SlotMove => {
                let quiet = if is_whole {
                    HOME
                } else {
                    shared::slot(QUIET_TAG)
                };
                let slot = choose(rng, &[moving_slot(), quiet]);
                (0..=rng.below(4)).try_for_each(|_| self.move_slots(slot, rng))?;
            }
            Trouble::EntryStop => {
                shut_down(&self.entry);
                self.entry
                    .exit_code()
                    .ok_or("the entry node has not stopped")?;
                self.entry.start();
            }
        }
        if !matches!(
            trouble,
            Trouble::Switchover | Trouble::SlowSwitchover | Trouble::SlotMove | Trouble::EntryStop
        ) {
            sleep_ms(outage_ms);
        }
        os::note(id, "the trouble ends");
        self.trial.restart();
        self.trial.settle()?;
        self.await_clients()?;
        self.shared.enter(Phase::Healthy);
        Ok(())
    }

    fn switch_over(&mut self, replica: usize) -> Done {
        if !self.trial.is_cluster {
            return self.trial.switch_over(replica);
        }
        self.trial.wait("the switchover", |trial| {
            send(&trial.nodes[replica], "CLUSTER FAILOVER".to_owned());
            sleep_ms(100);
            trial.is_primary(replica)
        })
    }

    /// No node fails, so the job must arrive.
    fn pop_during_switchover(&mut self, tag: &str, primary: usize, replica: usize) -> Done {
        let (key, job) = (format!("{tag}jobs"), vec![b'x'; JOB_BYTES]);
        let (id, mut worker) = (self.trial.nodes[primary].id, self.shared.connect());
        let (db, address) = (self.shared.db(0), self.trial.nodes[primary].address());
        let failed = |error| format!("the worker has failed: {error}");
        let pushed = worker
            .call(&[b"RPUSH", key.as_bytes(), &job])
            .map_err(failed)?;
        shared::expect("RPUSH", &pushed, &Value::Integer(1))?;
        os::delay(self.entry.id, id, Duration::from_millis(100));
        worker.send(&["LPOP", &key]).map_err(failed)?;
        self.trial.wait("the job to be taken", |_| {
            request(address, db, &["LLEN", &key]) == Some(Value::Integer(0))
        })?;
        self.switch_over(replica)?;
        let popped = worker.receive().map_err(failed)?;
        os::delay(self.entry.id, id, Duration::ZERO);
        match popped.bytes() == Some(&job) {
            true => Ok(()),
            false => Err(format!(
                "a switchover has lost a job: {:.99}",
                popped.text().unwrap_or_default()
            )),
        }
    }

    /// Moves the slot `last` to another shard, sometimes with all slots before it.
    fn move_slots(&mut self, last: usize, rng: &mut Rng) -> Done {
        let shards = self.trial.settled_shards()?;
        let (owners, others): (Vec<_>, Vec<_>) = shards.iter().partition(|it| it.has_slot(last));
        let target = choose(rng, &others);
        let has_all = last == moving_slot() && (0..last).all(|slot| owners[0].has_slot(slot));
        let first = if has_all && rng.below(2) == 0 {
            0
        } else {
            last
        };
        let node = target.nodes[0];
        self.trial
            .insist(node, &format!("CLUSTER MIGRATION IMPORT {first} {last}"))?;
        self.trial.wait("the slots to move", |trial| {
            let mut shards = trial.shards().into_iter().flatten();
            shards.any(|it| it.nodes.contains(&node) && it.has_slot(last))
        })?;
        sleep_ms(rng.below(600));
        Ok(())
    }
}
