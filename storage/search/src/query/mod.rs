//! The query language.

mod attributes;
mod clauses;
mod explain;
mod parse;
mod pattern;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use almandine_storage::types::vector::Probe;

pub(crate) use self::clauses::range;
pub(crate) use self::pattern::{Analysis, Pattern};
use crate::error::{Result, error, shown};
use crate::id::FieldId;
use crate::place::Circle;
use crate::schema::{Definition, Synonyms, Type, VectorType};
use crate::shape::Region;
use crate::text::Language;

/// A query whose fields have been resolved against a schema.
#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) root: Node,
    pub(crate) leaves: Vec<Leaf>,
    pub(crate) targets: Vec<Target>,
    /// KNN: a target, and how many of the nearest matches are wanted.
    pub(crate) nearest: Option<(usize, usize)>,
    /// The last field of the schema that the query names.
    pub(crate) last_named: Option<FieldId>,
    /// The size of all shapes, as a measure of the work to test them.
    pub(crate) shape_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) enum Node {
    All,
    #[default]
    Nothing,
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches everything, and adds to the score.
    Optional(Box<Node>),
    Weighted(f64, Box<Node>),
    Leaf(usize),
    /// Leaves that follow each other in one value.
    Phrase(Vec<usize>),
    /// A conjunction whose words are close together.
    Near(Vec<Node>, Proximity),
    Range(FieldId, RangeInclusive<f64>),
    Circle(FieldId, Circle),
    Shape(FieldId, Region),
    Missing(FieldId),
    /// A target and a radius.
    Within(usize, f32),
}

/// Matches if one of the fields has a term that fits one of the patterns. All such terms score as one.
#[derive(Debug)]
pub(crate) struct Leaf {
    pub(crate) fields: Vec<FieldId>,
    pub(crate) patterns: Vec<Pattern>,
    pub(crate) is_text: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// How many other words may lie in between.
    pub(crate) slop: Option<usize>,
    pub(crate) is_ordered: bool,
}

/// A vector to compare documents with.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) field: FieldId,
    pub(crate) probe: Probe,
    /// The field's settings, as the query overrides them. Without a graph, the search is exact.
    pub(crate) settings: VectorType,
    /// The property that holds the distance.
    pub(crate) name: Option<Vec<u8>>,
}

/// The arguments that affect how a query is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options<'a> {
    pub(crate) dialect: Dialect,
    pub(crate) parameters: BTreeMap<&'a [u8], &'a [u8]>,
    pub(crate) is_verbatim: bool,
    /// `None` means all.
    pub(crate) expander: Option<Expander>,
    pub(crate) keeps_stop_words: bool,
    pub(crate) synonyms: Option<&'a Synonyms>,
    pub(crate) language: Option<Language>,
    /// INFIELDS.
    pub(crate) fields: BTreeSet<&'a [u8]>,
    pub(crate) proximity: Proximity,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dialect {
    #[default]
    One,
    Two,
    Three,
    /// In Redis, dialect 3 without exact totals.
    Four,
}

/// What a word finds in addition to itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expander {
    Stems,
    Synonyms,
    Sounds,
}

impl<'a> Options<'a> {
    fn searches(&self, field: &[u8]) -> bool {
        self.fields.is_empty() || self.fields.contains(field)
    }

    fn expands(&self, expander: Expander) -> bool {
        !self.is_verbatim && self.expander.is_none_or(|only| only == expander)
    }

    /// Replaces `$name` with the parameter's value.
    pub(crate) fn substitute(&self, word: &'a [u8]) -> Result<&'a [u8]> {
        match word.strip_prefix(b"$") {
            Some(name) => self
                .parameters
                .get(name)
                .copied()
                .ok_or_else(|| error!("No such parameter `{}`", shown(name))),
            None => Ok(word),
        }
    }
}

impl Target {
    pub(crate) fn new(definition: &Definition, name: &[u8], blob: &[u8]) -> Result<Target> {
        let name = name.strip_prefix(b"@").unwrap_or(name);
        let Some((field, Type::Vector(settings))) = definition
            .field(name)
            .map(|it| (it, definition.fields[it].kind))
        else {
            return Err(error!("Expected a VECTOR field `{}`", shown(name)));
        };
        let vector = settings
            .decode(blob)
            .map_err(|error| error!("Error parsing vector similarity query: query {error}"))?;
        Ok(Target {
            field,
            probe: Probe::new(&vector, settings.metric),
            settings,
            name: None,
        })
    }
}

impl Query {
    /// Adds conditions.
    pub(crate) fn restrict(&mut self, mut nodes: Vec<Node>) {
        for node in &nodes {
            if let Node::Range(field, _) | Node::Circle(field, _) = node {
                self.last_named = self.last_named.max(Some(*field));
            }
        }
        if !nodes.is_empty() {
            nodes.insert(0, std::mem::take(&mut self.root));
            self.root = Node::And(nodes);
        }
    }

    /// Whether matches of `node` can differ in score.
    pub(crate) fn ranks(&self, node: &Node) -> bool {
        match node {
            Node::Leaf(leaf) => self.leaves[*leaf].is_text,
            Node::Phrase(..) | Node::Or(_) | Node::Optional(_) => true,
            Node::And(nodes) | Node::Near(nodes, _) => nodes.iter().any(|it| self.ranks(it)),
            Node::Weighted(_, node) => self.ranks(node),
            _ => false,
        }
    }
}
