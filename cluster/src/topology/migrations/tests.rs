use super::snapshot::{append_annex, read_annex};
use crate::encoding::{decode, encode};
use crate::failover::tests::plan::{node, shard};
use crate::raft::state::{Membership, Proposal, Request, RequestSeq, State};
use crate::slot::{Slot, SlotSet};
use crate::topology::copies::tests::{changes, topology};
use crate::topology::{Change, CopiesUpdate, EmptyShardPolicy, GroupSize};

#[test]
fn the_entries_and_the_annex_keep_their_bytes() {
    let mut bytes = encode(&changes(7));
    append_annex(&topology(), &mut bytes);
    let golden = include_bytes!("../../../../tests/data/golden/copies-17.msgpack");
    assert_eq!(bytes, golden);
    assert_eq!(decode(golden), Ok(changes(7)));

    let size = GroupSize {
        members: 3,
        is_short: false,
    };
    let change = CopiesUpdate::Size(size).into_change(shard(0));
    assert_eq!(decode(&encode(&change)), Ok(change));
}

#[test]
fn the_records_of_copies_follow_the_rest_of_a_snapshot() {
    let state = State::new(topology());
    let bytes = state.to_bytes();
    assert_eq!(State::from_bytes(&bytes), Ok(state.clone()));
    let without_annex: State = decode(&bytes).expect("the annex is ignored");
    assert!(bytes.starts_with(&without_annex.to_bytes()) && without_annex != state);
}

#[test]
fn a_damaged_annex_is_an_error_and_no_panic() {
    let mut annex = Vec::new();
    append_annex(&topology(), &mut annex);
    for at in 0..annex.len() {
        for byte in [0, 0x7f, 0xdd, 0xff] {
            let mut damaged = annex.clone();
            damaged[at] = byte;
            let _ = read_annex(&mut topology(), &damaged);
        }
    }
    assert!(read_annex(&mut topology(), &annex[1..]).is_err());
}

#[test]
fn renamed_variants_keep_their_stored_names() {
    let (node, slots) = (node(0), SlotSet::default);
    let slot = Slot::all().next().unwrap();
    let address = topology().members()[&node].address.clone();
    let assignment = |emptied| Change::AssignSlots {
        by: node,
        slots: slots(),
        to: node,
        emptied,
    };
    #[rustfmt::skip]
    let renamed = [
        ("CloseSlot", Change::MarkStable { node, slot }),
        ("GiveSlots", assignment(EmptyShardPolicy::Keep)),
        ("Stays", assignment(EmptyShardPolicy::Keep)),
        ("Follows", assignment(EmptyShardPolicy::Replicate)),
        ("Bring", Change::AdoptSlots { node, slots: slots(), epoch: 1 }),
        ("Move", Change::SetAddress { node, address }),
        ("FollowOutside", Change::SetExternalPrimary { node, external_primary: None }),
    ];
    let has_name = |bytes: &[u8], name: &str| {
        let name = encode(&name);
        bytes.windows(name.len()).any(|it| it == name)
    };
    for (name, change) in renamed {
        let bytes = encode(&change);
        assert!(has_name(&bytes, name), "{name}");
        assert_eq!(decode(&bytes), Ok(change));
    }
    let removal = Membership::Remove(Request {
        origin: node,
        seq: RequestSeq {
            incarnation: 1,
            number: 1,
        },
        proposal: Proposal::Leave,
    });
    let bytes = encode(&removal);
    assert!(has_name(&bytes, "Dismiss"));
    assert_eq!(decode(&bytes), Ok(removal));
}
