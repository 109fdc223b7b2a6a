//! Suggestion dictionaries in RediSearch's encoding: a count, then each text, score and payload.

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::{module_opcode, type_id};
use crate::types::suggestions::{Suggestion, Update};
use crate::{EncodeCursor, StrRef, Suggestions, Value};

const TYPE_ID: u64 = type_id(b"trietype0", 1);

impl Collection for Suggestions {
    fn size(&self) -> usize {
        self.len()
    }

    /// Redis Stack keeps an empty dictionary too.
    fn should_delete(&self) -> bool {
        false
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(TYPE_ID as usize)
    }

    fn write_rdb(&self, writer: &mut PartWriter<'_>) -> bool {
        // No text is empty, so this is the first call.
        if writer.at.path.is_empty() {
            writer.module_uint(self.len() as u64);
        }
        for entry in self.iter_from(&writer.at.path) {
            if !write_entry(entry, writer) {
                writer.at.path = entry.text().to_vec();
                return false;
            }
        }
        writer.length(module_opcode::END);
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let mut entries = self.iter_from(&at.path);
        let Some(entry) = entries.next() else {
            // This only creates the key.
            begin_add(builder, b"", 0.0);
            return true;
        };
        if entry.score() == 0.0 {
            // FT.SUGADD ignores a score of 0, so only an increment can produce it.
            begin_add(builder, entry.text(), 1.0);
            begin_add(builder, entry.text(), -1.0);
            builder.add(StrRef::Bytes(b"INCR"));
        } else {
            begin_add(builder, entry.text(), entry.score());
        }
        if let Some(payload) = entry.payload() {
            builder.add(StrRef::Bytes(b"PAYLOAD"));
            builder.add(StrRef::Bytes(payload));
        }
        let Some(next) = entries.next() else {
            return true;
        };
        next.text().clone_into(&mut at.path);
        false
    }
}

fn begin_add(builder: &mut RequestBuilder<'_>, text: &[u8], score: f32) {
    builder.begin(&[b"FT.SUGADD"]);
    builder.add(StrRef::Bytes(text));
    builder.add_display(f64::from(score));
}

/// Returns `false` if the entry is incomplete; call again to resume.
fn write_entry(entry: &Suggestion, writer: &mut PartWriter<'_>) -> bool {
    if writer.at.step == 0 {
        if !writer.module_string(&[entry.text(), b"\0"].concat()) {
            return false;
        }
        writer.module_double(f64::from(entry.score()));
        writer.at.step = 1;
    }
    if !writer.module_string(entry.terminated_payload()) {
        return false;
    }
    writer.at.step = 0;
    true
}

impl<I: Input> Decoder<I> {
    pub(crate) fn suggestions(&mut self) -> Result<Value, DecodeError> {
        let mut dictionary = Suggestions::default();
        let mut text = Vec::new();
        let mut payload = Vec::new();
        for _ in 0..self.module_uint()? {
            self.module_string(&mut text)?;
            let score = self.module_double()? as f32;
            self.module_string(&mut payload)?;
            // Both have a terminator. After a payload, Redis Stack writes an arbitrary byte.
            text.pop();
            payload.pop();
            let entry = Suggestion::new(&text, score, &payload)
                .ok_or(DecodeError::Corrupt("invalid suggestion length"))?;
            dictionary.add(entry, Update::Replace);
        }
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::Suggestions(dictionary))
    }
}
