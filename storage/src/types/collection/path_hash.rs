//! Path hash serialization, compatible with Valkey 9.2 and later: each path, its field count, then its fields and
//! values.

use std::ops::Bound::Included;

use super::{Collection, RdbHead};
use crate::formats::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::formats::rdb::VERSION_WITH_PATH_HASHES;
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::{Family, Version};
use crate::{EncodeCursor, PathHash, StrRef, Value};

const TYPE_PATH_HASH: u8 = 23;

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

    fn rdb_reader<I: Input>(rdb_type: u8, version: Version) -> Option<ReadFn<I>> {
        let is_known =
            version.family == Family::Valkey || version.number == VERSION_WITH_PATH_HASHES;
        (rdb_type == TYPE_PATH_HASH && is_known).then_some(Decoder::path_hash)
    }

    fn rdb_type(&self) -> u8 {
        TYPE_PATH_HASH
    }

    fn rdb_version(&self) -> u32 {
        VERSION_WITH_PATH_HASHES
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(self.len())
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let from = std::mem::take(&mut part_writer.at.path);
        for (path, fields) in self.iter_from(Included(&from)) {
            if !part_writer.at.in_fields {
                if !part_writer.text(StrRef::Bytes(path)) {
                    part_writer.at.path = path.to_vec();
                    return false;
                }
                part_writer.length(fields.len() as u64);
                part_writer.at.in_fields = true;
            }
            let is_written = part_writer.write_buckets(|cursor, visit| {
                fields.scan(cursor, &mut |field, value| {
                    // `None`: no expiry is written with the string.
                    visit(None, field);
                    visit(None, value);
                })
            });
            if !is_written {
                part_writer.at.path = path.to_vec();
                return false;
            }
            part_writer.at.in_fields = false;
        }
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let Some((path, fields)) = self.iter_from(Included(&at.path)).next() else {
            return true;
        };
        // The field count precedes the fields, so count them first.
        let (mut end, mut count) = (at.position, 0);
        loop {
            end = fields.scan(end, &mut |_, _| count += 1);
            if end == 0 || count >= ELEMENTS_PER_REQUEST {
                break;
            }
        }
        if count > 0 {
            builder.begin(&[b"PHSET"]);
            builder.add(StrRef::Bytes(path));
            builder.add(StrRef::Bytes(b"FIELDS"));
            builder.add_display(count);
            let mut cursor = at.position;
            loop {
                cursor = fields.scan(cursor, &mut |field, value| {
                    builder.add(field);
                    builder.add(value);
                });
                if cursor == end {
                    break;
                }
            }
        }
        at.position = end;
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
    fn path_hash(&mut self) -> Result<Value, DecodeError> {
        let mut hash = PathHash::default();
        for _ in 0..self.count()? {
            let path = self.read_owned_string()?;
            if !hash.insert(&path, self.pairs()?) {
                return Err(DecodeError::Corrupt("duplicate path in path hash"));
            }
        }
        Ok(Value::PathHash(hash))
    }
}
