//! Index definitions, and how they read keys.

mod catalog;
mod document;
mod field;
mod input;

use almandine_storage::Kind;

pub use self::catalog::{Catalog, Source};
pub(crate) use self::document::{Document, Rendering, Selector};
pub(crate) use self::field::{ELEMENTS, FLAGS, Field, Flag, METRICS, Type, VectorType};
pub(crate) use self::input::Input;
use crate::error::{Result, ensure, error, shown, unsupported};
use crate::expression::{Allowance, Expression};
use crate::text::{LANGUAGES, Language, StopWords, lowercase};
use crate::value::Value;
use crate::words::{Command, Words};

pub(crate) const KINDS: [(&str, Kind); 2] = [("HASH", Kind::Hash), ("JSON", Kind::Json)];
const FIELDS_MAX: usize = 1024;
const FILTER_FIELDS_MAX: usize = 64;
const BYTES_MAX: usize = 128 << 10;

/// The parsed arguments of FT.CREATE.
#[derive(Debug)]
pub struct Definition {
    /// The arguments, starting with the name. They are the stored form.
    pub(crate) words: Command,
    pub(crate) kind: Kind,
    prefixes: Vec<Vec<u8>>,
    pub(crate) filter: Option<Filter>,
    pub(crate) language: Language,
    pub(crate) score: f64,
    pub(crate) stop_words: StopWords,
    /// Options that tune RediSearch's data structures.
    pub(crate) hints: Vec<String>,
    pub(crate) skips_scan: bool,
    pub(crate) fields: Vec<Field>,
}

/// A condition for indexing a key.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) text: Vec<u8>,
    expression: Expression,
    /// `None` stands for the key's name.
    columns: Vec<Option<Selector>>,
}

impl Definition {
    fn parse(arguments: &[Vec<u8>]) -> Result<Definition> {
        let size: usize = arguments.iter().map(|it| it.len() + 1).sum();
        ensure!(
            size <= BYTES_MAX,
            "An index definition is limited to {BYTES_MAX} bytes"
        );
        let mut it = Definition {
            words: arguments.to_vec(),
            kind: Kind::Hash,
            prefixes: Vec::new(),
            filter: None,
            language: Language::English,
            score: 1.0,
            stop_words: StopWords::Default,
            hints: Vec::new(),
            skips_scan: false,
            fields: Vec::new(),
        };
        let (mut words, mut filter) = (Words(arguments), None);
        words.value("the index name")?;
        loop {
            let option = words.keyword().ok_or_else(|| error!("No schema found"))?;
            match option.as_str() {
                "SCHEMA" => break,
                "ON" => it.kind = words.choice(&option, &KINDS)?,
                "PREFIX" => it.prefixes = words.list(&option)?.0.to_vec(),
                "FILTER" => filter = Some(words.value(&option)?),
                "LANGUAGE" => it.language = words.choice(&option, &LANGUAGES)?,
                "SCORE" => it.score = words.amount(&option)?,
                "STOPWORDS" => {
                    it.stop_words = StopWords::Custom(
                        words
                            .list(&option)?
                            .0
                            .iter()
                            .map(|it| lowercase(it).into_owned())
                            .collect(),
                    )
                }
                "MAXTEXTFIELDS" | "NOOFFSETS" | "NOHL" | "NOFIELDS" | "NOFREQS" => {
                    it.hints.push(option)
                }
                "SKIPINITIALSCAN" => {
                    it.words.remove(it.words.len() - words.0.len() - 1);
                    it.skips_scan = true;
                }
                _ => return Err(unsupported(option)),
            }
        }
        ensure!(!words.is_empty(), "Fields arguments are missing");
        while !words.is_empty() {
            let field = Field::parse(&mut words, it.kind)?;
            ensure!(
                it.field(&field.name).is_none(),
                "Duplicate field in schema - {}",
                shown(&field.name)
            );
            ensure!(
                it.fields.len() < FIELDS_MAX,
                "Schema is limited to {FIELDS_MAX} fields"
            );
            it.fields.push(field);
        }
        if it.prefixes.is_empty() {
            it.prefixes.push(Vec::new());
        }
        it.filter = filter.map(|text| it.parse_filter(text)).transpose()?;
        Ok(it)
    }

    fn parse_filter(&self, text: &[u8]) -> Result<Filter> {
        let mut columns: Vec<Option<Selector>> = vec![None];
        let expression = Expression::parse(text, &mut |name| {
            let new = (name != b"__key")
                .then(|| self.selector(name))
                .transpose()?;
            if let Some(known) = columns
                .iter()
                .position(|it| it.as_ref().map(|it| &it.text) == new.as_ref().map(|it| &it.text))
            {
                return Ok(known);
            }
            ensure!(
                columns.len() <= FILTER_FIELDS_MAX,
                "A filter is limited to {FILTER_FIELDS_MAX} fields"
            );
            columns.push(new);
            Ok(columns.len() - 1)
        })?;
        Ok(Filter {
            text: text.to_vec(),
            expression,
            columns,
        })
    }

    pub fn name(&self) -> &[u8] {
        &self.words[0]
    }

    /// Never empty. The empty prefix covers all keys.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|it| key.starts_with(it))
    }

    /// Returns the position of a field.
    pub(crate) fn field(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|it| it.name == name)
    }

    /// Selects a field of the schema, or else any hash field or JSON path.
    pub(crate) fn selector(&self, name: &[u8]) -> Result<Selector> {
        match self.field(name) {
            Some(field) => Ok(self.fields[field].selector.clone()),
            None if name.starts_with(b"$") => Selector::new(name, self.kind),
            // In a JSON document, this selects nothing.
            None => Selector::new(name, Kind::Hash),
        }
    }

    /// Whether this is `other` with any number of further fields.
    pub(crate) fn extends(&self, other: &Definition) -> bool {
        let last = other.fields.len() - 1;
        self.words.starts_with(&other.words)
            && self
                .fields
                .get(last)
                .is_some_and(|it| it.length == other.fields[last].length)
    }

    /// Returns the values of each field, or `None` if the filter rejects the key.
    pub(crate) fn read<'a>(
        &self,
        key: &[u8],
        document: &Document<'a>,
    ) -> Result<Option<Vec<Option<Input<'a>>>>> {
        if let Some(Filter {
            expression,
            columns,
            ..
        }) = &self.filter
        {
            let load = |it: &Option<Selector>| {
                it.as_ref()
                    .map_or(Ok(key.into()), |it| document.value(it, Rendering::First))
            };
            let row: Vec<Value> = columns.iter().map(load).collect::<Result<_>>()?;
            if !expression
                .evaluate(&row, &mut Allowance::of(&row))?
                .is_true()
            {
                return Ok(None);
            }
        }
        self.fields
            .iter()
            .map(|field| Input::read(field, document))
            .collect::<Result<_>>()
            .map(Some)
    }
}
