//! Redis 8.10 compact hashes, which share their field names through templates. They load as ordinary hashes.
//!
//! ```text
//! in DUMP payloads    fields, values            fields    | 0 | listpack |  or  | 1 | count | field ... |
//! in files            template ID, values       values    | listpack: template ID, value ... |  or  | value ... |
//! ```
//! In a file, the templates and their IDs precede all keys.

use std::collections::HashMap;
use std::sync::Arc;

use super::decoder::Decoder;
use super::error::DecodeError;
use super::input::Input;
use super::length;
use crate::types::collection::HashBuilder;
use crate::{Listpack, StrRef, Value};

/// The field names of a template.
type Fields = Arc<[Vec<u8>]>;
/// A file's templates by ID.
pub(crate) type Templates = HashMap<u64, Fields>;

/// Encodings of inline field names.
const IN_LISTPACK: u64 = 0;
const PLAIN: u64 = 1;

impl<I: Input> Decoder<I> {
    /// Reads a template and registers it under its ID.
    pub(crate) fn read_template(&mut self) -> Result<(), DecodeError> {
        let id = length::read_plain(&mut self.input)?;
        let fields = self.plain_fields()?;
        self.templates.insert(id, fields);
        Ok(())
    }

    /// Reads inline field names and a listpack of values.
    pub(crate) fn compact_hash_listpack(&mut self) -> Result<Value, DecodeError> {
        let fields = self.fields()?;
        let pack = self.listpack()?;
        self.hash_of_packed_values(&fields, &pack)
    }

    /// Reads a listpack of a template ID and values.
    pub(crate) fn compact_hash_listpack_of_template(&mut self) -> Result<Value, DecodeError> {
        let pack = self.listpack()?;
        let id = match pack.iter().next() {
            Some(StrRef::Int(id)) => u64::try_from(id).ok(),
            _ => None,
        };
        let fields = self.template(id)?;
        self.hash_of_packed_values(&fields, &pack)
    }

    /// Reads inline field names and plain values.
    pub(crate) fn compact_hash(&mut self) -> Result<Value, DecodeError> {
        let fields = self.fields()?;
        self.hash_of_values(&fields)
    }

    /// Reads a template ID and plain values.
    pub(crate) fn compact_hash_of_template(&mut self) -> Result<Value, DecodeError> {
        let id = length::read_plain(&mut self.input)?;
        let fields = self.template(Some(id))?;
        self.hash_of_values(&fields)
    }

    fn template(&self, id: Option<u64>) -> Result<Fields, DecodeError> {
        let fields = id.and_then(|id| self.templates.get(&id));
        let fields = fields.cloned();
        fields.ok_or(DecodeError::Corrupt(
            "compact hash refers to an unknown template",
        ))
    }

    fn fields(&mut self) -> Result<Fields, DecodeError> {
        match length::read_plain(&mut self.input)? {
            IN_LISTPACK => Ok(self.listpack()?.iter().map(StrRef::to_vec).collect()),
            PLAIN => self.plain_fields(),
            _ => Err(DecodeError::Corrupt(
                "unknown field encoding in compact hash",
            )),
        }
    }

    fn plain_fields(&mut self) -> Result<Fields, DecodeError> {
        let count = length::read_plain(&mut self.input)?;
        (0..count).map(|_| self.read_owned_string()).collect()
    }

    /// The first element of `pack` is the template ID, which is present even with inline field names.
    fn hash_of_packed_values(
        &mut self,
        fields: &Fields,
        pack: &Listpack,
    ) -> Result<Value, DecodeError> {
        if pack.len() != fields.len() + 1 {
            return Err(DecodeError::Corrupt(
                "compact hash field and value counts differ",
            ));
        }
        let mut builder = self.builder_for(fields)?;
        for (field, value) in fields.iter().zip(pack.iter().skip(1)) {
            builder.add(field, &value.to_vec())?;
        }
        Ok(builder.finish())
    }

    fn builder_for(&mut self, fields: &Fields) -> Result<HashBuilder, DecodeError> {
        match fields.len() {
            0 => Err(DecodeError::Empty),
            count => Ok(HashBuilder::new(self, count as u64)),
        }
    }

    fn hash_of_values(&mut self, fields: &Fields) -> Result<Value, DecodeError> {
        let mut builder = self.builder_for(fields)?;
        for field in fields.iter() {
            builder.add(field, self.text()?)?;
        }
        Ok(builder.finish())
    }
}
