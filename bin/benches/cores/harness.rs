//! Plays the connection threads' part, on the shard's own thread. Its work therefore counts as serial.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::{Actor, Addr, Context, Handler};
use almandine_acl::Login;
use almandine_catalog::params::Params;
use almandine_engine::clients::session::Session;
use almandine_engine::clients::{Client, Identity};
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_node::actors::exit_guard::{Child, ChildExited, ExitGuard};
use almandine_node::actors::shard::messages::{
    BatchBuffers, BatchReply, BatchesDone, ExecuteBatches, PostedBatch, Recovered, RemoteBatch,
    Serve,
};
use almandine_node::actors::shard::{ShardActor, Shared};
use almandine_resources::memory;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::workload::{Load, batch};

/// The connections that one worker reads from in an iteration of its event loop.
const BATCHES_PER_MESSAGE: usize = 32;
const SCRIPT_INTERVAL: Duration = Duration::from_millis(50);
/// Long enough for the shard's tick to adopt a new thread count.
const WARM_UP: Duration = Duration::from_millis(30);

/// The counts and times, in seconds, of one measurement.
#[derive(Debug, Clone)]
pub(crate) struct Measurement {
    threads: f64,
    requests: f64,
    in_rounds: f64,
    /// Actor messages in both directions, and tasks offered to other threads.
    messages: f64,
    elapsed: f64,
    /// The time outside the parallel steps.
    serial: f64,
    /// The work of all threads in the parallel steps.
    parallel: f64,
}

impl Measurement {
    pub(crate) fn rate(&self) -> f64 {
        self.requests / self.elapsed
    }

    pub(crate) fn parallel_share(&self) -> f64 {
        self.in_rounds / self.requests
    }

    pub(crate) fn messages_per_request(&self) -> f64 {
        self.messages / self.requests
    }

    pub(crate) fn serial_share(&self) -> f64 {
        self.serial / (self.serial + self.parallel)
    }

    /// Amdahl's law: the rate if every thread had a core and an equal share, and never waited.
    pub(crate) fn rate_bound(&self) -> f64 {
        self.requests / (self.serial + self.parallel / self.threads)
    }
}

pub(crate) struct Harness {
    pub(crate) node: Arc<Node>,
    shared: Arc<Shared>,
    shard: Addr<ShardActor>,
    inbox: Addr<Inbox>,
    groups: UnboundedReceiver<Vec<PostedBatch>>,
    singles: UnboundedReceiver<RemoteBatch>,
    last_client: u64,
}

impl Harness {
    pub(crate) fn start(shards: usize) -> Self {
        let mut params = Params {
            command_threads: shards,
            ..Params::default()
        };
        params
            .set("enable-debug-command", &[b"yes"])
            .expect("a valid parameter");
        let (node, shared) = (
            Arc::new(Node::new(params, table::index(), 1)),
            Arc::<Shared>::default(),
        );
        let ((to_groups, groups), (to_singles, singles)) =
            (unbounded_channel(), unbounded_channel());
        let inbox = Inbox {
            groups: to_groups,
            singles: to_singles,
        }
        .start();
        let guard = ExitGuard::new(Child::Shard, inbox.clone().recipient());
        let shard = ShardActor::new(
            node.clone(),
            shared.clone(),
            1,
            inbox.clone().recipient(),
            guard,
        )
        .start();
        shared
            .reservations
            .evictor
            .get_or_init(|| shard.clone().recipient());
        shard.do_send(Serve {
            restored: None,
            is_complete: true,
        });
        Harness {
            node,
            shared,
            shard,
            inbox,
            groups,
            singles,
            last_client: 0,
        }
    }

    fn new_client(&mut self, buffers: BatchBuffers) -> PostedBatch {
        self.last_client += 1;
        let identity = Identity {
            id: self.last_client,
            peer: String::new(),
            local: String::new(),
            fd: -1,
            worker: 0,
        };
        let session = Session::new(
            Arc::new(Client::new(identity, None)),
            Login::new(&self.node.accounts),
        );
        PostedBatch {
            batch: RemoteBatch::new(buffers, Box::new(session)),
            connection: self.inbox.clone().recipient(),
        }
    }

    fn send(&self, batches: Vec<PostedBatch>) {
        self.shard.do_send(ExecuteBatches {
            batches,
            reply_to: self.inbox.clone().recipient(),
        });
    }

    /// Runs requests, one per line, as a new client that stays connected.
    pub(crate) async fn call(&mut self, lines: &str) -> String {
        let client = self.new_client(batch(lines.lines()));
        self.send(vec![client]);
        let done = self.singles.recv().await.expect("a reply");
        String::from_utf8_lossy(&done.buffers.out).into_owned()
    }

    pub(crate) async fn info<const N: usize>(&mut self, names: [&str; N]) -> [f64; N] {
        let info = self.call("INFO").await;
        names.map(|name| {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
                .expect(name)
        })
    }

    /// Sets `maxmemory` so that about `keys` keys are evicted.
    pub(crate) async fn limit_cache(&mut self, keys: usize) {
        const KEY_BYTES: usize = 40;
        let limit = memory::used() - keys * KEY_BYTES;
        self.call(&format!("CONFIG SET maxmemory {limit}")).await;
        while memory::used() > limit + limit / 1000 {
            tokio::task::yield_now().await;
        }
    }

    pub(crate) async fn measure(
        &mut self,
        load: &mut Load,
        threads: usize,
        duration: Duration,
    ) -> Measurement {
        const COUNTERS: [&str; 6] = [
            "total_commands_processed",
            "round_commands",
            "rounds",
            "round_usec",
            "round_busy_usec",
            "evicted_keys",
        ];
        self.shared
            .available_threads
            .store(threads, Ordering::Relaxed);
        self.run(load, WARM_UP).await;
        let (before, started) = (self.info(COUNTERS).await, Instant::now());
        let messages = self.run(load, duration).await;
        let (elapsed, after) = (started.elapsed().as_secs_f64(), self.info(COUNTERS).await);
        let [
            requests,
            in_rounds,
            rounds,
            parallel_usec,
            busy_usec,
            evicted,
        ] = std::array::from_fn(|i| after[i] - before[i]);
        assert_eq!(
            evicted > requests / 100.0,
            load.is_disturbed,
            "{evicted} evictions"
        );
        let threads = threads as f64;
        Measurement {
            threads,
            requests,
            in_rounds,
            messages: 2.0 * messages as f64 + 3.0 * rounds * (threads - 1.0),
            elapsed,
            serial: elapsed - parallel_usec / 1e6,
            parallel: busy_usec / 1e6,
        }
    }

    /// Keeps a batch of every client in flight for `duration`. Returns the number of messages sent.
    async fn run(&mut self, load: &mut Load, duration: Duration) -> usize {
        let workers = load.clients.div_ceil(BATCHES_PER_MESSAGE);
        for _ in 0..workers {
            let clients = load
                .batches
                .drain(..BATCHES_PER_MESSAGE)
                .map(|buffers| self.new_client(buffers))
                .collect();
            self.send(clients);
        }
        let (started, mut next_script) = (Instant::now(), Duration::ZERO);
        let (mut sent, mut received) = (workers, 0);
        while received < sent {
            let mut clients = self.groups.recv().await.expect("replies");
            received += 1;
            let elapsed = started.elapsed();
            if elapsed >= duration {
                load.batches
                    .extend(clients.into_iter().map(|client| BatchBuffers {
                        out: Vec::new(),
                        ..client.batch.buffers
                    }));
                continue;
            }
            for PostedBatch { batch, .. } in &mut clients {
                let mut next = load.batches.pop_front().expect("a spare batch");
                std::mem::swap(&mut next.buffer, &mut batch.buffers.buffer);
                std::mem::swap(&mut next.batch, &mut batch.buffers.batch);
                load.batches.push_back(next);
                batch.buffers.out.clear();
                (batch.progress.done, batch.barrier) = (0, None);
            }
            self.send(clients);
            sent += 1;
            if load.is_disturbed && elapsed >= next_script {
                next_script += SCRIPT_INTERVAL;
                let script = "EVAL return(redis.call('INCR','undeclared')) 0";
                self.call(&format!(
                    "HELLO 3\nCLIENT TRACKING ON\nGET key:{sent}\n{script}"
                ))
                .await;
            }
        }
        sent
    }
}

/// Receives the shard's messages.
struct Inbox {
    groups: UnboundedSender<Vec<PostedBatch>>,
    singles: UnboundedSender<RemoteBatch>,
}

impl Actor for Inbox {
    type Context = Context<Self>;
}

impl Handler<BatchesDone> for Inbox {
    type Result = ();

    fn handle(&mut self, BatchesDone(batches): BatchesDone, _: &mut Context<Self>) {
        self.groups.send(batches).expect("the harness waits");
    }
}

impl Handler<BatchReply> for Inbox {
    type Result = ();

    fn handle(&mut self, BatchReply(batch): BatchReply, _: &mut Context<Self>) {
        self.singles.send(batch).expect("the harness waits");
    }
}

impl Handler<Recovered> for Inbox {
    type Result = ();

    fn handle(&mut self, _: Recovered, _: &mut Context<Self>) {}
}

impl Handler<ChildExited> for Inbox {
    type Result = ();

    fn handle(&mut self, _: ChildExited, _: &mut Context<Self>) {
        panic!("the shard has exited");
    }
}
