//! A list or stream that spills must behave like one that stays in memory.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::Ends;
use crate::formats::aof::RequestEncoder;
use crate::formats::rdb::{self, Compression, RdbKeyEncoder, SaveUsage};
use crate::keyspace::tier::tests::simulation::{Disk, Fault};
use crate::keyspace::tier::{PartError, PartReads, Spill, Tier, Waiting};
use crate::types::list::End;
use crate::types::stream::{Bound, Group, Id, Pending, References, Trim};
use crate::{
    Databases, KeyEncoder, Layout, List, Rng, Stored, StrRef, Stream, Thresholds, ValueRef,
};

fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    choices[rng.below(choices.len())]
}

fn spill_some(parted: &mut dyn super::Parted, tier: &Arc<Tier>, rng: &mut Rng) {
    let ends = pick(&[Ends::Stay, Ends::Move, Ends::Forced], rng);
    for _ in 0..pick(&[0, 0, 1, 50], rng) {
        parted.spill(ends, tier);
    }
    parted.release_unchanged(rng.below(8));
}

fn element(rng: &mut Rng) -> Vec<u8> {
    vec![b'a'; 1 + rng.below(600)]
}

/// Applies a random command, and returns what it has read.
fn list_command(list: &mut List, rng: &mut Rng) -> Vec<Vec<u8>> {
    let limits = &Thresholds::default();
    let request = &mut PartReads::default();
    let end = pick(&[End::Left, End::Right], rng);
    let index = rng.below(list.len().max(1));
    let count = rng.below(40);
    let mut read = Vec::new();
    match if list.is_empty() { 0 } else { rng.below(10) } {
        0..=2 => (0..count).for_each(|_| list.push(end, &element(rng), limits)),
        3 => {
            list.load_end(end, count, request).unwrap();
            read.extend(
                (0..count).filter_map(|_| list.pop(end, limits, |element| element.to_vec())),
            );
        }
        4 => {
            list.load(index..index + count + 1, request).unwrap();
            read.extend(list.iter_from(index).take(count + 1).map(StrRef::to_vec));
        }
        5 => {
            list.load(index..index + 1, request).unwrap();
            list.set(index, &element(rng).repeat(4), limits);
        }
        6 => drop(
            list.insert(
                end == End::Left,
                &element(rng),
                &element(rng),
                limits,
                request,
            )
            .unwrap(),
        ),
        7 => drop(
            list.remove(end, 1 + count % 3, &element(rng), limits, request)
                .unwrap(),
        ),
        8 => {
            let kept = if count == 0 {
                index..index + 1
            } else {
                index / 50..list.len() - index / 70
            };
            list.load_for_trim(&kept, request).unwrap();
            list.trim(kept, limits);
        }
        _ => {
            let visit = |element: StrRef<'_>| {
                read.push(element.to_vec());
                ControlFlow::Continue(())
            };
            list.scan(index, end, request, visit).unwrap();
        }
    }
    read
}

#[test]
fn a_spilled_list_equals_one_in_memory() {
    for seed in 0..10 {
        let mut rng = Rng::new(seed);
        let (_, tier) = Disk::with_tier(1 << 30);
        let [mut spilled, mut model] = [List::default(), List::default()];
        for step in 0..3000 {
            let command = rng.bits();
            let [actual, expected] = [&mut spilled, &mut model]
                .map(|list| (list_command(list, &mut Rng::new(command)), list.len()));
            assert!(actual == expected, "seed {seed}, step {step}");
            if let Some(parted) = spilled.parted_mut() {
                spill_some(parted, &tier, &mut rng);
            }
        }
        // The open block would keep the tier alive, which the sanitizer reports as a leak.
        tier.flush();
        assert!(tier.counters.reads.finished.get() > 0);
    }
}

fn id_at(ms: u64) -> Id {
    Id { ms, seq: 0 }
}

fn random_trim(id: Id, length: u64, rng: &mut Rng) -> Trim {
    Trim {
        to: pick(&[Bound::MinId(id), Bound::MaxLen(length)], rng),
        approximate: rng.below(2) == 0,
        limit: pick(&[None, Some(20), Some(100)], rng),
        references: pick(
            &[References::Keep, References::Drop, References::Acked],
            rng,
        ),
    }
}

fn stream_command(stream: &mut Stream, rng: &mut Rng) -> Vec<Id> {
    let request = &mut PartReads::default();
    let first = stream.first_id().ms.saturating_sub(5);
    let id = id_at(first + rng.below((stream.last_id().ms - first) as usize + 9) as u64);
    let count = rng.below(60);
    let ids = id..=pick(
        &[id_at(id.ms + rng.below(200) as u64), Id::MAX, Id::MIN],
        rng,
    );
    match rng.below(12) {
        0 => {
            stream
                .load_range(ids.clone(), End::Right, count, request)
                .unwrap();
            return stream
                .range(ids)
                .take(count)
                .map(|entry| entry.id)
                .collect();
        }
        1 => {
            stream
                .load_range(ids.clone(), End::Left, count, request)
                .unwrap();
            return stream
                .range_back(ids)
                .take(count)
                .map(|entry| entry.id)
                .collect();
        }
        2 => {
            let ids = (0..2 * count).map(|step| id_at(id.ms + (step % count) as u64));
            stream.load_ids(ids.clone(), request).unwrap();
            return ids.filter(|id| stream.remove(*id)).collect();
        }
        3 => {
            let trim = random_trim(id, stream.len().saturating_sub(3 * count as u64), rng);
            stream.load_for_trim(&trim, 0, request).unwrap();
            stream.trim(&trim);
        }
        4 => {
            stream.add_group(b"group", Group::new(id, None));
            let group = stream.group_mut(b"group").unwrap();
            group.last_id = id;
            for step in 0..=count as u64 {
                group.deliver(id_at(id.ms.saturating_sub(step)), Pending::new(None, 0, 1));
            }
        }
        _ => {
            stream.load_last(request).unwrap();
            for _ in 0..count {
                let id = id_at(stream.last_id().ms + 1 + rng.below(2) as u64);
                stream.push(
                    id,
                    [(&b"field"[..], &element(rng)[..])].into_iter(),
                    &Thresholds::default(),
                );
            }
        }
    }
    vec![stream.first_id()]
}

fn dump(stream: &Stream) -> Vec<u8> {
    let mut payload = Vec::new();
    let write = |value: ValueRef<'_>| rdb::dump(value, Compression::None, &mut payload);
    Stored::Warm(ValueRef::Stream(stream))
        .with_value(write)
        .unwrap();
    payload
}

#[test]
fn a_spilled_stream_equals_one_in_memory() {
    for seed in 0..10 {
        eprintln!("seed {seed}");
        let mut rng = Rng::new(seed);
        let (_, tier) = Disk::with_tier(1 << 30);
        let [mut spilled, mut model] = [Stream::default(), Stream::default()];
        for step in 0..3000 {
            let command = rng.bits();
            let [actual, expected] = [&mut spilled, &mut model]
                .map(|stream| (stream_command(stream, &mut Rng::new(command)), stream.len()));
            assert_eq!(actual, expected, "step {step}");
            spill_some(spilled.parted_mut(), &tier, &mut rng);
        }
        tier.flush();
        assert!(dump(&spilled) == dump(&model));
    }
}

/// Returns a database with a list and a stream of a megabyte or two.
fn queues() -> Databases {
    let mut dbs = Databases::new(1, Layout::ByHash, 1);
    let rng = &mut Rng::new(1);
    let limits = &Thresholds::default();
    for ms in 1..5000 {
        dbs[0]
            .get_or_create::<List>(b"list")
            .unwrap()
            .push(End::Right, &element(rng), limits);
        let stream = dbs[0].get_or_create::<Stream>(b"stream").unwrap();
        stream.push(
            Id { ms, seq: 0 },
            [(&b"field"[..], &element(rng)[..])].into_iter(),
            limits,
        );
    }
    dbs
}

fn spill_all(dbs: &mut Databases, tier: &Arc<Tier>) {
    while dbs.spill(tier) != Spill::Exhausted {}
    tier.flush();
}

#[test]
fn a_snapshot_has_the_parts_of_its_start_while_they_change_and_spill() {
    let encoders: [fn() -> Box<dyn KeyEncoder>; 2] = [
        || Box::new(RdbKeyEncoder::new(Compression::None, SaveUsage::No)),
        || Box::<RequestEncoder>::default(),
    ];
    for (encoder, seed) in encoders.into_iter().cycle().zip(0..8) {
        let rng = &mut Rng::new(seed);
        let (_, tier) = Disk::with_tier(1 << 30);
        let saved = [0, 1].map(|disturbances| {
            let mut dbs = queues();
            dbs[0].start_snapshot(0, encoder(), usize::MAX);
            while !dbs[0].advance_snapshot(10_000) {
                for _ in 0..disturbances {
                    for _ in 0..8 {
                        dbs.spill(&tier);
                    }
                    if rng.below(20) == 0 {
                        list_command(dbs[0].get_or_create::<List>(b"list").unwrap(), rng);
                        stream_command(dbs[0].get_or_create::<Stream>(b"stream").unwrap(), rng);
                    }
                }
            }
            // Requests end at parts, so only the elements are compared.
            let bytes = dbs[0].snapshot.take_saved();
            Vec::from_iter(
                bytes
                    .split(|byte| *byte != b'a')
                    .map(<[u8]>::len)
                    .filter(|length| *length > 1),
            )
        });
        tier.flush();
        assert!(
            saved[0] == saved[1]
                && tier.counters.parts.get() == 0
                && tier.counters.spills.get() > 20,
            "seed {seed}"
        );
    }
}

#[test]
fn an_unreadable_part_fails_commands_and_snapshots_without_a_change() {
    let (disk, tier) = Disk::with_tier(1 << 30);
    let mut dbs = queues();
    spill_all(&mut dbs, &tier);
    disk.set_fault(Fault::Errors);
    let db = &mut dbs[0];
    let list = db.get_mut::<List>(b"list").unwrap().unwrap();
    let removed = list.remove(
        End::Left,
        usize::MAX,
        b"aaa",
        &Thresholds::default(),
        &mut PartReads::default(),
    );
    assert!(matches!(removed, Err(PartError::Unreadable(_))) && list.len() == 4999);
    assert_eq!(tier.counters.damaged.get(), 1);
    // The first snapshot finds the damage in the stream, and the second can leave out both values.
    for can_omit in [false, true] {
        db.start_snapshot(0, Box::<RequestEncoder>::default(), usize::MAX);
        while !db.advance_snapshot(10_000) && db.snapshot.omit_unreadable() {}
        assert_eq!(db.snapshot.failure().is_none(), can_omit);
        db.snapshot.cancel();
        while !db.advance_snapshot(10_000) {}
        db.snapshot.finish();
    }
}

#[test]
fn a_request_for_too_many_parts_is_refused_but_a_replay_is_not() {
    let (_, tier) = Disk::with_tier(1 << 30);
    tier.limit_loads(500_000);
    let mut dbs = queues();
    spill_all(&mut dbs, &tier);
    let value = dbs[0].get(b"list").unwrap();
    assert_eq!(
        value.load_all(&mut PartReads::default()),
        Err(PartError::TooLarge)
    );
    assert_eq!(
        value.load_all(&mut PartReads::new(Waiting::BlocksForAnySize)),
        Ok(())
    );
}
