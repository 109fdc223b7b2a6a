//! FT.INFO. Libraries read it by position, and rebuild schemas from it.

use almandine_protocol::{Reply, Version};

use self::Item::{Bulk, Count, List, Map, Real, Word};
use crate::index::{Index, Values};
use crate::schema::{Definition, ELEMENTS, FLAGS, Field, KINDS, METRICS, Type};
use crate::text::{LANGUAGES, Language, StopWords};
use crate::value::{Row, Value};
use crate::words::name_of;

const MEGABYTE: f64 = (1 << 20) as f64;

enum Item<'a> {
    Word(&'a [u8]),
    Bulk(&'a [u8]),
    Count(usize),
    Real(f64),
    List(Vec<Item<'a>>),
    Map(Vec<(&'static str, Item<'a>)>),
}

fn word(text: &str) -> Item<'_> {
    Word(text.as_bytes())
}

impl Item<'_> {
    fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Word(text) if !text.iter().any(u8::is_ascii_control) => reply.simple(text),
            Word(text) | Bulk(text) => reply.bulk(text),
            Count(count) => reply.length(*count),
            Real(number) => reply.double(*number),
            List(items) => {
                reply.array(items.len());
                items.iter().for_each(|it| it.write(reply));
            }
            Map(pairs) => {
                reply.map(pairs.len());
                for (name, item) in pairs {
                    reply.simple(name);
                    item.write(reply);
                }
            }
        }
    }
}

/// Returns one shard's share of what [`write`] reports. The database has `keys` keys.
pub(super) fn figures(index: &Index, keys: usize) -> Row {
    let (contents, is_scanning) = (
        &index.contents,
        index.backlog.is_scanning() || index.has_failed(),
    );
    let (mut terms, mut records, mut vector_memory) = (0, 0, 0);
    for (field, definition) in contents.fields.iter().zip(&index.definition.fields) {
        records += field.present.intersection_len(&contents.visible) as usize;
        match &field.values {
            Values::Terms(it) if definition.is_text() => terms += it.count(),
            Values::Vectors(it) => vector_memory += it.memory(),
            _ => {}
        }
    }
    let unscanned = if is_scanning {
        keys.saturating_sub(index.backlog.scanned).max(1)
    } else {
        0
    };
    let numbers = [
        contents.visible.len() as usize,
        contents.documents.end() as usize,
        terms,
        records,
        index.memory,
        vector_memory,
        index.failures.count as usize,
        keys.max(1),
        unscanned,
        contents.unlinked_vectors(),
    ];
    let last = index
        .failures
        .last
        .iter()
        .flat_map(|(key, error)| [error.0.as_bytes().into(), key[..].into()]);
    numbers
        .into_iter()
        .map(|it| Value::Number(it as f64))
        .chain(last)
        .collect()
}

pub(super) fn write(definition: &Definition, figures: &[Value], reply: &mut Reply<'_>) {
    let numbers =
        std::array::from_fn(|at| figures.get(at).and_then(Value::number).unwrap_or(0.0) as usize);
    let [
        documents,
        end,
        terms,
        records,
        memory,
        vector_memory,
        failures,
        keys,
        unscanned,
        unlinked,
    ] = numbers;
    let last = |at: usize| {
        if let Some(Value::Text(text)) = figures.get(numbers.len() + at) {
            &text[..]
        } else {
            b"N/A"
        }
    };
    let megabytes = |bytes: usize| Real(bytes as f64 / MEGABYTE);
    let mut pairs = vec![
        ("index_name", Word(definition.name())),
        (
            "index_options",
            List(definition.hints.iter().map(|it| word(it)).collect()),
        ),
        ("index_definition", rule(definition)),
        (
            "attributes",
            List(
                definition
                    .fields
                    .iter()
                    .map(|it| attribute(it, reply.version()))
                    .collect(),
            ),
        ),
        ("num_docs", Count(documents)),
        ("max_doc_id", Count(end)),
        ("num_terms", Count(terms)),
        ("num_records", Count(records)),
        (
            "inverted_sz_mb",
            megabytes(memory.saturating_sub(vector_memory)),
        ),
        ("vector_index_sz_mb", megabytes(vector_memory)),
        ("total_index_memory_sz_mb", megabytes(memory)),
        ("hash_indexing_failures", Count(failures)),
        ("indexing", Count(unscanned.min(1))),
        (
            "percent_indexed",
            Real(1.0 - unscanned as f64 / keys as f64),
        ),
        ("unlinked_vectors", Count(unlinked)),
    ];
    if let StopWords::Custom(words) = &definition.stop_words {
        pairs.push((
            "stopwords_list",
            List(words.iter().map(|it| Bulk(it)).collect()),
        ));
    }
    let errors = vec![
        ("indexing failures", Count(failures)),
        ("last indexing error", Word(last(0))),
        ("last indexing error key", Bulk(last(1))),
    ];
    pairs.push(("Index Errors", Map(errors)));
    Map(pairs).write(reply);
}

fn rule(definition: &Definition) -> Item<'_> {
    let mut pairs = vec![
        ("key_type", word(name_of(definition.kind, &KINDS))),
        (
            "prefixes",
            List(definition.prefixes().iter().map(|it| Word(it)).collect()),
        ),
    ];
    pairs.extend(
        definition
            .filter
            .as_ref()
            .map(|it| ("filter", Word(&it.text))),
    );
    if definition.language != Language::English {
        pairs.push((
            "default_language",
            word(name_of(definition.language, &LANGUAGES)),
        ));
    }
    pairs.push(("default_score", Real(definition.score)));
    Map(pairs)
}

fn attribute(field: &Field, version: Version) -> Item<'_> {
    let mut pairs = vec![
        ("identifier", Word(&field.selector.text)),
        ("attribute", Word(&field.name)),
        ("type", word(field.kind.name())),
    ];
    match &field.kind {
        Type::Text { weight } => pairs.push(("WEIGHT", Real(*weight))),
        Type::Tag { separator } => pairs.push(("SEPARATOR", Word(separator.as_slice()))),
        Type::Numeric | Type::Geo => {}
        Type::Vector(it) => {
            pairs.extend([
                ("algorithm", word(it.graph.map_or("FLAT", |_| "HNSW"))),
                ("data_type", word(name_of(it.element, &ELEMENTS))),
                ("dim", Count(it.dimensions)),
                ("distance_metric", word(name_of(it.metric, &METRICS))),
            ]);
            pairs.extend(it.graph.iter().flat_map(|it| {
                [
                    ("M", Count(it.links)),
                    ("ef_construction", Count(it.effort)),
                ]
            }));
        }
    }
    let flags = FLAGS
        .iter()
        .filter(|it| field.has(it.1))
        .map(|it| word(it.0));
    match version {
        Version::Resp2 => List(
            pairs
                .into_iter()
                .flat_map(|(name, item)| [word(name), item])
                .chain(flags)
                .collect(),
        ),
        Version::Resp3 => Map(pairs
            .into_iter()
            .chain([("flags", List(flags.collect()))])
            .collect()),
    }
}
