//! Latency and recall (the share of the true nearest neighbours found) of vector set searches.

use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::Failure;
use super::case::fill;
use super::servers::{Instance, ServerSet};
use super::table::{Table, median, ratio};
use crate::resp::{Client, Value, encode_request};

/// How long one command may take.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Results per search.
const COUNT: usize = 10;
/// Number of basis vectors. Real embeddings vary in far fewer directions than they have components.
const BASIS_SIZE: usize = 32;

/// Benchmark settings.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Number of vectors in the set.
    pub elements: usize,
    /// Components of each vector.
    pub dimensions: usize,
    /// Number of searches.
    pub searches: usize,
    /// Seed for the random vectors.
    pub seed: u64,
}

/// Fills a vector set, searches it and returns the result table. Skips servers without vector sets.
pub fn run(
    servers: &ServerSet,
    plan: &Plan,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let headers = ["server", "VADD, µs", "VSIM, µs", "recall@10"];
    let mut table = Table::new(headers);
    for instance in &servers.instances {
        let mut client = instance.server.client();
        client.timeout(TIMEOUT);
        if client.call(&["VCARD", "vectors"])?.is_error() {
            continue;
        }
        progress(&instance.name);
        table.row(measure(instance, &mut client, plan)?);
    }
    Ok(table.text())
}

fn measure(instance: &Instance, client: &mut Client, plan: &Plan) -> Result<[String; 4], Failure> {
    let mut vectors = Vectors::new(plan);
    client.call(&["DEL", "vectors"])?;
    let started = Instant::now();
    fill(client, plan.elements, |out, number| {
        let (name, vector) = (number.to_string(), vectors.next());
        let vadd: [&[u8]; 5] = [b"VADD", b"vectors", b"FP32", &vector, name.as_bytes()];
        encode_request(&vadd, out);
    })?;
    let add_micros = started.elapsed().as_secs_f64() * 1e6 / plan.elements.max(1) as f64;
    let (mut times, mut found) = (Vec::new(), 0);
    for _ in 0..plan.searches {
        let vector = vectors.next();
        let count = COUNT.to_string();
        let search: [&[u8]; 6] = [
            b"VSIM",
            b"vectors",
            b"FP32",
            &vector,
            b"COUNT",
            count.as_bytes(),
        ];
        let started = Instant::now();
        let approximate = names(client.call(&search)?)?;
        times.push(started.elapsed().as_secs_f64() * 1e6);
        let nearest = names(client.call(&[&search[..], &[b"TRUTH".as_slice()]].concat())?)?;
        found += nearest
            .iter()
            .filter(|name| approximate.contains(name))
            .count();
    }
    let recall = found as f64 / (plan.searches * COUNT).max(1) as f64;
    Ok([
        instance.name.clone(),
        format!("{add_micros:.0}"),
        format!("{:.0}", median(times)),
        ratio(recall),
    ])
}

fn names(reply: Value) -> Result<Vec<Value>, Failure> {
    match reply {
        Value::Array(names) => Ok(names),
        other => Err(format!("unexpected VSIM reply: {other:?}").into()),
    }
}

/// A deterministic generator of embedding-like vectors.
struct Vectors {
    rng: Rng,
    basis: Vec<Vec<f32>>,
}

impl Vectors {
    fn new(plan: &Plan) -> Self {
        let mut rng = Rng::new(plan.seed);
        let mut direction = || -> Vec<f32> {
            (0..plan.dimensions)
                .map(|_| approx_normal(&mut rng))
                .collect()
        };
        let basis = (0..BASIS_SIZE).map(|_| direction()).collect();
        Vectors { rng, basis }
    }

    /// Returns the next vector in `FP32` encoding.
    fn next(&mut self) -> Vec<u8> {
        let rng = &mut self.rng;
        let mut vector = vec![0.0; self.basis[0].len()];
        for direction in &self.basis {
            let weight = approx_normal(rng);
            let sums = vector.iter_mut().zip(direction);
            sums.for_each(|(sum, component)| *sum += weight * component);
        }
        vector
            .iter_mut()
            .for_each(|sum| *sum += approx_normal(rng) / 2.0);
        vector
            .iter()
            .flat_map(|component| component.to_le_bytes())
            .collect()
    }
}

/// Returns an approximately normally distributed number with mean 0.
fn approx_normal(rng: &mut Rng) -> f32 {
    let sum: usize = (0..4).map(|_| rng.below(1 << 16)).sum();
    (sum as f32 / 65_536.0 - 2.0) * 1.7
}
