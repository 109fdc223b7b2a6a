//! Keys of six types with 1 to 16 KiB each. A value has fixed parts and a version, which one idempotent command changes.

use std::ops::RangeInclusive;
use std::time::Duration;

use almandine_storage::Rng;

use crate::golden::flatten;
use crate::process::wait_for;
use crate::resp::Value;
use crate::scaling::Router;

const MEAN_BYTES: usize = 8704;
const PARTS: usize = 8;
const BATCH: usize = 64;
/// Long enough for all nodes to restart.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    String,
    Hash,
    List,
    Zset,
    Json,
    /// Stays at version 0.
    Set,
}

#[derive(Clone, Copy)]
struct Key(usize);

impl Key {
    fn kind(self) -> Kind {
        [
            Kind::String,
            Kind::Hash,
            Kind::List,
            Kind::Zset,
            Kind::Json,
            Kind::Set,
        ][self.0 % 6]
    }

    /// In ascending order.
    fn parts(self) -> [String; PARTS] {
        let mut rng = Rng::new(self.0 as u64);
        let length = (1024 + rng.below(15 * 1024)) / PARTS;
        std::array::from_fn(|number| {
            let mut bytes = vec![b'a' + number as u8];
            while bytes.len() < length {
                bytes.extend(
                    (rng.bits() & 0x1717_1717_1717_1717 | 0x6060_6060_6060_6060).to_le_bytes(),
                );
            }
            String::from_utf8(bytes).expect("ASCII")
        })
    }

    fn request(self, name: &str, args: &[&str]) -> Vec<String> {
        [name, &format!("key:{}", self.0)]
            .iter()
            .chain(args)
            .map(|it| (*it).to_owned())
            .collect()
    }

    fn create(self, version: u32) -> Vec<String> {
        let (parts, version) = (self.parts(), version.to_string());
        let (name, mut args) = match self.kind() {
            Kind::String => {
                return self.request("SET", &[&format!("{version} {}", parts.join(" "))]);
            }
            Kind::Json => {
                return self.request(
                    "JSON.SET",
                    &["$", &format!("[{version},\"{}\"]", parts.join("\",\""))],
                );
            }
            Kind::Hash => ("HSET", vec!["v", &version]),
            Kind::Zset => ("ZADD", vec![&version, "v"]),
            Kind::List => ("RPUSH", vec![version.as_str()]),
            Kind::Set => ("SADD", vec!["0"]),
        };
        for part in &parts {
            args.extend(match self.kind() {
                Kind::Hash => Some(&part[..1]),
                Kind::Zset => Some("-1"),
                _ => None,
            });
            args.push(part);
        }
        self.request(name, &args)
    }

    fn update(self, version: u32) -> Vec<String> {
        let text = version.to_string();
        match self.kind() {
            Kind::String | Kind::Set => self.create(version),
            Kind::Hash => self.request("HSET", &["v", &text]),
            Kind::List => self.request("LSET", &["0", &text]),
            Kind::Zset => self.request("ZADD", &[&text, "v"]),
            Kind::Json => self.request("JSON.SET", &["$[0]", &text]),
        }
    }

    fn read(self) -> Vec<String> {
        match self.kind() {
            Kind::String => self.request("GET", &[]),
            Kind::Hash => self.request("HVALS", &[]),
            Kind::List => self.request("LRANGE", &["0", "-1"]),
            Kind::Zset => self.request("ZRANGE", &["0", "-1", "WITHSCORES"]),
            Kind::Json => self.request("JSON.GET", &[]),
            Kind::Set => self.request("SMEMBERS", &[]),
        }
    }

    /// Returns the version in the reply to [`Key::read`].
    fn check(self, reply: Value, versions: RangeInclusive<u32>) -> u32 {
        let text = flatten(reply);
        let separator = if self.kind() == Kind::Json { ',' } else { ' ' };
        let words = text
            .split(separator)
            .map(|it| it.trim_matches(['[', ']', '"']));
        let mut words = Vec::from_iter(words.filter(|it| !["v", "-1"].contains(it)));
        words.sort_unstable();
        let version = words[0]
            .parse()
            .ok()
            .filter(|it| versions.contains(it) && words[1..] == self.parts());
        version.unwrap_or_else(|| panic!("key:{} is not at {versions:?}: {text:.200}", self.0))
    }
}

fn repeat_until_accepted(router: &mut Router, requests: &[Vec<String>]) -> Vec<Value> {
    let mut failure = None;
    let replies = wait_for(TIMEOUT, || {
        let replies = router.pipeline(requests);
        failure = replies
            .iter()
            .find(|it| !it.as_ref().is_ok_and(|it| !it.is_error()))
            .cloned();
        let text = failure
            .iter()
            .flatten()
            .find_map(Value::text)
            .unwrap_or_default();
        assert!(
            !text.starts_with("OOM") && !text.starts_with("IOERR"),
            "{text}"
        );
        failure
            .is_none()
            .then(|| replies.into_iter().flatten().collect())
    });
    replies.unwrap_or_else(|| panic!("{failure:?}"))
}

/// The acknowledged version of each key.
#[derive(Clone)]
pub(super) struct Dataset {
    versions: Vec<u32>,
    rng: Rng,
}

impl Dataset {
    pub(super) fn new(bytes: usize, seed: u64) -> Dataset {
        Dataset {
            versions: vec![0; bytes / MEAN_BYTES],
            rng: Rng::new(seed),
        }
    }

    fn shuffled_keys(&mut self) -> Vec<Key> {
        let mut keys = Vec::from_iter((0..self.versions.len()).map(Key));
        keys.sort_by_cached_key(|_| self.rng.bits());
        keys
    }

    /// Replaces every value, in random order.
    pub(super) fn write_all(&mut self, router: &mut Router) {
        for keys in self.shuffled_keys().chunks(BATCH) {
            let requests = keys
                .iter()
                .flat_map(|key| [key.request("DEL", &[]), key.create(self.versions[key.0])]);
            repeat_until_accepted(router, &Vec::from_iter(requests));
        }
    }

    /// Reads and changes a random key. Only a primary accepts both.
    pub(super) fn change_one(&mut self, router: &mut Router) {
        let key = Key(self.rng.below(self.versions.len()));
        let old = self.versions[key.0];
        let new = old + u32::from(key.kind() != Kind::Set);
        key.check(
            repeat_until_accepted(router, &[key.read(), key.update(new)]).swap_remove(0),
            old..=new,
        );
        self.versions[key.0] = new;
    }

    /// Checks that every value is intact and no older than in `oldest`, and continues from the versions found.
    pub(super) fn read_all(&mut self, router: &mut Router, oldest: &Dataset) {
        for keys in self.shuffled_keys().chunks(BATCH) {
            let requests = Vec::from_iter(keys.iter().map(|key| key.read()));
            for (key, reply) in keys.iter().zip(repeat_until_accepted(router, &requests)) {
                self.versions[key.0] =
                    key.check(reply, oldest.versions[key.0]..=self.versions[key.0]);
            }
        }
    }
}
