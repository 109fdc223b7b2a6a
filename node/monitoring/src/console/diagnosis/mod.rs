//! `/diagnosis.json`: the slow commands, hot keys, big keys, slow clients and errors of all nodes.
//!
//! Each node filters its own data for the viewer of one request. Only unfiltered data is cached, and only on the node
//! that owns it, so no viewer can receive what was meant for another.

mod findings;
mod viewer;

use std::cmp::Reverse;

use almandine_cluster::id::NodeId;
use almandine_engine::report::NodeReport;
use serde::Serialize;

use self::findings::{BigKey, Coverage, ErrorCount, HotKey, SlowClient};
pub use self::findings::{Findings, Outcome};
pub use self::viewer::{Challenge, Credentials, Viewer};
use super::shards;
use super::status::SlowCommand;

/// Rows in each list of the response.
const ROWS_MAX: usize = 50;

/// A node whose findings the console shows.
pub struct Subject {
    /// `None` for the serving node.
    pub peer: Option<NodeId>,
    origin: Origin,
}

#[derive(Serialize)]
struct Origin {
    node: String,
    is_primary: bool,
}

#[derive(Serialize)]
struct Row<'a, T> {
    #[serde(flatten)]
    origin: &'a Origin,
    #[serde(flatten)]
    item: &'a T,
}

#[derive(Serialize)]
struct Document<'a> {
    nodes: Vec<Row<'a, Coverage>>,
    slow: Vec<Row<'a, SlowCommand>>,
    hot_keys: Vec<Row<'a, HotKey>>,
    big_keys: Vec<Row<'a, BigKey>>,
    clients: Vec<Row<'a, SlowClient>>,
    errors: Vec<Row<'a, ErrorCount>>,
}

/// Returns the members that hold data, primaries first. A standalone node has no bus, so it is the only subject.
pub fn subjects(report: &NodeReport) -> Vec<Subject> {
    let members = shards::shards(report).into_iter().flat_map(|it| it.members);
    let mut subjects: Vec<_> = members
        .filter(|member| member.is_self || (report.members.is_some() && member.id.is_some()))
        .map(|member| Subject {
            peer: member.id.filter(|_| !member.is_self),
            origin: Origin {
                node: member.address,
                is_primary: member.is_primary,
            },
        })
        .collect();
    subjects.sort_by_key(|it| !it.origin.is_primary);
    subjects
}

/// Merges the findings of the nodes into the JSON document.
pub fn render(nodes: &[(Subject, Findings)]) -> String {
    let coverage = nodes.iter().map(|(subject, findings)| Row {
        origin: &subject.origin,
        item: &findings.coverage,
    });
    let document = Document {
        nodes: coverage.collect(),
        slow: highest(nodes, |it| &it.slow, |it| it.at_s.unsigned_abs()),
        hot_keys: highest(nodes, |it| &it.hot_keys, |it| it.micros_per_s),
        big_keys: highest(nodes, |it| &it.big_keys, |it| it.bytes),
        clients: highest(
            nodes,
            |it| &it.clients,
            |it| it.output_bytes.saturating_add(it.input_bytes),
        ),
        errors: highest(nodes, |it| &it.errors, |it| it.count),
    };
    serde_json::to_string(&document).expect("the findings serialize to JSON")
}

fn highest<T>(
    nodes: &[(Subject, Findings)],
    list: fn(&Findings) -> &Vec<T>,
    rank: fn(&T) -> u64,
) -> Vec<Row<'_, T>> {
    let mut rows = Vec::new();
    for (Subject { origin, .. }, findings) in nodes {
        rows.extend(list(findings).iter().map(|item| Row { origin, item }));
    }
    rows.sort_by_key(|row| Reverse(rank(row.item)));
    rows.truncate(ROWS_MAX);
    rows
}
