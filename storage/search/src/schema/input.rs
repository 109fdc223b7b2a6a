//! The validated values of one field of a document.

use std::borrow::Cow;

use almandine_storage::types::json::{self, JsonRef};

use super::document::Item;
use super::{Document, Field, Flag, Type, VectorType};
use crate::error::{Result, error, shown};
use crate::place::Point;
use crate::shape::Shape;
use crate::text::Language;
use crate::words;

/// What an index reads of a document.
pub(crate) struct Inputs<'a> {
    /// `None` for each field that the document lacks.
    pub(crate) fields: Vec<Option<Input<'a>>>,
    pub(crate) language: Language,
    pub(crate) score: f64,
}

/// Only the members that the field's type needs are filled.
#[derive(Default)]
pub(crate) struct Input<'a> {
    pub(crate) strings: Vec<Cow<'a, [u8]>>,
    /// For each point, its latitude and longitude. For a shape, [`Shape::encode`].
    pub(crate) numbers: Vec<f64>,
    /// The components of all vectors.
    pub(crate) components: Vec<f32>,
}

impl<'a> Input<'a> {
    /// Returns `None` if the document lacks the field.
    pub(super) fn read(field: &Field, document: &Document<'a>) -> Result<Option<Input<'a>>> {
        let mut input = None;
        for item in document.select(&field.selector)? {
            if matches!(item, Item::Json(it) if it.kind() == json::Type::Null) {
                // A null is not missing. Every document that has a vector field needs a vector, though.
                if field.has(Flag::IndexMissing) && !matches!(field.kind, Type::Vector(_)) {
                    input.get_or_insert_default();
                }
                continue;
            }
            let input: &mut Input<'a> = input.get_or_insert_default();
            let added = match (&item, field.kind) {
                (Item::Bytes(bytes), kind) => input.add_bytes(bytes.clone(), kind),
                (Item::Json(json), Type::Vector(vector)) => input.add_vector(*json, vector),
                (Item::Json(json), kind) if json.kind() == json::Type::Array => {
                    json.values().try_for_each(|it| input.add_scalar(it, kind))
                }
                (Item::Json(json), kind) => input.add_scalar(*json, kind),
            };
            added.ok_or_else(|| {
                error!(
                    "Invalid {} value in field `{}`",
                    field.kind.name(),
                    shown(&field.name)
                )
            })?;
        }
        Ok(input)
    }

    fn add_bytes(&mut self, bytes: Cow<'a, [u8]>, kind: Type) -> Option<()> {
        match kind {
            Type::Text { .. } | Type::Tag { .. } => {}
            Type::Numeric => self.numbers.push(words::number(&bytes)?),
            Type::Geo => self
                .numbers
                .extend(Point::parse(&bytes).map(|it| [it.latitude, it.longitude])?),
            Type::Shape(_) if !self.numbers.is_empty() => return None,
            Type::Shape(system) => self.numbers = Shape::parse(&bytes, system).ok()?.encode(),
            Type::Vector(vector) => {
                self.components = vector.decode(&bytes).ok()?;
                return Some(());
            }
        }
        self.strings.push(bytes);
        Some(())
    }

    fn add_scalar(&mut self, json: JsonRef<'a>, kind: Type) -> Option<()> {
        match (json.kind(), kind) {
            (json::Type::Null, _) => {}
            (json::Type::Boolean, Type::Tag { .. }) => self.strings.push(json.text()),
            (_, Type::Numeric) => self.numbers.push(json.number()?.to_f64() + 0.0),
            _ => self.add_bytes(json.string()?, kind)?,
        }
        Some(())
    }

    fn add_vector(&mut self, json: JsonRef<'a>, vector: VectorType) -> Option<()> {
        let end = self.components.len() + vector.dimensions;
        for component in json.values().take(vector.dimensions + 1) {
            self.components
                .push(Some(component.number()?.to_f64() as f32).filter(|it| it.is_finite())?);
        }
        (json.kind() == json::Type::Array && self.components.len() == end).then_some(())
    }
}
