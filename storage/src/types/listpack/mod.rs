//! A sequence of short strings and integers in Redis's `listpack` format, stored verbatim in RDB files.
//!
//! ```text
//! | total bytes u32 | element count u16, 65535 = unknown | element ... | 0xff |        all little endian
//!
//! element   | encoding, with length or value | data | backlen: size of both, read backwards |
//!
//! 0vvvvvvv                  0..127                     11110000 length u32    string
//! 10llllll                  string below 64 bytes      11110001 i16
//! 110vvvvv vvvvvvvv         -4096..4095                11110010 i24
//! 1110llll llllllll         string below 4096 bytes    11110011 i32     11110100 i64
//! ```
//! The canonical decimal form of an `i64` is always stored as an integer, so each value has one encoding. Source: the
//! specification by Salvatore Sanfilippo (github.com/antirez/listpack).

mod export;
mod import;

use std::ops::Range;

pub(crate) use self::export::{EMPTY_SIZE, element_size};
use crate::primitives::integer::canonical_int;
use crate::{Blob, StrRef};

/// Offsets into [`Blob::as_slice`], which starts after the total size.
const COUNT: Range<usize> = 0..2;
const FIRST: usize = 2;
const END: u8 = 0xff;
/// Header count meaning that the elements must be counted by a scan.
const COUNT_UNKNOWN: u16 = u16::MAX;
/// Maximum element header size: the encoding byte and 64 bits.
const HEAD_MAX: usize = 9;

/// An owned listpack, one pointer wide.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub struct Listpack(Blob);

/// The byte offset of an element. Invalidated by changes before that element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(usize);

impl Default for Listpack {
    fn default() -> Self {
        Listpack::new()
    }
}

impl Listpack {
    pub fn new() -> Self {
        Listpack(Blob::from_slice(&[0, 0, END]))
    }

    /// Returns the serialized form.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_raw()
    }

    /// Returns the number of elements. O(n) above 65534.
    pub fn len(&self) -> usize {
        match self.header_count() {
            COUNT_UNKNOWN => self.iter().count(),
            count => usize::from(count),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes()[FIRST] == END
    }

    /// Returns the serialized size in bytes, to which list limits apply.
    #[inline]
    pub fn size(&self) -> usize {
        self.0.len() + 4
    }

    /// Returns heap usage in bytes.
    pub fn memory(&self) -> usize {
        self.0.memory()
    }

    #[inline]
    pub fn first(&self) -> Option<Offset> {
        self.element_at(FIRST)
    }

    pub fn last(&self) -> Option<Offset> {
        self.before(self.bytes().len() - 1)
    }

    #[inline]
    pub fn next(&self, at: Offset) -> Option<Offset> {
        self.element_at(after(self.bytes(), at.0))
    }

    pub fn previous(&self, at: Offset) -> Option<Offset> {
        self.before(at.0)
    }

    /// Finds the element at `index`, scanning from the nearer end.
    pub fn seek(&self, index: usize) -> Option<Offset> {
        let len = usize::from(self.header_count());
        if len < usize::from(COUNT_UNKNOWN) && index >= len {
            return None;
        }
        if len < usize::from(COUNT_UNKNOWN) && index > len / 2 {
            return (index + 1..len).try_fold(self.last()?, |at, _| self.previous(at));
        }
        (0..index).try_fold(self.first()?, |at, _| self.next(at))
    }

    #[inline]
    pub fn get(&self, at: Offset) -> StrRef<'_> {
        read(self.bytes(), at.0).0
    }

    /// Returns whether an element starts at `at`. After a removal, the next element does, if there is one.
    pub fn has_element_at(&self, at: Offset) -> bool {
        self.bytes()[at.0] != END
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter {
            bytes: self.bytes(),
            front: FIRST,
            back: self.bytes().len() - 1,
        }
    }

    /// Finds `wanted` among every `stride`-th element. A stride of 2 searches fields and skips values.
    #[inline]
    pub fn find(&self, wanted: &[u8], stride: usize) -> Option<Offset> {
        let bytes = self.bytes();
        match canonical_int(wanted) {
            Some(n) => find(bytes, stride, |at| is_int(bytes, at, n)),
            // Names tend to share a prefix, so the last byte rules out most of them without a call to `memcmp`.
            None => find(bytes, stride, |at| {
                string(bytes, at).is_some_and(|it| it.last() == wanted.last() && it == wanted)
            }),
        }
        .map(Offset)
    }

    /// Adds an element at the end.
    pub fn push_back(&mut self, element: &[u8]) {
        self.insert_at(self.bytes().len() - 1, element);
    }

    /// Adds an element at the start.
    pub fn push_front(&mut self, element: &[u8]) {
        self.insert_at(FIRST, element);
    }

    /// Adds two elements at the end, as one edit.
    pub fn push_pair(&mut self, first: &[u8], second: &[u8]) {
        let end = self.bytes().len() - 1;
        let mut bytes = EncodeBuffer::default();
        bytes.add(first);
        bytes.add(second);
        self.0.splice(end..end, bytes.as_slice());
        self.add_to_count(2);
    }

    /// Inserts an element before `at`, which then refers to the new element.
    pub fn insert_before(&mut self, at: Offset, element: &[u8]) {
        self.insert_at(at.0, element);
    }

    /// Adds an element after `at`.
    pub fn insert_after(&mut self, at: Offset, element: &[u8]) {
        self.insert_at(after(self.bytes(), at.0), element);
    }

    /// Replaces the element at `at`.
    pub fn replace(&mut self, at: Offset, element: &[u8]) {
        let end = after(self.bytes(), at.0);
        let mut bytes = EncodeBuffer::default();
        bytes.add(element);
        self.0.splice(at.0..end, bytes.as_slice());
    }

    /// Removes up to `count` elements starting at `at`. Returns the number removed.
    pub fn remove(&mut self, at: Offset, count: usize) -> usize {
        let (mut end, mut removed) = (at.0, 0);
        while removed < count && self.bytes()[end] != END {
            end = after(self.bytes(), end);
            removed += 1;
        }
        let header_count = self.header_count();
        self.0.splice(at.0..end, &[]);
        if header_count == COUNT_UNKNOWN {
            self.recount();
        } else {
            self.set_header_count(header_count - removed as u16);
        }
        removed
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    #[inline]
    fn header_count(&self) -> u16 {
        let bytes = self.bytes();
        u16::from_le_bytes([bytes[0], bytes[1]])
    }

    fn set_header_count(&mut self, count: u16) {
        self.0.as_mut_slice()[COUNT].copy_from_slice(&count.to_le_bytes());
    }

    /// Recounts the elements after a removal, in case the count fits in the header again.
    fn recount(&mut self) {
        let count = u16::try_from(self.iter().count()).unwrap_or(COUNT_UNKNOWN);
        self.set_header_count(count);
    }

    fn add_to_count(&mut self, added: u16) {
        let header_count = self.header_count();
        if header_count != COUNT_UNKNOWN {
            self.set_header_count(header_count.saturating_add(added));
        }
    }

    #[inline]
    fn element_at(&self, offset: usize) -> Option<Offset> {
        (self.bytes()[offset] != END).then_some(Offset(offset))
    }

    fn before(&self, offset: usize) -> Option<Offset> {
        (offset > FIRST).then(|| Offset(start_before(self.bytes(), offset)))
    }

    fn insert_at(&mut self, offset: usize, element: &[u8]) {
        let mut bytes = EncodeBuffer::default();
        bytes.add(element);
        self.0.splice(offset..offset, bytes.as_slice());
        self.add_to_count(1);
    }
}

impl<'a> IntoIterator for &'a Listpack {
    type Item = StrRef<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// See [`Listpack::iter`].
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    bytes: &'a [u8],
    front: usize,
    back: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = StrRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<StrRef<'a>> {
        if self.front >= self.back {
            return None;
        }
        let (element, next) = read(self.bytes, self.front);
        self.front = next;
        Some(element)
    }

    /// Skips elements without decoding them.
    #[inline]
    fn nth(&mut self, n: usize) -> Option<StrRef<'a>> {
        for _ in 0..n {
            if self.front >= self.back {
                return None;
            }
            self.front = after(self.bytes, self.front);
        }
        self.next()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front >= self.back {
            return None;
        }
        self.back = start_before(self.bytes, self.back);
        Some(read(self.bytes, self.back).0)
    }
}

/// A buffer for encoded elements, on the stack while small.
struct EncodeBuffer {
    inline: [u8; INLINE_CAPACITY],
    len: usize,
    heap: Vec<u8>,
}

/// Enough for a field and a value of 64 bytes each.
const INLINE_CAPACITY: usize = 160;

impl Default for EncodeBuffer {
    fn default() -> Self {
        EncodeBuffer {
            inline: [0; INLINE_CAPACITY],
            len: 0,
            heap: Vec::new(),
        }
    }
}

impl EncodeBuffer {
    fn add(&mut self, element: &[u8]) {
        if let Some(n) = canonical_int(element) {
            return self.add_int(n);
        }
        let mut head = [0; HEAD_MAX];
        let head_len = encode_string_header(element.len(), &mut head);
        let (back, back_len) = encode_backlen(head_len + element.len());
        self.write(&head[..head_len]);
        self.write(element);
        self.write(&back[..back_len]);
    }

    fn add_int(&mut self, n: i64) {
        if let 0..=0x7f = n {
            return self.write(&[n as u8, 1]);
        }
        let mut head = [0; HEAD_MAX];
        let head_len = encode_int(n, &mut head);
        let (back, back_len) = encode_backlen(head_len);
        self.write(&head[..head_len]);
        self.write(&back[..back_len]);
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        if self.heap.is_empty() && self.len + bytes.len() <= INLINE_CAPACITY {
            self.inline[self.len..self.len + bytes.len()].copy_from_slice(bytes);
            self.len += bytes.len();
            return;
        }
        if self.heap.is_empty() {
            self.heap.reserve(self.len + bytes.len() + HEAD_MAX);
            self.heap.extend_from_slice(&self.inline[..self.len]);
        }
        self.heap.extend_from_slice(bytes);
    }

    fn as_slice(&self) -> &[u8] {
        if self.heap.is_empty() {
            &self.inline[..self.len]
        } else {
            &self.heap
        }
    }
}

#[inline]
fn encode_int(n: i64, head: &mut [u8; HEAD_MAX]) -> usize {
    let (kind, width) = match n {
        0..=127 => {
            head[0] = n as u8;
            return 1;
        }
        -4096..=4095 => {
            let bits = n as u16 & 0x1fff;
            head[..2].copy_from_slice(&(bits | 0xc000).to_be_bytes());
            return 2;
        }
        -0x8000..=0x7fff => (0xf1, 2),
        -0x80_0000..=0x7f_ffff => (0xf2, 3),
        -0x8000_0000..=0x7fff_ffff => (0xf3, 4),
        _ => (0xf4, 8),
    };
    head[0] = kind;
    head[1..=width].copy_from_slice(&n.to_le_bytes()[..width]);
    1 + width
}

#[inline]
fn encode_string_header(len: usize, head: &mut [u8; HEAD_MAX]) -> usize {
    match len {
        0..=63 => {
            head[0] = 0x80 | len as u8;
            1
        }
        64..=4095 => {
            head[..2].copy_from_slice(&(0xe000 | len as u16).to_be_bytes());
            2
        }
        _ => {
            let len = u32::try_from(len).expect("the protocol limits strings to 512 MiB");
            head[0] = 0xf0;
            head[1..5].copy_from_slice(&len.to_le_bytes());
            5
        }
    }
}

/// Encodes a backlen in 7-bit groups, most significant first. All bytes but the first have the continuation bit set.
fn encode_backlen(len: usize) -> ([u8; 5], usize) {
    let width = backlen_size(len);
    let mut back = [0; 5];
    for (index, byte) in back[..width].iter_mut().enumerate() {
        let more = if index == 0 { 0 } else { 0x80 };
        *byte = (len >> (7 * (width - 1 - index))) as u8 & 0x7f | more;
    }
    (back, width)
}

/// Returns the size of a backlen. The format leaves the largest two-, three- and four-byte values unused.
#[inline]
fn backlen_size(len: usize) -> usize {
    match len {
        0..=127 => 1,
        128..=16_382 => 2,
        16_383..=2_097_150 => 3,
        2_097_151..=268_435_454 => 4,
        _ => 5,
    }
}

/// Returns the offset of the first element that satisfies `is_match`.
#[inline]
fn find(bytes: &[u8], stride: usize, is_match: impl Fn(usize) -> bool) -> Option<usize> {
    let mut at = FIRST;
    while bytes[at] != END {
        if is_match(at) {
            return Some(at);
        }
        for _ in 0..stride {
            if bytes[at] == END {
                return None;
            }
            at = after(bytes, at);
        }
    }
    None
}

/// Returns the element at `at` if it is a string.
#[inline]
fn string(bytes: &[u8], at: usize) -> Option<&[u8]> {
    let (start, len) = match bytes[at] {
        kind @ 0x80..=0xbf => (at + 1, usize::from(kind & 0x3f)),
        kind @ 0xe0..=0xef => (
            at + 2,
            usize::from(kind & 0x0f) << 8 | usize::from(bytes[at + 1]),
        ),
        0xf0 => (at + 5, long_len(bytes, at)),
        _ => return None,
    };
    Some(&bytes[start..start + len])
}

#[inline]
fn is_int(bytes: &[u8], at: usize, n: i64) -> bool {
    int(bytes, at) == Some(n)
}

/// Returns the element at `at` if it is an integer.
#[inline]
fn int(bytes: &[u8], at: usize) -> Option<i64> {
    Some(match bytes[at] {
        kind @ 0..=0x7f => i64::from(kind),
        kind @ 0xc0..=0xdf => {
            let bits = u16::from_be_bytes([kind, bytes[at + 1]]);
            i64::from((bits << 3) as i16 >> 3)
        }
        kind @ 0xf1..=0xf4 => {
            let width = int_width(kind);
            let mut wide = [0; 8];
            wide[8 - width..].copy_from_slice(&bytes[at + 1..=at + width]);
            i64::from_le_bytes(wide) >> (64 - 8 * width)
        }
        _ => return None,
    })
}

#[inline]
fn int_width(kind: u8) -> usize {
    match kind {
        0xf1 => 2,
        0xf2 => 3,
        0xf3 => 4,
        _ => 8,
    }
}

#[inline]
fn long_len(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes([bytes[at + 1], bytes[at + 2], bytes[at + 3], bytes[at + 4]]) as usize
}

/// Decodes the element at `at` and returns it with the offset of the next.
#[inline(always)]
fn read(bytes: &[u8], at: usize) -> (StrRef<'_>, usize) {
    match bytes[at] {
        kind @ 0..=0x7f => (StrRef::Int(kind.into()), at + 2),
        kind @ 0x80..=0xbf => {
            let end = at + 1 + usize::from(kind & 0x3f);
            (StrRef::Bytes(&bytes[at + 1..end]), end + 1)
        }
        _ => read_wide(bytes, at),
    }
}

/// The slow path of [`read`], for multi-byte headers.
fn read_wide(bytes: &[u8], at: usize) -> (StrRef<'_>, usize) {
    let element = match string(bytes, at) {
        Some(string) => StrRef::Bytes(string),
        None => StrRef::Int(int(bytes, at).unwrap_or_default()),
    };
    (element, after(bytes, at))
}

/// Returns the size of the element at `at`, excluding its backlen.
#[inline]
fn encoded_len(bytes: &[u8], at: usize) -> usize {
    match bytes[at] {
        0..=0x7f => 1,
        kind @ 0x80..=0xbf => 1 + usize::from(kind & 0x3f),
        0xc0..=0xdf => 2,
        kind @ 0xe0..=0xef => 2 + (usize::from(kind & 0x0f) << 8 | usize::from(bytes[at + 1])),
        0xf0 => 5 + long_len(bytes, at),
        kind => 1 + int_width(kind),
    }
}

/// Returns the offset of the element after the one at `at`.
#[inline(always)]
fn after(bytes: &[u8], at: usize) -> usize {
    match bytes[at] {
        0..=0x7f => at + 2,
        kind @ 0x80..=0xbf => at + 2 + usize::from(kind & 0x3f),
        0xc0..=0xdf => at + 3,
        _ => after_wide(bytes, at),
    }
}

/// The slow path of [`after`], for any element.
fn after_wide(bytes: &[u8], at: usize) -> usize {
    let len = encoded_len(bytes, at);
    at + len + backlen_size(len)
}

/// Returns the offset of the element that ends at `end`.
fn start_before(bytes: &[u8], end: usize) -> usize {
    let (mut len, mut width) = (0, 0);
    loop {
        let byte = bytes[end - 1 - width];
        len |= usize::from(byte & 0x7f) << (7 * width);
        width += 1;
        if byte & 0x80 == 0 {
            return end - width - len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    fn samples() -> Vec<Vec<u8>> {
        let numbers: [i64; 21] = [
            0,
            1,
            127,
            128,
            -1,
            4095,
            4096,
            -4096,
            -4097,
            32_767,
            32_768,
            -32_768,
            -32_769,
            8_388_607,
            8_388_608,
            -8_388_608,
            -8_388_609,
            2_147_483_647,
            -2_147_483_649,
            i64::MAX,
            i64::MIN,
        ];
        let lengths = [0, 1, 63, 64, 4095, 4096, 16_377, 16_378, 16_379, 70_000];
        let odd = ["-0", "00", "+1", "1.0", "9223372036854775808", " 1"];
        numbers
            .iter()
            .map(|n| n.to_string().into_bytes())
            .chain(lengths.iter().map(|len| vec![b'x'; *len]))
            .chain(odd.iter().map(|text| text.as_bytes().to_vec()))
            .collect()
    }

    fn all(pack: &Listpack) -> Vec<Vec<u8>> {
        pack.iter().map(StrRef::to_vec).collect()
    }

    #[test]
    fn matches_vec() {
        let samples = samples();
        for seed in 0..12 {
            let (mut rng, mut pack) = (Rng::new(seed), Listpack::new());
            let mut model: Vec<Vec<u8>> = Vec::new();
            for step in 0..300 {
                let element = samples[rng.below(samples.len())].clone();
                let index = rng.below(model.len() + 1);
                match (rng.below(8), pack.seek(index)) {
                    (0, _) => {
                        pack.push_front(&element);
                        model.insert(0, element);
                    }
                    (1 | 2, Some(at)) => {
                        pack.insert_before(at, &element);
                        model.insert(index, element);
                    }
                    (3, Some(at)) => {
                        pack.insert_after(at, &element);
                        model.insert(index + 1, element);
                    }
                    (4, Some(at)) => {
                        pack.replace(at, &element);
                        model[index] = element;
                    }
                    (5, Some(at)) => {
                        let count = rng.below(4);
                        let removed = model.drain(index..(index + count).min(model.len())).count();
                        assert_eq!(pack.remove(at, count), removed);
                    }
                    (6, _) => {
                        pack.push_pair(&element, b"second");
                        model.extend([element, b"second".to_vec()]);
                    }
                    _ => {
                        pack.push_back(&element);
                        model.push(element);
                    }
                }
                assert_eq!(
                    (pack.len(), pack.is_empty()),
                    (model.len(), model.is_empty())
                );
                let probe = &samples[rng.below(samples.len())];
                let stride = 1 + rng.below(3);
                let found = pack.find(probe, stride).map(|at| pack.get(at).to_vec());
                assert_eq!(
                    found,
                    model.iter().step_by(stride).find(|e| *e == probe).cloned()
                );
                let at = rng.below(model.len() + 2);
                assert_eq!(
                    pack.seek(at).map(|at| pack.get(at).to_vec()),
                    model.get(at).cloned()
                );
                assert_eq!(all(&pack), model, "seed {seed} step {step}");
            }
            let backwards: Vec<_> = pack.iter().rev().map(StrRef::to_vec).collect();
            assert!(backwards.iter().eq(model.iter().rev()), "seed {seed}");
            let copy = Listpack::from_bytes(pack.as_bytes()).expect("round trip");
            assert_eq!(all(&copy), model);
        }
    }

    #[test]
    fn bytes_match_redis() {
        let mut pack = Listpack::new();
        assert_eq!(pack.as_bytes(), [7, 0, 0, 0, 0, 0, 0xff]);
        for element in ["a", "5", "-1", "1000", "70000"] {
            pack.push_back(element.as_bytes());
        }
        let elements = [
            &[0x81, b'a', 2][..],
            &[5, 1],
            &[0xdf, 0xff, 2],
            &[0xc3, 0xe8, 2],
            &[0xf2, 0x70, 0x11, 0x01, 4],
        ];
        let bytes = [&[23, 0, 0, 0, 5, 0], &elements.concat()[..], &[0xff]].concat();
        assert_eq!(pack.as_bytes(), bytes);
        let mut long = Listpack::new();
        long.push_back(&[b'x'; 200]);
        assert_eq!(long.as_bytes()[6..8], [0xe0, 200]);
        assert_eq!(long.as_bytes()[208..], [1, 0x80 | 74, 0xff]);
    }

    #[test]
    fn counts_by_scan_above_65534_elements() {
        let mut pack = Listpack::new();
        (0..65_534).for_each(|_| pack.push_back(b"1"));
        assert_eq!((pack.len(), pack.header_count()), (65_534, 65_534));
        pack.push_pair(b"1", b"2");
        pack.push_front(b"0");
        assert_eq!((pack.len(), pack.header_count()), (65_537, COUNT_UNKNOWN));
        assert_eq!(
            pack.seek(65_536).map(|at| pack.get(at)),
            Some(StrRef::Int(2))
        );
        assert_eq!(pack.seek(65_537), None);
        let first = pack.first().unwrap();
        assert_eq!(pack.remove(first, 10), 10);
        assert_eq!((pack.len(), pack.header_count()), (65_527, 65_527));
    }

    #[test]
    fn corrupt_bytes_are_rejected_or_safe_to_read() {
        let mut pack = Listpack::new();
        samples()
            .iter()
            .filter(|s| s.len() < 100)
            .for_each(|s| pack.push_back(s));
        pack.push_back(&[b'y'; 5_000]);
        let good = pack.as_bytes().to_vec();
        for end in 0..good.len() {
            assert!(
                Listpack::from_bytes(&good[..end]).is_none(),
                "truncated at {end}"
            );
        }
        let mut rng = Rng::new(1);
        for round in 0..20_000 {
            let mut bad = good.clone();
            let at = if round % 2 == 0 {
                rng.below(250)
            } else {
                rng.below(bad.len())
            };
            bad[at] = rng.bits() as u8;
            if let Some(pack) = Listpack::from_bytes(&bad) {
                let forward = all(&pack);
                let backward: Vec<_> = pack.iter().rev().map(StrRef::to_vec).collect();
                assert!(forward.iter().eq(backward.iter().rev()), "byte {at}");
            }
        }
    }
}
