//! Parses what follows `=>`: the attributes of a clause, and KNN.

use super::parse::{Parsed, Parser};
use super::{Node, Pattern, Proximity, Target};
use crate::error::{Result, ensure, unsupported};
use crate::schema::Flag;
use crate::text::is_letter;
use crate::words::Words;

const BOOLEANS: [(&str, bool); 2] = [("true", true), ("false", false)];

impl Node {
    /// Requires the words of each conjunction to be close together.
    pub(super) fn brought_close(self, proximity: Proximity) -> Node {
        let inner = |node: Node| node.brought_close(proximity);
        match self {
            _ if proximity == Proximity::default() => self,
            Node::And(_) => Node::Near(
                self.into_conjuncts().into_iter().map(inner).collect(),
                proximity,
            ),
            Node::Or(nodes) => Node::Or(nodes.into_iter().map(inner).collect()),
            Node::Not(node) => Node::Not(Box::new(inner(*node))),
            Node::Optional(node) => Node::Optional(Box::new(inner(*node))),
            Node::Weighted(weight, node) => Node::Weighted(weight, Box::new(inner(*node))),
            other => other,
        }
    }

    fn into_conjuncts(self) -> Vec<Node> {
        match self {
            Node::And(nodes) => nodes.into_iter().flat_map(Node::into_conjuncts).collect(),
            other => vec![other],
        }
    }
}

impl Target {
    /// Reads the value of one option of a vector search.
    pub(crate) fn configure(&mut self, option: &str, words: &mut Words<'_>) -> Result<()> {
        let settings = &mut self.settings;
        match option {
            "AS" | "YIELD_DISTANCE_AS" => self.name = Some(words.value(option)?.to_vec()),
            "EF_RUNTIME" | "SEARCH_WINDOW_SIZE" => settings.effort = words.count(option)?,
            // These tune the memory of SVS-VAMANA's search.
            "USE_SEARCH_HISTORY" | "SEARCH_BUFFER_CAPACITY" => _ = words.value(option)?,
            "EPSILON" => settings.epsilon = words.amount(option)?,
            "BATCH_SIZE" => settings.effort = settings.effort.max(words.count(option)?),
            // Each shard returns all its candidates, so this hint is not needed.
            "SHARD_K_RATIO" => {
                let ratio = words.amount(option)?;
                ensure!(
                    ratio > 0.0 && ratio <= 1.0,
                    "SHARD_K_RATIO must be above 0 and at most 1"
                );
            }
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

    /// The leaves of `node` are those from `first_leaf` on.
    pub(super) fn with_attributes(&mut self, node: Option<Node>, first_leaf: usize) -> Parsed {
        let (attributes, mut weight, mut proximity) =
            (self.attributes()?, None, Proximity::default());
        let mut words = Words(&attributes);
        while let Some(option) = words.keyword() {
            match (option.as_str(), &node) {
                ("WEIGHT", _) => weight = Some(words.amount(&option)?),
                ("PHONETIC", _) => {
                    self.set_phonetic(first_leaf, words.choice(&option, &BOOLEANS)?)?
                }
                ("SLOP", _) => proximity.slop = Some(words.count(&option)?),
                ("INORDER", _) => proximity.is_ordered = words.choice(&option, &BOOLEANS)?,
                (_, Some(Node::Within(target, _))) => {
                    self.query.targets[*target].configure(&option, &mut words)?
                }
                _ => return Err(unsupported(option)),
            }
        }
        Ok(
            node.map(|node| match (node.brought_close(proximity), weight) {
                (node, Some(weight)) => Node::Weighted(weight, Box::new(node)),
                (node, None) => node,
            }),
        )
    }

    /// Applies `$phonetic` to the leaves from `first_leaf` on.
    fn set_phonetic(&mut self, first_leaf: usize, is_wanted: bool) -> Result<()> {
        for leaf in self.query.leaves[first_leaf..]
            .iter_mut()
            .filter(|leaf| leaf.is_text)
        {
            ensure!(
                leaf.fields
                    .iter()
                    .any(|field| self.definition.fields[*field].has(Flag::Phonetic)),
                "field does not support phonetics"
            );
            leaf.patterns
                .retain(|pattern| is_wanted || !matches!(pattern, Pattern::Sound(_)));
        }
        Ok(())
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
