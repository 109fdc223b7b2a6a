//! A Redis or Valkey cluster of three shards, as a standby sees it: replication streams, CLUSTER NODES and INFO.

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::id::NodeId;
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_protocol::write_request;

pub(crate) const SHARDS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Product {
    Redis,
    Valkey,
}

pub(crate) struct Shard {
    /// The primary comes first.
    pub(crate) nodes: [u8; 2],
    pub(crate) history: History,
    pub(crate) stream: Vec<u8>,
    pub(crate) keys: BTreeSet<String>,
    pub(crate) slots: SlotSet,
    /// The slots that are MIGRATING, and their targets.
    pub(crate) migrating: BTreeMap<Slot, usize>,
    pub(crate) epoch: u64,
    /// The calls of RESTORE-ASKING since the primary has started.
    restored: u64,
    /// Each request of the stream, as text.
    requests: Vec<String>,
}

pub(crate) struct Script {
    product: Product,
    pub(crate) shards: Vec<Shard>,
    /// Yields config epochs and replication IDs.
    counter: u64,
}

pub(crate) fn node_id(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

pub(crate) fn slot_of(key: &str) -> Slot {
    Slot::of(key.as_bytes())
}

impl Shard {
    pub(crate) fn emit(&mut self, line: &str) {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        write_request(words.into_iter(), &mut self.stream);
        eprintln!("source {} writes {line}", self.nodes[0]);
        self.requests.push(line.to_owned());
    }

    pub(crate) fn offset(&self) -> u64 {
        self.stream.len() as u64
    }

    pub(crate) fn keys_in(&self, slot: Slot) -> Vec<String> {
        Vec::from_iter(self.keys.iter().filter(|it| slot_of(it) == slot).cloned())
    }

    pub(crate) fn info(&self) -> String {
        let mut text = format!(
            "role:master\r\nmaster_replid:{}\r\nmaster_repl_offset:{}\r\n",
            self.history.id(),
            self.offset()
        );
        if let Some((id, end)) = self.history.previous() {
            text += &format!("master_replid2:{id}\r\nsecond_repl_offset:{}\r\n", end + 1);
        }
        if self.restored > 0 {
            text += &format!("cmdstat_restore-asking:calls={},usec=1\r\n", self.restored);
        }
        text
    }
}

impl Script {
    pub(crate) fn new(product: Product) -> Script {
        let shards = ["0-5460", "5461-10922", "10923-16383"]
            .into_iter()
            .zip(0..)
            .map(|(range, at)| Shard {
                nodes: [10 + 2 * at, 11 + 2 * at],
                history: History::new(Id::new(at.into())),
                stream: Vec::new(),
                keys: BTreeSet::new(),
                slots: Slot::parse_range(range).unwrap().collect(),
                migrating: BTreeMap::new(),
                epoch: at.into(),
                restored: 0,
                requests: Vec::new(),
            });
        Script {
            product,
            shards: shards.collect(),
            counter: 10,
        }
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(crate) fn owner(&self, slot: Slot) -> usize {
        self.shards
            .iter()
            .position(|it| it.slots.contains(slot))
            .unwrap()
    }

    /// Returns the target of a key-by-key migration.
    pub(crate) fn target(&self, slot: Slot) -> Option<usize> {
        self.shards[self.owner(slot)].migrating.get(&slot).copied()
    }

    /// A key that the owner of a migrating slot lacks is at the target.
    fn home(&mut self, key: &str) -> &mut Shard {
        let owner = self.owner(slot_of(key));
        let asked = self
            .target(slot_of(key))
            .filter(|_| !self.shards[owner].keys.contains(key));
        &mut self.shards[asked.unwrap_or(owner)]
    }

    pub(crate) fn set(&mut self, key: &str) {
        let shard = self.home(key);
        shard.keys.insert(key.to_owned());
        shard.emit(&format!("SET {key} v"));
    }

    pub(crate) fn delete(&mut self, key: &str) {
        let shard = self.home(key);
        if shard.keys.remove(key) {
            shard.emit(&format!("DEL {key}"));
        }
    }

    pub(crate) fn open_slot(&mut self, slot: Slot, target: usize) {
        let owner = self.owner(slot);
        self.shards[owner].migrating.insert(slot, target);
    }

    /// Runs MIGRATE for up to `count` keys.
    pub(crate) fn migrate(&mut self, slot: Slot, from: usize, to: usize, count: usize) {
        for key in self.shards[from].keys_in(slot).into_iter().take(count) {
            self.shards[to].emit(&format!("RESTORE-ASKING {key} 0 PAYLOAD"));
            self.shards[to].restored += 1;
            self.shards[from].emit(&format!("DEL {key}"));
            self.shards[from].keys.remove(&key);
            self.shards[to].keys.insert(key);
        }
    }

    /// Ends a key-by-key migration, or else undoes it, which changes no epoch.
    pub(crate) fn close_slot(&mut self, slot: Slot, is_undone: bool) {
        let owner = self.owner(slot);
        let target = self.shards[owner].migrating.remove(&slot).unwrap();
        if is_undone {
            self.migrate(slot, target, owner, usize::MAX);
        } else {
            self.migrate(slot, owner, target, usize::MAX);
            self.assign(slot, target);
        }
    }

    fn assign(&mut self, slot: Slot, target: usize) {
        let (owner, only) = (self.owner(slot), SlotSet::from_iter([slot]));
        self.shards[owner].slots.subtract(&only);
        self.shards[target].slots.insert(slot);
        self.shards[target].epoch = self.next();
    }

    pub(crate) fn move_atomically(&mut self, slot: Slot, target: usize) {
        let owner = self.owner(slot);
        let keys = self.shards[owner].keys_in(slot);
        let each = |command: &str, rest: &str| {
            keys.iter()
                .map(|key| format!("{command} {key}{rest};"))
                .collect::<String>()
        };
        let (sets, sync, count) = (each("SET", " v"), "CLUSTER SYNCSLOTS", keys.len());
        let task = |state| format!("{sync} CONF ASM-TASK ID:ID:ID:{state}:{slot}-{slot};");
        let (imported, exported) = match self.product {
            Product::Redis => (
                format!(
                    "{}FUNCTION RESTORE PAYLOAD REPLACE;{sync} CONF SLOT-INFO {slot}:{count}:0;{sets}{}",
                    task("import:connecting"),
                    task("import:completed")
                ),
                format!(
                    "{}{}TRIMSLOTS RANGES 1 {slot} {slot}",
                    task("migrate:wait-rdbchannel"),
                    task("migrate:completed")
                ),
            ),
            Product::Valkey => (
                format!(
                    "{sync} ESTABLISH SOURCE ID NAME ID SLOTSRANGE {slot} {slot};{sets}{sync} SNAPSHOT-EOF;{sync} PAUSED;\
                     {sync} FAILOVER-GRANTED;{sync} FINISH STATE SUCCESS NAME ID MESSAGE"
                ),
                each("UNLINK", ""),
            ),
        };
        for (shard, lines) in [(target, imported), (owner, exported)] {
            lines
                .split_terminator(';')
                .for_each(|line| self.shards[shard].emit(line));
        }
        self.shards[owner].keys.retain(|key| slot_of(key) != slot);
        self.shards[target].keys.extend(keys);
        self.assign(slot, target);
    }

    /// Promotes the replica, which lacks the write of `lost`.
    pub(crate) fn fail_over(&mut self, shard: usize, lost: Option<&str>) {
        let (epoch, shard) = (self.next(), &mut self.shards[shard]);
        if let Some(key) = lost {
            let start = shard.stream.windows(4).rposition(|it| it == b"*3\r\n");
            shard.stream.truncate(start.unwrap());
            shard.keys.remove(key);
        }
        shard.history.switch_id(Id::new(epoch), shard.offset());
        shard.nodes.reverse();
        (shard.epoch, shard.restored) = (epoch, 0);
    }

    /// A primary that starts from its AOF has its keys, but a new history.
    pub(crate) fn restart(&mut self, shard: usize) {
        let (id, shard) = (Id::new(self.next()), &mut self.shards[shard]);
        (shard.history, shard.restored) = (History::new(id), 0);
        shard.stream.clear();
    }

    /// Returns the reply of a primary to CLUSTER NODES.
    pub(crate) fn nodes(&self, asked: usize) -> String {
        let mut text = String::new();
        for (at, shard) in self.shards.iter().enumerate() {
            let ([first, second], epoch) = (shard.nodes, shard.epoch);
            let (primary, slots) = (node_id(first), shard.slots.to_string().replace(',', " "));
            let myself = if at == asked { "myself," } else { "" };
            text += &format!(
                "{primary} redis-{first}:6379@16379 {myself}master - 0 0 {epoch} connected {slots}"
            );
            for (slot, &target) in shard.migrating.iter().filter(|_| at == asked) {
                text += &format!(" [{slot}->-{}]", node_id(self.shards[target].nodes[0]));
            }
            text += &format!(
                "\n{} redis-{second}:6379@16379 slave {primary} 0 0 {epoch} connected\n",
                node_id(second)
            );
        }
        text
    }
}

/// `standby::recordings` in the server's tests checks that real servers still send these streams.
#[test]
fn the_script_sends_the_streams_that_were_recorded_from_redis_and_valkey() {
    for (product, recording) in [
        (
            Product::Redis,
            include_str!("../../../../tests/data/streams/redis.txt"),
        ),
        (
            Product::Valkey,
            include_str!("../../../../tests/data/streams/valkey.txt"),
        ),
    ] {
        let (mut script, slot) = (Script::new(product), slot_of("b"));
        script.set("{b}1");
        for is_undone in [true, false] {
            script.open_slot(slot, 1);
            script.migrate(slot, 0, 1, 1);
            script.close_slot(slot, is_undone);
        }
        script.move_atomically(slot, 0);
        script.delete("{b}1");
        let lines = script.shards[..2].iter().zip(0..).flat_map(|(shard, at)| {
            shard
                .requests
                .iter()
                .map(move |line| format!("{at} {line}\n"))
        });
        assert_eq!(lines.collect::<String>(), recording, "{product:?}");
    }
}
