//! Parses the conditions of a query: words, tags, ranges, circles and vectors.

use std::ops::{Range, RangeInclusive};

use super::parse::{Parsed, Parser, combine};
use super::{Dialect, Expander, Leaf, Node, Pattern, Target};
use crate::error::{Result, ensure, error, shown};
use crate::id::FieldId;
use crate::place::Circle;
use crate::schema::{Flag, Type};
use crate::shape::{RELATIONS, Region};
use crate::text::{self, Language, is_letter, lowercase, unescape, unescape_punctuation};
use crate::words;

/// The limit on wildcard and fuzzy patterns, in bytes.
const PATTERN_MAX: usize = 256;

/// Parses two bounds. One that starts with `(` is exclusive.
pub(crate) fn range(min: &[u8], max: &[u8]) -> Result<RangeInclusive<f64>> {
    let bound = |text: &[u8], inward: fn(f64) -> f64| {
        let number = match text.strip_prefix(b"(") {
            Some(rest) => words::number(rest).map(inward),
            None => words::number(text),
        };
        number.ok_or_else(|| error!("Syntax error: `{}` is not a number", shown(text)))
    };
    Ok(bound(min, f64::next_up)?..=bound(max, f64::next_down)?)
}

fn affixed(text: Vec<u8>, is_open: (bool, bool)) -> Pattern {
    match is_open {
        (false, false) => Pattern::Exact(text),
        (false, true) => Pattern::Prefix(text),
        (true, false) => Pattern::Suffix(text),
        (true, true) => Pattern::Infix(text),
    }
}

/// Applies the signs before a parameter to its value, which may have a sign too.
fn signed(signs: &[u8], value: &[u8]) -> Vec<u8> {
    let is_negated = signs.iter().filter(|sign| **sign == b'-').count() % 2 == 1;
    match value {
        _ if !is_negated => value.to_vec(),
        [b'-', digits @ ..] => digits.to_vec(),
        [b'+', digits @ ..] | digits => [b"-", digits].concat(),
    }
}

impl<'a> Parser<'a> {
    pub(super) fn clause(&mut self) -> Parsed {
        if self.take("(") {
            let inner = self.group()?;
            self.require(")")?;
            return Ok(inner);
        } else if self.take("@") {
            return self.field_clause();
        } else if self.take("ismissing(") {
            return self.missing().map(Some);
        }
        let pattern = match self.skip_spaces() {
            [b'"' | b'\'', ..] => return self.quoted().and_then(|it| self.phrase(it)).map(Some),
            [b'w', b'\'', ..] if self.options.dialect != Dialect::One => {
                Pattern::Glob(self.language().fold(self.glob()?).into_owned())
            }
            [b'%', ..] => self.fuzzy()?,
            [b'*', rest @ ..] if text::span(rest, |it| is_letter(it) || it == b'$') == 0 => {
                return self.require("*").map(|()| Some(Node::All));
            }
            _ => return self.word(),
        };
        Ok(Some(Node::Leaf(self.text_leaf(pattern))))
    }

    fn text_leaf(&mut self, pattern: Pattern) -> usize {
        self.query.leaves.push(Leaf {
            fields: self.fields.clone(),
            patterns: vec![pattern],
            is_text: true,
        });
        self.query.leaves.len() - 1
    }

    /// Reads a word or a parameter.
    fn term(&mut self) -> Result<Vec<u8>> {
        let (start, is_parameter) = (self.at, self.take_adjacent("$"));
        match self.run(is_letter) {
            [] => Err(self.error()),
            _ if is_parameter => Ok(unescape_punctuation(
                self.substitute(&self.text[start..self.at])?,
            )),
            word => Ok(unescape(word).into_owned()),
        }
    }

    fn word(&mut self) -> Parsed {
        let (start, is_suffix) = (self.at, self.take_adjacent("*"));
        let spelled = lowercase(&self.term()?).into_owned();
        let word = self.language().fold(&spelled).into_owned();
        // Documents have a decimal number as two words.
        if matches!(
            self.text[self.at - 1..],
            [b'0'..=b'9', b'.', b'0'..=b'9', ..]
        ) {
            self.run(|it| is_letter(it) || it == b'.');
            return self.phrase(&self.text[start..self.at]).map(Some);
        }
        match affixed(word, (is_suffix, self.take_adjacent("*"))) {
            Pattern::Exact(word) if self.text[start] != b'$' && self.is_stop_word(&word) => {
                Ok(None)
            }
            Pattern::Exact(text) if self.language() == Language::Chinese && !text.is_ascii() => {
                let words = self.split(&spelled)?.into_iter();
                let words = words.map(|(word, place)| self.expanded(word, &spelled[place]));
                Ok(combine(words.collect::<Result<_>>()?, Node::And))
            }
            Pattern::Exact(word) => self.expanded(word, &spelled).map(Some),
            pattern => Ok(Some(Node::Leaf(self.text_leaf(pattern)))),
        }
    }

    fn language(&self) -> Language {
        self.options.language.unwrap_or(self.definition.language)
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && self.definition.stop_words.contains(word)
    }

    /// Splits a text like that of a document, into words and their places.
    fn split(&mut self, text: &[u8]) -> Result<Vec<(Vec<u8>, Range<usize>)>> {
        let mut words = Vec::new();
        text::for_each_word(text, self.language(), |word, place| {
            words.extend((!self.is_stop_word(word)).then(|| (word.to_vec(), place)))
        });
        words.iter().try_for_each(|_| self.count_clause())?;
        Ok(words)
    }

    /// Returns a leaf for a word, its other forms, its synonyms and the words that sound alike. `spelled` is the word
    /// before Chinese was simplified, because synonyms apply as they are written.
    fn expanded(&mut self, word: Vec<u8>, spelled: &[u8]) -> Result<Node> {
        let options = self.options;
        let mut related = Vec::new();
        if self.definition.language_field.is_some() && !word.is_ascii() {
            // A document may be Chinese although the query is not.
            let simplified = Language::Chinese.fold(&word).into_owned();
            related.extend((simplified != word).then_some(Pattern::Exact(simplified)));
        }
        if options.expands(Expander::Sounds)
            && self
                .fields
                .iter()
                .any(|field| self.definition.fields[*field].has(Flag::Phonetic))
        {
            related.extend(text::sound(&word).map(Pattern::Sound));
        }
        if let Some(synonyms) = options.synonyms
            && options.expands(Expander::Synonyms)
        {
            for synonym in synonyms.of(spelled) {
                self.charge(synonym.len() + 1)?;
                related.push(Pattern::Exact(self.language().fold(synonym).into_owned()));
            }
        }
        let leaf = self.text_leaf(if options.expands(Expander::Stems) {
            Pattern::Stemmed {
                stem: text::stem(&word, self.language()),
                word,
            }
        } else {
            Pattern::Exact(word)
        });
        self.query.leaves[leaf].patterns.extend(related);
        Ok(Node::Leaf(leaf))
    }

    /// Reads the text between the next byte and its next occurrence.
    fn quoted(&mut self) -> Result<&'a [u8]> {
        let quote = self.text[self.at];
        self.at += 1;
        let text = self.run(|it| it != quote);
        self.require(if quote == b'"' { "\"" } else { "'" })?;
        Ok(text)
    }

    fn phrase(&mut self, text: &[u8]) -> Result<Node> {
        let mut words = self.split(text)?;
        if text.is_empty() {
            if self.has_named_fields {
                self.require_empty_values(&self.fields)?;
            }
            words.push(Default::default());
        }
        let leaves = Vec::from_iter(
            words
                .into_iter()
                .map(|(word, _)| self.text_leaf(Pattern::Exact(word))),
        );
        Ok(match leaves[..] {
            [] => Node::Nothing,
            [leaf] => Node::Leaf(leaf),
            _ => Node::Phrase(leaves),
        })
    }

    fn require_empty_values(&self, fields: &[FieldId]) -> Result<()> {
        let are_indexed = fields.is_empty()
            || fields
                .iter()
                .any(|it| self.definition.fields[*it].has(Flag::IndexEmpty));
        ensure!(
            are_indexed,
            "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
        );
        Ok(())
    }

    /// Reads `w'pattern'`, in which only `*` and `?` are special.
    fn glob(&mut self) -> Result<&'a [u8]> {
        self.at += 1;
        let pattern = self.quoted().and_then(|text| self.substitute(text))?;
        ensure!(
            pattern.len() <= PATTERN_MAX,
            "A wildcard pattern is limited to {PATTERN_MAX} bytes"
        );
        Ok(pattern)
    }

    fn fuzzy(&mut self) -> Result<Pattern> {
        let edits = (0..3).take_while(|_| self.take("%")).count();
        let word = self.term()?;
        ensure!(
            word.len() <= PATTERN_MAX,
            "A fuzzy word is limited to {PATTERN_MAX} bytes"
        );
        (0..edits).try_for_each(|_| self.require("%"))?;
        Ok(Pattern::Fuzzy(
            String::from_utf8_lossy(&self.language().fold(&word))
                .chars()
                .collect(),
            edits,
        ))
    }

    /// Reads a field's name. In dialect 1, an unknown field matches nothing.
    fn field(&mut self) -> Result<Option<FieldId>> {
        let (start, name) = (self.at - 1, unescape(self.run(is_letter)));
        let field = self.definition.field(&name);
        self.query.last_named = self.query.last_named.max(field);
        ensure!(!name.is_empty(), "{}", self.error());
        ensure!(
            field.is_some() || self.options.dialect == Dialect::One,
            "Unknown field at offset {start} near {}",
            shown(&name)
        );
        Ok(field)
    }

    /// Returns the field if it is indexed and has the type `wanted`.
    fn typed(&self, field: Option<FieldId>, wanted: &str) -> Result<Option<FieldId>> {
        let Some(it) = field.map(|it| &self.definition.fields[it]) else {
            return Ok(None);
        };
        let fits = it.kind.name() == wanted;
        ensure!(
            fits || self.options.dialect == Dialect::One,
            "Expected a {wanted} field at offset {} near {}",
            self.at,
            shown(&it.name)
        );
        Ok(field.filter(|_| fits && !it.has(Flag::NoIndex)))
    }

    fn missing(&mut self) -> Result<Node> {
        self.require("@")?;
        let field = self.field()?.ok_or_else(|| self.error())?;
        self.require(")")?;
        let it = &self.definition.fields[field];
        ensure!(
            it.has(Flag::IndexMissing),
            "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
            shown(&it.name)
        );
        Ok(Node::Missing(field))
    }

    fn field_clause(&mut self) -> Parsed {
        let mut named = std::collections::BTreeSet::from([self.field()?]);
        while self.take_adjacent("|") {
            named.insert(self.field()?);
        }
        let has_colon = self.take(":");
        match (&Vec::from_iter(named)[..], self.skip_spaces()) {
            (&[field], _) if !has_colon => self.comparison(field).map(Some),
            (&[field], [b'{', ..]) => self.tags(field).map(Some),
            (&[field], [b'[', ..]) => self.bracketed(field).map(Some),
            (named, _) if has_colon => {
                let mut fields: Vec<FieldId> = named
                    .iter()
                    .filter_map(|it| self.typed(*it, "TEXT").transpose())
                    .collect::<Result<_>>()?;
                fields.retain(|field| self.options.searches(&self.definition.fields[*field].name));
                let outer = std::mem::replace(&mut self.fields, fields);
                let had_named_fields = std::mem::replace(&mut self.has_named_fields, true);
                let node = self.field_operand()?;
                (self.fields, self.has_named_fields) = (outer, had_named_fields);
                ensure!(!matches!(node, Some(Node::All)), "{}", self.error());
                Ok(node)
            }
            _ => Err(self.error()),
        }
    }

    fn tags(&mut self, field: Option<FieldId>) -> Result<Node> {
        let (fields, mut patterns) = (Vec::from_iter(self.typed(field, "TAG")?), Vec::new());
        self.require("{")?;
        while patterns.is_empty() || self.take("|") {
            patterns.push(self.tag(&fields)?);
        }
        self.require("}")?;
        self.query.leaves.push(Leaf {
            fields,
            patterns,
            is_text: false,
        });
        Ok(Node::Leaf(self.query.leaves.len() - 1))
    }

    fn tag(&mut self, fields: &[FieldId]) -> Result<Pattern> {
        let keeps_case = fields
            .iter()
            .any(|it| self.definition.fields[*it].has(Flag::CaseSensitive));
        let fold = |text: &[u8]| {
            if keeps_case {
                text.to_vec()
            } else {
                lowercase(text).into_owned()
            }
        };
        let is_suffix = self.take("*");
        let text = match self.text[self.at..] {
            [b'w', b'\'', ..] if !is_suffix => return Ok(Pattern::Glob(fold(self.glob()?))),
            [b'"' | b'\'', ..] => unescape_punctuation(self.quoted()?),
            _ => self.unquoted_tag()?,
        };
        let is_prefix = self.take_adjacent("*");
        if text.is_empty() {
            self.require_empty_values(fields)?;
        }
        Ok(affixed(
            fold(if is_prefix {
                &text
            } else {
                text.trim_ascii_end()
            }),
            (is_suffix, is_prefix),
        ))
    }

    /// Reads a tag's text. A parameter is a separate word in it, and one space separates it from its neighbours.
    fn unquoted_tag(&mut self) -> Result<Vec<u8>> {
        let is_text = |byte: u8| !b"|{}*".contains(&byte);
        let (start, rest) = (self.at, &self.text[self.at..]);
        let text = &rest[..text::span(rest, is_text)];
        ensure!(!text.is_empty(), "{}", self.error());
        let has_parameter =
            self.options.dialect != Dialect::One && (text[0] == b'$' || self.names_parameter(text));
        if !has_parameter {
            self.at += text.len();
            return Ok(unescape_punctuation(text));
        }
        let mut words = Vec::new();
        while self.at < start + text.len() {
            words.push(match self.text[self.at] {
                b'$' => self.term()?,
                _ => unescape_punctuation(self.run(|it| is_text(it) && !it.is_ascii_whitespace())),
            });
            self.skip_spaces();
        }
        Ok(words.join(&b' '))
    }

    /// Whether a word of `text` is a parameter that the command passes. Any other `$`, as in `under $5`, is text.
    fn names_parameter(&self, text: &[u8]) -> bool {
        text.split(u8::is_ascii_whitespace)
            .any(|word| word.starts_with(b"$") && self.options.substitute(word).is_ok())
    }

    /// Reads the words between brackets, with their parameters substituted.
    pub(super) fn arguments(&mut self) -> Result<Vec<Vec<u8>>> {
        self.require("[")?;
        let mut arguments = Vec::new();
        while !self.take("]") {
            let mut word = Vec::from_iter(self.take("(").then_some(b'('));
            word.extend(self.argument()?);
            arguments.push(word);
            self.take(",");
        }
        Ok(arguments)
    }

    pub(super) fn argument(&mut self) -> Result<Vec<u8>> {
        self.skip_spaces();
        let mut word = self.run(|byte| !byte.is_ascii_whitespace() && !b",;|()]}".contains(&byte));
        if let Some(arrow) = memchr::memmem::find(word, b"=>") {
            self.at -= word.len() - arrow;
            word = &word[..arrow];
        }
        let signs = word.iter().take_while(|it| b"+-".contains(it)).count();
        match word.split_at(signs) {
            ([], []) => Err(self.error()),
            (signs, name @ [b'$', ..]) => Ok(signed(signs, self.substitute(name)?)),
            _ => Ok(unescape(word).into_owned()),
        }
    }

    fn range_of(&self, field: Option<FieldId>, min: &[u8], max: &[u8]) -> Result<Node> {
        let range = range(min, max)?;
        Ok(self
            .typed(field, Type::Numeric.name())?
            .map_or(Node::Nothing, |it| Node::Range(it, range)))
    }

    fn comparison(&mut self, field: Option<FieldId>) -> Result<Node> {
        let operator = ["==", "!=", ">=", "<=", ">", "<"]
            .into_iter()
            .find(|it| self.take(it))
            .ok_or_else(|| self.error())?;
        let number = self.argument()?;
        let exclusive = [b"(", &number[..]].concat();
        match operator {
            "==" => self.range_of(field, &number, &number),
            "!=" => Ok(Node::Not(Box::new(self.range_of(field, &number, &number)?))),
            ">=" => self.range_of(field, &number, b"inf"),
            "<=" => self.range_of(field, b"-inf", &number),
            ">" => self.range_of(field, &exclusive, b"inf"),
            _ => self.range_of(field, b"-inf", &exclusive),
        }
    }

    fn bracketed(&mut self, field: Option<FieldId>) -> Result<Node> {
        match (&self.arguments()?[..], field) {
            ([only], _) => self.range_of(field, only, only),
            ([relation, shape], Some(id))
                if let Type::Shape(system) = self.definition.fields[id].kind =>
            {
                let region = Region::new(
                    words::choice(relation, "GEOSHAPE", &RELATIONS)?,
                    shape,
                    system,
                )?;
                self.charge(region.bytes())?;
                self.query.shape_bytes += region.bytes();
                Ok(self
                    .typed(field, "GEOSHAPE")?
                    .map_or(Node::Nothing, |field| Node::Shape(field, region)))
            }
            ([min, max], _) => self.range_of(field, min, max),
            ([keyword, radius, blob], Some(field))
                if keyword.eq_ignore_ascii_case(b"VECTOR_RANGE") =>
            {
                self.query.targets.push(Target::new(
                    self.definition,
                    &self.definition.fields[field].name,
                    blob,
                )?);
                Ok(Node::Within(
                    self.query.targets.len() - 1,
                    words::amount(radius, "VECTOR_RANGE")? as f32,
                ))
            }
            ([longitude, latitude, radius, unit], _) => {
                let circle = Circle::parse([longitude, latitude, radius, unit])?;
                Ok(self
                    .typed(field, Type::Geo.name())?
                    .map_or(Node::Nothing, |it| Node::Circle(it, circle)))
            }
            _ => Err(self.error()),
        }
    }
}
