//! The alert rules and the Grafana dashboard in `deploy/monitoring`.

use std::collections::BTreeSet;
use std::fs;

use almandine_tests::exposition::Exposition;
use almandine_tests::process::{Directory, Tool, wait_until};
use serde_json::{Value, json};

use super::{TIMEOUT, cluster, get, localhost};

fn path(name: &str) -> String {
    format!("{}/../deploy/monitoring/{name}", almandine_tests::DIR)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).expect("the file is in the repository")
}

/// Returns the identifiers in `text` that start with one of `prefixes`.
fn names<'a>(text: &'a str, prefixes: &[&str]) -> BTreeSet<&'a str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| prefixes.iter().any(|it| word.starts_with(it) && word != it))
        .collect()
}

/// Returns the queries of a dashboard's panels and annotations.
fn queries(json: &Value) -> Vec<&str> {
    match json {
        Value::Array(items) => items.iter().flat_map(queries).collect(),
        Value::Object(fields) => fields
            .values()
            .flat_map(queries)
            .chain(json["expr"].as_str())
            .collect(),
        _ => Vec::new(),
    }
}

/// Only a deployment with another site exports the metrics with this prefix.
pub(crate) const SITE_METRICS: &str = "almandine_site_";

/// Returns the metrics with one of `prefixes` that the rules and the dashboard use.
pub(crate) fn used_metrics(prefixes: &[&str]) -> BTreeSet<String> {
    let text = read("alerts.yml") + &read("dashboard.json");
    let code = text.lines().filter(|line| !line.starts_with('#'));
    code.flat_map(|line| names(line, prefixes))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_metric_of_the_rules_and_the_dashboard_is_exported() {
    let mut missing = used_metrics(&["redis_", "almandine_"]);
    missing.retain(|name| !name.starts_with(SITE_METRICS));
    // Only a group exports this one. `operator::verdict` lets its alert fire.
    missing.remove("almandine_members_missing");
    assert!(missing.len() > 20, "{missing:?}");
    let (cluster, ports) = cluster();
    // Errors have no series before the first one.
    cluster.call(1, "GET");
    let is_complete = wait_until(TIMEOUT, || {
        let body = get(localhost(ports[1]), "/metrics", "").body;
        for series in Exposition::read(&body)
            .expect("valid metrics")
            .series
            .keys()
        {
            missing.retain(|name| series.split('{').next() != Some(name.as_str()));
        }
        missing.is_empty()
    });
    assert!(is_complete, "{missing:?}");
}

#[test]
fn every_alert_has_a_test() {
    let (alerts, tests) = (read("alerts.yml"), read("alerts.test.yml"));
    assert_eq!(
        names(&alerts, &["Almandine"]),
        names(&tests, &["Almandine"])
    );
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_rules_their_tests_and_the_dashboard_queries() {
    let promtool = Tool::from_variable("PROMTOOL");
    // The rule tests take ten seconds of CPU time, and much longer on a busy host.
    let run = |verb, file: &str| {
        promtool
            .clone()
            .args([verb, "rules", file])
            .run_for(10 * TIMEOUT)
            .success()
    };
    run("check", &path("alerts.yml"));
    run("test", &path("alerts.test.yml"));
    run("test", &path("long-outages.test.yml"));

    let dashboard = read("dashboard.json").replace("$__rate_interval", "1m");
    let dashboard = serde_json::from_str(&dashboard).expect("valid JSON");
    let rule = |(i, expr)| json!({"record": format!("query{i}"), "expr": expr});
    let rules: Vec<Value> = queries(&dashboard)
        .into_iter()
        .enumerate()
        .map(rule)
        .collect();
    assert!(rules.len() > 10);
    let (dir, group) = (
        Directory::new(),
        json!({"name": "dashboard", "rules": rules}),
    );
    let file = dir.path("dashboard.yml");
    fs::write(&file, json!({"groups": [group]}).to_string()).expect("a writable directory");
    run("check", &file.to_string_lossy());
}
