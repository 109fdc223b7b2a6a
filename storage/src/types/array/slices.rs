//! The slices of a sparse array, each covering 4096 consecutive indexes. Most arrays have a single slice, which is
//! stored inline.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::Member;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::primitives::cow_box::CowBox;

/// Maximum length in bytes of an element stored inline.
const INLINE_MAX: usize = 12;

/// Non-empty slices, keyed by slice number.
#[derive(Debug, Default, Clone)]
pub(super) struct Slices {
    /// The only slice. Unused once `many` exists.
    one: Option<(u64, Slice)>,
    #[expect(
        clippy::box_collection,
        reason = "boxing keeps the common single-slice array small"
    )]
    many: Option<Box<BTreeMap<u64, CowBox<Slice>>>>,
}

/// Elements sorted by offset.
#[derive(Debug, Default, Clone)]
pub(super) struct Slice(Vec<Element>);

/// A string and its offset in the slice, in 16 bytes.
#[derive(Debug, Clone)]
pub(super) enum Element {
    Inline {
        offset: u16,
        len: u8,
        bytes: [u8; INLINE_MAX],
    },
    Heap {
        offset: u16,
        text: Member,
    },
}

const _: () = assert!(size_of::<Element>() == 16);

impl Slices {
    pub(super) fn len(&self) -> usize {
        usize::from(self.one.is_some()) + self.many.as_ref().map_or(0, |many| many.len())
    }

    pub(super) fn get(&self, number: u64) -> Option<&Slice> {
        match &self.many {
            Some(many) => many.get(&number).map(|slice| &**slice),
            None => {
                let (only, slice) = self.one.as_ref()?;
                (*only == number).then_some(slice)
            }
        }
    }

    /// Returns the slice, creating it if needed. The caller must not leave it empty.
    pub(super) fn get_or_create(&mut self, number: u64) -> &mut Slice {
        if self.one.as_ref().is_some_and(|(only, _)| *only != number) {
            let many = self.many.get_or_insert_default();
            many.extend(
                self.one
                    .take()
                    .map(|(number, slice)| (number, CowBox::new(slice))),
            );
        }
        match &mut self.many {
            Some(many) => many.entry(number).or_default(),
            None => &mut self.one.get_or_insert_with(|| (number, Slice::default())).1,
        }
    }

    /// Returns the lowest slice number in use within `numbers`.
    pub(super) fn next(&self, numbers: RangeInclusive<u64>) -> Option<u64> {
        self.range(numbers).next().map(|(number, _)| number)
    }

    pub(super) fn last(&self) -> Option<(u64, &Slice)> {
        self.range(0..=u64::MAX).next_back()
    }

    /// Iterates over the slices within `numbers`, in order.
    pub(super) fn range(
        &self,
        numbers: RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &Slice)> {
        let one = self.one.iter().map(|(number, slice)| (number, slice));
        let one = one.filter({
            let numbers = numbers.clone();
            move |(number, _)| numbers.contains(*number)
        });
        // `BTreeMap::range` panics on an inverted range.
        let is_range = !numbers.is_empty();
        let many = self.many.iter().filter(move |_| is_range);
        let many = many.flat_map(move |many| many.range(numbers.clone()));
        let many = many.map(|(number, slice)| (number, &**slice));
        one.chain(many).map(|(number, slice)| (*number, slice))
    }

    /// Removes elements from a slice and returns their count.
    pub(super) fn remove(&mut self, number: u64, offsets: RangeInclusive<u16>) -> usize {
        let slice = match &mut self.many {
            Some(many) => many.get_mut(&number).map(|slice| &mut **slice),
            None => self.one.as_mut().map(|(_, slice)| slice),
        };
        let Some(Slice(elements)) = slice else {
            return 0;
        };
        let (start, end) = (
            elements.partition_point(|element| element.raw_offset() < *offsets.start()),
            elements.partition_point(|element| element.raw_offset() <= *offsets.end()),
        );
        let removed = elements.drain(start..end.max(start)).len();
        if elements.is_empty() {
            self.one = None;
            if let Some(many) = &mut self.many {
                many.remove(&number);
            }
        } else if elements.len() * 4 < elements.capacity() {
            elements.shrink_to(elements.len() * 2);
        }
        removed
    }
}

impl Slice {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn last(&self) -> Option<&Element> {
        self.0.last()
    }

    pub(super) fn get(&self, offset: u16) -> Option<&[u8]> {
        let index = self.find(offset).ok()?;
        Some(self.0[index].text())
    }

    /// Sets an element. Returns whether it is new.
    pub(super) fn set(&mut self, offset: u16, text: &[u8]) -> bool {
        let (found, element) = (self.find(offset), Element::new(offset, text));
        match found {
            Ok(index) => self.0[index] = element,
            // The slices of a sparse array often keep a single element.
            Err(_) if self.0.is_empty() => self.0 = vec![element],
            Err(index) => self.0.insert(index, element),
        }
        found.is_err()
    }

    pub(super) fn range(&self, offsets: RangeInclusive<u16>) -> &[Element] {
        let start = self.find(*offsets.start()).unwrap_or_else(|index| index);
        let end = match self.find(*offsets.end()) {
            Ok(index) => index + 1,
            Err(index) => index,
        };
        self.0.get(start..end).unwrap_or_default()
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        let texts = self.0.iter().map(|element| match element {
            Element::Inline { .. } => 0,
            Element::Heap { text, .. } => text.memory(),
        });
        self.0.capacity() * size_of::<Element>() + texts.sum::<usize>()
    }

    /// Returns the position of the element at `offset`, or its insertion point.
    fn find(&self, offset: u16) -> Result<usize, usize> {
        let (Some(first), Some(last)) = (self.0.first(), self.0.last()) else {
            return Err(0);
        };
        if last.raw_offset() < offset {
            return Err(self.0.len());
        }
        // Fast path: without gaps, the position is the distance from the first element.
        let index = usize::from(offset.saturating_sub(first.raw_offset()));
        match self.0.get(index) {
            Some(element) if element.raw_offset() == offset => Ok(index),
            _ => self.0.binary_search_by_key(&offset, Element::raw_offset),
        }
    }
}

impl Element {
    fn new(offset: u16, text: &[u8]) -> Self {
        let mut bytes = [0; INLINE_MAX];
        match bytes.get_mut(..text.len()) {
            Some(start) => {
                start.copy_from_slice(text);
                let len = text.len() as u8;
                Element::Inline { offset, len, bytes }
            }
            None => Element::Heap {
                offset,
                text: Member::new(text),
            },
        }
    }

    #[inline]
    fn raw_offset(&self) -> u16 {
        match self {
            Element::Inline { offset, .. } | Element::Heap { offset, .. } => *offset,
        }
    }

    #[inline]
    pub(super) fn offset(&self) -> u64 {
        u64::from(self.raw_offset())
    }

    #[inline]
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Element::Inline { len, bytes, .. } => &bytes[..usize::from(*len)],
            Element::Heap { text, .. } => text.bytes(),
        }
    }
}

impl CompactInSteps for Slices {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        if let Some((_, slice)) = &mut self.one {
            slice.compact(compactor);
        }
        let Some(many) = &mut self.many else {
            return true;
        };
        let Some((number, slice)) = many.range_mut(at.position..).next() else {
            compactor.boxed(many);
            compactor.map(many);
            return true;
        };
        slice.compact(compactor);
        at.position = number + 1;
        false
    }
}

impl Compact for Slice {
    fn compact(&mut self, compactor: &mut Compactor) {
        compactor.vec(&mut self.0);
        for element in &mut self.0 {
            if let Element::Heap { text, .. } = element {
                text.compact(compactor);
            }
        }
    }
}
