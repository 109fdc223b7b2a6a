//! The stored forms of membership changes and of a node's local state, where they differ from the types.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::record::{Damaged, LocalState, Records, Write};
use super::state::{JoinRequest, Membership, Request};
use crate::encoding::{decode, encode, encode_as};
use crate::provenance::Provenance;
use crate::topology::RaftId;

/// The provenance and the last takeover. The first release wrote no such record.
const LOCAL_STATE: &[u8] = b"d";
/// Later additions to the local state have separate keys, because a release rejects further fields but ignores a key.
const INCOMING: &[u8] = b"r";
const RETAINED: &[u8] = b"p";

#[derive(Serialize, Deserialize)]
#[serde(remote = "Membership")]
enum StoredMembership {
    Admit(JoinRequest),
    Promote(RaftId),
    Demote(RaftId),
    Supersede(RaftId),
    #[serde(rename = "Dismiss")]
    Remove(Request),
}

encode_as!(Membership, StoredMembership);

/// Returns the writes that change the stored local state from `old` to `new`.
pub(crate) fn local_state_writes(old: &LocalState, new: &LocalState) -> Vec<Write> {
    let stored = encode(&(new.provenance, new.takeover));
    let mut writes = vec![(LOCAL_STATE.to_vec(), Some(stored))];
    let incoming = new.provenance.incoming();
    if incoming != old.provenance.incoming() {
        writes.push((INCOMING.to_vec(), incoming.as_ref().map(encode)));
    }
    if new.retained != old.retained {
        writes.push((RETAINED.to_vec(), new.retained.as_ref().map(encode)));
    }
    writes
}

pub(crate) fn read_local_state(records: &Records) -> Result<LocalState, Damaged> {
    let stored = read_optional(records, LOCAL_STATE)?;
    let (mut provenance, takeover) = stored.unwrap_or((Provenance::Unrecorded, None));
    if let Provenance::Synced(lineage) = &mut provenance {
        lineage.incoming = read_optional(records, INCOMING)?;
    }
    Ok(LocalState {
        provenance,
        takeover,
        retained: read_optional(records, RETAINED)?,
    })
}

fn read_optional<T: DeserializeOwned>(records: &Records, key: &[u8]) -> Result<Option<T>, Damaged> {
    let value = records.get(key).map(|bytes| decode(bytes)).transpose();
    value.map_err(|error| Damaged(error.0))
}
