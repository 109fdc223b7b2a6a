//! The client libraries, and the programs that use them.

use std::path::Path;
use std::str::FromStr;

use super::{Fault, TAG, named};
use crate::process::{Tool, required};

/// Environment variable with the directory that `data/clients/install` has filled.
const PROGRAMS_VARIABLE: &str = "CLIENT_PROGRAMS";

/// A client library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Library {
    RedisPy,
    RedisPyAsyncio,
    Ioredis,
    NodeRedis,
    RedisRs,
    Celery,
    GoRedis,
    Rueidis,
    Asynq,
    Jedis,
    Lettuce,
    Redisson,
    Spring,
}

/// A program in `data/clients`. It runs several libraries in one process, against any kind of deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suite {
    Go,
    Java,
}

impl Library {
    /// The libraries whose programs can only connect through Sentinel.
    pub const SENTINEL_ONLY: [Library; 6] = [
        Library::RedisPy,
        Library::RedisPyAsyncio,
        Library::Ioredis,
        Library::NodeRedis,
        Library::RedisRs,
        Library::Celery,
    ];
    pub const GO_AND_JAVA: [Library; 7] = [
        Library::GoRedis,
        Library::Rueidis,
        Library::Asynq,
        Library::Jedis,
        Library::Lettuce,
        Library::Redisson,
        Library::Spring,
    ];

    /// Returns whether the client resumes writing before the fault is undone. A Celery worker blocks without a timeout,
    /// and Lettuce queries Sentinel only after its connection has closed.
    pub(super) fn recovers_during(self, fault: Fault) -> bool {
        fault != Fault::Frozen
            || !matches!(self, Library::Celery | Library::Lettuce | Library::Spring)
    }

    /// Returns the name used in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Library::RedisPy => "redis-py",
            Library::RedisPyAsyncio => "redis-py-asyncio",
            Library::Ioredis => "ioredis",
            Library::NodeRedis => "node-redis",
            Library::RedisRs => "redis-rs",
            Library::Celery => "celery",
            Library::GoRedis => "go-redis",
            Library::Rueidis => "rueidis",
            Library::Asynq => "asynq",
            Library::Jedis => "jedis",
            Library::Lettuce => "lettuce",
            Library::Redisson => "redisson",
            Library::Spring => "spring",
        }
    }

    /// Returns the number of writes after which a client has seen all effects of a fault, such as its old connection
    /// closing. Each Celery write takes a dozen requests and one connection per worker thread. A suite writes half as
    /// often as the other programs.
    pub(super) fn settling_writes(self) -> usize {
        match self {
            Library::Celery => 10,
            _ if self.suite().is_some() => 50,
            _ => 100,
        }
    }

    /// Returns the command that lists the numbers that the library has written.
    pub(super) fn read_command(self) -> String {
        match self {
            Library::Asynq => format!("LRANGE asynq:{TAG}:pending 0 -1"),
            _ if self.suite().is_some() => format!("SMEMBERS {TAG}{}", self.name()),
            _ => format!("SMEMBERS {}", self.name()),
        }
    }

    pub(super) fn suite(self) -> Option<Suite> {
        match self {
            Library::GoRedis | Library::Rueidis | Library::Asynq => Some(Suite::Go),
            Library::Jedis | Library::Lettuce | Library::Redisson | Library::Spring => {
                Some(Suite::Java)
            }
            _ => None,
        }
    }

    /// Returns the program that uses the library. Its arguments and output are described in `programs.rs`.
    pub fn program(self) -> Tool {
        let (tool, file, kind) = match self {
            Library::RedisPy => (Tool::python_with("redis.sentinel"), "redis_py.py", "sync"),
            Library::RedisPyAsyncio => (
                Tool::python_with("redis.asyncio.sentinel"),
                "redis_py.py",
                "asyncio",
            ),
            Library::Ioredis => (Tool::node_with("ioredis"), "ioredis.js", ""),
            Library::NodeRedis => (Tool::node_with("redis"), "node_redis.js", ""),
            Library::Celery => {
                let python = Tool::python_with("celery, redis.sentinel");
                (python, "celery_tasks.py", "")
            }
            Library::RedisRs => return Tool::example("sentinel_writer"),
            _ if self.suite() == Some(Suite::Go) => return go_program(),
            _ => return java_program("Main"),
        };
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/sentinel");
        let kind = (!kind.is_empty()).then_some(kind);
        tool.args([folder.join(file)]).args(kind)
    }
}

impl FromStr for Library {
    type Err = String;

    fn from_str(name: &str) -> Result<Library, String> {
        let all = Library::SENTINEL_ONLY
            .into_iter()
            .chain(Library::GO_AND_JAVA);
        named(all, Library::name, name)
    }
}

fn programs_dir() -> String {
    required(std::env::var(PROGRAMS_VARIABLE).ok(), PROGRAMS_VARIABLE)
}

/// Returns the program built from `data/clients/go`.
pub fn go_program() -> Tool {
    Tool::at(format!("{}/go-clients", programs_dir()))
}

/// Returns a JVM that runs a class of `data/clients/java`.
pub fn java_program(class: &str) -> Tool {
    let dir = programs_dir();
    // The optimising compiler and a parallel collector would take CPU time from the nodes.
    let java = Tool::named("java").args([
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
    ]);
    java.args(["-cp", &format!("{dir}/classes:{dir}/jars/*"), class])
}
