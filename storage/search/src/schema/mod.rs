//! Index definitions, and how they read keys.

mod catalog;
mod document;
mod field;
mod input;
mod vocabulary;

use almandine_storage::Kind;

pub use self::catalog::{Catalog, Entry, Source};
pub(crate) use self::document::{Document, Rendering, Selector};
pub(crate) use self::field::{ELEMENTS, FLAGS, Field, Flag, METRICS, Type, VAMANA, VectorType};
pub(crate) use self::input::{Input, Inputs};
pub(crate) use self::vocabulary::{Synonyms, WordList};
use crate::error::{Result, ensure, error, shown, unsupported};
use crate::expression::{Allowance, Expression, Operand};
use crate::id::FieldId;
use crate::text::{LANGUAGES, Language, StopWords, chinese, lowercase};
use crate::value::Value;
use crate::words::{self, Command, Words};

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
    pub(crate) language_field: Option<Selector>,
    pub(crate) score: f64,
    pub(crate) score_field: Option<Selector>,
    pub(crate) stop_words: StopWords,
    /// Options that tune RediSearch's data structures.
    pub(crate) hints: Vec<String>,
    /// SKIPINITIALSCAN, which is not stored.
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

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.words == other.words
    }
}

impl Definition {
    fn parse(arguments: &[Vec<u8>]) -> Result<Definition> {
        let size: usize = arguments.iter().map(|word| word.len() + 1).sum();
        ensure!(
            size <= BYTES_MAX,
            "An index definition is limited to {BYTES_MAX} bytes"
        );
        let mut definition = Definition {
            words: arguments.to_vec(),
            kind: Kind::Hash,
            prefixes: Vec::new(),
            filter: None,
            language: Language::ENGLISH,
            language_field: None,
            score: 1.0,
            score_field: None,
            stop_words: StopWords::Default,
            hints: Vec::new(),
            skips_scan: false,
            fields: Vec::new(),
        };
        let mut words = Words(arguments);
        words.value("the index name")?;
        // These can refer to the schema.
        let [mut filter, mut language_field, mut score_field] = [None; 3];
        loop {
            let option = words.keyword().ok_or_else(|| error!("No schema found"))?;
            match option.as_str() {
                "SCHEMA" => break,
                "FILTER" => filter = Some(words.value(&option)?),
                "LANGUAGE_FIELD" => language_field = Some(words.value(&option)?),
                "SCORE_FIELD" => score_field = Some(words.value(&option)?),
                _ => definition.parse_option(option, &mut words)?,
            }
        }
        definition.parse_fields(words)?;
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        let selector = |text| Selector::new(text, definition.kind);
        definition.language_field = language_field.map(selector).transpose()?;
        definition.score_field = score_field.map(selector).transpose()?;
        definition.filter = filter
            .map(|text| definition.parse_filter(text))
            .transpose()?;
        Ok(definition)
    }

    fn parse_option(&mut self, option: String, words: &mut Words<'_>) -> Result<()> {
        match option.as_str() {
            "ON" => self.kind = words.choice(&option, &KINDS)?,
            "PREFIX" => self.prefixes = words.list(&option)?.0.to_vec(),
            "LANGUAGE" => self.language = words.choice(&option, &LANGUAGES)?,
            "SCORE" => self.score = words.amount(&option)?,
            "STOPWORDS" => {
                let list = words.list(&option)?.0.iter();
                self.stop_words =
                    StopWords::custom(list.map(|word| lowercase(word).into_owned()).collect());
            }
            "MAXTEXTFIELDS" | "NOOFFSETS" | "NOHL" | "NOFIELDS" | "NOFREQS" => {
                self.hints.push(option)
            }
            "SKIPINITIALSCAN" => {
                self.words.remove(self.words.len() - words.0.len() - 1);
                self.skips_scan = true;
            }
            _ => return Err(unsupported(option)),
        }
        Ok(())
    }

    fn parse_fields(&mut self, mut words: Words<'_>) -> Result<()> {
        ensure!(!words.is_empty(), "Fields arguments are missing");
        while !words.is_empty() {
            let field = Field::parse(&mut words, self.kind)?;
            ensure!(
                self.field(&field.name).is_none(),
                "Duplicate field in schema - {}",
                shown(&field.name)
            );
            ensure!(
                self.fields.len() < FIELDS_MAX,
                "Schema is limited to {FIELDS_MAX} fields"
            );
            self.fields.push(field);
        }
        Ok(())
    }

    fn parse_filter(&self, text: &[u8]) -> Result<Filter> {
        let mut columns: Vec<Option<Selector>> = vec![None];
        let expression = Expression::parse(text, &mut |operand| {
            let Operand::Property(name) = operand else {
                return Err(error!("The filter of an index has no matched terms"));
            };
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

    /// Whether a reply with all fields of a hash leaves this one out.
    fn hides(&self, name: &[u8]) -> bool {
        self.language_field
            .iter()
            .chain(&self.score_field)
            .any(|selector| selector.text == name)
            && self.field(name).is_none()
    }

    pub(crate) fn text_fields(&self) -> impl Iterator<Item = FieldId> {
        (0..self.fields.len())
            .map(FieldId)
            .filter(|field| self.fields[*field].is_text())
    }

    /// Returns the position of a field.
    pub(crate) fn field(&self, name: &[u8]) -> Option<FieldId> {
        self.fields
            .iter()
            .position(|it| it.name == name)
            .map(FieldId)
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
    ) -> Result<Option<Inputs<'a>>> {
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
        let value = |selector: &Option<Selector>| {
            selector.as_ref().map_or(Ok(Value::Missing), |selector| {
                document.value(selector, Rendering::First)
            })
        };
        // As in Redis, an invalid language or score means the default.
        let language = value(&self.language_field)?
            .text()
            .and_then(|name| words::choice(&name, "LANGUAGE", &LANGUAGES).ok());
        let language = language.unwrap_or(self.language);
        // Later, its memory would be charged to this index.
        if language == Language::Chinese {
            chinese::prepare();
        }
        let score = value(&self.score_field)?
            .number()
            .filter(|score| score.is_finite());
        Ok(Some(Inputs {
            fields: self
                .fields
                .iter()
                .map(|field| Input::read(field, document))
                .collect::<Result<_>>()?,
            language,
            score: score.unwrap_or(self.score),
        }))
    }
}
