//! FT.PROFILE, in the layout of Redis 8. It runs a command, and then each shard repeats its part with a clock.

use std::time::{Duration, Instant};

use almandine_protocol::{Reply, Version};

use super::Operation;
use super::item::Item::{self, Bulk, Count, List, Map, Real};
use super::item::word;
use super::job::Job;
use super::part::Part;
use crate::error::{Error, Result};
use crate::matching::{Detail, Measurement, Ranking, Reader};
use crate::pipeline::Role;
use crate::plan::Plan;
use crate::query::{Node, Pattern, Query};
use crate::value::Value;
use crate::words::Words;

const SUBJECTS: [(&str, Operation); 3] = [
    ("SEARCH", Operation::Search),
    ("AGGREGATE", Operation::Aggregate),
    ("HYBRID", Operation::Hybrid),
];

/// Reads the words between the index and the query.
pub(super) fn parse_subject(words: &mut Words<'_>) -> Result<Operation> {
    let subject = words.choice("FT.PROFILE", &SUBJECTS)?;
    // The terms of a pattern are never listed.
    words.take("LIMITED");
    words.require("QUERY").map(|()| subject)
}

fn milliseconds(time: Duration) -> Item<'static> {
    Real(time.as_micros() as f64 / 1000.0)
}

fn stage<'a>(name: &'static str, time: Duration, count: usize) -> Vec<(&'static str, Item<'a>)> {
    vec![
        ("Type", word(name)),
        ("Time", milliseconds(time)),
        ("Counter", Count(count)),
    ]
}

fn iterator<'a>(measured: &Measurement<'_>, query: &'a Query) -> Item<'a> {
    let name = match measured.node {
        Node::All => "WILDCARD",
        Node::Nothing => "EMPTY",
        Node::And(_) | Node::Near(..) | Node::Phrase(_) => "INTERSECT",
        Node::Or(_) => "UNION",
        Node::Not(_) => "NOT",
        Node::Optional(_) => "OPTIONAL",
        Node::Weighted(..) => return iterator(&measured.children[0], query),
        Node::Leaf(leaf) if query.leaves[*leaf].is_text => "TEXT",
        Node::Leaf(_) => "TAG",
        Node::Range(..) => "NUMERIC",
        Node::Circle(..) => "GEO",
        Node::Shape(..) => "GEOSHAPE",
        Node::Missing(_) => "MISSING",
        Node::Within(..) => "VECTOR",
    };
    let mut pairs = stage(name, measured.time, measured.matches as usize);
    if let Node::Leaf(leaf) = measured.node
        && let Pattern::Exact(word) | Pattern::Stemmed { word, .. } | Pattern::Prefix(word) =
            &query.leaves[*leaf].patterns[0]
    {
        pairs.insert(1, ("Term", Bulk(word)));
    }
    if !measured.children.is_empty() {
        let children = measured.children.iter().map(|child| iterator(child, query));
        pairs.push(("Child iterators", List(children.collect())));
    }
    Map(pairs)
}

impl Job {
    pub(super) async fn write_profile(
        &self,
        plan: &Plan,
        out: &mut Vec<u8>,
        version: Version,
    ) -> Result<()> {
        let is_resp3 = version == Version::Resp3;
        let mut reply = Reply::new(out, version);
        if is_resp3 {
            reply.map(2);
            reply.simple("Results");
        } else {
            reply.array(2);
        }
        let started = Instant::now();
        self.write_results(plan, out, version).await?;
        let coordinator = self
            .shards
            .as_ref()
            .map(|_| ("Total Coordinator time", milliseconds(started.elapsed())));
        let shards = self.gather(Part::Profile { is_resp3 }).await?;
        let mut reply = Reply::new(out, version);
        if is_resp3 {
            reply.simple("Profile");
        }
        reply.map(2);
        reply.simple("Shards");
        reply.array(shards.len() * plan.branches.len());
        for mut rows in shards {
            match rows.pop()?.as_deref() {
                Some([Value::Text(section)]) => reply.encoded(section),
                _ => return Err(Error::InvalidMessage("a profile is missing".into())),
            }
        }
        reply.simple("Coordinator");
        Map(Vec::from_iter(coordinator)).write(&mut reply);
        Ok(())
    }

    /// Returns one encoded map for each branch.
    pub(super) async fn profile_shard(
        &self,
        reader: &Reader<'_>,
        role: Role,
        is_resp3: bool,
    ) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        for (at, branch) in self.plan_with(0)?.branches.iter().enumerate() {
            let roots = self
                .selection(reader, at)?
                .measure(branch.keys.as_deref())
                .await?;
            let root = &roots[0];
            let (results, matches) = self.select(reader, at, Ranking::default()).await?;
            let started = Instant::now();
            let rows = results.collect(matches, role, Detail::Complete).await?;
            let time = started.elapsed();
            let stages = [
                stage("Index", root.time, root.matches as usize),
                stage("Pipeline", time, rows.count),
            ];
            let section = Map(vec![
                ("Total profile time", milliseconds(root.time + time)),
                ("Parsing time", milliseconds(self.parsing_time)),
                ("Warning", word("None")),
                ("Iterators profile", iterator(root, &branch.query)),
                ("Result processors profile", List(stages.map(Map).into())),
            ]);
            section.write(&mut Reply::new(
                &mut out,
                if is_resp3 {
                    Version::Resp3
                } else {
                    Version::Resp2
                },
            ));
        }
        Ok(out)
    }
}
