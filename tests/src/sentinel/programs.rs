//! Client programs that each add numbers to a set, print every acknowledged number and retry failures.

use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::stage::Stage;
use super::{Fault, PATIENCE, named};
use crate::process::{Heard, Tool, wait_until};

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
    pub(super) fn goes_on_after(self, fault: Fault) -> bool {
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
    pub(super) fn aftermath(self) -> usize {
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
struct Said {
    acknowledged: Vec<Instant>,
    /// Errors that its application saw.
    errors: u64,
    last_error: String,
}

/// A running client program.
pub(super) struct Writer {
    pub(super) library: Library,
    said: Arc<Mutex<Said>>,
    program: Heard,
}

/// A program's write counts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Writes {
    pub(super) acknowledged: u64,
    pub(super) lost: u64,
    pub(super) errors: u64,
}

fn lock(said: &Mutex<Said>) -> MutexGuard<'_, Said> {
    said.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub(super) fn start(library: Library, sentinels: &[u16]) -> Result<Writer, String> {
        let program = library.program();
        let program = program.ok_or_else(|| format!("{} is not installed", library.name()))?;
        let ports = sentinels.iter().map(u16::to_string);
        let program = program.args([library.name().to_owned()]).args(ports);
        let said = Arc::new(Mutex::new(Said::default()));
        let hears = said.clone();
        let program = program.start_heard(move |line| {
            let mut said = lock(&hears);
            match line.parse::<usize>() {
                Ok(number) if number == said.acknowledged.len() => {
                    said.acknowledged.push(Instant::now());
                }
                _ => {
                    said.errors += 1;
                    line.clone_into(&mut said.last_error);
                }
            }
        });
        Ok(Writer {
            library,
            said,
            program,
        })
    }

    /// Waits for `times` writes to be acknowledged after `time`.
    pub(super) fn wait_for_writes_after(
        &self,
        time: Instant,
        times: usize,
        stage: &Stage,
    ) -> Result<(), String> {
        let has_written = || {
            let said = lock(&self.said);
            let before = said
                .acknowledged
                .partition_point(|written| *written <= time);
            said.acknowledged.len() >= before + times
        };
        match wait_until(PATIENCE, has_written) {
            true => Ok(()),
            false => Err(format!(
                "{} does not write any more; its last error: {}\n{}",
                self.library.name(),
                lock(&self.said).last_error,
                stage.logs()
            )),
        }
    }

    /// Returns the longest gap between two writes that ended after `time`.
    pub(super) fn longest_gap_since(&self, time: Instant) -> Duration {
        let said = lock(&self.said);
        let pairs = said.acknowledged.windows(2);
        let gaps = pairs
            .filter(|pair| pair[1] > time)
            .map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }

    /// Stops the program and counts its lost writes.
    pub(super) fn end(self, stage: &Stage) -> Result<Writes, String> {
        drop(self.program);
        let there: BTreeSet<u64> = stage.members_of(self.library.name())?;
        let said = lock(&self.said);
        let acknowledged = said.acknowledged.len() as u64;
        let lost = (0..acknowledged).filter(|number| !there.contains(number));
        Ok(Writes {
            acknowledged,
            lost: lost.count() as u64,
            errors: said.errors,
        })
    }
}
