//! Reads the replication stream of one primary into the buffer.

use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use almandine_cluster::replication_ids::Id;
use anyhow::{Result, ensure};

use super::recorder::Shared;
use super::timeline::{Position, Track, TrackId};
use crate::client::{Address, Connection, ErrorReply};
use crate::output;

const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// An idle primary sends PING every ten seconds by default.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 256 << 10;
const FULL_DELAY: Duration = Duration::from_millis(5);

/// Reading stops soon after this is dropped.
pub(super) struct Tap {
    pub(super) track: TrackId,
    id: Id,
    thread: JoinHandle<()>,
    _owner: Arc<()>,
}

impl Tap {
    /// Continues where the recording has stopped, or else starts at `position`.
    pub(super) fn open(
        shared: &Arc<Shared>,
        address: &Address,
        position: &Position,
    ) -> Result<Tap> {
        let continuation = shared.buffer().continuation(position);
        if let Some(track) = continuation {
            match Tap::start(shared, address, track) {
                Err(error) if ErrorReply::code_of(&error) == Some("NOOFFSET") => {
                    output::notice(format!(
                        "{address} no longer has the writes that the recording lacks."
                    ));
                }
                other => return other,
            }
        }
        Tap::start(
            shared,
            address,
            Track {
                start: position.clone(),
                parent: None,
            },
        )
    }

    fn start(shared: &Arc<Shared>, address: &Address, track: Track) -> Result<Tap> {
        let (id, offset) = (track.start.history.id(), track.start.offset);
        let mut connection = shared.source.connector.connect(address)?;
        connection.call(&["REPLCONF", "capa", "psync2", "capa", "recorder"])?;
        let reply = connection.text(&["PSYNC", &id.to_string(), &(offset + 1).to_string()])?;
        ensure!(
            reply == format!("CONTINUE {id}"),
            "{address} has changed its replication ID"
        );
        connection.set_timeout(ACK_INTERVAL)?;
        let track = shared.buffer().open(track, address.clone());
        let (shared, owner) = (shared.clone(), Arc::new(()));
        let is_wanted = Arc::downgrade(&owner);
        let thread = thread::spawn(move || {
            // The sampler reconnects, and reports a failure that lasts.
            let _ = read(connection, &shared, track, offset, &is_wanted);
            shared.buffer().close(track);
        });
        Ok(Tap {
            track,
            id,
            thread,
            _owner: owner,
        })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.thread.is_finished()
    }

    pub(super) fn will_reach(&self, position: &Position) -> bool {
        self.is_open() && self.id == position.history.id()
    }
}

fn read(
    mut connection: Connection,
    shared: &Shared,
    track: TrackId,
    mut offset: u64,
    owner: &Weak<()>,
) -> Result<()> {
    let (mut bytes, mut acknowledged, mut heard) =
        (vec![0; READ_BYTES], Instant::now(), Instant::now());
    while owner.strong_count() > 0 && heard.elapsed() < SILENCE_MAX {
        if acknowledged.elapsed() >= ACK_INTERVAL {
            // What a dead primary has sent can still be read.
            let _ = connection.request(&["REPLCONF", "ACK", &offset.to_string()]);
            acknowledged = Instant::now();
        }
        if shared.buffer().is_full() {
            thread::sleep(FULL_DELAY);
        } else if !connection.is_readable() {
            continue;
        } else {
            let count = connection.read_raw(&mut bytes)?;
            shared.buffer().append(track, &bytes[..count]);
            offset += count as u64;
        }
        heard = Instant::now();
    }
    Ok(())
}
