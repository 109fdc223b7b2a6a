//! HTTPS on the HTTP port.

use std::fs;
use std::net::SocketAddr;

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Browser, Directory, TestNode, Tool, wait_until};

use super::TIMEOUT;
use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::free_address;
use crate::fixture::path;
use crate::http::get;

/// `metrics:scrape` and `default:secret` in Base64.
const SCRAPER: &str = "bWV0cmljczpzY3JhcGU=";
const ADMIN: &str = "ZGVmYXVsdDpzZWNyZXQ=";

fn start(authority: &CertificateAuthority) -> (TestNode, SocketAddr) {
    let http = free_address();
    let flags = format!(
        "--http-port {} --http-tls yes --http-metrics-password scrape --requirepass secret",
        http.port()
    );
    (authority.node(&Vec::from_iter(flags.split(' '))).0, http)
}

fn status(
    authority: &CertificateAuthority,
    http: SocketAddr,
    path: &str,
    credentials: &str,
) -> String {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {credentials}\r\n\r\n"
    );
    authority.client(http, None).line(request.as_bytes())[9..12].to_owned()
}

#[test]
fn only_health_checks_are_served_without_tls_and_the_scraper_reads_only_metrics() {
    let authority = CertificateAuthority::new();
    let (node, http) = start(&authority);
    for (path, as_scraper) in [
        ("/healthz", "200"),
        ("/metrics", "200"),
        ("/", "401"),
        ("/status.json", "401"),
        ("/diagnosis.json", "401"),
    ] {
        assert_eq!(
            status(&authority, http, path, SCRAPER),
            as_scraper,
            "{path}"
        );
        assert_eq!(status(&authority, http, path, ADMIN), "200", "{path}");
        let plain = get(http, path, &format!("Authorization: Basic {ADMIN}\r\n"));
        assert_eq!(
            plain.status,
            if path == "/healthz" { 200 } else { 400 },
            "{path}"
        );
    }
    // The password is `other`.
    assert_eq!(
        status(&authority, http, "/metrics", "bWV0cmljczpvdGhlcg=="),
        "401"
    );
    Connection::open(node.address()).check_contains("AUTH metrics scrape", "-WRONGPASS");
}

#[test]
fn the_http_port_gets_a_rotated_certificate() {
    let (old, new) = (CertificateAuthority::new(), CertificateAuthority::new());
    let (node, http) = start(&old);
    let change = format!(
        "CONFIG SET tls-cert-file {} tls-key-file {}",
        new.path("server.crt"),
        new.path("server.key")
    );
    Connection::open(node.address()).after(&["AUTH secret", &change]);
    assert_eq!(status(&new, http, "/metrics", SCRAPER), "200");
}

#[test]
#[ignore = "needs Chromium"]
fn the_console_works_over_https() {
    let authority = CertificateAuthority::new();
    let ((node, http), mut browser) = (start(&authority), Browser::start());
    Connection::open(node.address()).after(&[
        "AUTH secret",
        "CONFIG SET slowlog-log-slower-than 0",
        "SET greeting hello",
    ]);
    browser.accept_any_certificate();
    // The browser remembers the password, as after its dialog.
    browser.visit(&format!("https://default:secret@{http}/metrics"));
    browser.visit(&format!("https://{http}/"));
    browser.wait_until("document.querySelector('#slow')?.innerText.includes('greeting')");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
#[ignore = "needs Prometheus"]
fn prometheus_scrapes_with_the_job_of_the_manual() {
    let (authority, dir, web) = (
        CertificateAuthority::new(),
        Directory::new(),
        free_address(),
    );
    let (_node, http) = start(&authority);
    let page = fs::read_to_string("../docs/guides/prometheus.md").expect("read the page");
    let job = page
        .split("```yaml\n")
        .nth(1)
        .and_then(|it| it.split("```").next())
        .expect("a job");
    let job = job
        .replace(
            "/etc/prometheus/almandine-ca.crt",
            &authority.path("ca.crt"),
        )
        .replace(
            "/etc/prometheus/almandine-password",
            &path(&dir, "password"),
        )
        .replace("10.0.0.5:9121, 10.0.0.6:9121", &http.to_string());
    assert!(job.contains(&format!("targets: [{http}]")), "{job}");
    fs::write(dir.path("password"), "scrape\n").expect("write the password");
    fs::write(
        dir.path("config"),
        format!("global: {{scrape_interval: 2s}}\n{job}"),
    )
    .expect("write the configuration");
    let flags = format!(
        "--config.file={} --storage.tsdb.path={} --web.listen-address={web}",
        path(&dir, "config"),
        path(&dir, "data")
    );
    let _prometheus = Tool::from_variable("PROMETHEUS")
        .args(flags.split(' '))
        .start_with_log(&dir.path("log"));
    let is_scraped = || {
        std::net::TcpStream::connect(web).is_ok()
            && get(web, "/api/v1/query?query=redis_up", "")
                .body
                .contains("\"job\":\"almandine\"")
    };
    assert!(
        wait_until(TIMEOUT, is_scraped),
        "{:?}",
        fs::read_to_string(dir.path("log"))
    );
}
