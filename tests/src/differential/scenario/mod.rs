//! Compares behaviour that depends on several connections, elapsed time, a replica or a limit. A scenario is a list of
//! steps, one per line, that runs on Almandine and on Redis; each step must have the same outcome on both.
//!
//! | step | meaning |
//! |---|---|
//! | `start ARGS` | starts the primary, or the second time its future replica |
//! | `sync` | waits until the replica is online and has applied all writes |
//! | `elapse` | waits until every TTL of 1 ms has passed |
//! | `a> REQUEST` | runs a request on connection `a`; the outcome is its reply, or that the connection is closed |
//! | `a! REQUEST` | only sends the request |
//! | `a& REQUEST` | sends the request; the outcome is whether it blocks |
//! | `a<` | reads a reply |
//! | `a? TEXT REQUEST` | repeats the request until its reply contains the text |
//! | `a: PREFIX...` | reads the INFO fields with these prefixes, without durations |
//! | `a~` | collects the push messages so far |
//!
//! Connections use RESP3, and go to the replica if their name starts with `r`. The arguments `@port`, `@bus` and `@id`
//! are the primary's ports and cluster node ID. `@names` is 1,000 new names, and `@prefixes` as many PREFIX options.
//! Each step waits for its effect, so outcomes do not depend on timing.

mod generate;
mod servers;

pub use self::generate::generate;
use self::servers::Servers;
use super::difference::truncate;
use crate::process::Server;

/// Steps shown before the one that fails.
const CONTEXT: usize = 40;

/// Runs `scenario` on Almandine and on `peer`.
///
/// # Errors
/// Describes the first step that fails or differs, after the steps that precede it.
pub fn compare(scenario: &str, peer: &Server) -> Result<(), String> {
    let mut sides = [Server::Almandine, peer.clone()].map(Servers::new);
    let lines: Vec<&str> = scenario.lines().collect();
    for (i, line) in lines.iter().enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let [ours, theirs] = sides
            .each_mut()
            .map(|side| side.run(line).map_err(|error| format!("failed: {error}")));
        if ours.is_err() || ours != theirs {
            let [ours, theirs] = [ours, theirs].map(|(Ok(text) | Err(text))| truncate(&text));
            let steps = lines[i.saturating_sub(CONTEXT)..=i].join("\n");
            return Err(format!(
                "{steps}\nline {}\n  ours:   {ours}\n  theirs: {theirs}",
                i + 1
            ));
        }
    }
    Ok(())
}
