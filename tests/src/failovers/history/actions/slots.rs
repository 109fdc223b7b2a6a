//! Actions that move slots. Each ends with the original assignment, from which later rounds choose their keys.

use almandine_cluster::slot::Slot;

use super::{Operator, Target, retry};
use crate::scaling::Job;

/// About as long as the migration of a few keys takes.
const MIGRATION_MS: usize = 40;

impl Operator<'_> {
    /// Moves the slot that holds a shard's test keys to the next shard and back. Usually the source or the target is
    /// killed or partitioned during the first move.
    pub(super) fn migrate(&mut self, source: Target) -> Result<(), String> {
        let shard = (source.shard + 1) % self.deployment.shards;
        self.add_routes(source.shard, shard);
        let slot = Slot::of(self.workload.tag(source.shard).as_bytes()).index();
        let primary = retry(|| self.deployment.fixture.primary(shard))?;
        let id = self.import(shard, &format!("{slot} {slot}"))?;
        self.pause_randomly(MIGRATION_MS);
        let side = [
            source,
            Target {
                shard,
                primary,
                ..source
            },
        ][self.rng.below(2)];
        match self.rng.below(3) {
            0 => self.crash(side.primary)?,
            1 => self.partition(side),
            _ => {}
        }
        self.await_job(&id)?;
        self.wait_for_writes("after the migration")?;
        self.restore_slots()
    }

    /// Shrinks the cluster by one shard with CLUSTER LAYOUT SET, and grows it back. The two nodes of the removed shard
    /// are the only unused ones, so they form the new shard.
    pub(super) fn change_layout(&mut self) -> Result<(), String> {
        let shards = self.deployment.shards;
        for clients in 0..shards {
            (0..shards)
                .filter(|&it| it != clients)
                .for_each(|it| self.add_routes(clients, it));
        }
        for count in [shards - 1, shards] {
            self.command(0, &format!("CLUSTER LAYOUT SET SHARDS {count} REPLICAS 1"))?;
            retry(|| {
                match self
                    .deployment
                    .nodes()
                    .try_call(0, "CLUSTER LAYOUT SHOW")?
                    .text()
                {
                    Some(shown) if shown.contains("state:converged") => Ok(()),
                    shown => Err(format!("the layout does not converge: {shown:?}")),
                }
            })?;
            self.wait_for_writes("after a layout change")?;
        }
        self.command(0, "CLUSTER LAYOUT CANCEL")?;
        self.restore_slots()
    }

    /// Lets the clients of shard `clients` also try the nodes of `shard`.
    fn add_routes(&self, clients: usize, shard: usize) {
        for &number in self.deployment.fixture.members(shard) {
            self.workload
                .add_node(clients, self.deployment.ports(number));
        }
    }

    fn import(&mut self, shard: usize, ranges: &str) -> Result<String, String> {
        let line = format!("CLUSTER MIGRATION IMPORT {ranges}");
        self.deployment.note(format!("shard {shard}: {line}"));
        let fixture = &self.deployment.fixture;
        retry(|| {
            let reply = fixture.cluster.try_call(fixture.primary(shard)?, &line)?;
            reply
                .text()
                .filter(|_| !reply.is_error())
                .ok_or_else(|| format!("{line}: {reply:?}"))
        })
    }

    fn await_job(&mut self, id: &str) -> Result<Job, String> {
        let job = retry(|| match self.deployment.nodes().job(0, id)? {
            job if job.has_ended() => Ok(job),
            job => Err(format!("the migration does not end: {job:?}")),
        })?;
        self.deployment.note(format!("{job:?}"));
        Ok(job)
    }

    fn restore_slots(&mut self) -> Result<(), String> {
        self.deployment.wait_until_recovered()?;
        let topology = self
            .deployment
            .nodes()
            .try_wait_for_topology("the nodes agree", |_| true)?;
        for shard in 0..self.deployment.shards {
            for owner in topology.nodes.values() {
                let fixture = &self.deployment.fixture;
                let original = fixture.first_slot(shard)..fixture.first_slot(shard + 1);
                let slots: Vec<usize> = owner
                    .slot_numbers()
                    .filter(|it| original.contains(it))
                    .collect();
                if slots.is_empty()
                    || fixture
                        .members(shard)
                        .contains(&fixture.cluster.number_of(owner))
                {
                    continue;
                }
                let ranges: Vec<_> = slots
                    .chunk_by(|a, b| a + 1 == *b)
                    .map(|it| format!("{} {}", it[0], it[it.len() - 1]))
                    .collect();
                let id = self.import(shard, &ranges.join(" "))?;
                let job = self.await_job(&id)?;
                if job.text("state") != "completed" {
                    return Err(format!("a migration without faults has failed: {job:?}"));
                }
            }
        }
        Ok(())
    }
}
