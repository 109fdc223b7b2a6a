//! The drill of the endpoint: plain clients must notice no switchover, kill, freeze or reshard.

use std::io::ErrorKind;
use std::path::Path;
use std::thread;
use std::time::Duration;

use almandine_platform::process::{Execution, set_execution};
use almandine_probe::{Application, Client, Deployment, Value};
use almandine_storage::Rng;

use super::cluster::{DrillCluster, Shape};
use super::flags::Options;
use super::nodes::NodeRole::{Data, Witness};
use super::nodes::Processes;
use super::report::Report;
use super::scenario::SETTLE_TIME;

const SHAPE: Shape = Shape {
    roles: &[Data, Data, Data, Data, Witness],
    shards: 2,
    // The long timeout keeps a busy host from failing the drill, which prints how long the clients waited.
    regions: &[],
    args: &["--endpoint-timeout", "15000"],
};
const ENTRY_NODE: usize = 4;
/// Their slots are 3300, 7365, 11298 and 15495, so each shard has two.
const TAGS: [&str; 4] = ["b", "c", "d", "a"];
/// The upper half of the first shard's slots.
const MOVING_SLOTS: [&str; 2] = ["4096", "8191"];
const OPERATIONS_MIN: usize = 100;
const OPERATIONS_MAX: usize = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Switchover,
    Kill,
    Freeze,
    Reshard,
}

impl Event {
    const ALL: [Event; 4] = [
        Event::Switchover,
        Event::Kill,
        Event::Freeze,
        Event::Reshard,
    ];

    fn name(self) -> &'static str {
        match self {
            Event::Switchover => "switchover",
            Event::Kill => "kill",
            Event::Freeze => "freeze",
            Event::Reshard => "reshard",
        }
    }
}

/// Runs every event once in each round.
///
/// # Errors
/// Describes the first error or wrong reply that a client got, or the step that timed out.
pub(super) fn run(
    options: &Options,
    dir: &Path,
    processes: &Processes,
    report: &Report,
) -> Result<(), String> {
    report.heading("endpoint: two durable shards; the clients connect to a witness, and never retry or reconnect");
    let cluster = DrillCluster::start(dir, processes, SHAPE)?;
    cluster.join()?;
    report.step(&cluster.roles());
    let entry = cluster.nodes.endpoint(ENTRY_NODE);
    let connect = || Client::connect(entry).map_err(|error| format!("{entry}: {error}"));
    let application = &Application::new(TAGS.map(str::to_owned));
    let mut operator = Operator {
        cluster,
        application,
        report,
        rng: Rng::new(options.seed),
        waits: Default::default(),
        importer: 1,
    };
    let clients: Vec<Client> = (0..options.writers)
        .map(|_| connect())
        .collect::<Result<_, _>>()?;
    thread::scope(|scope| {
        let clients = Vec::from_iter(clients.into_iter().zip(0..).map(|(mut client, number)| {
            scope.spawn(move || application.run(&mut client, number, Duration::ZERO))
        }));
        let result = (0..options.rounds).try_for_each(|round| operator.run_round(round));
        application.stop();
        for client in clients {
            let result = client.join().map_err(|_| "a client panicked")?;
            result.map_err(|failure| failure.to_string())?;
        }
        result
    })?;
    application
        .verify(&mut connect()?)
        .map_err(|failure| failure.to_string())?;
    operator.cluster.wait_for_equal_digests()?;
    operator.print_summary();
    Ok(())
}

struct Operator<'a> {
    cluster: DrillCluster,
    application: &'a Application,
    report: &'a Report,
    rng: Rng,
    /// For each kind of event, the longest wait of a client during each one.
    waits: [Vec<Duration>; Event::ALL.len()],
    /// The shard that gets the moving slots next.
    importer: usize,
}

impl Operator<'_> {
    fn run_round(&mut self, round: usize) -> Result<(), String> {
        for event in Event::ALL {
            thread::sleep(SETTLE_TIME);
            self.wait_for_operations()?;
            self.application.take_longest_wait();
            let Some(description) = self.cause(event, round % SHAPE.shards)? else {
                continue;
            };
            self.wait_for_operations()?;
            let wait = self.application.take_longest_wait();
            self.waits[event as usize].push(wait);
            self.report.step(&format!(
                "{description}; the slowest request took {:.3} s",
                wait.as_secs_f64()
            ));
            self.repair()?;
        }
        Ok(())
    }

    fn wait_for_operations(&mut self) -> Result<(), String> {
        let application = self.application;
        let count = OPERATIONS_MIN + self.rng.below(OPERATIONS_MAX - OPERATIONS_MIN);
        let wanted = application.operations() + count as u64;
        self.cluster.wait("the clients get replies", |_| {
            application.is_stopped() || application.operations() >= wanted
        })?;
        match application.is_stopped() {
            true => Err("a client has stopped".to_owned()),
            false => Ok(()),
        }
    }

    /// Waits until the event has taken effect, and describes it. Returns `None` if this system cannot cause it.
    fn cause(&mut self, event: Event, shard: usize) -> Result<Option<String>, String> {
        let primary = self.cluster.primary(shard)?;
        let replica = self.cluster.members(shard).find(|&node| node != primary);
        let replica = replica.expect("a shard has two nodes");
        let nodes = &mut self.cluster.nodes;
        let name = nodes.name(primary).to_owned();
        let action = match event {
            Event::Reshard => return self.reshard().map(Some),
            Event::Switchover => {
                nodes.call(replica, &["CLUSTER", "FAILOVER"])?;
                "switched over from"
            }
            Event::Kill => {
                nodes.kill(primary);
                "killed"
            }
            Event::Freeze => match nodes
                .pid(primary)
                .map(|it| set_execution(it, Execution::Suspended))
            {
                Some(Err(error)) if error.kind() == ErrorKind::Unsupported => {
                    self.report.step("this system cannot freeze a process");
                    return Ok(None);
                }
                Some(Err(error)) => return Err(format!("cannot freeze {name}: {error}")),
                Some(Ok(())) | None => "froze",
            },
        };
        self.cluster
            .wait("the replica is primary", |it| it.is_primary(replica))?;
        let successor = self.cluster.nodes.name(replica);
        Ok(Some(format!("{action} {name}, and {successor} is primary")))
    }

    fn reshard(&mut self) -> Result<String, String> {
        let target = self.cluster.primary(self.importer)?;
        let [first, last] = MOVING_SLOTS;
        let nodes = &self.cluster.nodes;
        nodes.call(target, &["CLUSTER", "MIGRATION", "IMPORT", first, last])?;
        self.cluster.wait("the slots have moved", |cluster| {
            let reply = cluster.query(target, &format!("EXISTS {{{}}}", TAGS[1]));
            matches!(reply, Some(Value::Integer(_)))
        })?;
        self.importer = 1 - self.importer;
        let name = nodes.name(target);
        Ok(format!("moved the slots {first} to {last} to {name}"))
    }

    /// Restarts or resumes the victim of the last event.
    fn repair(&mut self) -> Result<(), String> {
        for node in 0..self.cluster.nodes.count() {
            match self.cluster.nodes.pid(node) {
                None => self.cluster.nodes.start(node)?,
                Some(pid) => set_execution(pid, Execution::Running)
                    .map_err(|error| format!("cannot resume a node: {error}"))?,
            }
        }
        self.cluster.wait_until_healthy()
    }

    fn print_summary(&mut self) {
        let seconds = |time: &Duration| format!("{:.3} s", time.as_secs_f64());
        let rows = Event::ALL.into_iter().zip(&mut self.waits);
        let rows = rows.filter_map(|(event, waits)| {
            waits.sort();
            Some([
                event.name().to_owned(),
                waits.len().to_string(),
                seconds(waits.get(waits.len() / 2)?),
                seconds(waits.last()?),
            ])
        });
        let header = ["event", "times", "slowest request: median", "maximum"];
        self.report.print_table(header, 1, rows);
        self.report.heading(&format!(
            "PASSED: {} operations without an error, a lost write or a duplicate; the history is linearizable",
            self.application.operations()
        ));
    }
}
