//! Writes keys into a deployment in pipelined batches, following failovers and slot migrations.
//!
//! A batch is kept until its primaries and their connected replicas have confirmed it. Whatever fails for a transient
//! reason is sent again, to the node that owns the slot by then. A key-by-key migration (`-ASK`) is waited out.

mod durability;
mod indexes;
mod job;
mod kinds;
mod limits;
mod link;
mod replayer;

use std::collections::BTreeMap;
use std::mem;

use almandine_protocol::Value;
use anyhow::{Error, Result, anyhow, bail, ensure};

pub(crate) use self::job::Job;
pub(crate) use self::kinds::{KindFlags, Plan, SourceKinds, change_kind};
pub(crate) use self::limits::Limits;
use self::link::Link;
pub(crate) use self::replayer::Replayer;
use crate::client::{Address, Connection, Connector, Wording, in_parallel};
use crate::deployment::{Deployment, Node, Retry};

/// [`Loader::write`] sends a batch once it has this many bytes.
const BATCH_BYTES: usize = 2 << 20;

pub(crate) struct Loader {
    connector: Connector,
    deployment: Deployment,
    limits: Limits,
    links: BTreeMap<Address, Link>,
    /// The last state in which each node was reachable.
    last_seen: BTreeMap<Address, Node>,
    queue: Vec<Job>,
    queued_bytes: usize,
}

impl Loader {
    /// Finds the deployment of `seed`, and checks that every slot has a reachable primary. Changes nothing.
    pub(crate) fn connect(connector: &Connector, seed: &Address) -> Result<Loader> {
        let deployment = Deployment::discover(connector, seed)?;
        deployment.check_all_slots_served()?;
        Ok(Loader {
            connector: connector.clone(),
            limits: Limits::read(connector, &deployment)?,
            last_seen: deployment
                .primaries()
                .map(|node| (node.address.clone(), node.clone()))
                .collect(),
            deployment,
            links: BTreeMap::new(),
            queue: Vec::new(),
            queued_bytes: 0,
        })
    }

    /// Returns the target as of the connection, the last retry or [`Loader::finish`].
    pub(crate) fn deployment(&self) -> &Deployment {
        &self.deployment
    }

    pub(crate) fn limits(&self) -> Limits {
        self.limits
    }

    /// Runs all later jobs in `db`, whichever database they name.
    pub(crate) fn use_database(&mut self, db: u32) {
        self.limits.only_database = Some(db);
    }

    pub(crate) fn only_database(&self) -> Option<u32> {
        self.limits.only_database
    }

    /// Returns the request that empties the database of [`Loader::use_database`], or else all. It frees the keys in the
    /// background, so that a large node does not stall.
    fn deletion(&self) -> [&'static [u8]; 2] {
        let name = self.only_database().map_or("FLUSHALL", |_| "FLUSHDB");
        [name.as_bytes(), b"ASYNC"]
    }

    /// Empties the database of [`Loader::use_database`], or else all.
    pub(crate) fn delete_keys(&mut self) -> Result<()> {
        let (request, db) = (self.deletion(), self.only_database());
        self.on_each_primary(|connection, primary, deployment| {
            if holds_database(deployment, primary, db) {
                if let Some(db @ 1..) = db {
                    connection.call(&["SELECT", &db.to_string()])?;
                }
                connection.call(&request)?;
            }
            Ok(())
        })
        .map(drop)
    }

    /// Queues a job whose replies matter only if they are errors.
    pub(crate) fn write(&mut self, job: Job) -> Result<()> {
        self.queued_bytes += job.size();
        self.queue.push(job);
        if self.queued_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Executes the queued jobs. Fails if any of them gets an error reply.
    pub(crate) fn flush(&mut self) -> Result<()> {
        let jobs = mem::take(&mut self.queue);
        self.queued_bytes = 0;
        for (job, replies) in jobs.iter().zip(self.execute(&jobs)?) {
            if let Some(reply) = first_error(&replies) {
                bail!("cannot write {}: {reply}", job.label());
            }
        }
        Ok(())
    }

    /// Executes reads or writes at once, ahead of the queue and in no particular order. Returns the replies to each job,
    /// including permanent errors.
    pub(crate) fn execute(&mut self, jobs: &[Job]) -> Result<Vec<Vec<Value>>> {
        jobs.iter().try_for_each(|job| self.limits.check(job))?;
        let (mut results, mut retry) = (vec![None; jobs.len()], Retry::default());
        while let Err(error) = self.attempt(jobs, &mut results) {
            retry.after(error)?;
            self.refresh()?;
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Sends the jobs that have no result yet, to all primaries in parallel. Succeeds if all have one afterwards.
    fn attempt(&mut self, jobs: &[Job], results: &mut [Option<Vec<Value>>]) -> Result<()> {
        let mut routes: BTreeMap<&Address, Vec<usize>> = BTreeMap::new();
        let primaries: Vec<&Node> = self.deployment.primaries().collect();
        let homes = self.deployment.homes();
        for index in (0..jobs.len()).filter(|&index| results[index].is_none()) {
            let db = self.limits.only_database.unwrap_or(jobs[index].db);
            let slot = homes.slot(db as usize, &jobs[index].key);
            let Some(owner) = primaries.iter().find(|node| node.slots.contains(slot)) else {
                bail!("slot {slot} has no primary");
            };
            routes.entry(&owner.address).or_default().push(index);
        }
        let (connector, links) = (&self.connector, &mut self.links);
        let routes = routes
            .into_iter()
            .map(|(address, indexes)| (address, links.remove(address), indexes));
        let batches = in_parallel(routes, |(address, link, mut indexes)| {
            indexes.sort_by_key(|&index| jobs[index].db);
            let mut link = link.map_or_else(|| Link::open(connector, address), Ok)?;
            let replies = link.execute(
                &Vec::from_iter(indexes.iter().map(|&index| &jobs[index])),
                self.limits.only_database,
            )?;
            Ok::<_, Error>((address, link, indexes.into_iter().zip(replies)))
        });
        let mut outcome = Ok(());
        for batch in batches {
            let (address, link, replies) = match batch {
                Ok(done) => done,
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };
            links.insert(address.clone(), link);
            for (index, replies) in replies {
                match first_error(&replies).filter(|reply| Retry::is_transient(reply)) {
                    Some(reply) => {
                        outcome = outcome.and_then(|()| Err(anyhow!("{address} replied: {reply}")))
                    }
                    None => results[index] = Some(replies),
                }
            }
        }
        outcome
    }

    /// Loads a function library on every primary, replacing one of the same name.
    pub(crate) fn load_library(&mut self, code: &[u8]) -> Result<()> {
        self.broadcast(&[b"FUNCTION", b"LOAD", b"REPLACE", code])
            .map(drop)
    }

    /// Loads a function library on the primaries that have none of that name.
    pub(crate) fn add_library(&mut self, code: &[u8]) -> Result<()> {
        self.on_each_primary(|connection, _, _| {
            match connection.call(&[b"FUNCTION".as_slice(), b"LOAD", code]) {
                Err(error) if !Wording::LibraryExists.caused(&error) => Err(error),
                _ => Ok(()),
            }
        })
        .map(drop)
    }

    /// Runs an idempotent command on every primary, and returns their replies.
    pub(crate) fn broadcast(&mut self, args: &[&[u8]]) -> Result<Vec<Value>> {
        self.on_each_primary(|connection, _, _| connection.call(args))
    }

    /// Runs `step` on every primary in parallel. After a transient failure it runs on all of them again.
    fn on_each_primary<T: Send>(
        &mut self,
        step: impl Fn(&mut Connection, &Node, &Deployment) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        let mut retry = Retry::default();
        loop {
            let (connector, deployment) = (&self.connector, &self.deployment);
            let run = |primary: &Node| {
                let mut link = Link::open(connector, &primary.address)?;
                let result = step(&mut link.connection, primary, deployment)?;
                link.await_replicas().map(|()| result)
            };
            let results = deployment.check_all_slots_served().and_then(|()| {
                in_parallel(deployment.primaries(), run)
                    .into_iter()
                    .collect()
            });
            match results {
                Ok(results) => return Ok(results),
                Err(error) => retry.after(error)?,
            }
            self.refresh()?;
        }
    }

    /// Reads the current primaries. Fails if one of them may have lost keys that it had confirmed.
    fn refresh(&mut self) -> Result<()> {
        let mut retry = Retry::default();
        self.deployment = loop {
            match self
                .deployment
                .refresh(&self.connector)
                .and_then(|found| found.check_all_slots_served().map(|()| found))
            {
                Ok(found) => break found,
                Err(error) => retry.after(error)?,
            }
        };
        for node in self
            .deployment
            .nodes
            .iter()
            .filter(|node| node.info.is_ok())
        {
            let Some(before) = self.last_seen.insert(node.address.clone(), node.clone()) else {
                continue;
            };
            ensure!(
                node.slots.is_empty()
                    || durability::has_aof(node)
                    || node.get("run_id") == before.get("run_id"),
                "{} restarted without an AOF and may have lost keys",
                node.address
            );
        }
        Ok(())
    }
}

/// Whether the shard of `primary` can have keys of `db`. `None` stands for all databases.
fn holds_database(deployment: &Deployment, primary: &Node, db: Option<u32>) -> bool {
    let home = db.and_then(|db| deployment.homes().get(db as usize));
    home.is_none_or(|slot| primary.slots.contains(slot))
}

fn first_error(replies: &[Value]) -> Option<String> {
    replies.iter().find_map(|reply| match reply {
        Value::Error(text) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    })
}
