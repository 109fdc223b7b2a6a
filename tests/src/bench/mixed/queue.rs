//! A job queue: producers add jobs with a script, and workers block in BLMOVE, then lock and finish a job with scripts.

use super::{CLIENTS, Workload};
use crate::bench::Failure;
use crate::bench::waves::{Batch, call, receive, wave};
use crate::process::ServerProcess;
use crate::resp::Client;

const WAVES: usize = 100;
const PAYLOAD: &str = r#"{"task":"send-mail","to":"ada@example.com","template":"welcome"}"#;
const TAKE: [&str; 6] = ["BLMOVE", "waiting", "active", "RIGHT", "LEFT", "0"];

// As in common queue libraries, the scripts derive key names instead of declaring them.
const ADD: &str = "
    local id = redis.call('INCR', 'last-id')
    redis.call('HSET', 'job:' .. id, 'data', ARGV[1], 'task', cjson.decode(ARGV[1]).task)
    redis.call('XADD', 'events', 'MAXLEN', '~', 1000, '*', 'event', 'added', 'job', id)
    return redis.call('LPUSH', 'waiting', id)";
const LOCK: &str = "
    assert(redis.call('SET', 'lock:' .. ARGV[1], 'worker', 'NX', 'PX', 30000))
    redis.call('HINCRBY', 'job:' .. ARGV[1], 'attempts', 1)
    return redis.call('HGETALL', 'job:' .. ARGV[1])";
const FINISH: &str = "
    assert(redis.call('LREM', 'active', -1, ARGV[1]) == 1)
    redis.call('DEL', 'lock:' .. ARGV[1], 'job:' .. ARGV[1])
    redis.call('ZADD', 'recent', ARGV[1], ARGV[1])
    redis.call('ZREMRANGEBYRANK', 'recent', 0, -1001)
    return redis.call('INCR', 'finished')";

pub(in crate::bench) struct Queue {
    producers: Vec<Client>,
    workers: Vec<Client>,
    /// The digests of [`ADD`], [`LOCK`] and [`FINISH`].
    digests: [String; 3],
    jobs: usize,
}

impl Workload for Queue {
    const TITLE: &str = "Job queue, per job";

    fn start(server: &ServerProcess, _seed: u64) -> Result<Queue, Failure> {
        let load = |source| -> Result<String, Failure> {
            let reply = call(&mut server.client(), &["SCRIPT", "LOAD", source])?;
            Ok(reply.text().ok_or("SCRIPT LOAD returned no digest")?)
        };
        let connect = || (0..CLIENTS).map(|_| server.client()).collect();
        let mut queue = Queue {
            producers: connect(),
            workers: connect(),
            digests: [load(ADD)?, load(LOCK)?, load(FINISH)?],
            jobs: 0,
        };
        queue.round()?;
        Ok(queue)
    }

    fn round(&mut self) -> Result<usize, Failure> {
        let [add, lock, finish] = &self.digests;
        let script = |digest: &str, arg: &str| Batch::of(&["EVALSHA", digest, "0", arg]);
        let additions = [(); CLIENTS].map(|()| script(add, PAYLOAD));
        for _ in 0..WAVES {
            for worker in &mut self.workers {
                worker.send(&TAKE)?;
            }
            wave(&mut self.producers, &additions)?;
            let mut ids = Vec::new();
            for worker in &mut self.workers {
                ids.push(receive(worker)?.text().ok_or("BLMOVE returned no job")?);
            }
            for digest in [lock, finish] {
                let batches: Vec<_> = ids.iter().map(|id| script(digest, id)).collect();
                wave(&mut self.workers, &batches)?;
            }
        }
        self.jobs += WAVES * CLIENTS;
        Ok(WAVES * CLIENTS)
    }

    fn outcome(&self, server: &ServerProcess) -> Result<String, Failure> {
        let finished = call(&mut server.client(), &["GET", "finished"])?.text();
        match finished == Some(self.jobs.to_string()) {
            true => Ok(format!("all {} jobs finished", self.jobs)),
            false => Err(format!("{finished:?} of {} jobs finished", self.jobs).into()),
        }
    }
}
