//! A standby of the scripted source: the real topology, coordinators and link machines, with sets of names as data.

use std::collections::{BTreeSet, VecDeque};

use almandine_catalog::{Args, OwnedRequest};
use almandine_cluster::dataset::{Divergence, Source};
use almandine_cluster::failover::Now;
use almandine_cluster::id::{ClusterId, NodeId, ShardId};
use almandine_cluster::nodes_conf::{self, ParsedFile};
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::site::foreign::{self, Imports};
use almandine_cluster::site::{Coordinator, Local, PollResult, Sample};
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{
    Address, Admission, Change, ExternalPrimary, Kind, MirrorState, PeerKind, SiteChange, Topology,
};
use almandine_link::attempt::{
    Attempt, Comparison, Effect as SyncEffect, Event, Preserved, PsyncReply,
};
use almandine_link::mirror::{Effect, Mirror, Progress, Situation};
use almandine_protocol::{Value, decode, info_field};

use crate::script::{Product, SHARDS, Script, node_id, slot_of};

/// Returns a deployment whose nodes have these numbers, and are each alone in a shard.
pub(crate) fn deployment(numbers: &[u8]) -> Topology {
    let admission = |number| Admission {
        node: node_id(number),
        join_seq: 1,
        kind: Kind::Data,
        address: Address {
            ip: Some([10, 0, 0, number].into()),
            port: 6379,
            bus_port: 16379,
            hostname: String::new(),
            tls_port: 0,
        },
    };
    let first = numbers[0];
    let mut topology = Topology::single_node(
        ClusterId::new([first; 20]),
        shard_id(first),
        admission(first),
    );
    for &number in &numbers[1..] {
        topology.admit(shard_id(number), admission(number));
    }
    topology
}

pub(crate) fn shard_id(number: u8) -> ShardId {
    ShardId::new([number; 20])
}

pub(crate) fn follow() -> SiteChange {
    SiteChange::Follow {
        seeds: vec![ExternalPrimary::parse("redis-10:6379").unwrap()],
        sentinel_name: None,
    }
}

/// A connection to the source. Its positions are the stream's offsets.
struct Link {
    mirror: Mirror,
    /// The replication ID of the primary that it leads to.
    id: Id,
    phase: Phase,
    buffered: Vec<u8>,
}

enum Phase {
    Handshake,
    /// The keys and the offset of the source at PSYNC.
    Snapshot(BTreeSet<String>, u64),
    Stream,
}

pub(crate) struct Shard {
    number: u8,
    pub(crate) coordinator: Coordinator,
    link: Option<Link>,
    history: History,
    offset: u64,
    pub(crate) keys: BTreeSet<String>,
    pub(crate) is_refusing: bool,
    pub(crate) progress: Progress,
    pub(crate) effects: Vec<Effect>,
}

pub(crate) struct World {
    pub(crate) source: Script,
    pub(crate) topology: Topology,
    pub(crate) shards: Vec<Shard>,
    /// The entries that are on their way into the Raft log.
    pub(crate) proposals: VecDeque<Change>,
    pub(crate) now_ms: u64,
    /// What ACL LIST returns.
    pub(crate) users: Vec<Vec<u8>>,
    /// The keys that were in a complete slot, and that no client has deleted since.
    pub(crate) owed: BTreeSet<String>,
    /// Added to the offset in INFO, as if the source had written that much more.
    pub(crate) backlog: u64,
}

impl World {
    pub(crate) fn new(product: Product) -> World {
        let shards = (1..=SHARDS as u8).map(|number| Shard {
            number,
            coordinator: Coordinator::default(),
            link: None,
            history: History::new(Id::new(1_000_000 + u64::from(number))),
            offset: 0,
            keys: BTreeSet::new(),
            is_refusing: false,
            progress: Progress::Open,
            effects: Vec::new(),
        });
        let mut world = World {
            source: Script::new(product),
            topology: deployment(&[1, 2, 3]),
            shards: shards.collect(),
            proposals: VecDeque::new(),
            now_ms: 1,
            users: Vec::new(),
            owed: BTreeSet::new(),
            backlog: 0,
        };
        world.propose(follow());
        world
    }

    /// Returns a standby that has copied these keys.
    pub(crate) fn synced(product: Product, keys: &[&str]) -> World {
        let mut world = World::new(product);
        keys.iter().for_each(|key| world.source.set(key));
        world.settle();
        world
    }

    pub(crate) fn propose(&mut self, change: SiteChange) {
        self.proposals
            .push_back(self.topology.site_entry(change, 1));
    }

    pub(crate) fn commit(&mut self, count: usize) {
        for change in self.proposals.drain(..count.min(self.proposals.len())) {
            // As in the Raft log, an entry that has become stale changes nothing.
            let result = self.topology.apply(&change);
            if let Change::Site { change, .. } = change {
                eprintln!("{} ms: {change:?}: {result:?}", self.now_ms);
            }
        }
    }

    pub(crate) fn complete_slots(&self, shard: usize) -> SlotSet {
        self.topology
            .complete_slots(shard_id(self.shards[shard].number))
    }

    /// Returns the shard of the source that `shard` follows.
    pub(crate) fn counterpart(&self, shard: usize) -> Option<usize> {
        let site = self.topology.site()?;
        let primary = site
            .counterpart(shard_id(self.shards[shard].number))
            .first()?;
        let is_there = |it: &crate::script::Shard| it.nodes.map(node_id).contains(&primary.id);
        self.source.shards.iter().position(is_there)
    }

    pub(crate) fn mirror_of(&self, source: usize) -> usize {
        (0..SHARDS)
            .find(|&it| self.counterpart(it) == Some(source))
            .unwrap()
    }

    fn poll_result(&self, shard: usize) -> Option<PollResult> {
        let (site, counterpart) = (self.topology.site()?, self.counterpart(shard));
        let mut poll_result = PollResult {
            at_ms: self.now_ms,
            claim_version: site.next_claim_version(),
            kind: Some(PeerKind::Cluster),
            ..PollResult::default()
        };
        let asked = counterpart.unwrap_or(0);
        let Ok(ParsedFile::Foreign(conf)) = nodes_conf::read(&self.source.nodes(asked)) else {
            panic!("{}", self.source.nodes(asked));
        };
        foreign::read_cluster(site, &conf, "unused", &mut poll_result).unwrap();
        let (info, own) = (self.source.shards[asked].info(), &conf.nodes[&conf.myself]);
        let field = |name: &str| info_field(&info, name);
        let (history, offset) = foreign::position(field)?;
        poll_result.sample = counterpart.map(|_| Sample {
            history,
            offset: offset + self.backlog,
            slots: own.slots.without(&own.migrating.keys().copied().collect()),
            imports: Some(Imports::new(own.epoch, field)),
        });
        poll_result.users = (counterpart == Some(0)).then(|| self.users.clone());
        Some(poll_result)
    }

    /// Polls the source from one node. The first node is the Raft leader.
    pub(crate) fn poll(&mut self, shard: usize) {
        self.now_ms += 1;
        let Some(poll_result) = self.poll_result(shard) else {
            return;
        };
        let (ms, node) = (self.now_ms, &mut self.shards[shard]);
        let local = Local {
            topology: &self.topology,
            myself: node_id(node.number),
            now: Now { ms, unix_ms: ms },
            is_leader: shard == 0,
            is_acting_primary: true,
            is_quiet: true,
            history: &node.history,
            offset: node.offset,
            stored_offset: node.offset,
            reachable: &BTreeSet::<NodeId>::from([1, 2, 3].map(node_id)),
        };
        self.proposals
            .extend(node.coordinator.step(&local, Ok(&poll_result)));
    }

    pub(crate) fn disconnect(&mut self, shard: usize) {
        self.shards[shard].link = None;
    }

    /// The node's proposals are in the Raft log or lost by the time that it serves again.
    pub(crate) fn restart(&mut self, shard: usize) {
        self.commit(usize::MAX);
        self.disconnect(shard);
        self.shards[shard].coordinator = Coordinator::default();
    }

    /// Runs an [`Attempt`]. The node cannot rewind.
    fn psync(&mut self, shard: usize) -> Option<()> {
        let theirs = &self.source.shards[self.counterpart(shard)?];
        let node = &mut self.shards[shard];
        let (id, end) = (theirs.history.id(), theirs.offset());
        let reported = Divergence::of(
            node.offset,
            theirs
                .history
                .common_offset(end, &node.history, node.offset),
        );
        let facts = Comparison {
            source: Source::of(&self.topology, node_id(node.number)),
            history: node.history.clone(),
            end: node.offset,
            reported: Some(reported),
            source_history: Some(theirs.history.clone()),
            is_requested: false,
            reused_id: None,
            settled: node.coordinator.status.settled_offset(
                &self.topology,
                shard_id(node.number),
                node.offset,
            ),
        };
        let mut link = node.link.take()?;
        let (mut attempt, mut event) = (Attempt::default(), Event::Compared);
        node.is_refusing = false;
        let is_streaming = loop {
            event = match attempt.step(event, &facts) {
                SyncEffect::Inspect(lost) => Event::Inspected(lost, !node.keys.is_empty()),
                SyncEffect::Quarantine(_) => Event::Preserved(Preserved {
                    offset: node.offset,
                }),
                SyncEffect::PrepareHealing(_) => Event::HealingPrepared(false),
                SyncEffect::Rewind(..) => Event::NotRewound,
                SyncEffect::Psync if reported == Divergence::None => {
                    Event::Replied(PsyncReply::Continue(Some(id)))
                }
                SyncEffect::Psync => Event::Replied(PsyncReply::FullResync(id, end)),
                SyncEffect::CheckMismatch => Event::NoMismatch,
                SyncEffect::PartialResync(_) => break true,
                SyncEffect::FullResync(..) => break false,
                SyncEffect::RefuseId(_) => panic!("the script never reuses an ID"),
                SyncEffect::Refuse(_) => {
                    node.is_refusing = true;
                    let node = node_id(node.number);
                    if facts.source == Source::Foreign(MirrorState::Synced) {
                        self.propose(SiteChange::Refuse { node });
                    }
                    return None;
                }
            };
        };
        eprintln!(
            "{} ms: shard {shard} connects with {reported:?}",
            self.now_ms
        );
        if is_streaming {
            (node.history, link.phase) = (theirs.history.clone(), Phase::Stream);
            link.mirror.on_stream(node.offset, node.offset);
        } else {
            link.phase = Phase::Snapshot(theirs.keys.clone(), end);
            link.mirror.on_snapshot();
        }
        node.link = Some(link);
        Some(())
    }

    /// Lets the link connect, receive up to `bytes`, and apply up to `requests`.
    pub(crate) fn replicate(&mut self, shard: usize, bytes: usize, requests: usize) {
        let Some(source) = self.counterpart(shard) else {
            return self.disconnect(shard);
        };
        let id = self.source.shards[source].history.id();
        self.shards[shard].link.take_if(|link| link.id != id);
        let node = &mut self.shards[shard];
        let link = node.link.get_or_insert_with(|| {
            let mut mirror = Mirror::new(&self.topology, node_id(node.number)).unwrap();
            mirror.on_handshake();
            Link {
                mirror,
                id,
                phase: Phase::Handshake,
                buffered: Vec::new(),
            }
        });
        if matches!(link.phase, Phase::Handshake)
            && (self.step(shard) != Progress::Open || self.psync(shard).is_none())
        {
            return;
        }
        let node = &mut self.shards[shard];
        if let Some(link) = node
            .link
            .as_mut()
            .filter(|link| matches!(link.phase, Phase::Stream))
        {
            let rest =
                &self.source.shards[source].stream[node.offset as usize + link.buffered.len()..];
            link.buffered.extend(&rest[..rest.len().min(bytes)]);
        }
        let mut left = requests;
        while self.step(shard) == Progress::Open && left > 0 {
            let (theirs, node) = (&self.source.shards[source], &mut self.shards[shard]);
            let link = node.link.as_mut().unwrap();
            if let Phase::Snapshot(keys, offset) = std::mem::replace(&mut link.phase, Phase::Stream)
            {
                (node.keys, node.history, node.offset) = (keys, theirs.history.clone(), offset);
                link.mirror.on_stream(node.offset, node.offset);
                return self.check();
            }
            let Some((request, length)) = decode(&link.buffered).unwrap() else {
                return;
            };
            let words = request.elements().unwrap();
            let request = OwnedRequest::new(words.iter().map(|it| it.bytes().unwrap()));
            if link
                .mirror
                .admit([(request.args(), node.offset + length as u64)].into_iter())
                == 1
            {
                link.buffered.drain(..length);
                node.offset += length as u64;
                eprintln!(
                    "{} ms: shard {shard} applies {:?}",
                    self.now_ms,
                    Vec::from_iter(words.iter().filter_map(Value::text)).join(" ")
                );
                apply(request.args(), &mut node.keys);
                left -= 1;
                self.check();
            }
        }
    }

    fn step(&mut self, shard: usize) -> Progress {
        let node = &mut self.shards[shard];
        let link = node.link.as_mut().unwrap();
        let (first, second) = link.buffered.split_at(link.buffered.len() / 2);
        let situation = Situation {
            topology: &self.topology,
            status: &node.coordinator.status,
            now_ms: self.now_ms,
            timeout_ms: 60_000,
            offset: node.offset,
            stored_offset: node.offset,
            is_handing_over: false,
            consumed: node.offset,
            buffered: &[first, second],
        };
        node.effects.clear();
        node.progress = Progress::Busy;
        while node.progress == Progress::Busy {
            node.progress = link.mirror.step(&situation, &mut node.effects);
        }
        for effect in &node.effects {
            if let Effect::Propose(change) = effect {
                self.proposals
                    .push_back(self.topology.site_entry(change.clone(), 1));
            }
        }
        node.link
            .take_if(|_| !matches!(node.progress, Progress::Open | Progress::Held(_)));
        node.progress
    }

    /// Gives every node a turn.
    pub(crate) fn round(&mut self, links: impl Fn(usize) -> bool) {
        self.now_ms += 600;
        for shard in 0..SHARDS {
            if links(shard) {
                self.replicate(shard, usize::MAX, usize::MAX);
            }
            self.poll(shard);
            self.commit(usize::MAX);
            self.check();
        }
    }

    /// Runs until the standby is a complete copy.
    #[track_caller]
    pub(crate) fn settle(&mut self) {
        for _ in 0..400 {
            self.round(|_| true);
            let is_copy = |shard| {
                let theirs = self.counterpart(shard).map(|it| &self.source.shards[it]);
                theirs.is_some_and(|it| {
                    it.slots == self.complete_slots(shard) && it.keys == self.shards[shard].keys
                })
            };
            if (0..SHARDS).all(is_copy) {
                return;
            }
        }
        panic!(
            "the standby does not catch up: {:?}",
            Vec::from_iter(self.shards.iter().map(|it| (it.progress, it.is_refusing)))
        );
    }

    /// A promotion at this moment must not lose any key that the standby has had, unless it would need `--force`.
    pub(crate) fn check(&mut self) {
        for shard in 0..SHARDS {
            let (slots, keys) = (self.complete_slots(shard), &self.shards[shard].keys);
            let is_complete = |key: &&String| slots.contains(slot_of(key));
            let missing = self
                .owed
                .iter()
                .filter(is_complete)
                .find(|key| !keys.contains(*key));
            assert_eq!(
                missing, None,
                "a complete slot of shard {shard} lacks a key"
            );
            let exists = |key: &&String| self.source.shards.iter().any(|it| it.keys.contains(*key));
            let served = Vec::from_iter(keys.iter().filter(is_complete).filter(exists).cloned());
            self.owed.extend(served);
        }
    }
}

fn apply(args: Args<'_>, keys: &mut BTreeSet<String>) {
    let text = |at| String::from_utf8_lossy(args.at(at)).into_owned();
    if args.is(0, "set") || args.is(0, "restore-asking") {
        keys.insert(text(1));
    } else if args.is(0, "del") || args.is(0, "unlink") {
        keys.remove(&text(1));
    } else if args.is(0, "trimslots") {
        let trimmed: SlotSet = Slot::parse_range(&format!("{}-{}", text(3), text(4)))
            .unwrap()
            .collect();
        keys.retain(|key| !trimmed.contains(slot_of(key)));
    }
}
