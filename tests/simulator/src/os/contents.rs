//! The bytes of a file. Copies share their pages, which makes an fsync cheap.

use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) const PAGE: usize = 4096;

#[derive(Clone, Default)]
pub(super) struct Contents {
    /// A missing page holds zeros.
    pages: BTreeMap<usize, Rc<[u8; PAGE]>>,
    length: usize,
}

impl Contents {
    pub(super) fn length(&self) -> usize {
        self.length
    }

    pub(super) fn read(&self, start: usize, into: &mut [u8]) -> usize {
        let count = into.len().min(self.length.saturating_sub(start));
        let mut at = start;
        while at < start + count {
            let part = &mut into[at - start..count.min(at - start + PAGE - at % PAGE)];
            match self.pages.get(&(at / PAGE)) {
                Some(page) => part.copy_from_slice(&page[at % PAGE..][..part.len()]),
                None => part.fill(0),
            }
            at += part.len();
        }
        count
    }

    pub(super) fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        static ZEROS: [u8; PAGE] = [0; PAGE];
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE - at % PAGE));
            if part == ZEROS {
                self.pages.remove(&(at / PAGE));
            } else {
                let page = self
                    .pages
                    .entry(at / PAGE)
                    .or_insert_with(|| Rc::new(ZEROS));
                Rc::make_mut(page)[at % PAGE..][..part.len()].copy_from_slice(part);
            }
            at += part.len();
            bytes = rest;
            self.length = self.length.max(at);
        }
    }

    /// Returns the numbers of the pages that `other` lacks, or has with other bytes.
    pub(super) fn pages_unlike(&self, other: &Contents) -> impl Iterator<Item = usize> {
        (0..self.length.div_ceil(PAGE)).filter(|it| self.pages.get(it) != other.pages.get(it))
    }

    /// Replaces one page with that of `other`, and keeps the length.
    pub(super) fn copy_page(&mut self, number: usize, other: &Contents) {
        match other.pages.get(&number) {
            Some(page) => self.pages.insert(number, page.clone()),
            None => self.pages.remove(&number),
        };
    }

    pub(super) fn resize(&mut self, length: usize) {
        self.pages.retain(|number, _| number * PAGE < length);
        if let Some(page) = self.pages.get_mut(&(length / PAGE)) {
            Rc::make_mut(page)[length % PAGE..].fill(0);
        }
        self.length = length;
    }
}
