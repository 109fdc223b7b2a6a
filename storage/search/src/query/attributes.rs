//! Parses what follows `=>`: the attributes of a clause, and KNN.

use super::parse::{Parsed, Parser};
use super::{Node, Proximity, Target};
use crate::error::{Result, unsupported};
use crate::text::is_letter;
use crate::words::Words;

impl Target {
    /// Reads the value of one option of a vector search.
    pub(crate) fn configure(&mut self, option: &str, words: &mut Words<'_>) -> Result<()> {
        let settings = &mut self.settings;
        match option {
            "AS" | "YIELD_DISTANCE_AS" => self.name = Some(words.value(option)?.to_vec()),
            "EF_RUNTIME" => settings.effort = words.count(option)?,
            "EPSILON" => settings.epsilon = words.amount(option)?,
            "BATCH_SIZE" => settings.effort = settings.effort.max(words.count(option)?),
            "HYBRID_POLICY" | "POLICY" => {
                settings.graph = words.choice(
                    option,
                    &[
                        ("ADHOC_BF", None),
                        ("ADHOC", None),
                        ("BATCHES", settings.graph),
                    ],
                )?;
            }
            _ => return Err(unsupported(option)),
        }
        Ok(())
    }
}

impl Parser<'_> {
    /// Reads `=>{$name: value; ...}`, if that comes next, as names and values.
    fn attributes(&mut self) -> Result<Vec<Vec<u8>>> {
        let (start, mut words) = (self.at, Vec::new());
        if !(self.take("=>") && self.take("{")) {
            self.at = start;
            return Ok(words);
        }
        while !self.take("}") {
            self.require("$")?;
            words.push(self.run(is_letter).to_vec());
            self.require(":")?;
            words.push(self.argument()?);
            self.take(";");
        }
        Ok(words)
    }

    pub(super) fn with_attributes(&mut self, node: Option<Node>) -> Parsed {
        let (attributes, mut weight, mut proximity) =
            (self.attributes()?, None, Proximity::default());
        let mut words = Words(&attributes);
        while let Some(option) = words.keyword() {
            match (option.as_str(), &node) {
                ("WEIGHT", _) => weight = Some(words.amount(&option)?),
                ("SLOP", _) => proximity.slop = Some(words.count(&option)?),
                ("INORDER", _) => {
                    proximity.is_ordered =
                        words.choice(&option, &[("true", true), ("false", false)])?
                }
                (_, Some(Node::Within(target, _))) => {
                    self.query.targets[*target].configure(&option, &mut words)?
                }
                _ => return Err(unsupported(option)),
            }
        }
        Ok(
            node.map(|node| match (self.bring_close(node, proximity), weight) {
                (node, Some(weight)) => Node::Weighted(weight, Box::new(node)),
                (node, None) => node,
            }),
        )
    }

    /// Makes a phrase of the words in each conjunction.
    pub(super) fn bring_close(&self, node: Node, proximity: Proximity) -> Node {
        let inner = |node| self.bring_close(node, proximity);
        match node {
            _ if proximity == Proximity::default() => node,
            Node::And(nodes) => {
                let (mut leaves, mut rest) = (Vec::new(), Vec::new());
                for node in nodes {
                    match node {
                        Node::Leaf(leaf) if self.query.leaves[leaf].is_text => leaves.push(leaf),
                        other => rest.push(inner(other)),
                    }
                }
                let runs = leaves.chunk_by(|one, next| {
                    self.query.leaves[*one].fields == self.query.leaves[*next].fields
                });
                rest.extend(runs.map(|run| Node::Phrase(run.to_vec(), proximity)));
                Node::And(rest)
            }
            Node::Or(nodes) => Node::Or(nodes.into_iter().map(inner).collect()),
            Node::Not(node) => Node::Not(Box::new(inner(*node))),
            Node::Optional(node) => Node::Optional(Box::new(inner(*node))),
            Node::Weighted(weight, node) => Node::Weighted(weight, Box::new(inner(*node))),
            other => other,
        }
    }

    /// Reads `[KNN count @field $vector ...]`.
    pub(super) fn nearest(&mut self) -> Result<()> {
        let mut arguments = self.arguments()?;
        arguments.extend(self.attributes()?);
        let mut words = Words(&arguments);
        words.require("KNN").map_err(|_| self.error())?;
        let count = words.count("KNN")?;
        let mut target = Target::new(self.definition, words.value("KNN")?, words.value("KNN")?)?;
        target.name = Some(
            [
                b"__",
                &self.definition.fields[target.field].name[..],
                b"_score",
            ]
            .concat(),
        );
        while let Some(option) = words.keyword() {
            target.configure(&option, &mut words)?;
        }
        self.query.nearest = Some((self.query.targets.len(), count));
        self.query.targets.push(target);
        Ok(())
    }
}
