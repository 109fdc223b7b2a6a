//! FT.EXPLAIN: a query as an indented tree.

use super::{Node, Pattern, Query};
use crate::error::shown;
use crate::schema::Definition;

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

    fn lines(&self, node: &Node, definition: &Definition) -> Lines {
        let name = |field: &usize| shown(&definition.fields[*field].name);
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
            Node::Phrase(leaves, it) => {
                let words = leaves.iter().flat_map(|it| inner(&Node::Leaf(*it)));
                match (it.slop.map_or(-1, usize::cast_signed), it.is_ordered) {
                    (0, true) => block("EXACT ", words, ""),
                    (slop, order) => block(
                        "INTERSECT ",
                        words,
                        &format!(" => {{ $slop: {slop}; $inorder: {order}; }}"),
                    ),
                }
            }
            Node::Leaf(leaf) => {
                let leaf = &self.leaves[*leaf];
                let names = shown(
                    Vec::from_iter(leaf.fields.iter().take(64).map(name))
                        .join("|")
                        .as_bytes(),
                );
                if !leaf.is_text {
                    return block(
                        &format!("TAG:@{names} "),
                        leaf.patterns.iter().flat_map(|it| pattern(it, "")),
                        "",
                    );
                }
                let is_scoped =
                    leaf.fields.len() < definition.fields.iter().filter(|it| it.is_text()).count();
                pattern(
                    &leaf.patterns[0],
                    &if is_scoped {
                        format!("@{names}:")
                    } else {
                        String::new()
                    },
                )
            }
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
