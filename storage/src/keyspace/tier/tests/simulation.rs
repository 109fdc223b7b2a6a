//! A simulated device, and seeded schedules of delayed, reordered, failed and lost I/O on it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex};

use crate::keyspace::tier::device::Device;
use crate::keyspace::tier::file::EXTENT;
use crate::keyspace::tier::{Block, Driver, PartReads, Read, Reads, Tier, lock};
use crate::types::list::End;
use crate::{Databases, Layout, List, Rng, Thresholds, Ttl};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Fault {
    #[default]
    None,
    Errors,
    /// Writes succeed and change nothing.
    LostWrites,
}

#[derive(Debug, Default)]
struct Volume {
    /// The extents that take space.
    extents: BTreeMap<u64, Vec<u8>>,
    size: u64,
    has_holes: bool,
    fault: Fault,
}

#[derive(Debug, Clone)]
pub(crate) struct Disk(Arc<Mutex<Volume>>);

impl Disk {
    pub(crate) fn with_tier(size: u64) -> (Disk, Arc<Tier>) {
        let disk = Disk(Arc::new(Mutex::new(Volume {
            size,
            has_holes: true,
            ..Volume::default()
        })));
        (disk.clone(), Tier::on_device(Box::new(disk), size).unwrap())
    }

    pub(crate) fn set_fault(&self, fault: Fault) {
        lock(&self.0).fault = fault;
    }
}

impl Device for Disk {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let volume = lock(&self.0);
        let within = offset as usize % EXTENT;
        let extent = volume
            .extents
            .get(&(offset - within as u64))
            .filter(|_| volume.fault != Fault::Errors);
        let bytes = extent.and_then(|extent| extent.get(within..within + buffer.len()));
        buffer.copy_from_slice(bytes.ok_or_else(|| io::Error::other("simulated"))?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut volume = lock(&self.0);
        match volume.fault {
            Fault::None => drop(volume.extents.insert(offset, bytes.to_vec())),
            Fault::Errors => return Err(io::Error::other("simulated")),
            Fault::LostWrites => {}
        }
        Ok(())
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        lock(&self.0).extents.retain(|offset, _| *offset < length);
        Ok(())
    }

    fn punch_hole(&self, offset: u64, _: u64) -> bool {
        let mut volume = lock(&self.0);
        if volume.has_holes {
            volume.extents.remove(&offset);
        }
        volume.has_holes
    }

    fn free_space(&self) -> Option<u64> {
        let volume = lock(&self.0);
        Some(
            volume
                .size
                .saturating_sub((volume.extents.len() * EXTENT) as u64),
        )
    }

    fn reopen(&self) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_direct(&self) -> bool {
        true
    }
}

enum Operation {
    Read(Arc<Read>),
    Write(Arc<Block>),
}

/// A driver that finishes its operations when, and in the order that, the test decides.
#[derive(Clone, Default)]
struct Queue(Arc<Mutex<Vec<Operation>>>);

impl Driver for Queue {
    fn read(&self, reads: Vec<Arc<Read>>) {
        lock(&self.0).extend(reads.into_iter().map(Operation::Read));
    }

    fn write(&self, block: Arc<Block>) {
        lock(&self.0).push(Operation::Write(block));
    }
}

impl Queue {
    /// Returns whether there was an operation.
    fn perform_any(&self, rng: &mut Rng) -> bool {
        let count = lock(&self.0).len();
        if count == 0 {
            return false;
        }
        let operation = lock(&self.0).swap_remove(rng.below(count));
        match operation {
            Operation::Read(read) => read.perform_on_device(),
            Operation::Write(block) if block.write().is_err() => self.write(block),
            Operation::Write(_) => {}
        }
        true
    }
}

fn job(number: usize) -> Vec<u8> {
    number.to_le_bytes().repeat(1000)
}

fn run_schedule(seed: u64, fault: Fault) {
    let mut rng = Rng::new(seed);
    let (disk, tier) = Disk::with_tier(256 << 20);
    let queue = Queue::default();
    tier.set_driver(Box::new(queue.clone()));
    let limits = Thresholds::default();
    let mut dbs = Databases::new(1, Layout::ByHash, seed);
    let mut model = BTreeMap::new();
    let mut jobs = 0..0;
    let mut reads = Reads::default();
    let mut consumer = PartReads::default();
    for step in 0..20_000 {
        let key = rng.below(300).to_le_bytes();
        let is_faulty = step % 2000 > 1800;
        disk.set_fault(if is_faulty { fault } else { Fault::None });
        let db = &mut dbs[0];
        match rng.below(12) {
            0 | 1 => {
                let value = vec![step as u8; 200 + rng.below(40_000)];
                db.set_string(&key, &value, Ttl::Clear);
                model.insert(key, value);
            }
            2 => reads.request(db.tables.cold(&key)),
            3 if db.thaw(&key, &reads).is_ok() => {
                assert_eq!(
                    db.string(&key)
                        .unwrap()
                        .map(|value| value.to_vec())
                        .as_ref(),
                    model.get(&key)
                );
            }
            4 | 5 => {
                db.get_or_create::<List>(b"jobs").unwrap().push(
                    End::Right,
                    &job(jobs.end),
                    &limits,
                );
                jobs.end += 1;
            }
            6 if jobs.len() > 100 && consumer.reads.are_done() => {
                let list = db.get_mut::<List>(b"jobs").unwrap().unwrap();
                if list.load_end(End::Left, 1, &mut consumer).is_ok() {
                    assert_eq!(
                        list.pop(End::Left, &limits, |job| job.to_vec()),
                        jobs.next().map(job)
                    );
                }
                // Nothing would finish a read that blocks, so the consumer may always decline.
                consumer.finish();
                consumer.waiting = crate::keyspace::tier::Waiting::Declines;
            }
            7 => drop(queue.perform_any(&mut rng)),
            8 if step % 50 == 0 => tier.maintain().unwrap(),
            _ => drop(dbs.spill(&tier)),
        }
    }
    disk.set_fault(Fault::None);
    assert!(
        tier.counters.parts.get() > 0 && jobs.start > 0 && tier.counters.errors.get() > 0,
        "{tier:?}"
    );
    let lost = model
        .keys()
        .filter(|key| dbs[0].thaw(*key, Reads::NONE).is_err())
        .count();
    assert!(lost == 0 || fault == Fault::LostWrites);
    drop((dbs, reads, consumer));
    tier.flush();
    while queue.perform_any(&mut rng) {}
    assert_empty(&tier, &disk);
}

fn assert_empty(tier: &Tier, disk: &Disk) {
    tier.maintain().unwrap();
    let counters = &tier.counters;
    let held = [
        &counters.live,
        &counters.allocated,
        &counters.staged,
        &counters.unwritten,
        &counters.parts,
        &counters.damaged,
    ];
    assert!(held.iter().all(|counter| counter.get() == 0), "{tier:?}");
    assert!(lock(&disk.0).extents.is_empty());
}

#[test]
fn no_schedule_of_faulty_io_yields_a_wrong_value_or_leaks_space() {
    for seed in 0..8 {
        eprintln!("seed {seed}");
        run_schedule(seed, [Fault::Errors, Fault::LostWrites][seed as usize % 2]);
    }
}

#[test]
fn free_extents_count_as_capacity_where_holes_cannot_be_punched() {
    let (disk, tier) = Disk::with_tier(128 << 20);
    lock(&disk.0).has_holes = false;
    let capacity = tier.capacity();
    let db = &mut Databases::new(1, Layout::ByHash, 1)[0];
    for key in 0..40 {
        db.set_string(&[key], &vec![0; EXTENT - 100], Ttl::Clear);
        db.force_spill(&[key], &tier);
    }
    tier.flush();
    (0..39).for_each(|key| assert!(db.delete(&[key])));
    tier.maintain().unwrap();
    assert_eq!(tier.capacity(), capacity);
}
