//! Times commands for `stats/`. Consecutive fast commands form a *run* that shares one measurement; all other commands
//! are timed individually.

use std::sync::atomic::Ordering;
use std::time::Duration;

use almandine_catalog::{CommandId, OwnedRequest};

use super::batch::Requests;
use crate::clients::session::{ReplyMode, Session};
use crate::commands::table;
use crate::execution::{Core, Engine};
use crate::registries::blocking::BlockedCommand;
use crate::registries::wait::Wait;
use crate::stats::{ExecutedCommand, Stats};

/// Records the duration and size of commands in a command thread's statistics.
pub(super) struct CommandTimer<'a> {
    stats: &'a mut Stats,
    now_ms: i64,
}

impl Core {
    #[inline]
    pub(super) fn timer(&mut self) -> CommandTimer<'_> {
        CommandTimer {
            stats: &mut self.stats,
            now_ms: self.keyspace.now_ms,
        }
    }

    /// PUBLISH and SPUBLISH count as quick, but their work grows with the subscriptions.
    pub(in crate::execution) fn check_turn_after_publishing(&mut self) {
        if !self.registries.pubsub.borrow().is_empty() {
            self.stats.meter.turn.request_check();
        }
    }
}

impl Engine {
    /// Publishes the client's last command and MULTI state for CLIENT LIST.
    pub(super) fn publish_client_state(&self, session: &mut Session) {
        let index = self.last_command.map_or(u32::MAX, |id| id.index() as u32);
        session.client.last_command.store(index, Ordering::Relaxed);
        if session.shows_multi || session.transaction.is_some() {
            let transaction = session.transaction.as_ref();
            let mut profile = session.client.profile();
            profile.multi = transaction.map(|transaction| transaction.queued.len());
            profile.multi_memory = transaction.map_or(0, |transaction| transaction.memory);
            session.shows_multi = transaction.is_some();
        }
    }
}

impl CommandTimer<'_> {
    /// Records the open run of this batch, if any.
    #[inline]
    pub(super) fn close_run(&mut self, requests: Requests<'_>, session: &Session) {
        if self.stats.meter.is_empty() {
            return;
        }
        let indexes = self.stats.meter.requests();
        if let Some(share) = self.stats.close_run(&session.client) {
            for i in indexes {
                self.log(requests, i, share, 0, session);
            }
        }
    }

    /// Like [`Self::close_run`], but the time until the next command is not charged to any command.
    pub(super) fn interrupt_run(&mut self, requests: Requests<'_>, session: &Session) {
        self.close_run(requests, session);
        self.stats.meter.pause();
    }

    /// Closes the run because its last command wrote a large reply.
    #[cold]
    pub(super) fn close_run_on_large_reply(
        &mut self,
        requests: Requests<'_>,
        written: usize,
        session: &Session,
    ) {
        let last = self.stats.meter.requests().end - 1;
        self.close_run(requests, session);
        // Only the size is checked here; `close_run` has checked the duration.
        self.log(requests, last, Duration::ZERO, written, session);
    }

    fn log(
        &mut self,
        requests: Requests<'_>,
        i: usize,
        took: Duration,
        written: usize,
        session: &Session,
    ) {
        // This lookup cannot fail: the command has already been executed.
        if let Ok(id) = table::index().resolve(requests.args(i)) {
            self.stats.log_slow(&ExecutedCommand {
                id,
                args: requests.args(i),
                client: &session.client,
                db: session.db,
                took,
                request_bytes: requests.size(i),
                reply_bytes: sent_bytes(session, written),
                now_ms: self.now_ms,
            });
        }
    }

    /// Records an individually timed command. A command that blocks is returned instead, and recorded when it
    /// completes.
    pub(super) fn record_single(
        &mut self,
        id: CommandId,
        requests: Requests<'_>,
        i: usize,
        written: usize,
        wait: Option<Wait>,
        session: &Session,
    ) -> Option<BlockedCommand> {
        let now = self.stats.now();
        let took = self.stats.meter.lap(now);
        let (args, request_bytes) = (requests.args(i), requests.size(i));
        if let Some(wait) = wait {
            return Some(BlockedCommand {
                id,
                request: OwnedRequest::copy(args),
                request_bytes,
                took,
                wait,
            });
        }
        self.stats.executed(ExecutedCommand {
            id,
            args,
            client: &session.client,
            db: session.db,
            took,
            request_bytes,
            reply_bytes: sent_bytes(session, written),
            now_ms: self.now_ms,
        });
        None
    }
}

/// Returns how many of the `written` bytes are sent, given the CLIENT REPLY mode.
fn sent_bytes(session: &Session, written: usize) -> usize {
    match session.replies {
        ReplyMode::On => written,
        ReplyMode::Off | ReplyMode::SkipNext | ReplyMode::SkipThis => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::rc::Rc;
    use std::sync::{Arc, LazyLock};
    use std::time::Instant;

    use almandine_acl::Login;
    use almandine_catalog::params::Params;
    use almandine_protocol::{Batch, Limits, Parser};
    use almandine_resources::moment::Moment;

    use super::*;
    use crate::clients::testing::client;
    use crate::execution::{Progress, Stop};
    use crate::node::Node;
    use crate::stats::Stats;
    use crate::stats::commandlog::Kind;
    use crate::stats::commands::Row;

    thread_local! {
        static CLOCK_READS: Cell<u32> = const { Cell::new(0) };
    }

    /// A fake clock that advances by ten microseconds on each read.
    fn clock() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let reads = CLOCK_READS.get() + 1;
        CLOCK_READS.set(reads);
        *START + Duration::from_micros(10) * reads
    }

    struct Fixture {
        engine: Engine,
        session: Session,
        replies: String,
        progress: Option<Progress>,
        clock: fn() -> Instant,
    }

    impl Fixture {
        fn new(change: impl FnOnce(&mut Params)) -> Fixture {
            let mut params = Params::default();
            change(&mut params);
            let node = Arc::new(Node::new(params, table::index(), 1));
            let mut engine = Engine::new(node.clone(), Rc::new(RefCell::default()), 1);
            engine.core.stats = Stats::with_clock(&node.params(), table::index(), clock);
            let session = Session::new(client(1), Login::internal());
            node.clients.add(session.client.clone());
            Fixture {
                engine,
                session,
                replies: String::new(),
                progress: None,
                clock,
            }
        }

        /// Runs `lines` as one batch and returns the number of clock reads.
        fn run(&mut self, lines: &[&str]) -> u32 {
            let session = self.session.clone();
            let (session, reads) = self.run_as(session, lines);
            self.session = session;
            reads
        }

        fn run_as(&mut self, mut session: Session, lines: &[&str]) -> (Session, u32) {
            let buffer = (lines.join("\r\n") + "\r\n").into_bytes();
            let mut batch = Batch::default();
            let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
            parsed.expect("inline requests");
            let (before, mut out) = (CLOCK_READS.get(), Vec::new());
            let requests = Requests {
                buffer: &buffer,
                batch: &batch,
            };
            self.engine.prefetch(requests, 0, &session);
            self.engine
                .start_batch(Moment::with_unix_ms(1_000_000_000_000));
            let progress: Progress =
                self.engine
                    .run((self.clock)(), requests, 0, &mut session, &mut out);
            assert!(progress.done <= lines.len());
            self.progress = Some(progress);
            self.replies = String::from_utf8_lossy(&out).into_owned();
            (session, CLOCK_READS.get() - before)
        }

        fn row(&self, name: &str) -> &Row {
            self.engine.core.stats.commands.row(id(name))
        }

        /// Returns a command's call count and total microseconds.
        fn recorded(&self, name: &str) -> (u64, u64) {
            (self.row(name).calls, self.row(name).micros())
        }

        /// Returns the entries of a command log, newest first.
        fn logged(&self, kind: crate::stats::commandlog::Kind) -> Vec<(u64, String)> {
            let entries = self.engine.core.stats.log.entries(kind);
            entries
                .map(|entry| {
                    let args = entry.args.join(&b' ');
                    (entry.value, String::from_utf8_lossy(&args).into_owned())
                })
                .collect()
        }
    }

    fn id(name: &str) -> CommandId {
        table::index()
            .find_full(name.as_bytes())
            .expect("a command")
    }

    fn turn_over(done: usize) -> Option<Progress> {
        let stop = Stop::TurnOver;
        Some(Progress { done, stop })
    }

    #[test]
    fn quick_commands_end_a_turn_and_the_next_one_sooner() {
        let mut fixture = Fixture::new(|_| {});
        fixture.engine.limit_turns(Duration::ZERO);
        for done in [64, 1] {
            fixture.run(&["get k"; 200]);
            assert_eq!(fixture.progress, turn_over(done));
        }
    }

    #[test]
    fn a_short_batch_of_quick_commands_can_fill_a_turn() {
        let mut fixture = Fixture::new(|_| {});
        fixture.engine.limit_turns(Duration::ZERO);
        fixture.run(&["get k"; 3]);
        assert_eq!(fixture.progress, turn_over(3));
    }

    #[test]
    fn a_message_for_subscribers_ends_a_turn_at_once() {
        for (subscribe, publish) in [
            ("subscribe c", "publish c m"),
            ("ssubscribe c", "spublish c m"),
        ] {
            let mut fixture = Fixture::new(|_| {});
            fixture.run_as(Session::new(client(2), Login::internal()), &[subscribe]);
            fixture.engine.limit_turns(Duration::ZERO);
            fixture.run(&["get k", publish, publish]);
            assert_eq!(fixture.progress, turn_over(2), "{publish}");
        }
    }

    #[test]
    fn fast_batch_reads_clock_twice() {
        let mut fixture = Fixture::new(|_| {});
        assert_eq!(fixture.run(&["get k"]), 2);
        assert_eq!(fixture.recorded("get"), (1, 10));
        let lines = ["get k", "set k v", "incr n", "ping", "get k"];
        assert_eq!(fixture.run(&lines), 2);
        assert_eq!(fixture.recorded("get"), (3, 14));
        assert_eq!(fixture.recorded("ping"), (1, 2));
        let client = &fixture.session.client;
        assert_eq!(client.commands.load(Ordering::Relaxed), 6);
    }

    #[test]
    fn slow_commands_are_timed_individually() {
        let mut fixture = Fixture::new(|_| {});
        // Clock reads: at the start, after the two GETs, after each LRANGE, and after the last GET.
        let lines = ["get k", "get k", "lrange l 0 -1", "lrange l 0 -1", "get k"];
        assert_eq!(fixture.run(&lines), 5);
        assert_eq!(fixture.recorded("get"), (3, 20));
        assert_eq!(fixture.recorded("lrange"), (2, 20));
        // The first command of a batch reuses the batch's start time.
        assert_eq!(fixture.run(&["lrange l 0 -1"]), 2);
    }

    #[test]
    fn rejecting_and_queueing_are_not_timed() {
        let mut fixture = Fixture::new(|_| {});
        fixture.run(&["get k", "nothing", "incr", "get k"]);
        assert_eq!(fixture.recorded("get"), (2, 20));
        assert_eq!(fixture.recorded("incr"), (0, 0));
        assert_eq!(fixture.row("incr").rejected, 1);
        assert_eq!(fixture.engine.core.stats.errors.total(), 2);
        fixture.run(&["multi", "get k", "lrange l 0 -1", "hset h f v", "exec"]);
        assert_eq!(fixture.recorded("get"), (3, 30));
        assert_eq!(fixture.recorded("lrange"), (1, 10));
        assert_eq!(fixture.recorded("hset"), (1, 10));
        // The time of EXEC includes running its commands, but not queueing them.
        assert_eq!(fixture.recorded("exec"), (1, 50));
        assert_eq!(fixture.recorded("multi"), (1, 10));
        let client = &fixture.session.client;
        assert_eq!(client.commands.load(Ordering::Relaxed), 7);
    }

    #[test]
    fn error_reply_counts_as_failure() {
        let mut fixture = Fixture::new(|_| {});
        fixture.run(&["set k v", "lpush k x", "multi", "lpush k x", "exec", "exec"]);
        assert_eq!(fixture.recorded("lpush").0, 2);
        assert_eq!(
            (fixture.row("lpush").failed, fixture.row("lpush").rejected),
            (2, 0)
        );
        assert_eq!(
            (fixture.row("exec").calls, fixture.row("exec").failed),
            (2, 1)
        );
        let errors: Vec<_> = fixture.engine.core.stats.errors.iter().collect();
        assert_eq!(errors, [("ERR", 1), ("WRONGTYPE", 2)]);
    }

    #[test]
    fn low_slowlog_threshold_times_every_command() {
        let mut fixture = Fixture::new(|params| params.slowlog_log_slower_than = 5);
        assert_eq!(fixture.run(&["get a", "set b c", "get d"]), 4);
        let logged = fixture.logged(Kind::Slow);
        assert_eq!(
            logged,
            [
                (10, "get d".into()),
                (10, "set b c".into()),
                (10, "get a".into())
            ]
        );
        fixture.run(&["multi", "get e", "exec"]);
        let logged = fixture.logged(Kind::Slow);
        // The queued commands are logged, but EXEC is not.
        assert_eq!(logged[..2], [(10, "get e".into()), (10, "multi".into())]);
    }

    #[test]
    fn every_command_of_a_slow_run_is_logged() {
        let mut fixture = Fixture::new(|params| params.slowlog_log_slower_than = 1000);
        // Simulates a thread that keeps being preempted: 1.5 ms pass between clock reads.
        fn suspended() -> Instant {
            clock() + Duration::from_micros(1500) * CLOCK_READS.get()
        }
        fixture.clock = suspended;
        fixture.engine.core.stats =
            Stats::with_clock(&fixture.engine.core.params, table::index(), suspended);
        fixture.run(&["get a", "incr n"]);
        assert!(
            fixture.logged(Kind::Slow).is_empty(),
            "755 microseconds each"
        );
        fixture.run(&["get a"]);
        assert_eq!(fixture.logged(Kind::Slow), [(1510, "get a".into())]);
    }

    #[test]
    fn large_requests_and_replies_have_separate_logs() {
        let mut fixture = Fixture::new(|params| {
            params.commandlog_request_larger_than = 100;
            params.commandlog_reply_larger_than = 50;
        });
        let long = "x".repeat(90);
        let set = format!("set k {long}");
        fixture.run(&["get k", &set, "get k", "strlen k"]);
        // The request is 98 bytes, below the threshold of 100.
        assert_eq!(fixture.logged(Kind::LargeRequest), []);
        assert_eq!(fixture.logged(Kind::LargeReply), [(97, "get k".into())]);
        let long = "x".repeat(100);
        let set = format!("set k {long}");
        fixture.run(&[&set]);
        assert_eq!(fixture.logged(Kind::LargeRequest), [(108, set)]);
        fixture.run(&["client reply off", "get k"]);
        assert_eq!(fixture.logged(Kind::LargeReply).len(), 1);
    }

    #[test]
    fn a_long_reply_ends_its_run() {
        let mut fixture = Fixture::new(|_| {});
        let value = "x".repeat(17_000);
        let set = format!("set k {value}");
        fixture.run(&[&set]);
        assert_eq!(fixture.recorded("set"), (1, 10));
        assert_eq!(fixture.run(&["ping", "get k", "ping"]), 3);
        assert_eq!(
            (fixture.recorded("get"), fixture.recorded("ping")),
            ((1, 5), (2, 15))
        );
    }

    #[test]
    fn blocked_command_is_recorded_on_completion() {
        let mut fixture = Fixture::new(|_| {});
        let waiter = Session::new(client(2), Login::internal());
        fixture.run_as(waiter.clone(), &["blpop l 0"]);
        assert_eq!(fixture.recorded("blpop"), (0, 0));
        assert!(waiter.client.profile().blocked_memory > 0);
        fixture.run(&["ping", "rpush l a", "ping"]);
        // Ten microseconds to block and ten to be served. The preceding run was closed first.
        assert_eq!(fixture.recorded("blpop"), (1, 20));
        assert_eq!(
            (fixture.recorded("rpush"), fixture.recorded("ping")),
            ((1, 5), (2, 15))
        );
        assert_eq!(waiter.client.commands.load(Ordering::Relaxed), 1);
        assert_eq!(fixture.session.client.commands.load(Ordering::Relaxed), 3);
        fixture.run_as(waiter.clone(), &["blpop l 0"]);
        fixture.run(&["client unblock 2 error"]);
        assert_eq!(
            (fixture.recorded("blpop").0, fixture.row("blpop").failed),
            (2, 1)
        );
        assert_eq!(waiter.client.profile().blocked_memory, 0);
    }

    #[test]
    fn publishes_last_command_and_multi_state() {
        let mut fixture = Fixture::new(|_| {});
        let last = |fixture: &Fixture| {
            let index = fixture.session.client.last_command.load(Ordering::Relaxed);
            table::index()
                .id_at(index as usize)
                .map(|id| table::entry(id).name)
        };
        fixture.run(&["ping", "config get port", "get k"]);
        assert_eq!(last(&fixture), Some("get"));
        fixture.run(&["get"]);
        assert_eq!(last(&fixture), Some("get"));
        fixture.run(&["nothing"]);
        assert_eq!(last(&fixture), None);
        fixture.run(&["multi", "ping", "ping"]);
        let multi = |fixture: &Fixture| {
            let profile = fixture.session.client.profile();
            (profile.multi, profile.multi_memory > 0)
        };
        assert_eq!(multi(&fixture), (Some(2), true));
        fixture.run(&["client list", "exec"]);
        assert!(fixture.replies.contains("multi=3 "), "{}", fixture.replies);
        assert_eq!(multi(&fixture), (None, false));
    }

    #[test]
    fn config_set_applies_to_itself_and_rest_of_batch() {
        let mut fixture = Fixture::new(|_| {});
        let on = "config set slowlog-log-slower-than 0";
        fixture.run(&[
            "get k",
            on,
            "get k",
            "config set slowlog-log-slower-than -1",
            "get k",
        ]);
        assert_eq!(
            fixture.logged(Kind::Slow),
            [(10, "get k".into()), (10, on.into())]
        );
    }

    #[test]
    fn batches_are_counted_and_timed() {
        let mut fixture = Fixture::new(|_| {});
        fixture.run(&["get k", "get k"]);
        fixture.run(&["get k", "lrange l 0 -1"]);
        let batches = fixture.engine.core.stats.meter.batches;
        assert_eq!((batches.count, batches.micros()), (2, 30));
    }
}
