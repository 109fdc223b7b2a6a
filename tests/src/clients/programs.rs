//! Client programs that each add numbers to a set, print every acknowledged number and retry failures.

use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::fixture::Fixture;
use super::{Fault, TIMEOUT, named};
use crate::process::{BackgroundProcess, Tool, wait_until};

/// Environment variable with the path of the go-redis writer, built from `data/sentinel/go_redis`.
const GO_REDIS_VARIABLE: &str = "GO_REDIS_WRITER";

/// A client library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Library {
    RedisPy,
    RedisPyAsyncio,
    Ioredis,
    NodeRedis,
    RedisRs,
    GoRedis,
    Celery,
}

impl Library {
    const ALL: [Library; 7] = [
        Library::RedisPy,
        Library::RedisPyAsyncio,
        Library::Ioredis,
        Library::NodeRedis,
        Library::RedisRs,
        Library::GoRedis,
        Library::Celery,
    ];

    /// Returns the installed libraries. All are required if `CI` is set.
    pub fn installed() -> Vec<Library> {
        let installed = |library: &Library| library.program().is_some();
        Library::ALL.into_iter().filter(installed).collect()
    }

    /// Returns whether the client resumes writing before the fault is undone. A Celery worker blocks without a timeout,
    /// even on a frozen server.
    pub(super) fn recovers_during(self, fault: Fault) -> bool {
        (self, fault) != (Library::Celery, Fault::Frozen)
    }

    /// Returns the name used in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Library::RedisPy => "redis-py",
            Library::RedisPyAsyncio => "redis-py-asyncio",
            Library::Ioredis => "ioredis",
            Library::NodeRedis => "node-redis",
            Library::RedisRs => "redis-rs",
            Library::GoRedis => "go-redis",
            Library::Celery => "celery",
        }
    }

    /// Returns the number of writes after which a client has seen all effects of a fault, such as its old connection
    /// closing. Each Celery write takes a dozen requests and one connection per worker thread.
    pub(super) fn settling_writes(self) -> usize {
        match self {
            Library::Celery => 10,
            _ => 100,
        }
    }

    fn program(self) -> Option<Tool> {
        let (tool, file, kind) = match self {
            Library::RedisPy => (Tool::python_with("redis.sentinel"), "redis_py.py", "sync"),
            Library::RedisPyAsyncio => (
                Tool::python_with("redis.asyncio.sentinel"),
                "redis_py.py",
                "asyncio",
            ),
            Library::Ioredis => (Tool::node_with("ioredis"), "ioredis.js", ""),
            Library::NodeRedis => (Tool::node_with("redis"), "node_redis.js", ""),
            Library::RedisRs => return Tool::example("sentinel_writer"),
            Library::GoRedis => return Tool::from_variable(GO_REDIS_VARIABLE),
            Library::Celery => {
                let python = Tool::python_with("celery, redis.sentinel");
                (python, "celery_tasks.py", "")
            }
        };
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/sentinel");
        let kind = (!kind.is_empty()).then_some(kind);
        Some(tool?.args([folder.join(file)]).args(kind))
    }
}

impl FromStr for Library {
    type Err = String;

    fn from_str(name: &str) -> Result<Library, String> {
        named(Library::ALL, Library::name, name)
    }
}

/// The acknowledgements and errors that a program has printed.
#[derive(Debug, Default)]
struct Progress {
    acknowledged: Vec<Instant>,
    /// Errors that its application saw.
    errors: u64,
    last_error: String,
}

/// A running client program.
pub(super) struct Writer {
    pub(super) library: Library,
    progress: Arc<Mutex<Progress>>,
    program: BackgroundProcess,
}

/// A program's write counts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Writes {
    pub(super) acknowledged: u64,
    pub(super) lost: u64,
    pub(super) errors: u64,
}

fn lock(progress: &Mutex<Progress>) -> MutexGuard<'_, Progress> {
    progress.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub(super) fn start(library: Library, sentinels: &[u16]) -> Result<Writer, String> {
        let program = library.program();
        let program = program.ok_or_else(|| format!("{} is not installed", library.name()))?;
        let ports = sentinels.iter().map(u16::to_string);
        let program = program.args([library.name().to_owned()]).args(ports);
        let progress = Arc::new(Mutex::new(Progress::default()));
        let shared = progress.clone();
        let program = program.start_with_output(move |line| {
            let mut progress = lock(&shared);
            match line.parse::<usize>() {
                Ok(number) if number == progress.acknowledged.len() => {
                    progress.acknowledged.push(Instant::now());
                }
                _ => {
                    progress.errors += 1;
                    line.clone_into(&mut progress.last_error);
                }
            }
        });
        Ok(Writer {
            library,
            progress,
            program,
        })
    }

    /// Waits for `times` writes to be acknowledged after `time`.
    pub(super) fn wait_for_writes_after(
        &self,
        time: Instant,
        times: usize,
        fixture: &Fixture,
    ) -> Result<(), String> {
        let has_written = || {
            let progress = lock(&self.progress);
            let before = progress
                .acknowledged
                .partition_point(|written| *written <= time);
            progress.acknowledged.len() >= before + times
        };
        match wait_until(TIMEOUT, has_written) {
            true => Ok(()),
            false => Err(format!(
                "{} stopped writing; last error: {}\n{}",
                self.library.name(),
                lock(&self.progress).last_error,
                fixture.logs()
            )),
        }
    }

    /// Returns the longest gap between two writes that ended after `time`.
    pub(super) fn longest_gap_since(&self, time: Instant) -> Duration {
        let progress = lock(&self.progress);
        let pairs = progress.acknowledged.windows(2);
        let gaps = pairs
            .filter(|pair| pair[1] > time)
            .map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }

    /// Stops the program and counts its lost writes.
    pub(super) fn finish(self, fixture: &Fixture) -> Result<Writes, String> {
        drop(self.program);
        let stored: BTreeSet<u64> = fixture.members_of(self.library.name())?;
        let progress = lock(&self.progress);
        let acknowledged = progress.acknowledged.len() as u64;
        let lost = (0..acknowledged).filter(|number| !stored.contains(number));
        Ok(Writes {
            acknowledged,
            lost: lost.count() as u64,
            errors: progress.errors,
        })
    }
}
