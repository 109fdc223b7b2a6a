//! FT.INFO. Libraries read it by position, and rebuild schemas from it.

use almandine_protocol::{Reply, Version};

use super::cursors::CURSORS_MAX;
use super::item::Item::{self, Bulk, Count, List, Map, Real, Word};
use super::item::word;
use crate::index::{Index, Values};
use crate::schema::{Definition, ELEMENTS, FLAGS, Field, KINDS, METRICS, Type, VAMANA};
use crate::shape::SYSTEMS;
use crate::text::{LANGUAGES, Language, StopWords};
use crate::value::{Row, Value};
use crate::words::name_of;

const MEGABYTE: f64 = (1 << 20) as f64;

/// How this node has used an index.
pub(super) struct Usage {
    /// The queries in each dialect.
    pub(super) queries: [usize; 4],
    pub(super) cursors: usize,
    /// Those of all indexes.
    pub(super) all_cursors: usize,
}

/// Returns one shard's share of what [`write`] reports. The database has `keys` keys.
pub(super) fn figures(index: &Index, keys: usize) -> Row {
    let (contents, is_scanning) = (&index.contents, index.is_scanning() || index.has_failed());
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
        keys.saturating_sub(index.scanned()).max(1)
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
        .flat_map(|(key, error)| [error.to_string().as_bytes().into(), key[..].into()]);
    numbers
        .into_iter()
        .map(|it| Value::Number(it as f64))
        .chain(last)
        .collect()
}

/// Returns the entries for what only RediSearch has. They keep the others in their positions.
fn zeros(names: &'static str) -> Vec<(&'static str, Item<'static>)> {
    names.split(' ').map(|name| (name, Real(0.0))).collect()
}

fn sizes(
    [documents, end, terms, records, memory, vector_memory]: [usize; 6],
) -> Vec<(&'static str, Item<'static>)> {
    let megabytes = |bytes: usize| Real(bytes as f64 / MEGABYTE);
    let mean = |sum: usize, count: usize| {
        Real(if count == 0 {
            0.0
        } else {
            sum as f64 / count as f64
        })
    };
    let inverted = memory.saturating_sub(vector_memory);
    let mut pairs = vec![
        ("num_docs", Count(documents)),
        ("max_doc_id", Count(end)),
        ("num_terms", Count(terms)),
        ("num_records", Count(records)),
        ("inverted_sz_mb", megabytes(inverted)),
        ("vector_index_sz_mb", megabytes(vector_memory)),
        ("total_inverted_index_blocks", Count(0)),
    ];
    pairs.extend(zeros(
        "offset_vectors_sz_mb doc_table_size_mb sortable_values_size_mb \
         key_table_size_mb tag_overhead_sz_mb text_overhead_sz_mb",
    ));
    pairs.push(("total_index_memory_sz_mb", megabytes(memory)));
    pairs.extend(zeros("geoshapes_sz_mb"));
    pairs.push(("records_per_doc_avg", mean(records, documents)));
    pairs.push(("bytes_per_record_avg", mean(inverted, records)));
    pairs.extend(zeros("offsets_per_term_avg offset_bits_per_record_avg"));
    pairs
}

pub(super) fn write(
    definition: &Definition,
    figures: &[Value],
    usage: &Usage,
    reply: &mut Reply<'_>,
) {
    let numbers: [usize; 10] =
        std::array::from_fn(|at| figures.get(at).and_then(Value::number).unwrap_or(0.0) as usize);
    let [size @ .., failures, keys, unscanned, unlinked] = numbers;
    let last = |at: usize| match figures.get(numbers.len() + at) {
        Some(Value::Text(text)) => &text[..],
        _ => b"N/A",
    };
    let options = definition.hints.iter().map(|hint| word(hint));
    let fields = definition.fields.iter();
    let attributes = fields
        .clone()
        .map(|field| attribute(field, reply.version()));
    let mut pairs = vec![
        ("index_name", Word(definition.name())),
        ("index_options", List(options.collect())),
        ("index_definition", rule(definition)),
        ("attributes", List(attributes.collect())),
    ];
    pairs.extend(sizes(size));
    pairs.push(("hash_indexing_failures", Count(failures)));
    pairs.extend(zeros("total_indexing_time"));
    let progress = 1.0 - unscanned as f64 / keys as f64;
    let collector = zeros(
        "bytes_collected total_ms_run total_cycles average_cycle_time_ms last_run_time_ms \
         gc_numeric_trees_missed gc_blocks_denied",
    );
    let cursors = vec![
        ("global_idle", Count(usage.all_cursors)),
        ("global_total", Count(usage.all_cursors)),
        ("index_capacity", Count(CURSORS_MAX)),
        ("index_total", Count(usage.cursors)),
    ];
    pairs.extend([
        ("indexing", Count(unscanned.min(1))),
        ("percent_indexed", Real(progress)),
        ("number_of_uses", Count(usage.queries.iter().sum())),
        ("cleaning", Count(0)),
        ("gc_stats", Map(collector)),
        ("cursor_stats", Map(cursors)),
    ]);
    if let StopWords::Custom { words, .. } = &definition.stop_words {
        let words = words.iter().map(|word| Bulk(word));
        pairs.push(("stopwords_list", List(words.collect())));
    }
    let dialects = ["dialect_1", "dialect_2", "dialect_3", "dialect_4"]
        .into_iter()
        .zip(usage.queries.map(|count| Count(count.min(1))));
    // Failures are not counted by field, but go-redis panics without the entry.
    let statistics = fields.map(|field| {
        let mut pairs = names(field);
        pairs.push(errors(0, b"N/A", b"N/A"));
        Map(pairs)
    });
    pairs.extend([
        ("dialect_stats", Map(dialects.collect())),
        errors(failures, last(0), last(1)),
        ("field statistics", List(statistics.collect())),
        ("unlinked_vectors", Count(unlinked)),
    ]);
    Map(pairs).write(reply);
}

fn errors<'a>(count: usize, error: &'a [u8], key: &'a [u8]) -> (&'static str, Item<'a>) {
    let pairs = vec![
        ("indexing failures", Count(count)),
        ("last indexing error", Word(error)),
        ("last indexing error key", Bulk(key)),
    ];
    ("Index Errors", Map(pairs))
}

fn names(field: &Field) -> Vec<(&'static str, Item<'_>)> {
    vec![
        ("identifier", Word(&field.selector.text)),
        ("attribute", Word(&field.name)),
    ]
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
    if definition.language != Language::ENGLISH {
        pairs.push((
            "default_language",
            word(name_of(definition.language, &LANGUAGES)),
        ));
    }
    if let Some(field) = &definition.language_field {
        pairs.push(("language_field", Word(&field.text)));
    }
    pairs.push(("default_score", Real(definition.score)));
    if let Some(field) = &definition.score_field {
        pairs.push(("score_field", Word(&field.text)));
    }
    Map(pairs)
}

fn attribute(field: &Field, version: Version) -> Item<'_> {
    let mut pairs = names(field);
    pairs.push(("type", word(field.kind.name())));
    match &field.kind {
        Type::Text { weight } => pairs.push(("WEIGHT", Real(*weight))),
        Type::Tag { separator } => pairs.push(("SEPARATOR", Word(separator.as_slice()))),
        Type::Numeric | Type::Geo => {}
        Type::Shape(system) => pairs.push(("coord_system", word(name_of(*system, &SYSTEMS)))),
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
            pairs.extend(it.is_vamana.then(|| ("stands_in_for", word(VAMANA))));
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
