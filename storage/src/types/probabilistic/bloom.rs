//! A scalable Bloom filter (Almeida et al. 2007). When the newest layer is full, a larger one with half its error rate
//! is added, so that the rates sum to less than the requested one.

use std::num::NonZeroU32;

use super::RdbItem::{self, Bytes, Double, Uint};
use super::chunks::{Chunked, check_loaded, check_total, pack, unpack};
use super::{LAYER_BYTES_MAX, Quota, Refusal, zeros};
use crate::Value;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::murmur::{hash32, hash64};

/// Stored option: layers are not rounded up to a power of two. Only filters from early Redis versions lack it.
const EXACT_SIZE: u32 = 1;
/// Stored option: items are hashed to 64 bits. Only filters from early Redis versions lack it.
const WIDE_HASH: u32 = 4;
/// Stored option: the filter never grows.
const FIXED: u32 = 8;
/// The expansion that is stored for a filter that has none.
const EXPANSION_DEFAULT: u32 = 2;

#[expect(
    clippy::approx_constant,
    reason = "layers must be sized with the rounding of Redis"
)]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
/// How often a rate can be halved before it is zero. This bounds both the layers and a layer's hashes.
const HALVINGS_MAX: u64 = 1075;

/// Field widths in a SCANDUMP header.
const FILTER_FIELDS: [usize; 4] = [8, 4, 4, 4];
const LAYER_FIELDS: [usize; 8] = [8, 8, 8, 8, 8, 4, 8, 1];

/// A set that can report false positives, but no false negatives.
#[derive(Debug, Clone)]
pub struct Bloom {
    /// Oldest first; never empty.
    layers: Vec<Layer>,
    items: u64,
    options: u32,
    expansion: u32,
}

#[derive(Debug, Clone)]
struct Layer {
    capacity: u64,
    rate: f64,
    hashes: u64,
    bits_per_item: f64,
    bits: u64,
    /// If not 0, only the first `2^log2_bits` bits are used.
    log2_bits: u64,
    data: Box<[u8]>,
    items: u64,
}

impl Layer {
    fn new(mut capacity: u64, rate: f64, options: u32, quota: Quota<'_>) -> Result<Self, Refusal> {
        let bits_per_item = -rate.ln() / LN_2_SQUARED;
        let needed = capacity as f64 * bits_per_item;
        let (mut bits, mut log2_bits) = ((needed as u64).max(1), 0);
        if bits / 8 > LAYER_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        if options & EXACT_SIZE == 0 {
            log2_bits = u64::from(bits.ilog2()) + 1;
            bits = 1 << log2_bits;
            capacity += ((bits as f64 - needed).trunc() / bits_per_item) as u64;
        }
        let bits = bits.next_multiple_of(64);
        Ok(Layer {
            capacity,
            rate,
            hashes: (LN_2 * bits_per_item).ceil() as u64,
            bits_per_item,
            bits,
            log2_bits,
            data: zeros(bits / 8, LAYER_BYTES_MAX, quota)?,
            items: 0,
        })
    }

    fn is_valid(&self) -> bool {
        self.capacity > 0
            && self.rate > 0.0
            && self.rate < 1.0
            && (1..=HALVINGS_MAX).contains(&self.hashes)
            && self.log2_bits < 64
            && (1 << self.log2_bits..=self.data.len() as u64 * 8).contains(&self.bits)
    }

    /// Returns the byte index and mask of each of an item's bits.
    fn positions(&self, (start, step): (u64, u64)) -> impl Iterator<Item = (usize, u8)> + use<> {
        let bits = match self.log2_bits {
            0 => self.bits,
            log2 => 1 << log2,
        };
        (0..self.hashes).map(move |index| {
            let bit = start.wrapping_add(step.wrapping_mul(index)) % bits;
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }

    fn contains(&self, hash: (u64, u64)) -> bool {
        self.positions(hash)
            .all(|(at, mask)| self.data[at] & mask != 0)
    }
}

impl Bloom {
    /// Creates a filter for a positive `capacity` and a `rate` between 0 and 1. Without an `expansion` it never grows.
    pub fn new(
        capacity: u64,
        rate: f64,
        expansion: Option<NonZeroU32>,
        quota: Quota<'_>,
    ) -> Result<Self, Refusal> {
        let (rate, options) = match expansion {
            Some(_) => (rate / 2.0, EXACT_SIZE | WIDE_HASH),
            None => (rate, EXACT_SIZE | WIDE_HASH | FIXED),
        };
        Ok(Bloom {
            layers: vec![Layer::new(capacity, rate, options, quota)?],
            items: 0,
            options,
            expansion: expansion.map_or(EXPANSION_DEFAULT, NonZeroU32::get),
        })
    }

    /// Returns the number of items that were added as new.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// Returns the number of items that the existing layers are sized for.
    pub fn capacity(&self) -> u64 {
        self.layers
            .iter()
            .map(|layer| layer.capacity)
            .fold(0, u64::saturating_add)
    }

    /// Returns the growth factor, or `None` if the filter never grows.
    pub fn expansion(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.expansion).filter(|_| self.options & FIXED == 0)
    }

    /// Estimates the work of adding or finding an item. A layer that lacks it shows that after two probes on average.
    pub fn lookup_steps(&self) -> usize {
        8 * (2 * self.layers.len() + self.layers.last().map_or(0, |it| it.hashes as usize))
    }

    pub fn contains(&self, item: &[u8]) -> bool {
        self.contains_hash(self.hash(item))
    }

    /// Adds an item, and returns whether it was new. An error leaves the filter unchanged.
    pub fn add(&mut self, item: &[u8], quota: Quota<'_>) -> Result<bool, Refusal> {
        let hash = self.hash(item);
        if self.contains_hash(hash) {
            return Ok(false);
        }
        if let Some(full) = self
            .layers
            .last()
            .filter(|layer| layer.items >= layer.capacity)
        {
            let expansion = self.expansion().ok_or(Refusal::Full)?;
            if self.layers.len() as u64 >= HALVINGS_MAX {
                return Err(Refusal::TooLarge);
            }
            let capacity = full.capacity.saturating_mul(expansion.get().into());
            let layer = Layer::new(capacity, full.rate / 2.0, self.options, quota)?;
            check_total([self.bytes() as u64, layer.data.len() as u64].into_iter())?;
            self.layers.push(layer);
        }
        let layer = self.layers.last_mut().expect("a filter has a layer");
        for (at, mask) in layer.positions(hash) {
            layer.data[at] |= mask;
        }
        layer.items += 1;
        self.items = self.items.saturating_add(1);
        Ok(true)
    }

    /// Describes each layer for BF.DEBUG.
    pub fn describe_layers(&self) -> impl Iterator<Item = String> {
        let width = if self.options & WIDE_HASH == 0 {
            32
        } else {
            64
        };
        self.layers.iter().map(move |layer| {
            format!(
                "bytes:{} bits:{} hashes:{} hashwidth:{width} capacity:{} size:{} ratio:{:?}",
                layer.data.len(),
                layer.bits,
                layer.hashes,
                layer.capacity,
                layer.items,
                layer.rate
            )
        })
    }

    fn contains_hash(&self, hash: (u64, u64)) -> bool {
        self.layers.iter().rev().any(|layer| layer.contains(hash))
    }

    fn hash(&self, item: &[u8]) -> (u64, u64) {
        if self.options & WIDE_HASH == 0 {
            let first = hash32(item, 0x9747_b28c);
            return (first.into(), hash32(item, first).into());
        }
        let first = hash64(item, 0xc6a4_a793_5bd1_e995);
        (first, hash64(item, first))
    }

    fn fields(&self) -> [u64; 4] {
        [
            self.items,
            self.layers.len() as u64,
            self.options.into(),
            self.expansion.into(),
        ]
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes() + self.layers.capacity() * size_of::<Layer>()
    }

    pub(crate) fn rdb_items(&self, first: usize) -> impl Iterator<Item = RdbItem<'_>> {
        let layers = self.layers.iter().flat_map(|layer| {
            [
                Uint(layer.capacity),
                Double(layer.rate),
                Uint(layer.hashes),
                Double(layer.bits_per_item),
                Uint(layer.bits),
                Uint(layer.log2_bits),
                Bytes(&layer.data),
                Uint(layer.items),
            ]
        });
        self.fields()
            .into_iter()
            .map(Uint)
            .chain(layers)
            .skip(first)
    }
}

impl Chunked for Bloom {
    fn header(&self) -> Vec<u8> {
        let layers = self.layers.iter().flat_map(|layer| {
            let fields = [
                layer.data.len() as u64,
                layer.bits,
                layer.items,
                layer.rate.to_bits(),
                layer.bits_per_item.to_bits(),
                layer.hashes,
                layer.capacity,
                layer.log2_bits,
            ];
            pack(fields, LAYER_FIELDS)
        });
        pack(self.fields(), FILTER_FIELDS).chain(layers).collect()
    }

    fn from_header(mut header: &[u8], quota: Quota<'_>) -> Result<Self, Refusal> {
        let [items, count, options, expansion] = unpack(&mut header, FILTER_FIELDS)?;
        let fields = (0..count.min(HALVINGS_MAX)).map(|_| unpack(&mut header, LAYER_FIELDS));
        let fields: Vec<_> = fields.collect::<Result<_, _>>()?;
        if !(1..=HALVINGS_MAX).contains(&count) || !header.is_empty() {
            return Err(Refusal::Malformed);
        }
        check_total(fields.iter().map(|[bytes, ..]| *bytes))?;
        let mut layers = Vec::with_capacity(fields.len());
        for [
            bytes,
            bits,
            items,
            rate,
            bits_per_item,
            hashes,
            capacity,
            log2_bits,
        ] in fields
        {
            let layer = Layer {
                capacity,
                rate: f64::from_bits(rate),
                hashes,
                bits_per_item: f64::from_bits(bits_per_item),
                bits,
                log2_bits,
                data: zeros(bytes, LAYER_BYTES_MAX, quota)?,
                items,
            };
            if !layer.is_valid() {
                return Err(Refusal::Malformed);
            }
            layers.push(layer);
        }
        Ok(Bloom {
            layers,
            items,
            options: options as u32,
            expansion: expansion as u32,
        })
    }

    fn layers(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.layers.iter().map(|layer| &*layer.data)
    }

    fn layers_mut(&mut self) -> impl Iterator<Item = &mut [u8]> {
        self.layers.iter_mut().map(|layer| &mut *layer.data)
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn bloom(&mut self, version: u64) -> Result<Value, DecodeError> {
        const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt Bloom filter");
        let (items, count) = (self.module_uint()?, self.module_uint()?);
        if !(1..=HALVINGS_MAX).contains(&count) {
            return Err(CORRUPT);
        }
        let mut filter = Bloom {
            layers: Vec::with_capacity(count as usize),
            items,
            options: self.module_narrow()?,
            expansion: match version {
                4.. => self.module_narrow()?,
                _ => EXPANSION_DEFAULT,
            },
        };
        for _ in 0..count {
            let layer = Layer {
                capacity: self.module_uint()?,
                rate: self.module_double()?,
                hashes: self.module_uint()?,
                bits_per_item: self.module_double()?,
                bits: self.module_uint()?,
                log2_bits: self.module_uint()?,
                data: self.module_bytes()?,
                items: self.module_uint()?,
            };
            if !layer.is_valid() {
                return Err(CORRUPT);
            }
            filter.layers.push(layer);
        }
        self.expect_opcode(module_opcode::END)?;
        check_loaded(&filter)?;
        Ok(Value::Bloom(filter))
    }
}

impl CompactInSteps for Bloom {
    fn compact_step(&mut self, _: &mut Cursor, compactor: &mut Compactor) -> bool {
        compactor.vec(&mut self.layers);
        self.layers
            .iter_mut()
            .for_each(|layer| compactor.slice(&mut layer.data));
        true
    }
}
