//! The fields of a schema.

use almandine_storage::Kind;
use almandine_storage::types::vector::{DIMENSIONS_MAX, GraphShape, Metric};

use super::Selector;
use crate::error::{Result, ensure, error, shown, unsupported};
use crate::shape::{SYSTEMS, System};
use crate::words::Words;

/// In the order of FT.INFO.
pub(crate) const FLAGS: [(&str, Flag); 8] = [
    ("CASESENSITIVE", Flag::CaseSensitive),
    ("SORTABLE", Flag::Sortable),
    ("UNF", Flag::Unnormalized),
    ("NOSTEM", Flag::NoStem),
    ("NOINDEX", Flag::NoIndex),
    ("WITHSUFFIXTRIE", Flag::SuffixTrie),
    ("INDEXEMPTY", Flag::IndexEmpty),
    ("INDEXMISSING", Flag::IndexMissing),
];
pub(crate) const METRICS: [(&str, Metric); 3] = [
    ("COSINE", Metric::Cosine),
    ("L2", Metric::SquaredEuclidean),
    ("IP", Metric::InnerProduct),
];
pub(crate) const ELEMENTS: [(&str, Element); 6] = [
    ("FLOAT32", Element::F32),
    ("FLOAT64", Element::F64),
    ("FLOAT16", Element::F16),
    ("BFLOAT16", Element::Bf16),
    ("INT8", Element::I8),
    ("UINT8", Element::U8),
];
pub(crate) const VAMANA: &str = "SVS-VAMANA";
const HNSW: GraphShape = GraphShape {
    links: 16,
    effort: 200,
};
/// RediSearch's default of 10 misses many of the ten nearest vectors.
const EF_RUNTIME: usize = 100;

#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) name: Vec<u8>,
    pub(crate) selector: Selector,
    pub(crate) kind: Type,
    flags: u16,
    /// The number of words that define it.
    pub(super) length: usize,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Type {
    Text { weight: f64 },
    Tag { separator: Option<u8> },
    Numeric,
    Geo,
    Shape(System),
    Vector(VectorType),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    /// Sorts without converting to lower case.
    Unnormalized,
    NoStem,
    NoIndex,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
    /// FT.INFO does not show it, as in Redis.
    Phonetic,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct VectorType {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    /// `None` for FLAT.
    pub(crate) graph: Option<GraphShape>,
    /// Whether the definition asks for SVS-VAMANA, for which HNSW stands in.
    pub(crate) is_vamana: bool,
    /// EF_RUNTIME.
    pub(crate) effort: usize,
    /// The share by which a graph search looks beyond a radius.
    pub(crate) epsilon: f64,
}

/// The encoding of a vector's components in hashes and queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Element {
    F32,
    F64,
    F16,
    Bf16,
    I8,
    U8,
}

impl Field {
    pub(super) fn parse(words: &mut Words<'_>, on: Kind) -> Result<Field> {
        let (before, identifier) = (words.0.len(), words.value("SCHEMA")?);
        let name = words.optional("AS")?.unwrap_or(identifier);
        let kind = match words.keyword().unwrap_or_default().as_str() {
            "TEXT" => Type::Text { weight: 1.0 },
            "TAG" => Type::Tag {
                separator: (on == Kind::Hash).then_some(b','),
            },
            "NUMERIC" => Type::Numeric,
            "GEO" => Type::Geo,
            "VECTOR" => Type::Vector(VectorType::parse(words)?),
            "GEOSHAPE" => {
                let named = SYSTEMS
                    .iter()
                    .find(|(name, _)| !words.is(1, "AS") && words.take(name));
                Type::Shape(named.map_or(System::Spherical, |(_, system)| *system))
            }
            _ => return Err(error!("Invalid field type for field `{}`", shown(name))),
        };
        let mut field = Field {
            name: name.to_vec(),
            selector: Selector::new(identifier, on)?,
            kind,
            flags: 0,
            length: 0,
        };
        while !words.is(1, "AS") && field.parse_option(words)? {}
        let keeps_case =
            on == Kind::Json || field.has(Flag::CaseSensitive) || matches!(kind, Type::Numeric);
        field.flags |=
            u16::from(field.has(Flag::Sortable) && keeps_case) << Flag::Unnormalized as u8;
        field.length = before - words.0.len();
        Ok(field)
    }

    /// Returns whether the next word was an option.
    fn parse_option(&mut self, words: &mut Words<'_>) -> Result<bool> {
        match &mut self.kind {
            Type::Text { weight } if words.take("WEIGHT") => *weight = words.amount("WEIGHT")?,
            Type::Text { .. } if words.take("PHONETIC") => {
                // Redis, too, has one algorithm for all four.
                words.choice(
                    "PHONETIC",
                    &["dm:en", "dm:fr", "dm:pt", "dm:es"].map(|name| (name, ())),
                )?;
                self.flags |= 1 << Flag::Phonetic as u8;
            }
            Type::Tag { separator } if words.take("SEPARATOR") => {
                let text = words.value("SEPARATOR")?;
                ensure!(
                    text.len() <= 1,
                    "Tag separator must be a single character. Got `{}`",
                    shown(text)
                );
                *separator = text.first().copied().filter(|it| *it != 0);
            }
            kind => match FLAGS
                .iter()
                .find(|(name, flag)| kind.allows(*flag) && words.take(name))
            {
                Some((_, flag)) => self.flags |= 1 << *flag as u8,
                None => return Ok(false),
            },
        }
        Ok(true)
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags >> flag as u8 & 1 == 1
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.kind, Type::Text { .. })
    }

    /// Whether the index keeps a copy of the string, for sorting and grouping.
    pub(crate) fn is_copied(&self) -> bool {
        self.has(Flag::Sortable) && !matches!(self.kind, Type::Numeric)
    }
}

impl Type {
    fn allows(self, flag: Flag) -> bool {
        match flag {
            Flag::CaseSensitive => matches!(self, Type::Tag { .. }),
            Flag::NoStem | Flag::Phonetic => matches!(self, Type::Text { .. }),
            Flag::SuffixTrie | Flag::IndexEmpty => {
                matches!(self, Type::Text { .. } | Type::Tag { .. })
            }
            Flag::Sortable | Flag::Unnormalized | Flag::NoIndex => !matches!(self, Type::Vector(_)),
            Flag::IndexMissing => true,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Type::Text { .. } => "TEXT",
            Type::Tag { .. } => "TAG",
            Type::Numeric => "NUMERIC",
            Type::Geo => "GEO",
            Type::Shape(_) => "GEOSHAPE",
            Type::Vector(_) => "VECTOR",
        }
    }
}

impl VectorType {
    fn parse(words: &mut Words<'_>) -> Result<VectorType> {
        let is_vamana = words.is(0, VAMANA);
        let mut graph = words.choice(
            "vector similarity algorithm",
            &[("FLAT", None), ("HNSW", Some(HNSW)), (VAMANA, Some(HNSW))],
        )?;
        let (mut element, mut dimensions, mut metric) = (None, None, None);
        let (mut effort, mut epsilon) = (EF_RUNTIME, 0.01);
        let mut words = words.list("vector similarity")?;
        while let Some(option) = words.keyword() {
            let mut within = |min: usize, max: usize| {
                let count = words.count(&option)?;
                ensure!(
                    (min..=max).contains(&count),
                    "Bad arguments for {option}: must be between {min} and {max}"
                );
                Result::<_>::Ok(count)
            };
            match (option.as_str(), &mut graph) {
                ("TYPE", _) => element = Some(words.choice(&option, &ELEMENTS)?),
                ("DIM", _) => dimensions = Some(within(1, DIMENSIONS_MAX)?),
                ("DISTANCE_METRIC", _) => metric = Some(words.choice(&option, &METRICS)?),
                ("INITIAL_CAP" | "BLOCK_SIZE", _) => drop(words.count(&option)?),
                ("M", Some(graph)) => graph.links = within(2, 512)?,
                ("EF_CONSTRUCTION", Some(graph)) => graph.effort = within(1, 4096)?,
                ("EF_RUNTIME", Some(_)) => effort = within(1, 1 << 20)?,
                ("EPSILON", Some(_)) => epsilon = words.amount(&option)?,
                // A node has twice M links on the lowest level.
                ("GRAPH_MAX_DEGREE", Some(graph)) if is_vamana => {
                    graph.links = (within(1, 1024)? / 2).max(2)
                }
                ("CONSTRUCTION_WINDOW_SIZE", Some(graph)) if is_vamana => {
                    graph.effort = within(1, 4096)?
                }
                ("SEARCH_WINDOW_SIZE", _) if is_vamana => effort = within(1, 1 << 20)?,
                ("COMPRESSION" | "TRAINING_THRESHOLD" | "REDUCE" | "REDUCED_DIM", _)
                    if is_vamana =>
                {
                    _ = words.value(&option)?
                }
                _ => return Err(unsupported(option)),
            }
        }
        let (Some(element), Some(dimensions), Some(metric)) = (element, dimensions, metric) else {
            return Err(error!(
                "Missing mandatory parameter: a vector field needs TYPE, DIM and DISTANCE_METRIC within the counted words"
            ));
        };
        Ok(VectorType {
            element,
            dimensions,
            metric,
            graph,
            is_vamana,
            effort,
            epsilon,
        })
    }

    /// Decodes little-endian components.
    pub(crate) fn decode(&self, blob: &[u8]) -> Result<Vec<f32>> {
        match self.element {
            Element::F32 => self.components(blob, f32::from_le_bytes),
            Element::F64 => self.components(blob, |it| f64::from_le_bytes(it) as f32),
            Element::F16 => self.components(blob, |it| widen(u16::from_le_bytes(it))),
            Element::Bf16 => {
                self.components(blob, |[low, high]| f32::from_le_bytes([0, 0, low, high]))
            }
            Element::I8 => self.components(blob, |[it]| it.cast_signed().into()),
            Element::U8 => self.components(blob, |[it]| it.into()),
        }
    }

    fn components<const N: usize>(
        &self,
        blob: &[u8],
        decode: impl Fn([u8; N]) -> f32,
    ) -> Result<Vec<f32>> {
        let (size, expected) = (blob.len(), self.dimensions * N);
        ensure!(
            size == expected,
            "vector blob size ({size}) does not match index's expected size ({expected})."
        );
        let vector = Vec::from_iter(blob.as_chunks().0.iter().map(|it| decode(*it)));
        // Unlike `all`, a fold without an early exit is vectorised.
        ensure!(
            vector
                .iter()
                .fold(true, |all, component| all & component.is_finite()),
            "vector has a component that is not finite."
        );
        Ok(vector)
    }
}

/// Converts an IEEE half-precision number. Infinities become NaN.
fn widen(half: u16) -> f32 {
    let (sign, magnitude) = (u32::from(half & 0x8000), u32::from(half & 0x7fff));
    match magnitude {
        0x7c00.. => f32::NAN,
        // The exponent biases differ by 112.
        _ => f32::from_bits(sign << 16 | magnitude << 13) * (1_u128 << 112) as f32,
    }
}
