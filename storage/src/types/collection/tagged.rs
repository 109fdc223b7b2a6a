//! Serialization of a string with an ETag: a module value that consists of the string and the ETag.

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::{self, module_opcode};
use crate::{EncodeCursor, Tagged, Value};

impl Collection for Tagged {
    fn size(&self) -> usize {
        1
    }

    fn memory(&self, _: usize) -> usize {
        self.bytes.memory()
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(module::TAGGED_STRING as usize)
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let is_done = part_writer.module_string(self.bytes.as_slice());
        if is_done {
            part_writer.module_uint(self.etag.cast_unsigned());
            part_writer.length(module_opcode::END);
        }
        is_done
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, _: &mut EncodeCursor) -> bool {
        builder.begin(&[b"SETWITHETAG"]);
        builder.add(self.text());
        builder.add_display("MINETAG");
        builder.add_display(self.etag);
        true
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn tagged_string(&mut self) -> Result<Value, DecodeError> {
        let (bytes, etag) = (self.module_bytes()?, self.module_narrow()?);
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::Tagged(Tagged::new(etag, bytes.into())))
    }
}
