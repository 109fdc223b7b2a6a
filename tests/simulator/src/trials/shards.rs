//! Finds out from the nodes of a trial which shards they form, and checks the keys of each.

use super::host::Host;
use super::keys::{self, Failure, Key, Promise, Writer};
use super::trial::{Done, Mode, Trial};
use crate::os;
use almandine_tests::resp::info_field;

impl Trial {
    /// Waits until every slot is served, and every running replica is in sync with its primary.
    pub(super) fn settle(&mut self) -> Done {
        self.settled_shards().map(drop)
    }

    pub(super) fn settled_shards(&mut self) -> Result<Vec<Shard>, String> {
        let mut shards = None;
        self.wait("the nodes to serve and be in sync", |it| {
            shards = it.shards();
            shards.is_some()
        })?;
        Ok(shards.unwrap_or_default())
    }

    /// Returns the shards that own slots, if the nodes have settled.
    pub(super) fn shards(&self) -> Option<Vec<Shard>> {
        let running = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_started());
        let infos: Vec<(usize, String)> = running
            .map(|(node, it)| (node, it.text("INFO replication persistence")))
            .collect();
        let field = |info: &str, name: &str| info_field(info, name).unwrap_or_default().to_owned();
        let number = |info: &str, name: &str| field(info, name).parse::<u64>().ok();
        let mut shards = Vec::new();
        let mut attached = 0;
        // The primary of a standby's shard is a replica of the other site.
        let is_primary =
            |info: &str| field(info, "role") == "master" || info_field(info, "site_link").is_some();
        for (primary, info) in infos.iter().filter(|(_, it)| is_primary(it)) {
            let host = &self.nodes[*primary];
            let is_replica =
                |it: &&(usize, String)| number(&it.1, "master_port") == Some(host.port.into());
            let replicas: Vec<_> = infos.iter().filter(is_replica).collect();
            // A writer keeps the offsets apart.
            let offset = number(info, "master_repl_offset")
                .filter(|_| !self.writer.as_ref().is_some_and(Writer::is_running));
            let is_synced = |(_, it): &&(usize, String)| {
                field(it, "master_link_status") == "up"
                    && number(it, "master_repl_offset") >= offset
            };
            let slots = self.slots(host)?;
            let in_sync = number(info, "insync_replicas");
            let is_protected = match self.has_own_defaults {
                // A primary may be alone, and an idle one keeps its last replica in the set even if that is down.
                true => in_sync >= Some(replicas.len() as u64),
                false => in_sync == Some(replicas.len().max(1) as u64),
            };
            let is_confirmed = self.setting.mode != Mode::Durable
                || slots.is_empty()
                || (field(info, "ack_mode") == "durable" && is_protected);
            let is_serving = field(info, "loading") == "0"
                && ["", "ok", "following"].contains(&&*field(info, "group_state"))
                && number(info, "connected_slaves") == Some(replicas.len() as u64);
            if !(is_serving && is_confirmed && replicas.iter().all(is_synced)) {
                return None;
            }
            attached += 1 + replicas.len();
            let nodes = [*primary]
                .into_iter()
                .chain(replicas.iter().map(|it| it.0))
                .collect();
            shards.extend((!slots.is_empty()).then_some(Shard { nodes, slots }));
        }
        let slots = shards
            .iter()
            .flat_map(|it| &it.slots)
            .map(|(first, last)| last - first + 1);
        (attached == infos.len() && slots.sum::<usize>() == 16_384).then_some(shards)
    }

    /// Returns the slot ranges of a primary, or `None` while its cluster is down.
    fn slots(&self, host: &Host) -> Option<Vec<(usize, usize)>> {
        if !self.is_cluster {
            return Some(vec![(0, 16_383)]);
        }
        host.text("CLUSTER INFO")
            .contains("cluster_state:ok")
            .then_some(())?;
        let nodes = host.text("CLUSTER NODES");
        let words = nodes
            .lines()
            .find(|it| it.contains("myself"))?
            .split(' ')
            .skip(8);
        let range = |word: &str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        Some(words.filter_map(range).collect())
    }

    /// Checks the promises on every node, and that replicas have the same keys as their primary.
    pub(super) fn check_keys(&mut self) -> Done {
        self.check_promises(&self.promises.clone())?;
        os::synchronize_clocks();
        self.wait("all copies to have the same digest", |trial| {
            trial
                .shards()
                .is_some_and(|shards| shards.iter().all(|shard| trial.has_equal_copies(shard)))
        })?;
        self.check_log()
    }

    pub(super) fn check_promises(&mut self, promises: &[(Key, Promise)]) -> Done {
        let mut result = Ok(());
        self.wait("a check without a change of roles", |it| {
            let Some(shards) = it.shards() else {
                return false;
            };
            result = shards
                .iter()
                .try_for_each(|shard| it.check_shard(shard, promises));
            !matches!(result, Err(Failure::Unavailable(_)))
        })
        .map_err(|error| format!("{error}: {result:?}"))?;
        Ok(result?)
    }

    fn has_equal_copies(&self, shard: &Shard) -> bool {
        let digests = Vec::from_iter(
            shard
                .nodes
                .iter()
                .map(|&node| self.nodes[node].text("DEBUG DIGEST")),
        );
        digests
            .iter()
            .all(|digest| !digest.is_empty() && *digest == digests[0])
    }

    fn check_shard(&self, shard: &Shard, promises: &[(Key, Promise)]) -> Result<(), Failure> {
        let own = promises.iter().filter(|(key, _)| shard.owns(key));
        let promises: Vec<_> = own.cloned().collect();
        let mut first = None;
        for host in shard.nodes.iter().map(|&it| &self.nodes[it]) {
            let mut client = host.client().map_err(Failure::Unavailable)?;
            let found = keys::check(&mut client, &promises).map_err(|it| it.on_port(host.port))?;
            if *first.get_or_insert_with(|| found.clone()) != found {
                return Err(Failure::Wrong(format!(
                    "the replica on port {} differs from its primary",
                    host.port
                )));
            }
        }
        Ok(())
    }
}

/// A primary, its replicas and their slot ranges.
pub(super) struct Shard {
    pub(super) nodes: Vec<usize>,
    pub(super) slots: Vec<(usize, usize)>,
}

impl Shard {
    pub(super) fn has_slot(&self, slot: usize) -> bool {
        self.slots
            .iter()
            .any(|(first, last)| (first..=last).contains(&&slot))
    }

    pub(super) fn owns(&self, key: &Key) -> bool {
        self.has_slot(key.slot())
    }
}
