//! A client that repeats each answered request on a standalone node, and compares the replies. A request that was
//! unanswered when the connection closed is not repeated, so the keys show it if it ran.

use std::collections::BTreeSet;

use almandine_storage::Rng;
use almandine_tests::resp::{Client, Value, encode_request};

use super::shared::{End, Keyspace, Shared, call, expect, sleep_ms};
use crate::trials::keys::TAGS;
use crate::trials::schedule::choose;
use crate::trials::trial::Done;

/// `;` separates requests. `K` is the prefix of the client's keys in one slot, `A` and `Z` those in the first and the
/// last one, and `N` a number. `DIGEST` names the connection's script.
const PATTERNS: [&str; 20] = [
    "INCR K:n",
    "APPEND K:text N",
    "RPUSH K:list N N;LPOP K:list",
    "BLPOP K:list 0.02",
    "MSET A:m N Z:m N",
    "MGET A:m Z:m K:n",
    "DEL A:m Z:text",
    "INCR A:n;INCR Z:n;GET A:n",
    "MULTI;INCR K:n;APPEND K:text N;EXEC",
    "MULTI;INCR K:n;DISCARD",
    "EVALSHA DIGEST 1 K:n",
    "MULTI;DECR K:other;EVALSHA DIGEST 1 K:n;EXEC",
    "MULTI;DECR K:other;EVALSHA DIGEST 1 K:n;EXEC",
    "SCRIPT EXISTS DIGEST",
    "AUTH app secret",
    "ACL WHOAMI",
    "CLIENT SETNAME name-N",
    "CLIENT GETNAME",
    "PING;ECHO N",
    "TYPE K:list;LRANGE K:list 0 -1",
];
const CROSS_SLOT_PATTERNS: [&str; 6] = [
    "MULTI;INCR A:n;DECR Z:n;EXEC",
    "RENAME A:m Z:m",
    "LMOVE A:list Z:list LEFT RIGHT",
    "BLPOP A:list Z:list 0.02",
    "EVAL return(redis.call('INCR',ARGV[1])+redis.call('INCR',ARGV[2])) 0 A:n Z:n",
    "SORT A:list DESC STORE Z:list",
];
const NAMES: [&str; 5] = ["n", "m", "other", "text", "list"];

struct Mirror<'a> {
    client: &'a mut Client,
    oracle: Client,
}

pub(super) fn run(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    let prefix = |tag: &String| format!("{tag}mirror{number}");
    let prefixes = TAGS.each_ref().map(prefix);
    let db = shared.db(number);
    let mut choices = PATTERNS.to_vec();
    if shared.keyspace != Keyspace::Sharded {
        choices.extend(CROSS_SLOT_PATTERNS);
    }
    shared.keep_connecting(|client| {
        let mut oracle = Client::connect(shared.oracle).map_err(|error| error.to_string())?;
        let hello = format!("HELLO {}", 2 + rng.below(2));
        call(&mut oracle, &hello)?;
        call(client, &hello)?;
        let mut mirror = Mirror { client, oracle };
        // Like ioredis, it sends its script once on each connection.
        let script = format!("return(redis.call('INCR',KEYS[1]))--{}", rng.bits());
        let first = choose(rng, &prefixes.each_ref());
        mirror.send(&[format!("SELECT {db}"), format!("EVAL {script} 1 {first}:n")])?;
        let digest = call(&mut mirror.oracle, &format!("SCRIPT LOAD {script}"))?;
        let digest = digest.text().unwrap_or_default();
        while !shared.is_stopped() {
            let patterns = Vec::from_iter((0..=rng.below(3)).map(|_| choose(rng, &choices)));
            let requests = patterns
                .iter()
                .flat_map(|it| fill(it, &prefixes, &digest, rng));
            let requests = Vec::from_iter(requests);
            // A transaction may also be open while its primary changes.
            let (early, late) = requests.split_at(rng.below(requests.len()));
            for part in [early, late] {
                mirror.send(part)?;
                sleep_ms(rng.below(80));
            }
            if rng.below(16) == 0 {
                mirror.compare_scans(&format!("*mirror{number}:*"))?;
            }
            shared.step(number);
        }
        let keys = prefixes
            .iter()
            .flat_map(|it| NAMES.map(|name| format!("{it}:{name}")));
        let read = |key: String| match key.ends_with("list") {
            true => format!("LRANGE {key} 0 -1"),
            false => format!("GET {key}"),
        };
        mirror.send(&Vec::from_iter(keys.map(read)))
    })
}

fn fill(pattern: &str, prefixes: &[String; 3], digest: &str, rng: &mut Rng) -> Vec<String> {
    let text = pattern
        .replace(" K:", &format!(" {}:", choose(rng, &prefixes.each_ref())))
        .replace(" A:", &format!(" {}:", prefixes[0]))
        .replace(" Z:", &format!(" {}:", prefixes[2]))
        .replace(" N", &format!(" {}", rng.below(10)))
        .replace("-N", &format!("-{}", rng.below(10)))
        .replace("DIGEST", digest);
    text.split(';').map(str::to_owned).collect()
}

impl Mirror<'_> {
    fn send(&mut self, requests: &[String]) -> Result<(), End> {
        let mut bytes = Vec::new();
        for request in requests {
            encode_request(&Vec::from_iter(request.split(' ')), &mut bytes);
        }
        self.client.send_raw(&bytes)?;
        for request in requests {
            let reply = self.client.receive()?;
            let expected = self.oracle.call(&Vec::from_iter(request.split(' ')));
            let expected = expected.map_err(|error| format!("the standalone node: {error}"))?;
            expect(request, &reply, &expected)?;
        }
        Ok(())
    }

    fn compare_scans(&mut self, pattern: &str) -> Result<(), End> {
        let (found, expected) = (
            scan(self.client, pattern)?,
            scan(&mut self.oracle, pattern)?,
        );
        match found == expected {
            true => Ok(()),
            false => Err(format!("SCAN found {found:?} instead of {expected:?}").into()),
        }
    }
}

fn scan(client: &mut Client, pattern: &str) -> Result<BTreeSet<String>, End> {
    let (mut cursor, mut keys) = ("0".to_owned(), BTreeSet::new());
    loop {
        let page = call(client, &format!("SCAN {cursor} MATCH {pattern} COUNT 20"))?;
        let page = page.elements().unwrap_or_default();
        let [next, Value::Array(names)] = &page[..] else {
            return Err(format!("SCAN returned {page:?}").into());
        };
        keys.extend(names.iter().filter_map(Value::text));
        cursor = next.text().unwrap_or_default();
        if cursor == "0" {
            return Ok(keys);
        }
    }
}
