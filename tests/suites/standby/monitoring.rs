//! The health checks, the metrics and the console of two sites.

use std::net::SocketAddr;

use almandine_probe::free_port;
use almandine_tests::cluster::Plan;
use serde_json::Value;

use super::fixture::{Site, plan};
use crate::fixture::wait_for_status;
use crate::http::rules::{SITE_METRICS, used_metrics};
use crate::http::{get, localhost};

/// A site of one node with an HTTP port.
struct Monitored {
    site: Site,
    http: SocketAddr,
}

impl Monitored {
    fn start(start: fn(Plan) -> Site) -> Monitored {
        let port = free_port().expect("a free port");
        Monitored {
            site: start(plan().args(&["--http-port", &port.to_string()])),
            http: localhost(port),
        }
    }

    #[track_caller]
    fn wait_for_response(&self, path: &str, status: u16, text: &str) {
        self.site.wait(&format!("{path}: {status} {text}"), |_| {
            let response = get(self.http, path, "");
            response.status == status && response.body.contains(text)
        });
    }

    /// Waits until the console and `status` list the same problems. They name a lone node differently.
    #[track_caller]
    fn wait_for_agreement_with_status(&self) {
        let remedies = |list: &Value, is_problem: fn(&Value) -> bool| {
            let problems = list
                .as_array()
                .into_iter()
                .flatten()
                .filter(|it| is_problem(it));
            Vec::from_iter(problems.map(|it| it["remedy"].to_string().replace('`', "")))
        };
        self.site.wait("the same problems", |_| {
            let status = wait_for_status(self.site.port(0), |_| true);
            let console = get(self.http, "/status.json", "").body;
            let console: Value = serde_json::from_str(&console).expect("valid JSON");
            let expected = remedies(&status["warnings"], |it| it["severity"] != "note");
            !expected.is_empty()
                && remedies(&console["deployment"]["problems"], |_| true) == expected
        });
    }

    #[track_caller]
    fn wait_for_console(&self, role: &str, link: &str, health: &str) {
        self.site.wait("the console", |_| {
            let body = get(self.http, "/status.json", "").body;
            let status: Value = serde_json::from_str(&body).expect("valid JSON");
            let deployment = &status["deployment"];
            deployment["site"]["role"] == role
                && deployment["nodes"][0]["summary"]["site_link"]["state"] == link
                && deployment["health"] == health
        });
    }
}

fn check_loss_and_promotion(start: fn(Plan) -> Site) {
    let (mut active, standby) = (Monitored::start(start), Monitored::start(start));
    standby.wait_for_response("/active", 200, "the only site");
    standby.site.follow(&active.site.address(0).to_string());
    active.wait_for_response("/active", 200, "active site");
    active.wait_for_console("active", "up", "healthy");
    standby.wait_for_console("standby", "up", "healthy");
    standby.wait_for_response("/active", 503, "standby");
    standby.wait_for_response("/primary", 503, "standby");
    standby.wait_for_response("/replica", 200, "replica of");
    for name in used_metrics(&[SITE_METRICS]) {
        standby.wait_for_response("/metrics", 200, &format!("# TYPE {name} gauge"));
    }

    standby.site.order(0, "CONFIG SET timeout 600");
    for site in [&active, &standby] {
        wait_for_status(site.site.port(0), |it| it["health"] == "degraded");
        site.wait_for_agreement_with_status();
    }
    standby.site.order(0, "CONFIG SET timeout 0");

    active.site.kill_all();
    standby.wait_for_response("/readyz", 200, "its link is down");
    standby.wait_for_response("/metrics", 200, "\nalmandine_site_peer_reachable 0");
    standby.wait_for_console("standby", "down", "degraded");
    standby.wait_for_agreement_with_status();
    let status = get(standby.http, "/status.json", "").body;
    assert!(!status.contains("REPLICAOF"), "{status}");

    standby.site.order(0, "CLUSTER STANDBY PROMOTE");
    standby.wait_for_response("/active", 200, "active site");
    standby.wait_for_response("/status.json", 200, "promoted this site");
}

#[test]
fn a_standby_group_stays_ready_without_its_source_and_is_active_once_promoted() {
    check_loss_and_promotion(|plan| Site::group(plan, 1));
}

#[test]
fn a_standby_cluster_stays_ready_without_its_source_and_is_active_once_promoted() {
    check_loss_and_promotion(|plan| Site::cluster(plan, 1, 0, 0));
}
