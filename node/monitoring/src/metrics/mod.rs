//! Prometheus metrics. Names, types and labels match redis_exporter, so that its dashboards and alerts work. Metrics
//! specific to Almandine have the prefix `almandine_`.
//!
//! ```text
//!   exposition.rs   text encoding                        fields.rs   INFO fields exported unchanged
//!   labelled.rs     redis_exporter metrics with labels   native.rs   failovers, acknowledgements, members
//!   site.rs         the other site                       table.rs    one entry for each native metric
//!   entry.rs        entry type and the table macro
//! ```

mod entry;
mod exposition;
mod fields;
mod labelled;
mod native;
mod site;
mod table;

use std::time::Duration;

use almandine_engine::report::server::cpu_fields;
use almandine_engine::report::{CommandThreadReport, NodeReport};

use self::exposition::Exposition;
pub use entry::Metric;
pub use exposition::{Kind, Style};
pub use table::METRICS;

/// Renders all metrics. The second argument is the command thread's latest report and its age, if there is one
/// yet.
pub fn render(
    node: &NodeReport,
    thread_report: Option<(&CommandThreadReport, Duration)>,
    style: Style,
) -> String {
    let mut out = Exposition::new(style);
    out.single("redis_up", Kind::Gauge, "Whether the node is up.", 1.0);
    node.server.fields(&mut out);
    node.persistence.fields(&mut out);
    node.replication.fields(&mut out);
    labelled::write_node(node, &mut out);
    let thread = thread_report.and_then(|(thread_report, _)| thread_report.thread);
    cpu_fields(node.cpu, thread, &mut out);
    if let Some((thread_report, _)) = thread_report {
        thread_report.clients.fields(&mut out);
        thread_report.memory.fields(&mut out);
        thread_report.counters.fields(&mut out);
        native::figures(&thread_report.memory.compression_figures(), &[], &mut out);
        native::figures(&thread_report.search.gauges, &[], &mut out);
        if let Some(endpoint) = &thread_report.clients.endpoint {
            native::figures(&endpoint.gauges, &endpoint.counters, &mut out);
        }
        labelled::write_command_thread(thread_report, node, &mut out);
    }
    native::write(node, thread_report.map(|(_, age)| age), &mut out);
    if let Some(site) = &node.replication.site {
        site::write(site, &mut out);
    }
    out.finish()
}
