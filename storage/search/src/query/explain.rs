//! FT.EXPLAIN: a query as an indented tree.

use super::{Node, Pattern, Query};
use crate::error::shown;
use crate::id::FieldId;
use crate::schema::Definition;
use crate::shape::RELATIONS;
use crate::words::name_of;

type Lines = Vec<String>;

fn block(title: &str, inner: impl IntoIterator<Item = String>, end: &str) -> Lines {
    let inner = inner.into_iter().map(|line| format!("  {line}"));
    [format!("{title}{{")]
        .into_iter()
        .chain(inner)
        .chain([format!("}}{end}")])
        .collect()
}

fn pattern(pattern: &Pattern, scope: &str) -> Lines {
    let text = match pattern {
        Pattern::Stemmed { word, stem } => {
            return block(
                &format!("{scope}UNION "),
                [shown(word), format!("+{}(expanded)", shown(stem))]
                    .map(|it| format!("{scope}{it}")),
                "",
            );
        }
        Pattern::Exact(word) => shown(word),
        Pattern::Sound(code) => format!("<{}(expanded)", shown(code)),
        Pattern::Prefix(text) => format!("PREFIX{{{}*}}", shown(text)),
        Pattern::Suffix(text) => format!("SUFFIX{{*{}}}", shown(text)),
        Pattern::Infix(text) => format!("INFIX{{*{}*}}", shown(text)),
        Pattern::Glob(text) => format!("WILDCARD{{{}}}", shown(text)),
        Pattern::Fuzzy(word, _) => format!("FUZZY{{{}}}", String::from_iter(word)),
    };
    vec![format!("{scope}{text}")]
}

impl Query {
    pub(crate) fn explain(&self, definition: &Definition) -> String {
        let mut lines = self.lines(&self.root, definition);
        if let Some((target, count)) = self.nearest {
            lines = block(
                "VECTOR ",
                lines,
                &format!(
                    " => {{K={count} nearest vectors {}}}",
                    self.target(target, definition)
                ),
            );
        }
        lines.join("\n") + "\n"
    }

    fn target(&self, target: usize, definition: &Definition) -> String {
        let target = &self.targets[target];
        let yields = target
            .name
            .as_ref()
            .map(|it| format!(", yields distance as `{}`", shown(it)));
        format!(
            "in vector index associated with field @{}{}",
            shown(&definition.fields[target.field].name),
            yields.unwrap_or_default()
        )
    }

    fn leaf_lines(&self, leaf: usize, definition: &Definition) -> Lines {
        let leaf = &self.leaves[leaf];
        let names = leaf
            .fields
            .iter()
            .take(64)
            .map(|field| shown(&definition.fields[*field].name));
        let names = shown(Vec::from_iter(names).join("|").as_bytes());
        let is_scoped = leaf.is_text && leaf.fields.len() < definition.text_fields().count();
        let scope = if is_scoped {
            format!("@{names}:")
        } else {
            String::new()
        };
        let lines = leaf.patterns.iter().flat_map(|each| pattern(each, &scope));
        match leaf.patterns.len() {
            _ if !leaf.is_text => block(&format!("TAG:@{names} "), lines, ""),
            1 => lines.collect(),
            _ => block(&format!("{scope}UNION "), lines, ""),
        }
    }

    fn lines(&self, node: &Node, definition: &Definition) -> Lines {
        let name = |field: &FieldId| shown(&definition.fields[*field].name);
        let inner = |node: &Node| self.lines(node, definition);
        match node {
            Node::All => vec!["<WILDCARD>".to_owned()],
            Node::Nothing => vec!["<empty>".to_owned()],
            Node::And(nodes) => block("INTERSECT ", nodes.iter().flat_map(inner), ""),
            Node::Or(nodes) => block("UNION ", nodes.iter().flat_map(inner), ""),
            Node::Not(node) => block("NOT", inner(node), ""),
            Node::Optional(node) => block("OPTIONAL", inner(node), ""),
            Node::Weighted(weight, node) => {
                block("", inner(node), &format!(" => {{ $weight: {weight}; }}"))
            }
            Node::Phrase(leaves) => block(
                "EXACT ",
                leaves
                    .iter()
                    .flat_map(|leaf| self.leaf_lines(*leaf, definition)),
                "",
            ),
            Node::Near(nodes, proximity) => {
                let slop = proximity.slop.map_or(-1, usize::cast_signed);
                let attributes = format!(
                    " => {{ $slop: {slop}; $inorder: {}; }}",
                    proximity.is_ordered
                );
                block("INTERSECT ", nodes.iter().flat_map(inner), &attributes)
            }
            Node::Leaf(leaf) => self.leaf_lines(*leaf, definition),
            Node::Shape(field, region) => vec![format!(
                "GEOSHAPE{{@{} {}}}",
                name(field),
                name_of(region.relation, &RELATIONS)
            )],
            Node::Range(field, range) => vec![format!(
                "NUMERIC {{{:?} <= @{} <= {:?}}}",
                range.start(),
                name(field),
                range.end()
            )],
            Node::Circle(field, it) => vec![format!(
                "GEO {}:{{{},{} --> {} m}}",
                name(field),
                it.centre.longitude,
                it.centre.latitude,
                it.metres
            )],
            Node::Missing(field) => vec![format!("ISMISSING{{{}}}", name(field))],
            Node::Within(target, radius) => vec![format!(
                "VECTOR {{Vectors within {radius} {}}}",
                self.target(*target, definition)
            )],
        }
    }
}
