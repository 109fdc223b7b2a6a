//! The cost of reaching a primary through the endpoint, beside a direct connection and two proxies. The group has a replica
//! and a witness. No process is pinned to a CPU.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use almandine_probe::free_port;

use super::Failure;
use super::load::{Load, ReplyShape, Requests, Transport, apply};
use super::table::{Table, median, per_second};
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::{BackgroundProcess, Directory, Tool, wait_until};
use crate::resp::{Client, Value, encode_request};
use crate::sys;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Clients and pipeline depth.
const LOADS: [(usize, usize); 3] = [(1, 1), (50, 1), (50, 16)];
const KEYS: usize = 100_000;
const VALUE: &str = "0123456789abcdef";
const WITNESS: usize = 2;

/// A way to the primary.
struct Path {
    name: &'static str,
    address: SocketAddr,
    /// The process between the client and the primary.
    middle: Option<u32>,
    _proxy: Option<BackgroundProcess>,
}

impl Path {
    fn to(name: &'static str, address: SocketAddr, middle: Option<u32>) -> Path {
        Path {
            name,
            address,
            middle,
            _proxy: None,
        }
    }

    /// Starts a proxy whose last argument is a file with the `configuration` for an address.
    fn through(
        name: &'static str,
        proxy: Tool,
        dir: &Directory,
        configuration: impl Fn(SocketAddr) -> String,
    ) -> Result<Path, Failure> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        fs::write(dir.path(name), configuration(address))?;
        let proxy = proxy
            .args([dir.path(name)])
            .start_with_log(&dir.path("log"));
        Ok(Path {
            name,
            address,
            middle: Some(proxy.pid()),
            _proxy: Some(proxy),
        })
    }

    fn serves(&self) -> bool {
        let reply = Client::connect(self.address).map(|mut client| client.line("GET a"));
        reply.is_ok_and(|reply| reply.is_ok_and(|reply| reply.is_null()))
    }

    /// Returns requests per second, and the microseconds of CPU time per request in all processes that it passes.
    fn measure(
        &self,
        group: &Cluster,
        load: Load,
        requests: &Requests,
    ) -> Result<[f64; 2], Failure> {
        let pids = [0, 1].map(|node| group.node(node).pid());
        let cpu = || -> Result<Duration, Failure> {
            let times = pids.into_iter().chain(self.middle).map(sys::cpu_time);
            Ok(times.sum::<Result<_, _>>()?)
        };
        let before = cpu()?;
        let sample = apply(load, requests, group.node(0), Transport::Via(self.address))?;
        let spent = (cpu()? - before).as_secs_f64() * 1e6;
        Ok([sample.rate(), spent / sample.requests as f64])
    }
}

fn start_paths(group: &Cluster, dir: &Directory) -> Result<[Path; 5], Failure> {
    let primary = group.address(0);
    let haproxy = Tool::named("haproxy").args(["-db", "-f"]);
    let statistics = free_port()?.to_string();
    let twemproxy = Tool::named("nutcracker").args(["-a", "127.0.0.1", "-s", &statistics, "-c"]);
    let paths = [
        Path::to("direct", primary, None),
        Path::to("endpoint of the primary", group.endpoint(0), None),
        Path::to(
            "endpoint of a witness",
            group.endpoint(WITNESS),
            Some(group.node(WITNESS).pid()),
        ),
        Path::through("HAProxy", haproxy, dir, |address| {
            format!(
                "global\n maxconn 200\nlisten primary\n bind {address}\n timeout connect 1s\n timeout client 1h\n \
                 timeout server 1h\n server primary {primary}\n"
            )
        })?,
        Path::through("twemproxy", twemproxy, dir, |address| {
            format!("primary:\n  listen: {address}\n  redis: true\n  servers:\n    - {primary}:1\n")
        })?,
    ];
    match paths
        .iter()
        .find(|path| !wait_until(TIMEOUT, || path.serves()))
    {
        Some(path) => Err(format!("{} does not reply", path.name).into()),
        None => Ok(paths),
    }
}

/// Measures every path, interleaved, and returns a table of medians.
///
/// # Errors
/// Fails if a node or a proxy fails.
pub fn run(rounds: usize, time: Duration) -> Result<String, Failure> {
    let plan = Plan::new().mode(ClusterMode::Group).endpoints();
    let mut group = plan.args(&["--save", ""]).start(2);
    group.add(&["--witness", "yes"]);
    // A node with keys stays the primary. Of two empty nodes, either may.
    group.wait("a write", |it| {
        it.try_call(0, "SET first 1") == Ok(Value::ok())
    });
    (1..=WITNESS).for_each(|node| group.meet(node, 0));
    group.wait("the replica", |it| {
        it.group_field(0, "connected_slaves") == "1"
    });
    let dir = Directory::new();
    let paths = start_paths(&group, &dir)?;
    let mut table = Table::new([
        "command",
        "clients, pipeline",
        "path",
        "requests/s",
        "us CPU/request",
    ]);
    let key = |number: usize| format!("key:{number:08}");
    let fill = (0..KEYS).map(|number| vec!["SET".to_owned(), key(number), VALUE.to_owned()]);
    group.client(0).pipeline(&Vec::from_iter(fill))?;
    for (command, reply) in [("SET", ReplyShape::STATUS), ("GET", ReplyShape::BULK)] {
        let requests = Requests::encode(KEYS, true, |bytes, number| {
            let words = [command, &key(number), VALUE];
            encode_request(&words[..4 - reply.lines], bytes);
            reply
        });
        for (clients, pipeline) in LOADS {
            let load = Load {
                clients,
                pipeline,
                warm_up: Duration::ZERO,
                measured: time,
            };
            let mut samples = vec![Vec::new(); paths.len()];
            for _ in 0..rounds {
                for (path, samples) in paths.iter().zip(&mut samples) {
                    samples.push(path.measure(&group, load, &requests)?);
                }
            }
            for (path, samples) in paths.iter().zip(samples) {
                table.row([
                    command.to_owned(),
                    format!("{clients}, {pipeline}"),
                    path.name.to_owned(),
                    per_second(median(samples.iter().map(|it| it[0]))),
                    format!("{:.2}", median(samples.iter().map(|it| it[1]))),
                ]);
            }
        }
    }
    Ok(table.text())
}
