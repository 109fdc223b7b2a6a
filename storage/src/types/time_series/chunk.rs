//! Consecutive samples in the Gorilla encoding, with the bit layout of Redis's files.
//!
//! Bits are stored least significant first. Each sample after the first has two codes:
//!
//! ```text
//! time    up to six 1 bits select a width; then the change of the interval, in that width
//! value   0: unchanged | 1 0: XOR in the previous window | 1 1: leading zeros (5), width - 1 (6), XOR
//! ```

use super::Sample;

const TIME_WIDTHS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];
/// The bits that describe a new window.
const WINDOW_BITS: u32 = 11;

/// The state of the encoder or decoder after a sample.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tail {
    pub(super) sample: Sample,
    pub(super) interval: u64,
    pub(super) bits: usize,
    pub(super) count: u32,
    /// The zeros around the window.
    pub(super) leading: u8,
    pub(super) trailing: u8,
    pub(super) has_nan: bool,
}

/// How much a chunk may hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    pub(super) bytes: u32,
    pub(super) samples: u32,
}

impl Capacity {
    /// Bounds the cost of a late sample, which rewrites its chunk.
    pub(super) const MAX: Capacity = Capacity {
        bytes: 4096,
        samples: u32::MAX,
    };

    pub(super) fn holds(self, tail: &Tail) -> bool {
        tail.bits <= self.bytes as usize * 8 && tail.count <= self.samples
    }
}

/// At least one sample, in ascending order of time.
#[derive(Debug, Clone)]
pub struct Chunk {
    pub(super) first: Sample,
    pub(super) tail: Tail,
    pub(super) words: Vec<u64>,
}

#[inline]
fn low_bits(bits: u64, width: u32) -> u64 {
    bits & u64::MAX.unbounded_shr(64 - width)
}

#[inline]
fn sign_extended(bits: u64, width: u32) -> u64 {
    let unused = 64 - width;
    bits.unbounded_shl(unused)
        .cast_signed()
        .unbounded_shr(unused)
        .cast_unsigned()
}

impl Tail {
    #[inline]
    fn new(sample: Sample) -> Tail {
        Tail {
            sample,
            interval: 0,
            bits: 0,
            count: 1,
            leading: 32,
            trailing: 32,
            has_nan: sample.value.is_nan(),
        }
    }

    #[inline]
    fn window(&self) -> u32 {
        64 - u32::from(self.leading + self.trailing)
    }

    /// Returns what the codes of the next sample depend on.
    fn context(&self) -> (u64, u64, u64, u8, u8) {
        let Sample { time, value } = self.sample;
        (
            time,
            value.to_bits(),
            self.interval,
            self.leading,
            self.trailing,
        )
    }

    /// Moves on to `sample`, and returns the bits and the width of each of its fields.
    fn encode(&mut self, sample: Sample) -> [(u64, u32); 4] {
        let interval = sample.time - self.sample.time;
        let change = interval.wrapping_sub(self.interval);
        let ones = TIME_WIDTHS
            .iter()
            .take_while(|width| sign_extended(change, **width) != change)
            .count();
        let xor = sample.value.to_bits() ^ self.sample.value.to_bits();
        let [control, value] = self.encode_xor(xor);
        let selector = ((1 << ones) - 1, (ones as u32 + 1).min(6));
        let fields = [selector, (change, TIME_WIDTHS[ones]), control, value];
        self.bits += fields
            .iter()
            .map(|(_, width)| *width as usize)
            .sum::<usize>();
        self.count += 1;
        self.has_nan |= sample.value.is_nan();
        self.sample = sample;
        self.interval = interval;
        fields
    }

    fn encode_xor(&mut self, xor: u64) -> [(u64, u32); 2] {
        if xor == 0 {
            return [(0, 1), (0, 0)];
        }
        let leading = xor.leading_zeros().min(31);
        let trailing = xor.trailing_zeros();
        let width = 64 - leading - trailing;
        let fits = leading >= self.leading.into() && trailing >= self.trailing.into();
        if fits && self.window() < width + WINDOW_BITS {
            return [(0b01, 2), (xor >> self.trailing, self.window())];
        }
        self.leading = leading as u8;
        self.trailing = trailing as u8;
        let control = 0b11 | leading << 2 | (width - 1) << 7;
        [(control.into(), 2 + WINDOW_BITS), (xor >> trailing, width)]
    }
}

impl Chunk {
    pub(super) fn new(first: Sample) -> Chunk {
        Chunk {
            first,
            tail: Tail::new(first),
            words: Vec::new(),
        }
    }

    pub fn first_time(&self) -> u64 {
        self.first.time
    }

    pub fn last_time(&self) -> u64 {
        self.tail.sample.time
    }

    pub fn sample_count(&self) -> usize {
        self.tail.count as usize
    }

    pub fn memory(&self) -> usize {
        size_of::<Chunk>() + self.words.capacity() * size_of::<u64>()
    }

    /// Writes `sample` after `tail`, which is the current or an earlier state of this chunk. Returns whether it fits.
    pub(super) fn write_after(&mut self, tail: Tail, sample: Sample, capacity: Capacity) -> bool {
        let mut next = tail;
        let fields = next.encode(sample);
        if !capacity.holds(&next) {
            return false;
        }
        let length = next.bits.div_ceil(64);
        if length > self.words.capacity() {
            // A clone has an arbitrary capacity, which doubling would take beyond the limit.
            let words = length
                .next_power_of_two()
                .min(capacity.bytes.div_ceil(8) as usize);
            self.words.reserve_exact(words - self.words.len());
        }
        self.words.resize(length, 0);
        let mut at = tail.bits;
        for (bits, width) in fields.into_iter().filter(|(_, width)| *width > 0) {
            self.write_bits(at, bits, width);
            at += width as usize;
        }
        self.tail = next;
        true
    }

    #[inline]
    fn write_bits(&mut self, at: usize, bits: u64, width: u32) {
        let (index, offset) = (at / 64, at as u32 % 64);
        let bits = low_bits(bits, width);
        self.words[index] = low_bits(self.words[index], offset) | bits << offset;
        if offset + width > 64 {
            self.words[index + 1] = bits >> (64 - offset);
        }
    }

    /// Returns a copy in which `sample` is inserted or replaced. Only the samples whose codes change are encoded again.
    /// Returns `None` if the result does not fit, or may have lost its only NaN.
    pub(super) fn spliced(&self, sample: Sample, capacity: Capacity) -> Option<Chunk> {
        let mut reader = self.samples();
        let (mut kept, mut next) = (None, reader.next());
        while next.is_some_and(|known| known.time < sample.time) {
            kept = Some(reader.tail);
            next = reader.next();
        }
        if let Some(replaced) = next.filter(|known| known.time == sample.time) {
            replaced.is_number().then_some(())?;
            next = reader.next();
        }
        let mut copy = Chunk::new(sample);
        if let Some(kept) = kept {
            copy = self.clone();
            copy.write_after(kept, sample, capacity).then_some(())?;
        }
        copy.tail.has_nan |= self.tail.has_nan;
        while let Some(later) = next {
            copy.push(later, capacity).then_some(())?;
            if copy.tail.context() == reader.tail.context() {
                copy.copy_rest(reader, self.tail);
                break;
            }
            next = reader.next();
        }
        copy.words.shrink_to_fit();
        capacity.holds(&copy.tail).then_some(copy)
    }

    /// Appends the unread bits of a chunk whose last state is `end`.
    fn copy_rest(&mut self, mut reader: Reader<'_>, end: Tail) {
        let start = self.tail.bits;
        self.tail = Tail {
            bits: start + end.bits - reader.tail.bits,
            count: self.tail.count + end.count - reader.tail.count,
            has_nan: self.tail.has_nan,
            ..end
        };
        let length = self.tail.bits.div_ceil(64);
        self.words.reserve_exact(length - self.words.len());
        self.words.resize(length, 0);
        for at in (start..self.tail.bits).step_by(64) {
            let width = (self.tail.bits - at).min(64) as u32;
            self.write_bits(at, reader.read(width), width);
        }
    }

    /// Appends a later sample. Returns whether it fits.
    pub(super) fn push(&mut self, sample: Sample, capacity: Capacity) -> bool {
        self.write_after(self.tail, sample, capacity)
    }

    #[inline]
    pub(super) fn samples(&self) -> Reader<'_> {
        Reader::new(self.first, self.tail.count, &self.words)
    }
}

/// Decodes samples. Damaged bits yield arbitrary samples or end the sequence early.
#[derive(Debug, Clone)]
pub(super) struct Reader<'a> {
    words: &'a [u64],
    count: u32,
    pub(super) tail: Tail,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(first: Sample, count: u32, words: &'a [u64]) -> Self {
        Reader {
            words,
            count,
            tail: Tail {
                count: 0,
                ..Tail::new(first)
            },
        }
    }

    /// Returns a copy of an unused reader, without the samples before `time`.
    pub(super) fn starting_at(&self, time: u64) -> Self {
        let mut reader = self.clone();
        while reader.count > 0 && reader.tail.sample.time < time {
            reader.count = reader.advance().map_or(0, |()| reader.count - 1);
        }
        reader
    }

    /// Returns the next 64 bits, with zeros after the end.
    #[inline(always)]
    fn peek(&self) -> u64 {
        let word = |index: usize| u128::from(self.words.get(index).copied().unwrap_or(0));
        let index = self.tail.bits / 64;
        ((word(index) | word(index + 1) << 64) >> (self.tail.bits % 64)) as u64
    }

    #[inline(always)]
    fn read(&mut self, width: u32) -> u64 {
        let bits = low_bits(self.peek(), width);
        self.tail.bits += width as usize;
        bits
    }

    #[inline(always)]
    fn advance(&mut self) -> Option<()> {
        let bits = self.peek();
        let control = if bits & 1 == 0 {
            self.tail.bits += 1;
            bits >> 1
        } else {
            let ones = bits.trailing_ones().min(6) as usize;
            self.tail.bits += (ones + 1).min(6);
            let change = sign_extended(self.read(TIME_WIDTHS[ones]), TIME_WIDTHS[ones]);
            self.tail.interval = self.tail.interval.wrapping_add(change);
            self.peek()
        };
        self.tail.sample.time = self.tail.sample.time.wrapping_add(self.tail.interval);
        if control & 1 == 0 {
            self.tail.bits += 1;
            return Some(());
        }
        self.tail.bits += 2;
        if control & 2 != 0 {
            let leading = low_bits(control >> 2, 5) as u8;
            self.tail.trailing = 63_u8.checked_sub(leading + low_bits(control >> 7, 6) as u8)?;
            self.tail.leading = leading;
            self.tail.bits += WINDOW_BITS as usize;
        }
        let xor = self.read(self.tail.window()) << self.tail.trailing;
        self.tail.sample.value = f64::from_bits(self.tail.sample.value.to_bits() ^ xor);
        Some(())
    }
}

impl Iterator for Reader<'_> {
    type Item = Sample;

    #[inline(always)]
    fn next(&mut self) -> Option<Sample> {
        if self.tail.count == self.count {
            return None;
        }
        if self.tail.count > 0 {
            self.advance()?;
        }
        self.tail.count += 1;
        Some(self.tail.sample)
    }
}
