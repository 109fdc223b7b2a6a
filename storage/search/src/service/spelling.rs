//! FT.SPELLCHECK: offers similar words for those of a query that no document has.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use almandine_protocol::{Reply, Version};

use crate::error::{Result, ensure, error, shown, unsupported};
use crate::id::{DocSet, FieldId};
use crate::index::Union;
use crate::matching::{Reader, Workspace};
use crate::memory::Held;
use crate::pipeline::Rows;
use crate::plan::DIALECTS;
use crate::query::{Analysis, Options, Pattern, Query};
use crate::schema::{Catalog, Definition, WordList};
use crate::text::lowercase;
use crate::value::Value;
use crate::words::Words;

const DISTANCE_MAX: usize = 4;
/// The estimated memory of a suggestion, without its text.
const SUGGESTION_BYTES: usize = 128;

pub(super) struct Spelling {
    words: Vec<Word>,
    /// Dictionaries with further suggestions.
    included: Vec<Rc<WordList>>,
    /// Dictionaries with words that are correct.
    excluded: Vec<Rc<WordList>>,
}

struct Word {
    text: Vec<u8>,
    similar: Pattern,
    fields: Vec<FieldId>,
}

/// The number of documents with each suggestion.
type Counts = BTreeMap<Vec<u8>, u64>;

/// Returns the number of documents of each term that matches a pattern in any of the fields.
async fn count_documents(
    reader: &Reader<'_>,
    fields: &[FieldId],
    pattern: &Pattern,
) -> Result<Counts> {
    let mut found: Held<BTreeMap<Vec<u8>, DocSet>> = Held::new(&reader.space.host.pool);
    for &field in fields {
        reader
            .visit_terms(field, pattern, &mut |contents, terms, term| {
                let entry = terms.dictionary.entry(term);
                let mut union = Union::default();
                union.add(&entry.value);
                let documents = union.finish() & &contents.visible;
                if !documents.is_empty() && !entry.name.is_empty() {
                    found.charge(SUGGESTION_BYTES + entry.name.len() + documents.len() as usize)?;
                    *found.entry(entry.name.to_vec()).or_default() |= documents;
                }
                Ok(())
            })
            .await?;
    }
    Ok(found
        .iter()
        .map(|(term, documents)| (term.clone(), documents.len()))
        .collect())
}

async fn find_in<'a>(
    lists: &'a [Rc<WordList>],
    pattern: &Pattern,
    space: &Workspace,
) -> BTreeSet<&'a Vec<u8>> {
    let mut found = BTreeSet::new();
    for word in lists.iter().flat_map(|list| list.words()) {
        if pattern.matches(&lowercase(word), Analysis::default()) {
            found.insert(word);
        }
        space.pace.pause().await;
    }
    found
}

impl Spelling {
    /// `words` start with the query.
    pub(super) fn parse(
        mut words: Words<'_>,
        definition: &Definition,
        catalog: &Catalog,
    ) -> Result<Spelling> {
        let text = words.value("the query")?;
        let mut spelling = Spelling {
            words: Vec::new(),
            included: Vec::new(),
            excluded: Vec::new(),
        };
        let mut options = Options {
            is_verbatim: true,
            ..Options::default()
        };
        let mut distance = 1;
        while let Some(option) = words.keyword() {
            match option.as_str() {
                "DIALECT" => options.dialect = words.choice(&option, &DIALECTS)?,
                "DISTANCE" => distance = words.count(&option)?,
                "TERMS" => {
                    let includes =
                        words.choice(&option, &[("INCLUDE", true), ("EXCLUDE", false)])?;
                    let name = words.value(&option)?;
                    let list = catalog
                        .dictionary(name)
                        .ok_or_else(|| error!("Dict does not exist: {}", shown(name)))?;
                    let lists = if includes {
                        &mut spelling.included
                    } else {
                        &mut spelling.excluded
                    };
                    lists.push(list.clone());
                }
                _ => return Err(unsupported(option)),
            }
        }
        ensure!(
            (1..=DISTANCE_MAX).contains(&distance),
            "bad distance given, distance must be a natural number between 1 to {DISTANCE_MAX}"
        );
        for mut leaf in Query::parse(text, definition, &options)?.leaves {
            if leaf.is_text
                && let Some(Pattern::Exact(text)) = leaf.patterns.pop()
            {
                let similar =
                    Pattern::Fuzzy(String::from_utf8_lossy(&text).chars().collect(), distance);
                spelling.words.push(Word {
                    text,
                    similar,
                    fields: leaf.fields,
                });
            }
        }
        Ok(spelling)
    }

    /// Lists a word's position, a term and its number of documents in each row. A known word has only its own row.
    pub(super) async fn look_up(
        &self,
        reader: &Reader<'_>,
        definition: &Definition,
        rows: &mut Rows,
    ) -> Result<()> {
        rows.total = reader.with(|contents| contents.visible.len());
        let all_fields = Vec::from_iter(definition.text_fields());
        for (at, word) in self.words.iter().enumerate() {
            let mut counts =
                count_documents(reader, &all_fields, &Pattern::Exact(word.text.clone())).await?;
            if counts.is_empty() {
                counts = count_documents(reader, &word.fields, &word.similar).await?;
            }
            for (term, count) in counts {
                rows.push([
                    Value::Number(at as f64),
                    Value::Text(term),
                    Value::Number(count as f64),
                ])?;
                reader.pause().await;
            }
        }
        Ok(())
    }

    /// Replies with the results of [`Spelling::look_up`] on all shards.
    pub(super) async fn write(
        &self,
        parts: Vec<Rows>,
        reply: &mut Reply<'_>,
        space: &Workspace,
    ) -> Result<()> {
        let documents: f64 = parts.iter().map(|rows| rows.total as f64).sum();
        let mut by_word: Held<BTreeMap<usize, Counts>> = Held::new(&space.host.pool);
        for mut rows in parts {
            while let Some([Value::Number(at), Value::Text(term), Value::Number(count)]) =
                rows.pop()?.as_deref()
            {
                by_word.charge(SUGGESTION_BYTES + term.len())?;
                *by_word
                    .entry(*at as usize)
                    .or_default()
                    .entry(term.clone())
                    .or_default() += *count as u64;
                space.pace.pause().await;
            }
        }
        let mut unknown = Vec::new();
        for (at, word) in self.words.iter().enumerate() {
            let mut counts = by_word.remove(&at).unwrap_or_default();
            let itself = Pattern::Exact(word.text.clone());
            if !counts.contains_key(&word.text)
                && find_in(&self.excluded, &itself, space).await.is_empty()
            {
                for term in find_in(&self.included, &word.similar, space).await {
                    by_word.charge(SUGGESTION_BYTES + term.len())?;
                    counts.entry(term.clone()).or_default();
                }
                unknown.push((&word.text, counts));
            }
        }
        match reply.version() {
            Version::Resp2 => reply.array(unknown.len()),
            Version::Resp3 => {
                reply.map(1);
                reply.simple("results");
                reply.map(unknown.len());
            }
        }
        for (word, counts) in unknown {
            write_word(word, counts, documents.max(1.0), reply);
            space.pace.pause().await;
        }
        Ok(())
    }
}

fn write_word(word: &[u8], counts: Counts, documents: f64, reply: &mut Reply<'_>) {
    let mut suggestions = Vec::from_iter(counts);
    suggestions.sort_by_key(|(_, count)| Reverse(*count));
    if reply.version() == Version::Resp2 {
        reply.array(3);
        reply.simple("TERM");
    }
    reply.bulk(word);
    reply.array(suggestions.len());
    for (term, count) in suggestions {
        let score = count as f64 / documents;
        match reply.version() {
            Version::Resp2 => {
                reply.array(2);
                reply.double(score);
                reply.bulk(&term);
            }
            Version::Resp3 => {
                reply.map(1);
                reply.bulk(&term);
                reply.double(score);
            }
        }
    }
}
