//! Clients whose input ends while their requests are unanswered.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, SystemTime};

use almandine_storage::Rng;
use almandine_tests::resp::{ClientError, Value};

use super::shared::{End, Phase, Shared, TIMEOUT, sleep_ms};
use crate::trials::keys::TAGS;
use crate::trials::trial::Done;

/// How long the end of a connection may take to reach the primary.
const NOTICE_MS: u64 = 50;

fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |it| it.as_millis() as u64)
}

/// Gives up on slow writes, as a library with a timeout does. Such a write must not run once its client has left. The
/// ID of a stream entry tells when it did.
pub(super) fn retry(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    let key = format!("{}attempts", TAGS[2 * rng.below(2)]);
    let (mut attempt, mut left) = (0_u64, BTreeMap::new());
    shared.keep_connecting(|client| {
        client.timeout(Duration::from_millis(150));
        while !shared.is_stopped() {
            attempt += 1;
            let mark = shared.now();
            match client.line(&format!("XADD {key} * attempt {attempt}")) {
                Err(ClientError::TimedOut) => {
                    if !shared.phases_since(mark).contains(&Phase::Delays) {
                        left.insert(attempt.to_string(), unix_ms());
                    }
                    break;
                }
                reply => drop(reply?),
            }
            shared.step(number);
            sleep_ms(rng.below(60));
        }
        Ok(())
    })?;
    let entries = match shared.insist(&format!("XRANGE {key} - +")) {
        Err(End::Wrong(reason)) => return Err(reason),
        entries => entries.ok().and_then(Value::elements).unwrap_or_default(),
    };
    let parse = |entry: Value| {
        let [id, fields] = <[Value; 2]>::try_from(entry.elements()?).ok()?;
        let ran_ms: u64 = id.text()?.split('-').next()?.parse().ok()?;
        Some((fields.elements()?.pop()?.text()?, ran_ms))
    };
    for entry in entries {
        let (attempt, ran_ms) = parse(entry).ok_or("not a stream entry")?;
        if let Some(late_ms) = left
            .get(&attempt)
            .and_then(|it| ran_ms.checked_sub(it + NOTICE_MS))
        {
            return Err(format!(
                "write {attempt} ran {} ms after its client had left",
                late_ms + NOTICE_MS
            ));
        }
    }
    Ok(())
}

/// Closes its sending half after its requests, as `nc` does. Without a fault it must get all replies.
pub(super) fn half_close(shared: &Shared, number: usize, rng: &mut Rng) -> Done {
    while !shared.is_stopped() {
        let mark = shared.now();
        let mut requests = vec![format!("SELECT {}\r\n", shared.db(0))];
        requests.extend(TAGS.iter().map(|tag| format!("SET {tag}half-closed 1\r\n")));
        let mut replies = String::new();
        let exchanged =
            TcpStream::connect_timeout(&shared.endpoint, TIMEOUT).and_then(|mut stream| {
                stream.set_read_timeout(Some(TIMEOUT))?;
                stream.write_all(requests.concat().as_bytes())?;
                stream.shutdown(Shutdown::Write)?;
                stream.read_to_string(&mut replies)
            });
        let expected = "+OK\r\n".repeat(requests.len());
        let end = exchanged.map_err(ClientError::from);
        let has_hung = matches!(end, Err(ClientError::TimedOut));
        if replies == expected {
            shared.step(number);
        } else if has_hung
            || !expected.starts_with(&replies)
            || shared.phases_since(mark) == [Phase::Healthy]
        {
            return Err(format!(
                "a half-closed client got {replies:?}, and then {end:?}"
            ));
        }
        sleep_ms(rng.below(200));
    }
    Ok(())
}
