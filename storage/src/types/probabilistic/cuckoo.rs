//! A cuckoo filter (Fan et al. 2014) that grows by adding layers. An item is a one-byte fingerprint in either of two
//! buckets.

use std::mem;
use std::ops::Range;

use super::RdbItem::{self, Bytes, Uint};
use super::chunks::{Chunked, check_loaded, check_total, pack, unpack};
use super::{LAYER_BYTES_MAX, Quota, Refusal, zeros};
use crate::Value;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::murmur::hash64;

/// The content of a free slot.
const FREE: u8 = 0;
/// Field widths in a SCANDUMP header.
const HEADER_FIELDS: [usize; 7] = [8, 8, 8, 8, 2, 2, 2];

/// A multiset that can report false positives, and supports deletion.
#[derive(Debug, Clone)]
pub struct Cuckoo {
    shape: CuckooShape,
    /// Oldest first; never empty.
    layers: Vec<Box<[u8]>>,
    items: u64,
    deletes: u64,
}

/// The parameters of a cuckoo filter.
#[derive(Debug, Clone, Copy)]
pub struct CuckooShape {
    /// The number of buckets in the first layer, a power of two.
    pub buckets: u64,
    pub bucket_size: u16,
    /// How many fingerprints an insertion may displace.
    pub iterations: u16,
    /// The size of each layer relative to the one before; 0 if the filter never grows.
    pub expansion: u16,
}

/// A fingerprint and the hash of one of its buckets.
#[derive(Debug, Clone, Copy)]
struct Probe {
    print: u8,
    hash: u64,
}

impl Probe {
    fn of(item: &[u8]) -> Self {
        let hash = hash64(item, 0);
        Probe {
            print: (hash % 255 + 1) as u8,
            hash,
        }
    }

    fn other_hash(self) -> u64 {
        self.hash ^ (u64::from(self.print) * 0x5bd1_e995)
    }
}

impl CuckooShape {
    fn is_valid(self, layers: u64) -> bool {
        let layers_max = if self.expansion == 0 {
            1
        } else {
            Cuckoo::LAYERS_MAX as u64
        };
        self.buckets.is_power_of_two()
            && (1..=255).contains(&self.bucket_size)
            && self.iterations > 0
            && (self.expansion == 0 || self.expansion.is_power_of_two())
            && (1..=layers_max).contains(&layers)
    }

    fn layer_bytes(self, index: u64) -> u64 {
        let growth = u64::from(self.expansion).saturating_pow(index as u32);
        growth
            .saturating_mul(self.buckets)
            .saturating_mul(self.bucket_size.into())
    }

    fn bucket(self, layer: &[u8], hash: u64) -> Range<usize> {
        let size = usize::from(self.bucket_size);
        let start = (hash as usize & (layer.len() / size - 1)) * size;
        start..start + size
    }

    /// Returns the slots in the probe's two buckets that hold `content`.
    fn find(self, layer: &[u8], probe: Probe, content: u8) -> impl Iterator<Item = usize> {
        let slots = self
            .bucket(layer, probe.hash)
            .chain(self.bucket(layer, probe.other_hash()));
        slots.filter(move |slot| layer[*slot] == content)
    }

    /// Replaces the first `old` in the probe's buckets. Returns whether there was one.
    fn replace(self, layer: &mut [u8], probe: Probe, old: u8, new: u8) -> bool {
        let Some(slot) = self.find(layer, probe, old).next() else {
            return false;
        };
        layer[slot] = new;
        true
    }

    /// Inserts by moving fingerprints to their other buckets. On failure, restores the layer.
    fn displace(self, layer: &mut [u8], mut probe: Probe) -> bool {
        let mut path = Vec::new();
        for round in 0..self.iterations {
            let slot = self.bucket(layer, probe.hash).start + usize::from(round % self.bucket_size);
            mem::swap(&mut layer[slot], &mut probe.print);
            probe.hash = probe.other_hash();
            if self.replace(layer, probe, FREE, probe.print) {
                return true;
            }
            path.push(slot);
        }
        for slot in path.into_iter().rev() {
            mem::swap(&mut layer[slot], &mut probe.print);
        }
        false
    }
}

impl Cuckoo {
    /// The most layers that the file format allows.
    pub const LAYERS_MAX: usize = u16::MAX as usize;

    pub fn new(shape: CuckooShape, quota: Quota<'_>) -> Result<Self, Refusal> {
        Cuckoo::blank(shape, 1, quota)
    }

    fn blank(shape: CuckooShape, layers: u64, quota: Quota<'_>) -> Result<Self, Refusal> {
        if !shape.is_valid(layers) {
            return Err(Refusal::Malformed);
        }
        let sizes = (0..layers).map(|index| shape.layer_bytes(index));
        check_total(sizes.clone())?;
        let layers = sizes.map(|bytes| zeros(bytes, LAYER_BYTES_MAX, quota));
        Ok(Cuckoo {
            shape,
            layers: layers.collect::<Result<_, _>>()?,
            items: 0,
            deletes: 0,
        })
    }

    pub fn shape(&self) -> CuckooShape {
        self.shape
    }

    pub fn items(&self) -> u64 {
        self.items
    }

    /// Returns the number of deletions since the last compaction.
    pub fn deletes(&self) -> u64 {
        self.deletes
    }

    /// Returns an upper bound on how often the item is in the filter.
    pub fn count(&self, item: &[u8]) -> usize {
        self.matches(Probe::of(item)).count()
    }

    /// Returns the work of finding an item or a free slot.
    pub fn lookup_steps(&self) -> usize {
        self.layers.len() * (8 + 2 * usize::from(self.shape.bucket_size))
    }

    /// Returns the work of finding that the filter is full.
    pub fn refusal_steps(&self) -> usize {
        usize::from(self.shape.iterations) * (16 + 2 * usize::from(self.shape.bucket_size))
    }

    pub fn contains(&self, item: &[u8]) -> bool {
        self.matches(Probe::of(item)).next().is_some()
    }

    fn matches(&self, probe: Probe) -> impl Iterator<Item = usize> {
        self.layers()
            .flat_map(move |layer| self.shape.find(layer, probe, probe.print))
    }

    /// Adds one occurrence of an item, growing to at most `layers_max` layers. An error leaves the filter unchanged.
    pub fn add(&mut self, item: &[u8], layers_max: usize, quota: Quota<'_>) -> Result<(), Refusal> {
        let (shape, probe, count) = (self.shape, Probe::of(item), self.layers.len());
        let place = |layer: &mut Box<[u8]>| shape.replace(layer, probe, FREE, probe.print);
        if !self.layers.iter_mut().rev().any(place)
            && !shape.displace(&mut self.layers[count - 1], probe)
        {
            if shape.expansion == 0 || count >= layers_max.min(Self::LAYERS_MAX) {
                return Err(Refusal::Full);
            }
            let bytes = shape.layer_bytes(count as u64);
            check_total([self.bytes() as u64, bytes].into_iter())?;
            self.layers.push(zeros(bytes, LAYER_BYTES_MAX, quota)?);
            place(&mut self.layers[count]);
        }
        self.items = self.items.saturating_add(1);
        Ok(())
    }

    /// Removes one occurrence of an item. Returns whether there was one.
    pub fn remove(&mut self, item: &[u8]) -> bool {
        let probe = Probe::of(item);
        let mut layers = self.layers.iter_mut().rev();
        if !layers.any(|layer| self.shape.replace(layer, probe, probe.print, FREE)) {
            return false;
        }
        self.items = self.items.saturating_sub(1);
        self.deletes = self.deletes.saturating_add(1);
        if self.layers.len() > 1 && self.deletes > self.items / 10 {
            while self.layers.len() > 1 && self.drain_layer(self.layers.len() - 1) {}
            self.deletes = 0;
        }
        true
    }

    /// Moves all fingerprints that fit into older layers.
    pub fn compact(&mut self) {
        for index in (1..self.layers.len()).rev() {
            self.drain_layer(index);
        }
        self.deletes = 0;
    }

    /// Moves a layer's fingerprints to older layers. Returns whether all fitted; the newest layer is then freed.
    fn drain_layer(&mut self, index: usize) -> bool {
        let (shape, mut is_drained) = (self.shape, true);
        let (older, newer) = self.layers.split_at_mut(index);
        let slots = newer[0].iter_mut().enumerate();
        for (slot, print) in slots.filter(|(_, print)| **print != FREE) {
            let probe = Probe {
                print: *print,
                hash: slot as u64 / u64::from(shape.bucket_size),
            };
            match older
                .iter_mut()
                .any(|layer| shape.replace(layer, probe, FREE, probe.print))
            {
                true => *print = FREE,
                false => is_drained = false,
            }
        }
        if is_drained && newer.len() == 1 {
            self.layers.pop();
        }
        is_drained
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes() + self.layers.capacity() * size_of::<Box<[u8]>>()
    }

    pub(crate) fn rdb_items(&self, first: usize) -> impl Iterator<Item = RdbItem<'_>> {
        let [items, buckets, deletes, count, size, iterations, expansion] = self.fields();
        let fields = [count, buckets, items, deletes, size, iterations, expansion];
        let layers = self
            .layers()
            .flat_map(move |layer| [Uint(layer.len() as u64 / size), Bytes(layer)]);
        fields.into_iter().map(Uint).chain(layers).skip(first)
    }

    fn fields(&self) -> [u64; 7] {
        [
            self.items,
            self.shape.buckets,
            self.deletes,
            self.layers.len() as u64,
            self.shape.bucket_size.into(),
            self.shape.iterations.into(),
            self.shape.expansion.into(),
        ]
    }
}

impl Chunked for Cuckoo {
    fn header(&self) -> Vec<u8> {
        pack(self.fields(), HEADER_FIELDS).collect()
    }

    fn from_header(mut header: &[u8], quota: Quota<'_>) -> Result<Self, Refusal> {
        let [items, buckets, deletes, count, narrow @ ..] = unpack(&mut header, HEADER_FIELDS)?;
        if !header.is_empty() {
            return Err(Refusal::Malformed);
        }
        let [bucket_size, iterations, expansion] = narrow.map(|field| field as u16);
        let shape = CuckooShape {
            buckets,
            bucket_size,
            iterations,
            expansion,
        };
        Ok(Cuckoo {
            items,
            deletes,
            ..Cuckoo::blank(shape, count, quota)?
        })
    }

    fn layers(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.layers.iter().map(|layer| &**layer)
    }

    fn layers_mut(&mut self) -> impl Iterator<Item = &mut [u8]> {
        self.layers.iter_mut().map(|layer| &mut **layer)
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn cuckoo(&mut self) -> Result<Value, DecodeError> {
        const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt cuckoo filter");
        let (count, buckets) = (self.module_uint()?, self.module_uint()?);
        let mut filter = Cuckoo {
            items: self.module_uint()?,
            deletes: self.module_uint()?,
            shape: CuckooShape {
                buckets,
                bucket_size: self.module_narrow()?,
                iterations: self.module_narrow()?,
                expansion: self.module_narrow()?,
            },
            layers: Vec::new(),
        };
        if !filter.shape.is_valid(count) {
            return Err(CORRUPT);
        }
        for index in 0..count {
            let (buckets, layer) = (self.module_uint()?, self.module_bytes()?);
            let bytes = filter.shape.layer_bytes(index);
            if layer.len() as u64 != bytes || buckets != bytes / u64::from(filter.shape.bucket_size)
            {
                return Err(CORRUPT);
            }
            filter.layers.push(layer);
        }
        self.expect_opcode(module_opcode::END)?;
        check_loaded(&filter)?;
        Ok(Value::Cuckoo(filter))
    }
}

impl CompactInSteps for Cuckoo {
    fn compact_step(&mut self, _: &mut Cursor, compactor: &mut Compactor) -> bool {
        compactor.vec(&mut self.layers);
        self.layers
            .iter_mut()
            .for_each(|layer| compactor.slice(layer));
        true
    }
}
