//! Connections, and the clients and tools that use them.
//!
//! `sentinel.rs` queries the Sentinel ports of real nodes. It also runs writers that use redis-py, ioredis, node-redis,
//! go-redis, the `redis` crate and Celery while their primary is killed, switched over and frozen. The writers are in
//! `data/sentinel`, `data/clients` and `examples`.
//!
//! `programs.rs` runs the Go and Java libraries together against a standalone node, a group and a cluster. Each library
//! writes throughout, and checks its features at the start and after every fault.
//!
//! It also runs unmodified frameworks: BullMQ, rate-limiter-flexible, redlock, socket.io's streams adapter, Celery, RQ
//! with its scheduler, redis-py's locks and Django's cache. It tests the lock commands of Laravel's cache, and a
//! consumer group whose consumer is killed. Each is a file in `data/programs` that takes a port. `NODE_PATH` and
//! `PYTHONPATH` locate the packages, which `.ci/run` lists.
//!
//! `tools.rs` runs redis-cli, redis-benchmark and redis-py against Almandine. The Python part, `data/redis_py.py`,
//! takes a port and works with any server; with redis-py 5 or later it also tests RESP3.
//!
//! Tests use the placement of production: connections stay on the command thread while it has spare capacity. A node
//! whose test sets a number of threads distributes them evenly instead, as do those of `transports.rs`, so that
//! requests cross threads. `ALMANDINE_THREAD_BUSY_LIMIT=0` does that for all tests. `threads.rs` tests moving
//! connections between threads.

mod long_values;
pub(crate) mod open_files;
mod programs;
mod sentinel;
mod threads;
mod tools;
mod transports;
mod turns;
