//! Prometheus metrics. Names, types and labels match redis_exporter, so that its dashboards and alerts work. Metrics
//! specific to Almandine have the prefix `almandine_`.
//!
//! ```text
//!   exposition.rs   text encoding                        fields.rs   INFO fields exported unchanged
//!   labelled.rs     redis_exporter metrics with labels   native.rs   failovers, acknowledgements, members
//! ```

mod exposition;
mod fields;
mod labelled;
mod own;

use std::time::Duration;

pub use exposition::Style;

use self::exposition::{Exposition, Kind};
use crate::report::server::cpu_fields;
use crate::report::{NodeReport, ShardReport};

/// Renders all metrics. `shard` is the first shard's latest report and its age, if there is one yet.
pub fn render(node: &NodeReport, shard: Option<(&ShardReport, Duration)>, style: Style) -> String {
    let mut to = Exposition::new(style);
    to.single("redis_up", Kind::Gauge, "Whether the node answers.", 1.0);
    node.server.fields(&mut to);
    node.persistence.fields(&mut to);
    node.replication.fields(&mut to);
    labelled::of_node(node, &mut to);
    let thread = shard.and_then(|(shard, _)| shard.thread);
    cpu_fields(node.cpu, thread, &mut to);
    if let Some((shard, _)) = shard {
        shard.clients.fields(&mut to);
        shard.memory.fields(&mut to);
        shard.counters.fields(&mut to);
        labelled::of_shard(shard, node, &mut to);
    }
    own::write(node, shard.map(|(_, age)| age), &mut to);
    to.finish()
}
