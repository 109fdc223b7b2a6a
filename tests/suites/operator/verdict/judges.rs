//! Asks everything that gives a verdict, and compares the answers.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use almandine_health::Health;
use almandine_tests::exposition::Exposition;
use almandine_tests::process::{Directory, Tool, retry};
use serde_json::{Value, json};

use super::stage::Stage;
use crate::fixture::{TIMEOUT, exit_code, run};
use crate::http::rules::used_metrics;
use crate::http::{Response, get};

/// The alerts that mean unavailable.
const OUTAGES: &str = "Almandine(DeploymentDown|QuorumLost|SlotsDown|ShardNotServing|TwoPrimaries)";
/// A write that takes longer is being held back.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Their slots are in the first, second and last third.
const KEYS: [&str; 3] = ["{b}", "{c}", "{a}"];

/// Waits until all judges give the verdict `health`, and `status` prints `text`.
pub(super) fn wait_for_agreement(stage: &Stage, health: Health, text: &str) {
    if let Err(disagreement) = retry(|| compare(stage, health, text)) {
        panic!(
            "expected {health}, but {disagreement}\n{}",
            stage.nodes.logs()
        );
    }
}

fn compare(stage: &Stage, health: Health, text: &str) -> Result<(), String> {
    let written = writes(stage)?;
    let copies = KEYS.map(|key| written.iter().filter(|it| **it == key).count());
    if (copies == [1; 3]) == (health == Health::Unavailable) {
        return Err(format!("the nodes accept writes to {written:?}"));
    }
    status(stage, health, text)?;
    // The console asks its peers over the bus, so it cannot see a primary behind a partition.
    if copies.iter().all(|it| *it < 2) {
        console(stage, health)?;
    }
    alerts(stage, health)
}

fn http(stage: &Stage, node: usize, path: &str) -> Response {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, stage.http_ports[node]));
    get(address, path, "")
}

fn status(stage: &Stage, health: Health, text: &str) -> Result<(), String> {
    let output = run(stage.port(), "status");
    match exit_code(&output) == Some(health as i32) && output.out.contains(text) {
        true => Ok(()),
        false => Err(format!("status prints {}{}", output.out, output.err)),
    }
}

fn console(stage: &Stage, health: Health) -> Result<(), String> {
    let body = http(stage, stage.viewer(), "/status.json").body;
    let page: Value = serde_json::from_str(&body).expect("valid JSON");
    let deployment = &page["deployment"];
    // Until the peers have reported, the console knows only whether they are reachable.
    let nodes = deployment["nodes"].as_array().expect("a list");
    let is_complete = (nodes.iter()).all(|it| it["state"] != "up" || !it["summary"].is_null());
    match is_complete && deployment["health"] == health.to_string() {
        true => Ok(()),
        false => Err(format!("the console shows {deployment}")),
    }
}

/// Compares real writes with `/primary` of each node. Returns each key once for every node that accepts it.
fn writes(stage: &Stage) -> Result<Vec<&'static str>, String> {
    let mut written = Vec::new();
    for node in stage.nodes.running() {
        let replies = KEYS.map(|key| {
            let mut client = stage.nodes.client(node);
            client.timeout(WRITE_TIMEOUT);
            let reply = client.call(&["SET", key, "1"]).ok();
            reply.and_then(|it| it.text()).unwrap_or_default()
        });
        let accepted = KEYS.iter().zip(&replies).filter(|(_, it)| *it == "OK");
        let accepted = Vec::from_iter(accepted.map(|(key, _)| *key));
        // Only clients can free memory or end a pause, so a load balancer must keep sending them.
        let check = http(stage, node, "/primary");
        let needs_clients = replies[0].starts_with("OOM") || check.body.contains("CLIENT PAUSE");
        if (check.status == 200) != (!accepted.is_empty() || needs_clients) {
            return Err(format!("SET gets {replies:?}, and /primary {check:?}"));
        }
        written.extend(accepted);
    }
    Ok(written)
}

/// Lets Prometheus evaluate the rules on metrics that stay as they are now.
fn alerts(stage: &Stage, health: Health) -> Result<(), String> {
    let (used, running) = (
        used_metrics(&["redis_", "almandine_"]),
        stage.nodes.running(),
    );
    let mut series = Vec::new();
    for node in 0..stage.nodes.count() {
        let mut add = |name: &str, value: f64| {
            let (metric, labels) = name.split_once('{').unwrap_or((name, "}"));
            if metric == "up" || used.contains(metric) {
                let name = format!(r#"{metric}{{job="db",instance="{node}",{labels}"#);
                series.push(json!({"series": name, "values": format!("{value}+0x20")}));
            }
        };
        add("up", f64::from(u8::from(running.contains(&node))));
        if running.contains(&node) {
            let metrics = Exposition::read(&http(stage, node, "/metrics").body);
            for (name, value) in metrics.expect("valid metrics").series {
                add(&name, value);
            }
        }
    }
    let firing = |names: &str, is_expected: bool| {
        let alerts = format!(r#"ALERTS{{alertstate="firing",alertname=~"{names}"}}"#);
        let (expr, samples) = match is_expected {
            true => (format!("group({alerts})"), json!([{"value": 1}])),
            false => (alerts, json!([])),
        };
        json!({"expr": expr, "eval_time": "20m", "exp_samples": samples})
    };
    let checks = [
        firing(OUTAGES, health == Health::Unavailable),
        firing(".+", health != Health::Healthy),
    ];
    let file = json!({
        "rule_files": [format!("{}/../deploy/monitoring/alerts.yml", almandine_tests::DIR)],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": checks}],
    });
    let dir = Directory::new();
    fs::write(dir.path("test.yml"), file.to_string()).expect("a writable directory");
    let args = ["test", "rules", &crate::fixture::path(&dir, "test.yml")];
    let output = Tool::from_variable("PROMTOOL").args(args).run_for(TIMEOUT);
    match exit_code(&output) {
        Some(0) => Ok(()),
        _ => Err(format!("the alerts differ: {}{}", output.out, output.err)),
    }
}
