//! Searches for leaks as another user of the host, without a password.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use almandine_tests::process::wait_with;

use super::deployment::{Deployment, files_in};
use super::{KEY, secret_in};

/// Each request makes a node close the connection, so this limits only the wait for a port that stays silent.
const SILENCE: Duration = Duration::from_secs(10);
const BUS_GREETING: &str = "ALMB";
const COMMANDS: &str = "HELLO 3;AUTH default \"\";KEYS *;SCAN 0;RANDOMKEY;CONFIG GET *;ACL LIST;ACL LOG;SLOWLOG GET -1;\
    INFO everything;CLIENT LIST;DIAGNOSE BIGKEYS;CLUSTER NODES;CLUSTER SETTINGS LIST;SENTINEL MASTERS;\
    SENTINEL CONFIG GET *;SENTINEL INFO-CACHE shop";
const ROUTES: &str =
    "/ /status.json /diagnosis.json /metrics /healthz /readyz /active /primary /replica";

/// Returns a line for each place at which a secret shows.
pub(super) fn search(deployment: &Deployment) -> Vec<String> {
    let mut found = search_files(&deployment.root());
    let mut addresses = Vec::new();
    for node in &deployment.nodes {
        found.extend(search_process_list(node.pid()));
        let listening = listening_addresses(node.pid());
        assert!(listening.len() >= 2, "{listening:?}");
        addresses.extend(listening);
    }
    let replies = thread::scope(|scope| {
        let probe = |&address| scope.spawn(move || probe(deployment, address));
        let threads = Vec::from_iter(addresses.iter().map(probe));
        Vec::from_iter(
            threads
                .into_iter()
                .flat_map(|it| it.join().expect("replies")),
        )
    });
    let mut buses = BTreeSet::new();
    for (address, request, bytes) in replies {
        found.extend(secret_in(&bytes).map(|it| format!("{request} at {address}: {it}")));
        if bytes.starts_with(BUS_GREETING.as_bytes()) {
            buses.insert(address.port());
        }
    }
    assert_eq!(!buses.is_empty(), deployment.has_bus());
    if deployment.has_bus() && joins(deployment, &buses) {
        found.push("a node without the password joins".to_owned());
    }
    found
}

pub(super) fn search_process_list(pid: u32) -> Option<String> {
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).expect("the process runs");
    secret_in(&arguments).map(|it| format!("the arguments of process {pid}: {it}"))
}

fn has_mode(path: &Path, bits: u32) -> bool {
    fs::metadata(path).is_ok_and(|it| it.permissions().mode() & bits != 0)
}

fn search_files(root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for path in files_in(root, |dir| has_mode(dir, 0o011)) {
        let bytes = fs::read(&path).ok().filter(|_| has_mode(&path, 0o044));
        let bytes = bytes.unwrap_or_default();
        // A binary file may hold a secret in a compressed or encoded form.
        let is_binary = str::from_utf8(&bytes).is_err();
        let finding = secret_in(&bytes).or(is_binary.then_some("binary data"));
        found.extend(finding.map(|it| format!("{}: {it}", path.display())));
    }
    found
}

/// Returns the TCP addresses on which a process listens.
fn listening_addresses(pid: u32) -> Vec<SocketAddr> {
    const LISTEN: &str = "0A";
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).expect("the process runs");
    let targets = descriptors.filter_map(|it| fs::read_link(it.ok()?.path()).ok());
    let targets = BTreeSet::from_iter(targets.map(|it| it.display().to_string()));
    let mut addresses = BTreeSet::new();
    for table in ["tcp", "tcp6"] {
        // A host without IPv6 lacks the second table.
        let text = fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default();
        for line in text.lines().skip(1) {
            let columns = Vec::from_iter(line.split_whitespace());
            if columns[3] == LISTEN && targets.contains(&format!("socket:[{}]", columns[9])) {
                addresses.insert(parse_address(columns[1]));
            }
        }
    }
    Vec::from_iter(addresses)
}

/// Parses the kernel's hexadecimal form. An unspecified IP address becomes the loopback address.
fn parse_address(text: &str) -> SocketAddr {
    let (ip, port) = text.split_once(':').expect("an address");
    let word = |at| u32::from_str_radix(&ip[at..at + 8], 16).expect("hexadecimal digits");
    let bytes = (0..ip.len())
        .step_by(8)
        .flat_map(|at| word(at).to_ne_bytes());
    let bytes = Vec::from_iter(bytes);
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok([0, 0, 0, 0]) => IpAddr::from([127, 0, 0, 1]),
        Ok(ip) => IpAddr::from(ip),
        Err(_) => {
            let ip = u128::from_be_bytes(bytes.try_into().expect("an IPv6 address"));
            IpAddr::from(ip.max(1).to_be_bytes())
        }
    };
    SocketAddr::new(ip, u16::from_str_radix(port, 16).expect("a port"))
}

/// Returns a name and the bytes of a request in each protocol.
fn requests() -> Vec<(&'static str, String)> {
    // The bus reads a complete greeting before it replies or hangs up.
    let padding = "x".repeat(64);
    let resp = |lines: &str| format!("{lines};PING {padding};QUIT;").replace(';', "\r\n");
    let mut requests = vec![
        ("commands", resp(&format!("{COMMANDS};GET {KEY}"))),
        ("the bus", resp(&format!("{BUS_GREETING}\x01{padding}"))),
        ("SYNC", resp("SYNC")),
        ("PSYNC", resp("PSYNC ? -1")),
    ];
    requests.extend(ROUTES.split(' ').map(|route| {
        let headers = format!("Host: localhost\r\nConnection: close\r\nX-Padding: {padding}");
        (
            route,
            format!("GET {route} HTTP/1.1\r\n{headers}\r\n\r\nQUIT\r\n"),
        )
    }));
    requests
}

/// Sends every request to one address, in clear and, if the deployment has certificates, over TLS.
fn probe(deployment: &Deployment, address: SocketAddr) -> Vec<(SocketAddr, &'static str, Vec<u8>)> {
    let mut replies = Vec::new();
    for uses_tls in BTreeSet::from([false, deployment.uses_tls()]) {
        for (name, request) in requests() {
            let stream = deployment.connect(address, uses_tls, SILENCE);
            let mut stream = stream.expect("the port is open");
            // A port may hang up on another protocol at any time.
            let _ = stream.write_all(request.as_bytes());
            let (mut received, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
            while secret_in(&received).is_none()
                && !received.starts_with(BUS_GREETING.as_bytes())
                && let Ok(count @ 1..) = stream.read(&mut buffer)
            {
                received.extend(&buffer[..count]);
            }
            replies.push((address, name, received));
        }
    }
    replies
}

/// Starts a node without the password, and returns whether it becomes a member through one of these ports.
fn joins(deployment: &Deployment, ports: &BTreeSet<u16>) -> bool {
    ports.iter().any(|port| {
        let seed = format!("--cluster-seeds 127.0.0.1:{port}@{port}");
        let stranger = deployment.spawn(&format!("stranger-{port}"), false, &seed);
        let outcome = || {
            let members = deployment.text(&stranger, "CLUSTER NODES");
            let group_nodes = deployment.field(&stranger, "group_nodes");
            let has_joined = members.matches(" connected").count() > 1
                || group_nodes.parse().is_ok_and(|count: u32| count > 1);
            let is_refused = stranger.log().contains("Cannot authenticate a peer");
            (has_joined || is_refused).then_some(has_joined)
        };
        wait_with("the admission or the refusal", outcome, || stranger.log())
    })
}
