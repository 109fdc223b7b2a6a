//! Reads and writes of more data than memory. The servers take turns in one memory cgroup, which also limits their page
//! cache, and the kernel's counters show how much they read from the disk.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use almandine_storage::Rng;

use super::load::{Load, ReplyShape, Requests, Sample, Transport, apply};
use super::table::{Table, per_second};
use super::zipf::Zipf;
use super::{Failure, ServerSpec};
use crate::process::{Directory, ServerProcess, Tool};
use crate::resp::encode_request;
use crate::tier::kernel_figure;

const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 4096;
const HOT_KEYS: usize = 100;
/// A prime that scatters the popular keys.
const STRIDE: usize = 2_147_483_647;

pub struct Plan {
    pub keys: usize,
    pub time: Duration,
    pub cgroup: PathBuf,
    pub seed: u64,
}

/// Hardly compressible, and without line feeds.
fn value(rng: &mut Rng) -> Vec<u8> {
    let mut bytes = vec![0; VALUE_BYTES];
    bytes
        .chunks_mut(8)
        .for_each(|it| it.copy_from_slice(&(rng.bits() | 0x8080_8080_8080_8080).to_le_bytes()));
    bytes
}

impl Plan {
    fn key(&self, rank: usize) -> Vec<u8> {
        format!("key:{:010}", rank * STRIDE % self.keys).into_bytes()
    }

    fn reads(&self, rank: impl Fn(&mut Rng) -> usize) -> Requests {
        let mut rng = Rng::new(self.seed);
        Requests::encode(8 * self.keys, true, |out, _| {
            encode_request::<&[u8]>(&[b"GET", &self.key(rank(&mut rng))], out);
            ReplyShape::BULK
        })
    }

    fn writes(&self, rank: impl Fn(&mut Rng) -> usize) -> Requests {
        let mut rng = Rng::new(self.seed);
        Requests::encode(self.keys, true, |out, _| {
            encode_request::<&[u8]>(&[b"SET", &self.key(rank(&mut rng)), &value(&mut rng)], out);
            ReplyShape::STATUS
        })
    }

    fn fill(&self, server: &ServerProcess) -> Result<(), Failure> {
        let (mut client, mut rng) = (server.client(), Rng::new(self.seed));
        for numbers in Vec::from_iter(0..self.keys).chunks(CLIENTS) {
            let set = |number| {
                vec![
                    b"SET".to_vec(),
                    format!("key:{number:010}").into_bytes(),
                    value(&mut rng),
                ]
            };
            if let Some(error) = client
                .pipeline(&Vec::from_iter(numbers.iter().map(set)))?
                .iter()
                .find(|it| it.is_error())
            {
                return Err(format!("{error:?}").into());
            }
        }
        Ok(())
    }

    fn measure(
        &self,
        server: &ServerProcess,
        requests: &Requests,
        (clients, pipeline): (usize, usize),
    ) -> Result<Sample, String> {
        let load = Load {
            clients,
            pipeline,
            warm_up: Duration::ZERO,
            measured: self.time,
        };
        apply(load, requests, server, Transport::Tcp).map_err(|error| error.to_string())
    }

    /// Returns the rate of random reads of two pages, which is what a value of one page spans.
    fn fio(&self) -> Result<f64, Failure> {
        let dir = Directory::new();
        let args = format!(
            "--name=reads --rw=randread --direct=1 --ioengine=io_uring --bs=8k --blockalign=4k --norandommap --iodepth={CLIENTS} \
             --size={} --runtime={} --time_based --output-format=json --filename",
            self.keys * VALUE_BYTES,
            self.time.as_secs()
        );
        let fio = Tool::find("fio")
            .ok_or("fio is not installed")?
            .args(args.split(' '))
            .args([dir.path("fio")]);
        let report: serde_json::Value =
            serde_json::from_str(&fio.run_for(self.time + Duration::from_secs(600)).success())?;
        Ok(report["jobs"][0]["read"]["iops"]
            .as_f64()
            .ok_or("fio reports no rate")?)
    }
}

/// Runs the benchmark and returns its report.
pub fn run(specs: &[ServerSpec], plan: &Plan) -> Result<String, Failure> {
    let zipf = Zipf::new(plan.keys);
    let (uniform, skewed) = (
        |rng: &mut Rng| rng.below(plan.keys),
        |rng: &mut Rng| zipf.rank(rng),
    );
    let (cold, hot) = (plan.reads(uniform), plan.reads(|rng| rng.below(HOT_KEYS)));
    let workloads = [
        ("uniform GET", &cold, 1),
        ("uniform GET, pipeline 16", &cold, 16),
        ("Zipf GET", &plan.reads(skewed), 1),
        ("uniform SET", &plan.writes(uniform), 1),
        ("Zipf SET", &plan.writes(skewed), 1),
    ];
    let mut table = Table::new([
        "server",
        "workload",
        "requests/s",
        "CPU µs",
        "p99 µs",
        "disk bytes read",
        "written",
    ]);
    let mut notes = format!("fio: {} reads/s\n", per_second(plan.fio()?));
    for spec in specs {
        let server = spec.builder.clone().run()?;
        fs::write(plan.cgroup.join("cgroup.procs"), server.pid().to_string())?;
        plan.fill(&server)?;
        let disk = || ["read_bytes", "write_bytes"].map(|name| kernel_figure(&server, "io", name));
        for (name, requests, pipeline) in workloads {
            // The first pass warms up.
            plan.measure(&server, requests, (CLIENTS - 1, pipeline))?;
            let (before, sample, after) = (
                disk(),
                plan.measure(&server, requests, (CLIENTS, pipeline))?,
                disk(),
            );
            let [read, written] =
                [0, 1].map(|it| ((after[it] - before[it]) / sample.requests.max(1)).to_string());
            table.row([
                spec.name.clone(),
                name.to_owned(),
                per_second(sample.rate()),
                format!("{:.1}", sample.cpu_per_request()),
                format!("{:.0}", sample.percentile(99.0)),
                read,
                written,
            ]);
        }
        let p99 = || {
            plan.measure(&server, &hot, (1, 1))
                .map(|it| it.percentile(99.0))
        };
        let p99_beside = |others| {
            thread::scope(|scope| {
                let probe = scope.spawn(p99);
                plan.measure(&server, others, (8, 1))
                    .and(probe.join().expect("the probe does not panic"))
            })
        };
        notes += &format!(
            "{}: p99 of hot keys {:.0} µs alone, {:.0} beside 8 hot readers, {:.0} beside 8 cold readers\n",
            spec.name,
            p99()?,
            p99_beside(&hot)?,
            p99_beside(&cold)?
        );
    }
    Ok(table.text() + &notes)
}
