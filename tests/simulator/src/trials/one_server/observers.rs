//! Clients that rely on hearing of changes. Each must hear of all, or be disconnected.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use almandine_storage::Rng;
use almandine_tests::resp::{Client, ClientError, Value};

use super::shared::{End, Keyspace, Phase, QUIET_TAG, Shared, TIMEOUT, call, sleep_ms};
use crate::trials::keys::TAGS;
use crate::trials::trial::Done;

const POLL: Duration = Duration::from_millis(200);

/// A way to publish. Each has its own channel, with the messages 1, 2, 3, ...
#[derive(Debug, Clone, Copy)]
pub(super) enum Channel {
    Plain,
    /// A script on the last shard.
    Script,
    /// In the slot that moves.
    Shard,
    /// Keyspace events, whose keys are numbered and go to all shards. They carry no order between shards.
    Events,
}

impl Channel {
    const ALL: [Channel; 4] = [
        Channel::Plain,
        Channel::Script,
        Channel::Shard,
        Channel::Events,
    ];

    fn subscription(self) -> String {
        match self {
            Channel::Plain => "SUBSCRIBE plain".to_owned(),
            Channel::Script => "SUBSCRIBE script".to_owned(),
            Channel::Shard => format!("SSUBSCRIBE {}", TAGS[0]),
            Channel::Events => "PSUBSCRIBE *event:*".to_owned(),
        }
    }

    fn publication(self, number: u64) -> String {
        match self {
            Channel::Plain => format!("PUBLISH plain {number}"),
            Channel::Script => format!(
                "EVAL redis.call('PUBLISH','script',ARGV[1]) 1 {} {number}",
                TAGS[2]
            ),
            Channel::Shard => format!("SPUBLISH {} {number}", TAGS[0]),
            Channel::Events => format!("HSET {}event:{number} f v", TAGS[number as usize % 3]),
        }
    }

    fn number(self, message: Value) -> Option<u64> {
        let words = message.elements()?;
        match self {
            Channel::Events => words.get(2)?.text()?.rsplit(':').next()?.parse().ok(),
            _ => words.last()?.text()?.parse().ok(),
        }
    }
}

pub(super) fn publish(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    shared.keep_connecting(|client| {
        while !shared.is_stopped() {
            let channel = Channel::ALL[rng.below(Channel::ALL.len())];
            let count = &shared.published[channel as usize];
            call(client, &channel.publication(count.load(Relaxed) + 1))?;
            count.fetch_add(1, Relaxed);
            shared.step(number);
            sleep_ms(rng.below(40));
        }
        Ok(())
    })
}

pub(super) fn subscribe(shared: &Shared, number: usize, channel: Channel) -> Done {
    let published = || shared.published[channel as usize].load(Relaxed);
    let mut connections = 0;
    let is_kept =
        matches!(channel, Channel::Plain | Channel::Script) && shared.keyspace == Keyspace::Whole;
    shared.keep_connecting(|client| {
        connections += 1;
        if is_kept && connections > 1 && !shared.phases_since(0).contains(&Phase::EntryStop) {
            return Err(
                format!("{channel:?}: a subscriber of a whole database was disconnected").into(),
            );
        }
        call(client, &channel.subscription())?;
        // The next message may have been on its way already.
        let (mut next, mut heard, mut since) = (published() + 2, Vec::new(), Instant::now());
        client.timeout(POLL);
        while !shared.is_stopped() || next <= published() {
            match client.receive() {
                Err(ClientError::TimedOut) => {}
                message => {
                    let message = channel.number(message?).ok_or("not a message".to_owned())?;
                    let is_ordered = matches!(channel, Channel::Events) || message <= next;
                    if heard.contains(&message) || !is_ordered {
                        return Err(
                            format!("{channel:?}: message {message} follows {heard:?}").into()
                        );
                    }
                    heard.push(message);
                }
            }
            while heard.contains(&next) {
                (next, since) = (next + 1, Instant::now());
                shared.step(number);
            }
            if next <= published() && since.elapsed() > TIMEOUT {
                return Err(format!("{channel:?}: message {next} is missing").into());
            }
        }
        Ok(())
    })
}

/// Caches that a key does not exist, and later creates it through another connection.
pub(super) fn cache(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    shared.keep_connecting(|client| {
        call(client, "HELLO 3")?;
        call(
            client,
            ["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST PREFIX {"][rng.below(4) / 3],
        )?;
        while !shared.is_stopped() {
            let key = format!("{QUIET_TAG}cached:{}", rng.bits());
            client.send(&["GET", &key])?;
            while matches!(client.receive()?, Value::Push(_)) {}
            sleep_ms(rng.below(500));
            shared.insist(&format!("SET {key} 1"))?;
            let invalidated = await_invalidation(client, &key);
            shared.insist(&format!("DEL {key}"))?;
            invalidated?;
            shared.step(number);
        }
        Ok(())
    })
}

fn await_invalidation(client: &mut Client, key: &str) -> Result<(), End> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let push = match client.receive() {
            Err(ClientError::TimedOut) => break,
            push => push?,
        };
        let keys = push
            .elements()
            .and_then(|mut words| words.pop()?.elements());
        if keys.is_none_or(|keys| keys.contains(&Value::bulk(key))) {
            return Ok(());
        }
    }
    Err(format!("{key} stays in a cache although it has changed").into())
}

/// Watches a key that does not exist, while another connection creates and deletes it.
pub(super) fn watch(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    shared.keep_connecting(|client| {
        while !shared.is_stopped() {
            let key = format!("{QUIET_TAG}watched");
            call(client, &format!("WATCH {key}"))?;
            sleep_ms(rng.below(400));
            shared.insist(&format!("SET {key} 1"))?;
            shared.insist(&format!("DEL {key}"))?;
            sleep_ms(rng.below(400));
            call(client, "MULTI")?;
            call(client, &format!("GET {key}"))?;
            if !call(client, "EXEC")?.is_null() {
                return Err("EXEC has run although its watched key has changed"
                    .to_owned()
                    .into());
            }
            shared.step(number);
        }
        Ok(())
    })
}
