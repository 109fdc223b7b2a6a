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
use super::error::Flaw;
use super::input::Input;
use super::length;
use crate::collection::Pairs;
use crate::{Listpack, StrRef, Value};

/// The field names of a template.
type Fields = Arc<[Vec<u8>]>;
/// A file's templates by ID.
pub(crate) type Templates = HashMap<u64, Fields>;

/// Encodings of inline field names.
const IN_LISTPACK: u64 = 0;
const ONE_BY_ONE: u64 = 1;

impl<I: Input> Decoder<I> {
    /// Reads a template and registers it under its ID.
    pub(crate) fn read_template(&mut self) -> Result<(), Flaw> {
        let number = length::read_plain(&mut self.input)?;
        let fields = self.fields_one_by_one()?;
        self.templates.insert(number, fields);
        Ok(())
    }

    /// Reads inline field names and a listpack of values.
    pub(crate) fn compact_hash_listpack(&mut self) -> Result<Value, Flaw> {
        let fields = self.fields()?;
        let pack = self.listpack()?;
        self.hash_of_packed_values(&fields, &pack)
    }

    /// Reads a listpack of a template ID and values.
    pub(crate) fn compact_hash_listpack_of_template(&mut self) -> Result<Value, Flaw> {
        let pack = self.listpack()?;
        let number = match pack.iter().next() {
            Some(StrRef::Int(number)) => u64::try_from(number).ok(),
            _ => None,
        };
        let fields = self.template(number)?;
        self.hash_of_packed_values(&fields, &pack)
    }

    /// Reads inline field names and plain values.
    pub(crate) fn compact_hash(&mut self) -> Result<Value, Flaw> {
        let fields = self.fields()?;
        self.hash_of_values(&fields)
    }

    /// Reads a template ID and plain values.
    pub(crate) fn compact_hash_of_template(&mut self) -> Result<Value, Flaw> {
        let number = length::read_plain(&mut self.input)?;
        let fields = self.template(Some(number))?;
        self.hash_of_values(&fields)
    }

    fn template(&self, number: Option<u64>) -> Result<Fields, Flaw> {
        let fields = number.and_then(|number| self.templates.get(&number));
        let fields = fields.cloned();
        fields.ok_or(Flaw::Damaged("a compact hash whose fields have no names"))
    }

    fn fields(&mut self) -> Result<Fields, Flaw> {
        match length::read_plain(&mut self.input)? {
            IN_LISTPACK => Ok(self.listpack()?.iter().map(StrRef::to_vec).collect()),
            ONE_BY_ONE => self.fields_one_by_one(),
            _ => Err(Flaw::Damaged("fields of a compact hash in an unknown form")),
        }
    }

    fn fields_one_by_one(&mut self) -> Result<Fields, Flaw> {
        let count = length::read_plain(&mut self.input)?;
        (0..count).map(|_| self.owned()).collect()
    }

    /// The first element of `pack` is the template ID, which is present even with inline field names.
    fn hash_of_packed_values(&mut self, fields: &Fields, pack: &Listpack) -> Result<Value, Flaw> {
        if pack.len() != fields.len() + 1 {
            return Err(Flaw::Damaged(
                "a compact hash without a value for each field",
            ));
        }
        let mut pairs = self.pairs_for(fields)?;
        for (field, value) in fields.iter().zip(pack.iter().skip(1)) {
            pairs.add(field, &value.to_vec())?;
        }
        Ok(pairs.finish())
    }

    fn pairs_for(&mut self, fields: &Fields) -> Result<Pairs, Flaw> {
        match fields.len() {
            0 => Err(Flaw::Empty),
            count => Ok(Pairs::new(self, count as u64)),
        }
    }

    fn hash_of_values(&mut self, fields: &Fields) -> Result<Value, Flaw> {
        let mut pairs = self.pairs_for(fields)?;
        for field in fields.iter() {
            pairs.add(field, self.text()?)?;
        }
        Ok(pairs.finish())
    }
}
