//! Path hash serialization, compatible with Valkey 9.2 and later: each path, its field count, then its fields and
//! values.

use std::borrow::Cow;
use std::ops::Bound::Included;

use super::Collection;
use crate::aof::{ELEMENTS, Words};
use crate::db::Position;
use crate::rdb::VERSION_WITH_PATH_HASHES;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::{Family, Version};
use crate::{PathHash, StrRef, Value};

const NUMBER: u8 = 23;

impl Collection for PathHash {
    fn size(&self) -> usize {
        self.fields()
    }

    fn encoding(&self) -> &'static str {
        "pathhash"
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>> {
        let is_known =
            version.family == Family::Valkey || version.number == VERSION_WITH_PATH_HASHES;
        (number == NUMBER && is_known).then_some(Decoder::path_hash)
    }

    fn number(&self) -> u8 {
        NUMBER
    }

    fn version(&self) -> u32 {
        VERSION_WITH_PATH_HASHES
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        Err(self.len())
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let from = std::mem::take(&mut part_writer.at.path);
        for (path, fields) in self.iter_from(Included(&from)) {
            if !part_writer.at.is_inside {
                if !part_writer.text(StrRef::Bytes(path)) {
                    part_writer.at.path = path.to_vec();
                    return false;
                }
                part_writer.length(fields.len() as u64);
                part_writer.at.is_inside = true;
            }
            let is_written = part_writer.buckets(|cursor, visit| {
                fields.scan(cursor, &mut |field, value| {
                    visit(None, field);
                    visit(None, value);
                })
            });
            if !is_written {
                part_writer.at.path = path.to_vec();
                return false;
            }
            part_writer.at.is_inside = false;
        }
        true
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        let Some((path, fields)) = self.iter_from(Included(&at.path)).next() else {
            return true;
        };
        // The field count precedes the fields, so count them first.
        let (mut end, mut count) = (at.unit, 0);
        loop {
            end = fields.scan(end, &mut |_, _| count += 1);
            if end == 0 || count >= ELEMENTS {
                break;
            }
        }
        if count > 0 {
            words.begin(&[b"PHSET"]);
            words.add(StrRef::Bytes(path));
            words.add(StrRef::Bytes(b"FIELDS"));
            words.print(count);
            let mut cursor = at.unit;
            loop {
                cursor = fields.scan(cursor, &mut |field, value| {
                    words.add(field);
                    words.add(value);
                });
                if cursor == end {
                    break;
                }
            }
        }
        at.unit = end;
        if end != 0 {
            at.path = path.to_vec();
            return false;
        }
        // The lexicographic successor of `path`.
        at.path = [path, b"\0"].concat();
        self.iter_from(Included(&at.path)).next().is_none()
    }
}

impl<I: Input> Decoder<I> {
    fn path_hash(&mut self) -> Result<Value, Flaw> {
        let mut hash = PathHash::default();
        for _ in 0..self.count()? {
            let path = self.owned()?;
            if !hash.insert(&path, self.pairs()?) {
                return Err(Flaw::Damaged("a path hash that holds a path twice"));
            }
        }
        Ok(Value::PathHash(hash))
    }
}
