//! Assignment of connections to threads, and transparent migration between threads.
//!
//! A thread hands connections to the next one when its CPU use reaches `thread-busy-limit` percent.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::Duration;

use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Protocol, Value};
use almandine_tests::sys::cpu_time;

const TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 8;
/// At one request per millisecond, this spans three of the node's periodic measurements of thread load.
const REQUESTS: u64 = 300;

/// Runs `test` against a node that uses io_uring, if available, and against one that uses epoll.
fn with_each_transport(test: impl Fn(&TestNode)) {
    let args = ["--threads", "3", "--thread-busy-limit", "100", "--io-uring"];
    for transport in ["auto", "no"] {
        test(&TestNode::start_with(&[&args[..], &[transport]].concat()));
    }
}

/// A client that increments a counter in a separate database and checks every reply.
struct Counter {
    client: Client,
    number: usize,
    counted: i64,
}

impl Counter {
    fn connect(node: &TestNode, number: usize) -> Counter {
        let protocol = [Protocol::Resp2, Protocol::Resp3][number % 2];
        let mut client = node.client_with(protocol);
        client.timeout(TIMEOUT);
        client.line(&format!("SELECT {number}")).expect("a reply");
        let name = format!("CLIENT SETNAME counter-{number}");
        client.line(&name).expect("a reply");
        Counter {
            client,
            number,
            counted: 0,
        }
    }

    /// Counts with pauses, because connections migrate only while a CPU has spare time.
    fn count_until(mut self, stop: &AtomicBool) -> Counter {
        while !stop.load(Ordering::Relaxed) {
            let reply = self.client.line("BLPOP nothing 0.002").expect("a reply");
            assert!(reply.is_null(), "{reply:?}");
            match self.number % 4 {
                0 | 1 => self.count_by_pipeline(),
                2 => self.count_by_transaction(),
                _ => self.count_with_watch(),
            }
        }
        self
    }

    fn count_by_pipeline(&mut self) {
        let requests = vec![vec!["INCR", "n"]; 5];
        for reply in self.client.pipeline(&requests).expect("replies") {
            self.counted += 1;
            assert_eq!(reply.integer(), Some(self.counted));
        }
    }

    fn count_by_transaction(&mut self) {
        self.counted += 1;
        for command in ["MULTI", "INCR n"] {
            self.client.line(command).expect("a reply");
        }
        let replies = self.client.line("EXEC").expect("a reply");
        assert_eq!(replies, Value::Array(vec![Value::Integer(self.counted)]));
    }

    /// A change between WATCH and EXEC must be seen.
    fn count_with_watch(&mut self) {
        self.client.line("WATCH n").expect("a reply");
        self.client.line("INCR n").expect("a reply");
        self.counted += 1;
        for command in ["MULTI", "INCR n"] {
            self.client.line(command).expect("a reply");
        }
        let reply = self.client.line("EXEC").expect("a reply");
        assert!(reply.is_null(), "{reply:?}");
    }

    fn check(&mut self) {
        let count = self.client.line("GET n").expect("a reply").text();
        assert_eq!(count, Some(self.counted.to_string()));
        let name = self.client.line("CLIENT GETNAME").expect("a reply").text();
        assert_eq!(name, Some(format!("counter-{}", self.number)));
    }
}

/// Returns the number of connections on each thread.
fn connections_per_thread(control: &mut Client) -> [usize; 3] {
    let list = control.line("CLIENT LIST").expect("a list").text();
    let list = list.expect("a string reply");
    [0, 1, 2].map(|thread| list.matches(&format!(" io-thread={thread} ")).count())
}

fn set_limit(control: &mut Client, percent: &str) {
    let reply = control.call(&["CONFIG", "SET", "thread-busy-limit", percent]);
    assert_eq!(reply.expect("a reply").text().as_deref(), Some("OK"));
}

/// Runs all counters until some have migrated to other threads.
fn count_until_some_have_moved(control: &mut Client, counters: Vec<Counter>) -> Vec<Counter> {
    let stop = AtomicBool::new(false);
    set_limit(control, "1");
    scope(|scope| {
        let spawn = |counter: Counter| scope.spawn(|| counter.count_until(&stop));
        let threads: Vec<_> = counters.into_iter().map(spawn).collect();
        let have_moved = wait_until(TIMEOUT, || connections_per_thread(control)[1..] != [0, 0]);
        stop.store(true, Ordering::Relaxed);
        let threads = threads.into_iter();
        let counters = threads.map(|thread| thread.join().expect("the counter does not panic"));
        let counters = counters.collect();
        assert!(have_moved, "no connection was migrated");
        counters
    })
}

#[test]
fn connections_move_when_their_thread_is_busy_and_come_back() {
    with_each_transport(|node| {
        let mut control = node.client();
        let mut counters: Vec<Counter> = (0..CLIENTS)
            .map(|number| Counter::connect(node, number))
            .collect();
        let together = [CLIENTS + 1, 0, 0];
        // The node may have yet to close the connection that waited for its start.
        let total = |control: &mut Client| connections_per_thread(control).iter().sum::<usize>();
        assert!(wait_until(TIMEOUT, || total(&mut control) == CLIENTS + 1));
        assert_eq!(connections_per_thread(&mut control), together);
        let files = node.open_files();
        for _ in 0..3 {
            counters = count_until_some_have_moved(&mut control, counters);
            counters.iter_mut().for_each(Counter::check);
            set_limit(&mut control, "100");
            let are_back = wait_until(TIMEOUT, || connections_per_thread(&mut control) == together);
            assert!(are_back, "{:?}", connections_per_thread(&mut control));
            counters.iter_mut().for_each(Counter::check);
        }
        // Migration must not leak file descriptors.
        assert!(wait_until(TIMEOUT, || node.open_files() <= files));
        let killed = control.line("CLIENT KILL SKIPME yes").expect("a reply");
        assert_eq!(killed.integer(), Some(CLIENTS as i64));
        for counter in &mut counters {
            counter
                .client
                .until_closed()
                .expect("the connection is closed");
        }
        assert!(wait_until(TIMEOUT, || connections_per_thread(&mut control)
            == [1, 0, 0]));
    });
}

#[test]
fn zero_limit_balances_connections_evenly() {
    let node = TestNode::start_with(&["--threads", "3", "--thread-busy-limit", "0"]);
    let mut control = node.client();
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| node.client()).collect();
    for client in &mut clients {
        client.line("PING").expect("a reply");
    }
    // The harness's startup probe may still have been connected, which skews the distribution.
    let share = connections_per_thread(&mut control);
    assert!(share.iter().all(|count| *count >= 2), "{share:?}");
}

#[test]
fn busy_polling_does_not_count_as_load() {
    with_each_transport(|node| {
        let mut client = node.client();
        set_limit(&mut client, "90");
        let sleeps_in_a_run = |client: &mut Client, poll_us| {
            let setting = ["CONFIG", "SET", "busy-poll-us", poll_us];
            client.call(&setting).expect("a reply");
            let before = node.context_switches();
            for _ in 0..REQUESTS {
                client.line("PING").expect("a reply");
                std::thread::sleep(Duration::from_millis(1));
            }
            node.context_switches() - before
        };
        let sleeps = || sleeps_in_a_run(&mut client, "0") > REQUESTS * 3 / 4;
        assert!(wait_until(TIMEOUT, sleeps));
        let polls = || sleeps_in_a_run(&mut client, "100000") < REQUESTS / 2;
        assert!(wait_until(TIMEOUT, polls));
        // The thread polled on a full CPU for two load samples, yet still gets the new connection.
        assert_eq!(connections_per_thread(&mut node.client()), [2, 0, 0]);
        let used = || cpu_time(node.pid()).expect("the node is running");
        let is_idle = || {
            let before = used();
            std::thread::sleep(Duration::from_millis(200));
            used() - before < Duration::from_millis(20)
        };
        assert!(wait_until(TIMEOUT, is_idle));
    });
}

#[test]
fn timers_run_while_other_threads_keep_the_command_thread_busy() {
    let node = TestNode::start_with(&["--threads", "3"]);
    let stop = AtomicBool::new(false);
    let mut waiter = node.client();
    waiter.timeout(TIMEOUT);
    let reply = scope(|scope| {
        for mut client in [(); CLIENTS].map(|()| node.client()) {
            let stop = &stop;
            client.timeout(TIMEOUT);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    client.line("DEBUG SLEEP 0.01").expect("a reply");
                }
            });
        }
        let reply = waiter.line("BLPOP nothing 0.3");
        stop.store(true, Ordering::Relaxed);
        reply
    });
    assert!(reply.expect("the timeout fires").is_null());
}
