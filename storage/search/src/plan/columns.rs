//! Assigns a column to each property that a command names.

use std::collections::BTreeMap;

use almandine_storage::Kind;

use super::{Format, Layout};
use crate::error::{Result, ensure, error, shown};
use crate::id::FieldId;
use crate::query::Dialect;
use crate::schema::{Definition, Rendering, Selector, Type};
use crate::words::Words;

pub(crate) const KEY: usize = 0;
pub(crate) const SCORE: usize = 1;
const COLUMNS_MAX: usize = 1100;

/// Where a row gets a value from.
#[derive(Debug)]
pub(crate) enum Origin {
    Key,
    Score,
    /// A later step.
    Computed,
    Distance {
        branch: usize,
        target: usize,
    },
    /// The index's first number of a field.
    Number(FieldId),
    /// The index's copy of a SORTABLE field.
    Copy(FieldId),
    Selected(Selector, Rendering),
    Everything(Rendering),
    MatchedTerms,
}

impl Origin {
    pub(crate) fn needs_value(&self) -> bool {
        matches!(self, Origin::Selected(..) | Origin::Everything(_))
    }
}

pub(super) struct Columns<'a> {
    definition: &'a Definition,
    rendering: Rendering,
    origins: Vec<Origin>,
    /// The properties that the current step can name, which the reply shows in this order.
    pub(super) properties: Vec<(Vec<u8>, usize)>,
    everything: Option<usize>,
    /// Whether rows stand for groups instead of keys.
    pub(super) is_grouped: bool,
    pub(super) uses_score: bool,
    pub(super) are_rows_sorted: bool,
    /// See [`Layout::stand_ins`].
    stand_ins: Vec<usize>,
    /// See [`Columns::first_value`].
    first_values: BTreeMap<usize, usize>,
}

pub(super) fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

impl<'a> Columns<'a> {
    pub(super) fn new(definition: &'a Definition, dialect: Dialect) -> Self {
        Columns {
            definition,
            rendering: if dialect >= Dialect::Three {
                Rendering::Array
            } else {
                Rendering::First
            },
            origins: vec![Origin::Key, Origin::Score],
            properties: Vec::new(),
            everything: None,
            is_grouped: false,
            uses_score: false,
            are_rows_sorted: false,
            stand_ins: Vec::new(),
            first_values: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, origin: Origin) -> Result<usize> {
        ensure!(
            self.origins.len() < COLUMNS_MAX,
            "A query is limited to {COLUMNS_MAX} properties"
        );
        self.origins.push(origin);
        Ok(self.origins.len() - 1)
    }

    pub(super) fn name(&mut self, name: &[u8], column: usize) -> Result<usize> {
        ensure!(
            self.properties.len() < COLUMNS_MAX,
            "A query is limited to {COLUMNS_MAX} properties"
        );
        match self.properties.iter_mut().find(|it| it.0 == name) {
            Some(property) => property.1 = column,
            None => self.properties.push((name.to_vec(), column)),
        }
        Ok(column)
    }

    pub(super) fn show(&mut self, name: &[u8], origin: Origin) -> Result<usize> {
        let column = self.add(origin)?;
        self.name(name, column)
    }

    fn find(&mut self, name: &[u8]) -> Option<usize> {
        let builtin = match name {
            b"__key" => Some(KEY),
            b"__score" => Some(SCORE),
            _ => None,
        };
        let named = self
            .properties
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1);
        named
            .or(builtin.filter(|_| !self.is_grouped))
            .inspect(|it| self.uses_score |= *it == SCORE)
    }

    /// Returns the column that a step computes with for a property.
    pub(super) fn resolve(&mut self, name: &[u8]) -> Result<usize> {
        let shown = self.resolve_as(name, Rendering::First)?;
        Ok(self.first_value(shown)?.unwrap_or(shown))
    }

    /// If a column shows a JSON array of all selected values, returns one with the first of them.
    pub(super) fn first_value(&mut self, shown: usize) -> Result<Option<usize>> {
        if let Origin::Selected(selector, Rendering::Array) = &self.origins[shown]
            && self.definition.kind == Kind::Json
            && !self.first_values.contains_key(&shown)
        {
            self.add_first_value(shown, Origin::Selected(selector.clone(), Rendering::First))?;
        }
        Ok(self.first_values.get(&shown).copied())
    }

    pub(super) fn add_first_value(&mut self, shown: usize, origin: Origin) -> Result<usize> {
        let column = self.add(origin)?;
        self.first_values.insert(shown, column);
        Ok(column)
    }

    /// Returns the column that shows a property.
    pub(super) fn resolve_shown(&mut self, name: &[u8]) -> Result<usize> {
        self.resolve_as(name, self.rendering)
    }

    /// A field that has not been loaded comes from the index if possible, and otherwise has this `rendering`.
    fn resolve_as(&mut self, name: &[u8], rendering: Rendering) -> Result<usize> {
        let (name, fields) = (bare(name), &self.definition.fields);
        if let Some(column) = self.find(name) {
            return Ok(column);
        }
        let has_hash = self.everything.is_some() && self.definition.kind == Kind::Hash;
        let origin = match self.definition.field(name).filter(|_| !self.is_grouped) {
            Some(field) if matches!(fields[field].kind, Type::Numeric) => Origin::Number(field),
            Some(field) if fields[field].is_copied() && !has_hash => Origin::Copy(field),
            None if self.everything.is_none() => {
                return Err(error!(
                    "Property `{}` not loaded nor in schema",
                    shown(name)
                ));
            }
            _ => Origin::Selected(self.definition.selector(name)?, rendering),
        };
        let column = self.show(name, origin)?;
        if self
            .definition
            .field(name)
            .is_some_and(|field| fields[field].selector.text == name)
        {
            self.stand_ins.push(column);
        }
        Ok(column)
    }

    /// Returns a column with the value that the key has.
    pub(super) fn load(&mut self, name: &[u8]) -> Result<usize> {
        let field = self.definition.field(name);
        let origin = match (field, self.find(name)) {
            (None, Some(column)) => return Ok(column),
            (Some(field), _)
                if self.definition.kind == Kind::Hash
                    && matches!(self.definition.fields[field].kind, Type::Numeric) =>
            {
                Origin::Number(field)
            }
            _ => Origin::Selected(self.definition.selector(name)?, self.rendering),
        };
        self.add(origin)
    }

    /// Loads a list of `field [AS name]`, and returns the names.
    pub(super) fn load_list<'w>(&mut self, mut words: Words<'w>) -> Result<Vec<&'w [u8]>> {
        let mut names = Vec::new();
        while !words.is_empty() {
            let field = bare(words.value("LOAD")?);
            let (name, column) = (words.optional("AS")?.unwrap_or(field), self.load(field)?);
            self.name(name, column)?;
            names.push(name);
        }
        Ok(names)
    }

    pub(super) fn load_everything(&mut self) -> Result<()> {
        self.everything = Some(self.add(Origin::Everything(self.rendering))?);
        Ok(())
    }

    pub(super) fn start_group(&mut self, properties: Vec<(Vec<u8>, usize)>) {
        (self.properties, self.everything, self.is_grouped) = (properties, None, true);
    }

    pub(super) fn finish(self, format: Format) -> (Vec<Origin>, Layout) {
        (
            self.origins,
            Layout {
                format,
                properties: self.properties,
                everything: self.everything,
                stand_ins: self.stand_ins,
            },
        )
    }
}
