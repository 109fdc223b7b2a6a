//! The `--http-port` server: health probes, Prometheus metrics, the status page and bad requests.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::exposition::Exposition;
use almandine_tests::process::{Browser, TestNode, wait_until};
use almandine_tests::resp::Value;

/// Generous enough for a busy host.
const PATIENCE: Duration = Duration::from_secs(60);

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
struct Reply {
    status: u16,
    head: String,
    body: String,
}

/// A node and its HTTP address.
struct Asked {
    node: TestNode,
    http: SocketAddr,
}

impl Asked {
    fn start(args: &[&str]) -> Asked {
        let port = free_port().expect("a free port");
        let mut all = vec!["--http-port".to_owned(), port.to_string()];
        all.extend(args.iter().map(|arg| (*arg).to_owned()));
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let mut node = TestNode::start_with(&all);
        node.announce_lost_links();
        let http = at(port);
        Asked { node, http }
    }

    #[track_caller]
    fn get(&self, path: &str) -> Reply {
        get(self.http, path, "")
    }

    #[track_caller]
    fn call(&self, line: &str) -> Value {
        self.node.client().line(line).expect("an answer")
    }
}

fn at(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Sends a GET request with additional header lines.
#[track_caller]
fn get(http: SocketAddr, path: &str, more: &str) -> Reply {
    let head = format!("GET {path} HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n{more}\r\n");
    send(http, head.as_bytes())
}

#[track_caller]
fn send(http: SocketAddr, request: &[u8]) -> Reply {
    try_send(http, request).unwrap_or_else(|| panic!("no answer"))
}

/// Returns `None` if the connection closes without a response.
fn try_send(http: SocketAddr, request: &[u8]) -> Option<Reply> {
    let text = exchange(http, request, |text| {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let length = head.split("Content-Length: ").nth(1)?.lines().next()?;
        Some(body.len() >= length.parse().ok()?)
    });
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Reply {
        status: head.split(' ').nth(1)?.parse().ok()?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

/// Sends `request` and reads until `is_complete` or EOF.
fn exchange(http: SocketAddr, request: &[u8], is_whole: impl Fn(&str) -> Option<bool>) -> String {
    let mut stream = TcpStream::connect(http).expect("a connection");
    let patience = stream.set_read_timeout(Some(PATIENCE));
    patience.expect("a time limit");
    // The server may reject an oversized request before all of it is sent.
    let _ = stream.write_all(request);
    let (mut text, mut piece) = (Vec::new(), [0; 4096]);
    while let Ok(count) = stream.read(&mut piece)
        && count > 0
    {
        text.extend_from_slice(&piece[..count]);
        if std::str::from_utf8(&text).is_ok_and(|text| is_whole(text) == Some(true)) {
            break;
        }
    }
    String::from_utf8(text).expect("all that is told is UTF-8")
}

#[test]
fn load_balancers_hear_who_leads_and_who_follows() {
    let (one, other) = (Asked::start(&[]), Asked::start(&[]));
    for path in ["/primary", "/readyz", "/healthz"] {
        assert_eq!(one.get(path).status, 200, "{path}");
    }
    assert_eq!(one.get("/primary").body, "primary\n");
    assert_eq!(one.get("/replica").status, 503);
    let port = one.node.address().port();
    other.call(&format!("REPLICAOF 127.0.0.1 {port}"));
    assert!(wait_until(PATIENCE, || other.get("/replica").status == 200));
    assert_eq!(other.get("/replica?lag=10MB").status, 200);
    assert_eq!(other.get("/replica?lag=much").status, 400);
    assert_eq!(other.get("/readyz").status, 200);
    let no = other.get("/primary");
    assert_eq!(no.status, 503);
    assert_eq!(no.body, format!("this is a replica of 127.0.0.1:{port}\n"));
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
    let reason = no.body.trim();
    assert_eq!(json.body, format!(r#"{{"ok":false,"reason":"{reason}"}}"#));
}

#[test]
fn prometheus_finds_every_name_of_the_dashboards_in_a_text_without_a_flaw() {
    let asked = Asked::start(&["--slowlog-log-slower-than", "0"]);
    let one = Asked::start(&[]);
    one.call(&format!(
        "REPLICAOF 127.0.0.1 {}",
        asked.node.address().port()
    ));
    assert!(wait_until(PATIENCE, || one.get("/replica").status == 200));
    asked.call("SET k v EX 100");
    let reply = asked.get("/metrics");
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
    let reply = get(asked.http, "/metrics", accept);
    assert!(reply.head.contains("application/openmetrics-text"));
    let open = Exposition::read_open(&reply.body).unwrap_or_else(|error| panic!("{error}"));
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
fn whoever_asks_is_answered_while_a_command_takes_long() {
    let asked = Asked::start(&[]);
    asked.get("/metrics");
    let mut client = asked.node.client();
    let sleeper = thread::spawn(move || client.line("DEBUG SLEEP 3"));
    let age = || {
        let metrics = Exposition::read(&asked.get("/metrics").body).expect("a good text");
        metrics.series["almandine_report_age_seconds"]
    };
    // Metrics from the busy thread go stale but are still served.
    assert!(wait_until(PATIENCE, || age() > 1.5));
    for path in ["/healthz", "/readyz", "/primary", "/status.json", "/"] {
        assert_eq!(asked.get(path).status, 200, "{path}");
    }
    assert!(!sleeper.is_finished(), "the command took long enough");
    sleeper.join().expect("no panic").expect("an answer");
    assert!(wait_until(PATIENCE, || age() < 1.0));
}

#[test]
fn the_password_guards_figures_and_no_probe() {
    let asked = Asked::start(&["--requirepass", "secret"]);
    assert_eq!(asked.get("/readyz").status, 200);
    for path in ["/", "/metrics", "/status.json"] {
        let refused = asked.get(path);
        assert_eq!(refused.status, 401, "{path}");
        assert!(refused.head.contains("WWW-Authenticate: Basic"));
        // default:secret, and default:wrong
        let right = get(
            asked.http,
            path,
            "Authorization: Basic ZGVmYXVsdDpzZWNyZXQ=\r\n",
        );
        assert_eq!(right.status, 200, "{path}");
        let wrong = get(
            asked.http,
            path,
            "Authorization: Basic ZGVmYXVsdDp3cm9uZw==\r\n",
        );
        assert_eq!(wrong.status, 401, "{path}");
    }
}

#[test]
fn bad_requests_are_refused_and_nobody_else_notices() {
    let asked = Asked::start(&["--http-hosts", "db.example,*.svc"]);
    let http = asked.http;
    let slow = thread::spawn(move || {
        let began = Instant::now();
        (
            send(http, b"GET / HTTP/1.1\r\nHost: loc").status,
            began.elapsed(),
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
    let (status, took) = slow.join().expect("an answer");
    assert_eq!(status, 408);
    assert!(took < PATIENCE, "{took:?}");
    // Exceed the connection limit with incomplete requests. Complete requests must still be served promptly.
    let crowd: Vec<TcpStream> = (0..300)
        .map(|_| {
            let mut stream = TcpStream::connect(http).expect("a connection");
            stream.write_all(b"GET / HT").expect("a few bytes");
            stream
        })
        .collect();
    for _ in 0..20 {
        assert_eq!(asked.get("/healthz").status, 200);
    }
    assert!(asked.node.open_files() < 200, "most of them are closed");
    drop(crowd);
    assert_eq!(asked.call("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn a_connection_carries_one_request_after_the_other() {
    let asked = Asked::start(&[]);
    let one = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let last = "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let replies = exchange(asked.http, [one, one, last].concat().as_bytes(), |_| None);
    assert_eq!(replies.matches("HTTP/1.1 200 OK").count(), 3);
    assert_eq!(replies.matches("the process serves\n").count(), 3);
}

#[test]
fn the_keys_of_all_shards_are_counted() {
    let port = free_port().expect("a free port");
    let mut cluster = Plan::new().start(0);
    let args = ["--shards", "2", "--threads", "2", "--http-port"];
    cluster.add(&[&args[..], &[&port.to_string()]].concat());
    cluster.order(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.wait_until_ok();
    let mut client = cluster.client(0);
    let keys = || {
        let metrics = Exposition::read(&get(at(port), "/metrics", "").body).expect("a good text");
        metrics.series[r#"redis_db_keys{db="db0"}"#]
    };
    // Slots are distributed across both shards soon after the first writes, and scraping does not reclaim them.
    for (from, to) in [(0, 100), (100, 300)] {
        for n in from..to {
            let answer = client.line(&format!("SET k{n} v"));
            assert_eq!(answer.expect("an answer"), Value::ok());
        }
        assert!(wait_until(PATIENCE, || keys() == f64::from(to)), "{to}");
    }
}

/// Starts a primary with two replicas. Returns the cluster and the HTTP ports.
fn cluster() -> (Cluster, Vec<u16>) {
    let mut cluster = Plan::new().start(0);
    let mut ports = Vec::new();
    for _ in 0..3 {
        let port = free_port().expect("a free port");
        cluster.add(&["--http-port", &port.to_string()]);
        ports.push(port);
    }
    // A node that has not joined a cluster is not ready.
    assert_eq!(get(at(ports[0]), "/readyz", "").status, 503);
    cluster.order(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.meet(1, 0);
    cluster.meet(2, 0);
    cluster.agreed_on("all know each other", |topology| topology.nodes.len() == 3);
    for replica in [1, 2] {
        cluster.order(replica, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    }
    for (path, port) in ["/primary", "/replica", "/replica"].iter().zip(&ports) {
        let is_so = || get(at(*port), path, "").status == 200;
        assert!(wait_until(PATIENCE, is_so), "{path}\n{}", cluster.logs());
    }
    (cluster, ports)
}

#[test]
fn the_page_follows_a_cluster_through_a_failover() {
    let Some(mut browser) = Browser::if_installed() else {
        return;
    };
    let (mut cluster, ports) = cluster();
    browser.resize(1400);
    browser.visit(&format!("http://127.0.0.1:{}/", ports[1]));
    browser.wait_until("document.querySelector('#summary').innerText.startsWith('Follows')");
    let figure = "[...document.querySelectorAll('#figures div')].find((it) => it.innerText.startsWith('Keys'))?.innerText";
    browser.wait_until(&format!("{figure} === 'Keys\\n0'"));
    let mut client = cluster.client(0);
    for n in 0..7 {
        client.line(&format!("SET k{n} v")).expect("an answer");
    }
    browser.wait_until(&format!("{figure} === 'Keys\\n7'"));

    // User input is rendered as text, never as HTML.
    let mut client = cluster.client(1);
    client
        .line("CONFIG SET slowlog-log-slower-than 0")
        .expect("an answer");
    client
        .call(&["CLIENT", "SETNAME", "<b>x</b>"])
        .expect("an answer");
    client
        .call(&[
            "ECHO",
            "<img src=x onerror=alert(1)><script>alert(2)</script>",
        ])
        .expect("an answer");
    browser.wait_until("document.querySelector('#slow').innerText.includes('<img src=x onerror=alert(1)><script>')");
    browser.wait_until("document.querySelector('#slow').innerText.includes('<b>x</b>')");
    assert_eq!(
        browser.value("document.querySelectorAll('#slow img, #slow script, #slow b').length"),
        0
    );
    for width in [400, 1400] {
        browser.resize(width);
        browser.wait_until(&format!("innerWidth === {width}"));
        let widest = browser.value("document.documentElement.scrollWidth");
        assert!(widest.as_u64() <= Some(width.into()), "{widest} at {width}");
    }

    cluster.kill(0);
    browser.wait_until(
        "document.querySelector('#failovers').innerText.includes('the primary did not answer')",
    );
    browser.wait_until("document.querySelector('#topology').innerText.includes('down')");
    assert_eq!(browser.complaints(), [""; 0]);

    // Restart the node that serves the page.
    cluster.kill(1);
    browser.wait_until("document.body.dataset.link === 'lost'");
    cluster.restart(1).expect("the node starts again");
    browser.wait_until("document.body.dataset.link === 'live'");
    let metrics = get(at(ports[2]), "/metrics", "").body;
    let metrics = Exposition::read(&metrics).unwrap_or_else(|error| panic!("{error}"));
    let failovers = metrics.series[r#"almandine_failovers_total{cause="automatic"}"#];
    assert!(failovers >= 1.0, "{failovers}");
}
