//! The `--http-port` server: health probes, Prometheus metrics, the console and bad requests.
//!
//! The suite sends valid and malformed HTTP requests and parses the Prometheus output strictly. It opens the console in
//! headless Chromium (`src/process/browser.rs`) during a failover, a migration and the loss of a shard, and with slow
//! clients and big keys on another node. It checks `deploy/monitoring` with the program in `PROMTOOL`. The `scrapes`
//! tool measures the effect of 10,000 scrapes on writers.

mod console;
mod diagnosis;
mod haproxy;
pub(crate) mod rules;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::exposition::Exposition;
use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::Value;

/// Generous enough for a busy host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Metrics used by the redis_exporter dashboards 763, 11835 and 14091.
const DASHBOARDS: &[&str] = &[
    "redis_up",
    "redis_uptime_in_seconds",
    "redis_connected_clients",
    "redis_blocked_clients",
    "redis_memory_used_bytes",
    "redis_memory_max_bytes",
    "redis_memory_fragmentation_ratio",
    "redis_commands_processed_total",
    "redis_commands_total",
    "redis_commands_duration_seconds_total",
    "redis_keyspace_hits_total",
    "redis_keyspace_misses_total",
    "redis_net_input_bytes_total",
    "redis_net_output_bytes_total",
    "redis_db_keys",
    "redis_db_keys_expiring",
    "redis_expired_keys_total",
    "redis_evicted_keys_total",
];

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

/// A node and its HTTP address.
struct HttpNode {
    node: TestNode,
    http: SocketAddr,
}

impl HttpNode {
    fn start(args: &[&str]) -> HttpNode {
        let port = free_port().expect("a free port");
        let mut all = vec!["--http-port".to_owned(), port.to_string()];
        all.extend(args.iter().map(|arg| (*arg).to_owned()));
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let mut node = TestNode::start_with(&all);
        node.allow_lost_links();
        let http = localhost(port);
        HttpNode { node, http }
    }

    #[track_caller]
    fn get(&self, path: &str) -> Response {
        get(self.http, path, "")
    }

    #[track_caller]
    fn call(&self, line: &str) -> Value {
        self.node.client().line(line).expect("a reply")
    }
}

pub(crate) fn localhost(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Sends a GET request with additional header lines.
#[track_caller]
pub(crate) fn get(http: SocketAddr, path: &str, headers: &str) -> Response {
    let head = format!("GET {path} HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n{headers}\r\n");
    send(http, head.as_bytes())
}

#[track_caller]
fn send(http: SocketAddr, request: &[u8]) -> Response {
    try_send(http, request).unwrap_or_else(|| panic!("no response"))
}

/// Returns `None` if the connection closes without a response.
fn try_send(http: SocketAddr, request: &[u8]) -> Option<Response> {
    let text = exchange(http, request, |text| {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let length = head.split("Content-Length: ").nth(1)?.lines().next()?;
        Some(body.len() >= length.parse().ok()?)
    });
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Response {
        status: head.split(' ').nth(1)?.parse().ok()?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

/// Sends `request` and reads until `is_complete` or EOF.
fn exchange(
    http: SocketAddr,
    request: &[u8],
    is_complete: impl Fn(&str) -> Option<bool>,
) -> String {
    let mut stream = TcpStream::connect(http).expect("a connection");
    let result = stream.set_read_timeout(Some(TIMEOUT));
    result.expect("a time limit");
    // The server may reject an oversized request before all of it is sent.
    let _ = stream.write_all(request);
    let (mut text, mut piece) = (Vec::new(), [0; 4096]);
    while let Ok(count) = stream.read(&mut piece)
        && count > 0
    {
        text.extend_from_slice(&piece[..count]);
        if std::str::from_utf8(&text).is_ok_and(|text| is_complete(text) == Some(true)) {
            break;
        }
    }
    String::from_utf8(text).expect("the response is UTF-8")
}

#[test]
fn probes_report_role() {
    let (one, other) = (HttpNode::start(&[]), HttpNode::start(&[]));
    for path in ["/primary", "/readyz", "/healthz", "/active"] {
        assert_eq!(one.get(path).status, 200, "{path}");
    }
    assert_eq!(one.get("/primary").body, "primary\n");
    assert_eq!(one.get("/replica").status, 503);
    let port = one.node.address().port();
    other.call(&format!("REPLICAOF 127.0.0.1 {port}"));
    assert!(wait_until(TIMEOUT, || other.get("/replica").status == 200));
    assert_eq!(other.get("/replica?lag=10MB").status, 200);
    assert_eq!(other.get("/replica?lag=much").status, 400);
    assert_eq!(other.get("/readyz").status, 200);
    let refused = other.get("/primary");
    assert_eq!(refused.status, 503);
    assert_eq!(
        refused.body,
        format!("this is a replica of 127.0.0.1:{port}\n")
    );
    for method in ["HEAD", "OPTIONS"] {
        // The form of HAProxy's default health check.
        let reply = send(
            other.http,
            format!("{method} /primary HTTP/1.0\r\n\r\n").as_bytes(),
        );
        assert_eq!(reply.status, 503, "{method}");
        assert_eq!(reply.body.is_empty(), method == "HEAD");
    }
    let json = get(other.http, "/primary", "Accept: application/json\r\n");
    let reason = refused.body.trim();
    assert_eq!(json.body, format!(r#"{{"ok":false,"reason":"{reason}"}}"#));
}

#[test]
fn metrics_are_valid_and_cover_dashboards() {
    let server = HttpNode::start(&["--slowlog-log-slower-than", "0"]);
    let one = HttpNode::start(&[]);
    one.call(&format!(
        "REPLICAOF 127.0.0.1 {}",
        server.node.address().port()
    ));
    assert!(wait_until(TIMEOUT, || one.get("/replica").status == 200));
    server.call("SET k v EX 1000");
    // On a busy host, a scrape may get the previous report.
    let has_key = || {
        server
            .get("/metrics")
            .body
            .contains("redis_db_keys{db=\"db0\"} 1")
    };
    assert!(wait_until(TIMEOUT, has_key));
    let reply = server.get("/metrics");
    assert!(
        reply
            .head
            .contains("Content-Type: text/plain; version=0.0.4; charset=utf-8")
    );
    let plain = Exposition::read(&reply.body).unwrap_or_else(|error| panic!("{error}"));
    let missing = DASHBOARDS.iter().filter(|name| !plain.has(name));
    assert_eq!(missing.collect::<Vec<_>>(), [&""; 0]);
    assert_eq!(plain.series[r#"redis_db_keys{db="db0"}"#], 1.0);
    assert_eq!(plain.series[r#"redis_db_keys{db="db15"}"#], 0.0);
    assert_eq!(plain.series["redis_connected_slaves"], 1.0);
    assert_eq!(plain.types["redis_commands_processed_total"], "counter");
    assert_eq!(plain.types["redis_commands_latencies_usec"], "histogram");
    assert!(plain.has("redis_connected_slave_lag_seconds"));
    let accept = "Accept: application/openmetrics-text;version=1.0.0;q=0.6,text/plain;q=0.3\r\n";
    let reply = get(server.http, "/metrics", accept);
    assert!(reply.head.contains("application/openmetrics-text"));
    let open = Exposition::read_openmetrics(&reply.body).unwrap_or_else(|error| panic!("{error}"));
    let missing = DASHBOARDS.iter().filter(|name| !open.has(name));
    assert_eq!(missing.collect::<Vec<_>>(), [&""; 0]);
    // User input ends up in a label and must be escaped.
    one.call(r#"REPLICAOF a"b\c{},= 1"#);
    let replica = one.get("/metrics").body;
    let replica = Exposition::read(&replica).unwrap_or_else(|error| panic!("{error}"));
    let link = r#"redis_master_link_up{master_host="a\"b\\c{},=",master_port="1"}"#;
    assert_eq!(replica.series.get(link), Some(&0.0));
    assert!(replica.has("redis_slave_info"));
}

#[test]
fn responds_during_slow_command() {
    let server = HttpNode::start(&[]);
    server.get("/metrics");
    let mut client = server.node.client();
    let sleeper = thread::spawn(move || client.line("DEBUG SLEEP 10"));
    let age = || {
        let metrics = Exposition::read(&server.get("/metrics").body).expect("valid metrics");
        metrics.series["almandine_report_age_seconds"]
    };
    // Metrics from the busy thread go stale but are still served.
    assert!(wait_until(TIMEOUT, || age() > 1.5));
    for path in ["/healthz", "/readyz", "/primary", "/status.json", "/"] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
    assert!(!sleeper.is_finished(), "the command finished too early");
    sleeper
        .join()
        .expect("the thread does not panic")
        .expect("a reply");
    assert!(wait_until(TIMEOUT, || age() < 1.0));
}

#[test]
fn password_protects_metrics_but_not_probes() {
    let server = HttpNode::start(&["--requirepass", "secret"]);
    assert_eq!(server.get("/readyz").status, 200);
    for path in ["/", "/metrics", "/status.json"] {
        let refused = server.get(path);
        assert_eq!(refused.status, 401, "{path}");
        assert!(refused.head.contains("WWW-Authenticate: Basic"));
        // default:secret, and default:wrong
        let right = get(
            server.http,
            path,
            "Authorization: Basic ZGVmYXVsdDpzZWNyZXQ=\r\n",
        );
        assert_eq!(right.status, 200, "{path}");
        let wrong = get(
            server.http,
            path,
            "Authorization: Basic ZGVmYXVsdDp3cm9uZw==\r\n",
        );
        assert_eq!(wrong.status, 401, "{path}");
    }
}

#[test]
fn bad_requests_do_not_affect_other_clients() {
    let server = HttpNode::start(&["--http-hosts", "db.example,*.svc"]);
    let http = server.http;
    let slow = thread::spawn(move || {
        let started = Instant::now();
        (
            send(http, b"GET / HTTP/1.1\r\nHost: loc").status,
            started.elapsed(),
        )
    });
    let long = format!(
        "GET / HTTP/1.1\r\nHost: a\r\nX: {}\r\n\r\n",
        "x".repeat(4 << 20)
    );
    for (request, status) in [
        ("GET /metrics HTTP/1.1\r\nHost: evil.example\r\n\r\n", 421),
        ("GET /healthz HTTP/1.1\r\nHost: evil.example\r\n\r\n", 421),
        (
            "GET http://evil.example/ HTTP/1.1\r\nHost: localhost\r\n\r\n",
            421,
        ),
        ("GET /metrics HTTP/1.1\r\n\r\n", 400),
        (
            "GET /metrics HTTP/1.1\r\nHost: a\r\nHost: localhost\r\n\r\n",
            400,
        ),
        ("GET /../etc/passwd HTTP/1.0\r\n\r\n", 404),
        ("GET /metrics/ HTTP/1.0\r\n\r\n", 404),
        ("DELETE / HTTP/1.0\r\n\r\n", 405),
        ("POST / HTTP/1.0\r\nContent-Length: 3\r\n\r\nabc", 413),
        ("*1\r\n$4\r\nPING\r\n", 400),
        ("\x16\x03\x01\x02\r\n\r\n", 400),
        (long.as_str(), 431),
    ] {
        let shown = &request[..request.len().min(60)];
        assert_eq!(send(http, request.as_bytes()).status, status, "{shown:?}");
    }
    for name in ["localhost:1", "DB.example", "a.b.svc", "[::1]:7"] {
        let request = format!("GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n");
        assert_eq!(send(http, request.as_bytes()).status, 200, "{name}");
    }
    let (status, took) = slow.join().expect("the slow client does not panic");
    assert_eq!(status, 408);
    assert!(took < TIMEOUT, "{took:?}");
    // Exceed the connection limit with incomplete requests. Complete requests must still be served promptly.
    let stalled: Vec<TcpStream> = (0..300)
        .map(|_| {
            let mut stream = TcpStream::connect(http).expect("a connection");
            stream.write_all(b"GET / HT").expect("a few bytes");
            stream
        })
        .collect();
    for _ in 0..20 {
        assert_eq!(server.get("/healthz").status, 200);
    }
    assert!(
        server.node.open_files() < 200,
        "most connections must be closed"
    );
    drop(stalled);
    assert_eq!(server.call("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn supports_pipelined_requests() {
    let server = HttpNode::start(&[]);
    let one = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let last = "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let replies = exchange(server.http, [one, one, last].concat().as_bytes(), |_| None);
    assert_eq!(replies.matches("HTTP/1.1 200 OK").count(), 3);
    assert_eq!(replies.matches("the process is running\n").count(), 3);
}

/// Starts a primary with two replicas. Returns the cluster and the HTTP ports.
fn cluster() -> (Cluster, Vec<u16>) {
    let mut cluster = Plan::new().start(0);
    let mut ports = Vec::new();
    for _ in 0..3 {
        let port = free_port().expect("a free port");
        cluster.add(&[
            "--http-port",
            &port.to_string(),
            "--tier-dir",
            "tier",
            "--maxmemory",
            "1gb",
        ]);
        ports.push(port);
    }
    // A node that has not joined a cluster is not ready.
    assert_eq!(get(localhost(ports[0]), "/active", "").status, 503);
    assert_eq!(get(localhost(ports[0]), "/readyz", "").status, 503);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.meet(1, 0);
    cluster.meet(2, 0);
    cluster.wait_for_topology("all nodes have joined", |topology| {
        topology.nodes.len() == 3
    });
    for replica in [1, 2] {
        cluster.call_ok(replica, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    }
    for (path, port) in ["/primary", "/replica", "/replica"].iter().zip(&ports) {
        let passes = || get(localhost(*port), path, "").status == 200;
        assert!(wait_until(TIMEOUT, passes), "{path}\n{}", cluster.logs());
    }
    // A change of the voters can interrupt the primary's lease.
    let is_voter = |line: &&String| line.contains(" voter ");
    let have_votes = || cluster.members(0).iter().filter(is_voter).count() == 3;
    assert!(wait_until(TIMEOUT, have_votes), "{}", cluster.logs());
    cluster.wait_until_ok();
    (cluster, ports)
}
