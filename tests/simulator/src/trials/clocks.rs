//! Wall clocks that jump. They decide when keys expire, but must neither end a pause nor prolong it.

use std::thread;
use std::time::Duration;

use almandine_storage::Rng;

use super::host::Host;
use super::keys::request;
use super::operations::Operation;
use super::schedule::choose;
use super::trial::{Done, Mode, Trial};
use crate::os;

const HOUR_MS: i64 = 3_600_000;
/// Longer than the pause of a switchover, and shorter than `repl-timeout`.
const STEP_MS: i64 = 30_000;
/// The delay to the target of a switchover, which keeps the primary paused for a while.
const DELAY: Duration = Duration::from_millis(100);

pub(super) const JUMPS: Operation = Operation {
    name: "clock-jumps",
    // In durable mode, a write that waits need not be paused.
    applies: |setting| setting.mode == Mode::Async,
    prepare: Trial::start_shard,
    run: |trial| {
        jump_back_during_pause(&trial.nodes[0])?;
        jump_ahead_during_switchover(trial)
    },
    finish: |_| Ok(()),
};

/// Sets the wall clock of a host back or ahead by a random amount.
pub(super) fn jump(host: &Host, rng: &mut Rng) {
    let length_ms = choose(rng, &[700, STEP_MS, HOUR_MS]);
    os::jump_clock(host.id, length_ms * choose(rng, &[-1, 1]));
}

fn accepts_write(host: &Host) -> bool {
    request(host.address(), 0, &["INCR", "counter"]).is_some()
}

fn jump_back_during_pause(primary: &Host) -> Done {
    primary.call("CLIENT PAUSE 200 WRITE")?;
    os::jump_clock(primary.id, -HOUR_MS);
    thread::sleep(Duration::from_millis(200));
    accepts_write(primary)
        .then_some(())
        .ok_or_else(|| "a jump of the clock has prolonged a pause".to_owned())
}

fn jump_ahead_during_switchover(trial: &mut Trial) -> Done {
    let (primary, target) = (&trial.nodes[0], &trial.nodes[1]);
    os::delay(primary.id, target.id, DELAY);
    let mut client = primary.client()?;
    client.timeout(DELAY / 2);
    primary.call(&format!("FAILOVER TO 127.0.0.1 {}", target.port))?;
    // The first write without a reply is paused.
    let mut replies = (0..1000).map(|_| {
        thread::sleep(Duration::from_millis(10));
        client.line("INCR counter")
    });
    replies
        .find(Result::is_err)
        .map(drop)
        .ok_or("the switchover has paused no write")?;
    os::jump_clock(primary.id, STEP_MS);
    thread::sleep(Duration::from_millis(20));
    if accepts_write(primary) {
        return Err("a jump of the clock has ended the pause of a switchover".to_owned());
    }
    trial.wait("the switchover", |trial| trial.is_primary(1))?;
    trial.settle()
}
