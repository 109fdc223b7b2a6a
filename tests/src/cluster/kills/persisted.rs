//! Reads the metadata store (the Raft log and cluster state on disk) of a stopped node.

use std::path::Path;

use almandine_cluster::machine::Machine;
use almandine_cluster::record::{Generation, Records};
use almandine_cluster::topology::Address;
use almandine_storage::formats::meta_store::MetaStore;

/// The record with the term, the vote and the commit index.
const HARD_STATE: &[u8] = b"h";
/// Protobuf field numbers in the hard state.
const TERM: u64 = 1;
const VOTE: u64 = 2;

/// Persisted values that must never regress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PersistedState {
    /// Identifies the Raft history. A failover forced without a quorum starts a new one with a higher generation.
    generation: Generation,
    term: u64,
    vote: u64,
    committed: u64,
    epoch: u64,
}

/// Opens and recovers the metadata store as the node would.
pub(super) fn read(dir: &Path) -> Result<PersistedState, String> {
    let store = MetaStore::open(dir).map_err(|error| error.to_string())?;
    let records = store.load().map_err(|error| error.to_string())?;
    drop(store);
    let no_address = Address {
        ip: None,
        port: 0,
        bus_port: 0,
        hostname: String::new(),
        tls_port: 0,
    };
    let (machine, _) =
        Machine::recover(&records, no_address, 0).map_err(|error| error.to_string())?;
    let (term, vote) = term_and_vote(&records)?;
    Ok(PersistedState {
        generation: machine.identity().generation,
        term,
        vote,
        committed: machine.voters().committed,
        epoch: machine.topology().current_epoch,
    })
}

impl PersistedState {
    /// Checks that this state is a valid successor of `before`.
    pub(super) fn check_monotonic(&self, before: &PersistedState) -> Result<(), String> {
        let is_later = (self.generation, self.term) >= (before.generation, before.term);
        let is_same_term = (self.generation, self.term) == (before.generation, before.term);
        // A node may cast its first vote in a term but must never change it.
        let has_voted_twice = is_same_term && before.vote != 0 && self.vote != before.vote;
        let is_behind = self.generation == before.generation && self.committed < before.committed;
        match is_later && !has_voted_twice && !is_behind && self.epoch >= before.epoch {
            true => Ok(()),
            false => Err(format!("{self:?} after {before:?}")),
        }
    }
}

fn term_and_vote(records: &Records) -> Result<(u64, u64), String> {
    let mut bytes = records
        .get(HARD_STATE)
        .ok_or("missing Raft hard state")?
        .as_slice();
    let (mut term, mut vote) = (0, 0);
    while !bytes.is_empty() {
        // All fields are varints (wire type 0).
        let (tag, number) = (varint(&mut bytes)?, varint(&mut bytes)?);
        match (tag >> 3, tag & 7) {
            (TERM, 0) => term = number,
            (VOTE, 0) => vote = number,
            (_, 0) => {}
            _ => return Err(format!("unexpected tag {tag} in the hard state")),
        }
    }
    Ok((term, vote))
}

fn varint(bytes: &mut &[u8]) -> Result<u64, String> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or("truncated varint")?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err("varint is too long".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_term_and_vote() {
        let records = Records::from([(HARD_STATE.to_vec(), vec![8, 0xac, 2, 16, 5, 24, 9])]);
        assert_eq!(term_and_vote(&records), Ok((300, 5)));
        for bytes in [vec![8], vec![8, 0x80], vec![10, 1]] {
            let records = Records::from([(HARD_STATE.to_vec(), bytes.clone())]);
            assert!(term_and_vote(&records).is_err(), "{bytes:?}");
        }
    }
}
