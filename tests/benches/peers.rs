//! Benchmarks Almandine against the reference servers (Redis and Valkey): `cargo bench -p almandine-tests -- help`.

mod over_tls;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::bench::{
    Case, Pinning, ServerSet, ServerSpec, Transport, compression, endpoint, files, latency,
    long_tail, memory, mixed, report, slow, throughput, tier, unpipelined, vectors,
};
use almandine_tests::flags::Flags;

/// An error message for the user.
type Failure = String;

const HELP: &str = "\
cargo bench -p almandine-tests -- [throughput|long-tail|mixed|unpipelined|memory|compression|latency|slow|files|full-resync|report|endpoint|vectors|tier|tls] [--server NAME=PROGRAM ARG...]... [--server-cpu 1] [--client-cpu 0] [--seed N]
    Without --server, runs Almandine (the program `almandine`, built automatically) and the installed reference servers.
    throughput (the default): requests/s and server CPU per request
        [--commands ping,set,get,incr,lpush,hset,zadd,mset] [--pipelines 1,16,64] [--sizes 16,1024] [--keys 1000000]
        [--clients 50] [--rounds 3] [--seconds 1.5] [--warm-up 0.3]
        More commands: evalsha,limiter,xadd,xreadgroup,xrange,setbit,getbit,bitcount,bitop,pfadd,pfcount,geoadd,geosearch,
        and hexpire,hgetex, which Redis 7.0 lacks.
        A cluster node is assigned all slots first. To measure the overhead of cluster mode, use
        --commands set,get --pipelines 16 --server alone=almandine
        --server 'cluster=almandine --cluster-enabled yes --cluster-port 27999'
    long-tail: server CPU per request at pipeline 16 for every command family, worst ratio to the best peer first
        [--cases FAMILY,CASE-PREFIX,...] [--rounds 7] [--seconds 0.02]
        [--file PATH] replaces the cases; tests/src/bench/long_tail/cases.txt describes the format.
    mixed: a cache at maxmemory and a job queue, each alone and with an AOF and a replica [--rounds 9]
    unpipelined: requests/s and latency without pipelining; fails if Almandine is slower than Redis 7.0
        [--commands ping,set,get] [--clients 1,50,500] [--transport tcp|unix] [--bytes 3] [--keys 100000]
        [--rounds 5] [--seconds 1] [--warm-up 0.2]
    memory: bytes per key [--keys 1000000]
    compression: bytes per key, and CPU time of reads, for random values and those of [--values FILE,FILE...]
        NUL bytes separate the values of a file. Add --server 'compressed=almandine --value-compression yes'.
    latency: percentiles at a fixed request rate: in steady state, while keys expire, and while the table grows
        [--scenarios idle,expiry,growth] [--rounds 1]; the scenario `fields` expires hash fields
        [--rate 20000] [--clients 50] [--seconds 10] [--keys 1000000] [--extra-keys 5000000]
        A request is undisturbed if Linux reports no delay caused by another process on the host.
        The typical p99 is the median p99 over windows of 500 requests in the first half of the run.
    slow: KEYS, FLUSHALL, a large value [--keys 5000000] [--value-bytes 100000000]
    files: BGSAVE under load, and startup from RDB and AOF; takes the same flags as latency
    full-resync: full resync of a replica [--keys 1000000] [--value-bytes 1000]
    report: rates with the defaults and as caches, latency, CPU time, recovery and clusters. It takes about an hour and 16 GB.
        [--rounds 7] [--seconds 1] [--scale 1] [--sections Defaults,Caches,Latency,CPU,Recovery,Clusters]
        A name selects the sections whose titles start with it, such as 'Defaults on one node'.
        --write yes replaces those sections in docs/performance.md; the first section also redraws the chart of the README.
    endpoint: GET and SET through the endpoint, HAProxy and twemproxy, and directly [--rounds 3] [--seconds 1]
    vectors: VSIM and VADD speed, and recall [--elements 100000] [--dimensions 384] [--searches 500]
    tier: uniform and Zipf GET and SET of 4 KiB values, beside fio. --cgroup DIR is a cgroup with a memory limit
        [--keys 500000] [--seconds 10]; docs/reference/tier.md has the flags of the servers.
    tls: server CPU per request, and latency during other clients' handshakes, for all installed servers with TLS
";

fn main() -> ExitCode {
    // Cargo passes `--bench` to every benchmark.
    let args = std::env::args().skip(1).filter(|arg| arg != "--bench");
    match run(&args.collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<(), Failure> {
    let mut flags = Flags::parse(args)?;
    let mode = flags.positional("throughput");
    let named = flags.all("server");
    let specs = match named.is_empty() {
        true => ServerSpec::installed(),
        false => named
            .iter()
            .map(|text| text.parse())
            .collect::<Result<_, _>>()?,
    };
    let pinning = Pinning {
        server: cpu(flags.value("server-cpu", "1".to_owned())?)?,
        client: cpu(flags.value("client-cpu", "0".to_owned())?)?,
    };
    if cfg!(debug_assertions) {
        eprintln!("this is a debug build: use cargo bench for meaningful results");
    }
    let text = run_benchmark(&mode, flags, specs, pinning)?;
    std::io::stdout()
        .write_all(text.as_bytes())
        .map_err(|error| error.to_string())
}

/// Runs the benchmark named `mode` and returns its report.
fn run_benchmark(
    mode: &str,
    mut flags: Flags,
    specs: Vec<ServerSpec>,
    pinning: Pinning,
) -> Result<String, Failure> {
    let progress = |message: &str| eprintln!("{message}");
    let start = || ServerSet::start(&specs, pinning);
    let text = match mode {
        "throughput" => {
            let plan = throughput_plan(flags)?;
            start().and_then(|servers| throughput::run(&servers, &plan, progress))
        }
        "long-tail" => {
            let plan = long_tail_plan(flags)?;
            start().and_then(|servers| long_tail::run(&servers, &plan, progress))
        }
        "mixed" => {
            let (rounds, seed) = (flags.value("rounds", 9)?, flags.value("seed", 1)?);
            flags.finish()?;
            mixed::run(&specs, pinning, rounds, seed)
        }
        "unpipelined" => {
            let plan = unpipelined_plan(flags)?;
            let configured = specs
                .into_iter()
                .map(|spec| spec.with_transport(plan.transport));
            ServerSet::start(&configured.collect::<Vec<_>>(), pinning)
                .and_then(|servers| unpipelined::run(&servers, &plan, progress))
        }
        "memory" => {
            let keys = flags.value("keys", 1_000_000)?;
            flags.finish()?;
            memory::run(&specs, pinning, keys, progress)
        }
        "compression" => {
            let files = flags.list("values", "")?;
            flags.finish()?;
            compression::run(&specs, pinning, &files, progress)
        }
        "latency" => {
            let plan = latency_plan(&mut flags)?;
            let scenarios: Vec<latency::Scenario> =
                flags.list("scenarios", "idle,expiry,growth")?;
            flags.finish()?;
            start().and_then(|servers| latency::run(&servers, &plan, &scenarios, progress))
        }
        "slow" => {
            let keys = flags.value("keys", 5_000_000)?;
            let value_bytes = flags.value("value-bytes", 100_000_000)?;
            flags.finish()?;
            start().and_then(|servers| slow::run(&servers, keys, value_bytes, progress))
        }
        "files" => {
            let plan = latency_plan(&mut flags)?;
            flags.finish()?;
            files::run(&specs, pinning, &plan, progress)
        }
        "full-resync" => {
            let keys = flags.value("keys", 1_000_000)?;
            let value_bytes = flags.value("value-bytes", 1_000)?;
            flags.finish()?;
            files::full_resync(&specs, pinning, keys, value_bytes, progress)
        }
        "report" => return run_report(flags, &specs, pinning),
        "endpoint" => rounds(flags).map(|(count, time)| endpoint::run(count, time))?,
        "vectors" => {
            let plan = vectors_plan(flags)?;
            start().and_then(|servers| vectors::run(&servers, &plan, progress))
        }
        "tier" => tier::run(&specs, &tier_plan(flags)?),
        "tls" => Ok(flags.finish().map(|_| over_tls::run(pinning))?),
        "help" => Ok(HELP.to_owned()),
        other => return Err(format!("unknown benchmark {other}\n{HELP}")),
    };
    text.map_err(|error| error.to_string())
}

fn run_report(mut flags: Flags, specs: &[ServerSpec], pinning: Pinning) -> Result<String, Failure> {
    let plan = report::Plan {
        rounds: flags.value("rounds", 7)?,
        time: Duration::from_secs_f64(flags.value("seconds", 1.0)?),
        scale: flags.value("scale", 1.0)?,
        pinning,
        sections: flags.list("sections", "")?,
    };
    let writes = flags.value("write", "no".to_owned())? == "yes";
    flags.finish()?;
    let report = report::run(specs, &plan, |table| eprintln!("{table}"))
        .map_err(|error| error.to_string())?;
    if writes {
        report.write().map_err(|error| error.to_string())?;
    }
    Ok(report.tables)
}

/// Returns the number of rounds, and the duration of each.
fn rounds(mut flags: Flags) -> Result<(usize, Duration), Failure> {
    let (count, seconds) = (flags.value("rounds", 3)?, flags.value("seconds", 1.0)?);
    flags
        .finish()
        .map(|_| (count, Duration::from_secs_f64(seconds)))
}

fn throughput_plan(mut flags: Flags) -> Result<throughput::Plan, Failure> {
    let plan = throughput::Plan {
        cases: flags.list("commands", &Case::basic_names())?,
        pipelines: flags.list("pipelines", "1,16,64")?,
        value_sizes: flags.list("sizes", "16,1024")?,
        keys: flags.value("keys", 1_000_000)?,
        rounds: flags.value("rounds", 3)?,
        load: throughput::Load {
            clients: flags.value("clients", 50)?,
            pipeline: 1,
            warm_up: Duration::from_secs_f64(flags.value("warm-up", 0.3)?),
            measured: Duration::from_secs_f64(flags.value("seconds", 1.5)?),
        },
        seed: flags.value("seed", 1)?,
    };
    flags.finish().map(|_| plan)
}

fn long_tail_plan(mut flags: Flags) -> Result<long_tail::Plan, Failure> {
    let plan = long_tail::Plan {
        suite: match flags.optional::<String>("file")? {
            Some(path) => {
                std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?
            }
            None => long_tail::CASES.to_owned(),
        },
        selection: flags.list("cases", "")?,
        rounds: flags.value("rounds", 7)?,
        time: Duration::from_secs_f64(flags.value("seconds", 0.02)?),
        seed: flags.value("seed", 1)?,
    };
    flags.finish().map(|_| plan)
}

fn tier_plan(mut flags: Flags) -> Result<tier::Plan, Failure> {
    let plan = tier::Plan {
        keys: flags.value("keys", 500_000)?,
        time: Duration::from_secs(flags.value("seconds", 10)?),
        cgroup: flags.optional("cgroup")?.ok_or("--cgroup is required")?,
        seed: flags.value("seed", 1)?,
    };
    flags.finish().map(|_| plan)
}

fn vectors_plan(mut flags: Flags) -> Result<vectors::Plan, Failure> {
    let plan = vectors::Plan {
        elements: flags.value("elements", 100_000)?,
        dimensions: flags.value("dimensions", 384)?,
        searches: flags.value("searches", 500)?,
        seed: flags.value("seed", 1)?,
    };
    flags.finish().map(|_| plan)
}

fn unpipelined_plan(mut flags: Flags) -> Result<unpipelined::Plan, Failure> {
    let plan = unpipelined::Plan {
        cases: flags.list("commands", "ping,set,get")?,
        clients: flags.list("clients", "1,50,500")?,
        transport: match flags.value("transport", "tcp".to_owned())?.as_str() {
            "tcp" => Transport::Tcp,
            "unix" => Transport::Unix,
            other => return Err(format!("{other}: expected tcp or unix")),
        },
        keys: flags.value("keys", 100_000)?,
        value: flags.value("bytes", 3)?,
        rounds: flags.value("rounds", 5)?,
        time: Duration::from_secs_f64(flags.value("seconds", 1.0)?),
        warm_up: Duration::from_secs_f64(flags.value("warm-up", 0.2)?),
        seed: flags.value("seed", 1)?,
    };
    flags.finish().map(|_| plan)
}

fn latency_plan(flags: &mut Flags) -> Result<latency::Plan, Failure> {
    Ok(latency::Plan {
        clients: flags.value("clients", 50)?,
        rate: flags.value("rate", 20_000)?,
        time: Duration::from_secs_f64(flags.value("seconds", 10.0)?),
        keys: flags.value("keys", 1_000_000)?,
        extra_keys: flags.value("extra-keys", 5_000_000)?,
        rounds: flags.value("rounds", 1)?,
        seed: flags.value("seed", 1)?,
    })
}

fn cpu(text: String) -> Result<Option<usize>, Failure> {
    match text.as_str() {
        "none" => Ok(None),
        number => match number.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(format!("{text}: expected a CPU number or none")),
        },
    }
}
