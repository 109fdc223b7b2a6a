//! Array serialization, compatible with Redis 8.8 and later:
//!
//! ```text
//! count, 1, last insert index   | count, 0        the insert cursor, if set
//! index, tag, value ...                           tags: 0 and 3 string, 1 i64, 2 f64
//! ```
//! We write only strings; Redis detects numbers when it loads them.

use std::borrow::Cow;

use super::Collection;
use crate::aof::{ELEMENTS, Words};
use crate::array::LAST;
use crate::array::numbers::text_of;
use crate::db::Position;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::{Family, Version};
use crate::rdb::{VERSION_WITH_ARRAYS, length};
use crate::{Array, StrRef, Value};

const NUMBER: u8 = 28;

/// Element tags.
const TEXT: u64 = 0;
const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
const SHORT_TEXT: u64 = 3;

const DAMAGED: Flaw = Flaw::Damaged("an array that is damaged");

impl Collection for Array {
    fn size(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        "sliced-array"
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>> {
        match (version.family, number) {
            (Family::Redis, NUMBER) => Some(Decoder::array),
            _ => None,
        }
    }

    fn number(&self) -> u8 {
        NUMBER
    }

    fn version(&self) -> u32 {
        VERSION_WITH_ARRAYS
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        Err(self.len())
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        // `skip` is the state: 0 before the header, 1 before an element's index, 2 before its value.
        if part_writer.at.skip == 0 {
            let next = self.next().unwrap_or(LAST + 1);
            part_writer.length(u64::from(next > 0));
            if let Some(given) = next.checked_sub(1) {
                part_writer.length(given);
            }
            part_writer.at.skip = 1;
        }
        for (place, text) in self.range(part_writer.at.unit..=LAST) {
            if part_writer.at.skip == 1 {
                if part_writer.is_tired() {
                    return false;
                }
                part_writer.length(place);
                part_writer.length(TEXT);
                part_writer.at.skip = 2;
            }
            if !part_writer.text(StrRef::Bytes(text)) {
                return false;
            }
            (part_writer.at.unit, part_writer.at.skip) = (place + 1, 1);
        }
        true
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        words.begin(&[b"ARMSET"]);
        let mut rest = self.range(at.unit..=LAST);
        for (place, text) in rest.by_ref().take(ELEMENTS) {
            words.print(place);
            words.add(StrRef::Bytes(text));
            at.unit = place + 1;
        }
        let is_over = rest.next().is_none();
        let next = self.next().unwrap_or(LAST + 1);
        if is_over && next > 0 {
            words.begin(&[b"ARSEEK"]);
            words.print(next);
        }
        is_over
    }
}

impl<I: Input> Decoder<I> {
    fn array(&mut self) -> Result<Value, Flaw> {
        let (mut array, count) = (Array::default(), self.count()?);
        match length::read_plain(&mut self.input)? {
            0 => {}
            1 => array.seek(self.place()? + 1),
            _ => return Err(DAMAGED),
        }
        for _ in 0..count {
            let place = self.place()?;
            let is_new = match length::read_plain(&mut self.input)? {
                TEXT | SHORT_TEXT => array.set(place, self.text()?),
                INTEGER => {
                    let number = i64::from_le_bytes(self.input.array()?);
                    array.set(place, itoa::Buffer::new().format(number).as_bytes())
                }
                DOUBLE => {
                    let number = f64::from_le_bytes(self.input.array()?);
                    array.set(place, text_of(number).as_bytes())
                }
                _ => return Err(DAMAGED),
            };
            if !is_new {
                return Err(DAMAGED);
            }
        }
        Ok(Value::Array(array))
    }

    fn place(&mut self) -> Result<u64, Flaw> {
        let place = length::read_plain(&mut self.input)?;
        (place <= LAST).then_some(place).ok_or(DAMAGED)
    }
}
