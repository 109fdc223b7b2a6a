//! The end of every trial. Reads alone would miss a leaked pause, a stuck MISCONF or an AOF writer that has stopped.

use super::keys::{Key, Promise, TAGS, request};
use super::shards::Shard;
use super::trial::{Done, Persistence, Trial};
use super::tripwire::Fault;
use crate::os;

impl Trial {
    /// Checks the keys. Then every shard must acknowledge a write that reaches its replicas and survives one more kill.
    pub(super) fn check(&mut self) -> Done {
        self.check_keys()?;
        let written = self.write_to_every_shard()?;
        self.expect_everywhere(written)?;
        if !self.setting.keeps_saved(Fault::Kill) {
            return Ok(());
        }
        let done = self.kill_once_more().and_then(|()| self.check_keys());
        done.map_err(|error| format!("after the last kill, {error}"))
    }

    /// Returns one acknowledged key for each shard.
    pub(super) fn write_to_every_shard(&mut self) -> Result<Vec<Key>, String> {
        let mut written = Vec::new();
        for shard in self.settled_shards()? {
            let (tag, mut attempt) = (tag_of(&shard), 0);
            self.wait("a shard to acknowledge the last write", |trial| {
                // The planner may still change roles, and a write whose outcome is unknown must not be repeated.
                let node = &trial.nodes[shard.nodes[attempt % shard.nodes.len()]];
                attempt += 1;
                let key = Key {
                    db: trial.dbs()[0],
                    name: format!("{tag}{attempt}:last"),
                };
                let is_acknowledged = request(node.address(), key.db, &key.write()).is_some();
                written.extend(is_acknowledged.then_some(key));
                is_acknowledged
            })?;
        }
        Ok(written)
    }

    /// Checks that every copy has these keys, which are promised from now on.
    pub(super) fn expect_everywhere(&mut self, keys: Vec<Key>) -> Done {
        let promises = Vec::from_iter(keys.into_iter().map(|key| (key, Promise::Present)));
        self.check_promises(&promises)?;
        self.promises.extend(promises);
        Ok(())
    }

    /// Kills and restarts all nodes, so that no replica covers for a file. Without files, it kills only the primaries.
    pub(super) fn kill_once_more(&mut self) -> Done {
        self.save(self.setting.persistence)?;
        let victims = match self.setting.persistence {
            Persistence::None => {
                Vec::from_iter(self.settled_shards()?.iter().map(|it| it.nodes[0]))
            }
            _ => Vec::from_iter((0..self.nodes.len()).filter(|&it| self.nodes[it].is_started())),
        };
        os::note(self.nodes[victims[0]].id, "the last kill");
        victims.iter().for_each(|&it| self.nodes[it].kill());
        victims.iter().for_each(|&it| self.nodes[it].start());
        Ok(())
    }
}

/// Returns a hash tag in one of the shard's slots.
fn tag_of(shard: &Shard) -> String {
    let others = (0_u32..).map(|number| format!("{{{number}}}"));
    let mut keys = (TAGS.iter().cloned().chain(others)).map(|name| Key { db: 0, name });
    let found = keys.find(|key| shard.owns(key));
    found.expect("every slot has a tag").name
}
