//! Array serialization, compatible with Redis 8.8 and later:
//!
//! ```text
//! count, 1, last insert index   | count, 0        the insert cursor, if set
//! index, tag, value ...                           tags: 0 and 3 string, 1 i64, 2 f64
//! ```
//! We write only strings; Redis detects numbers when it loads them.

use super::{Collection, RdbHead};
use crate::formats::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::{Family, Version};
use crate::formats::rdb::{VERSION_WITH_ARRAYS, length};
use crate::types::array::MAX_INDEX;
use crate::types::array::numbers::format_double;
use crate::{Array, EncodeCursor, StrRef, Value};

const TYPE_ARRAY: u8 = 28;

/// Element tags.
const TEXT: u64 = 0;
const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
const SHORT_TEXT: u64 = 3;

const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt array");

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

    fn rdb_reader<I: Input>(rdb_type: u8, version: Version) -> Option<ReadFn<I>> {
        match (version.family, rdb_type) {
            (Family::Redis, TYPE_ARRAY) => Some(Decoder::array),
            _ => None,
        }
    }

    fn rdb_type(&self) -> u8 {
        TYPE_ARRAY
    }

    fn rdb_version(&self) -> u32 {
        VERSION_WITH_ARRAYS
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(self.len())
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        // `step` is 0 before the header, 1 before an element's index, 2 before its value.
        if part_writer.at.step == 0 {
            let next = self.next().unwrap_or(MAX_INDEX + 1);
            part_writer.length(u64::from(next > 0));
            if let Some(last_index) = next.checked_sub(1) {
                part_writer.length(last_index);
            }
            part_writer.at.step = 1;
        }
        for (index, text) in self.range(part_writer.at.position..=MAX_INDEX) {
            if part_writer.at.step == 1 {
                if part_writer.is_out_of_budget() {
                    return false;
                }
                part_writer.length(index);
                part_writer.length(TEXT);
                part_writer.at.step = 2;
            }
            if !part_writer.text(StrRef::Bytes(text)) {
                return false;
            }
            (part_writer.at.position, part_writer.at.step) = (index + 1, 1);
        }
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        builder.begin(&[b"ARMSET"]);
        let mut rest = self.range(at.position..=MAX_INDEX);
        for (index, text) in rest.by_ref().take(ELEMENTS_PER_REQUEST) {
            builder.add_display(index);
            builder.add(StrRef::Bytes(text));
            at.position = index + 1;
        }
        let is_done = rest.next().is_none();
        let next = self.next().unwrap_or(MAX_INDEX + 1);
        if is_done && next > 0 {
            builder.begin(&[b"ARSEEK"]);
            builder.add_display(next);
        }
        is_done
    }
}

impl<I: Input> Decoder<I> {
    fn array(&mut self) -> Result<Value, DecodeError> {
        let (mut array, count) = (Array::default(), self.count()?);
        match length::read_plain(&mut self.input)? {
            0 => {}
            1 => array.seek(self.index()? + 1),
            _ => return Err(CORRUPT),
        }
        for _ in 0..count {
            let index = self.index()?;
            let is_new = match length::read_plain(&mut self.input)? {
                TEXT | SHORT_TEXT => array.set(index, self.text()?),
                INTEGER => {
                    let number = i64::from_le_bytes(self.input.array()?);
                    array.set(index, itoa::Buffer::new().format(number).as_bytes())
                }
                DOUBLE => {
                    let number = f64::from_le_bytes(self.input.array()?);
                    array.set(index, format_double(number).as_bytes())
                }
                _ => return Err(CORRUPT),
            };
            if !is_new {
                return Err(CORRUPT);
            }
        }
        Ok(Value::Array(array))
    }

    fn index(&mut self) -> Result<u64, DecodeError> {
        let index = length::read_plain(&mut self.input)?;
        (index <= MAX_INDEX).then_some(index).ok_or(CORRUPT)
    }
}
