//! Tracks each node's memory and file descriptors to detect leaks.

use std::fmt;
use std::time::Instant;

use crate::cluster::Cluster;

/// Allowed growth. Usage varies because nodes restart and change roles.
const MEMORY_MARGIN: u64 = 32 << 20;
const FILES_MARGIN: u64 = 32;

/// A time series for each node.
#[derive(Debug)]
pub struct ResourceUsage {
    started: Instant,
    nodes: Vec<Vec<Sample>>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    seconds: f64,
    memory: u64,
    files: u64,
}

impl Default for ResourceUsage {
    fn default() -> Self {
        ResourceUsage {
            started: Instant::now(),
            nodes: Vec::new(),
        }
    }
}

impl ResourceUsage {
    pub(super) fn sample(&mut self, cluster: &Cluster) {
        self.nodes.resize(cluster.count(), Vec::new());
        let seconds = self.started.elapsed().as_secs_f64();
        for (number, samples) in self.nodes.iter_mut().enumerate() {
            let node = cluster.node(number);
            samples.push(Sample {
                seconds,
                memory: node.resident_bytes(),
                files: node.open_files() as u64,
            });
        }
    }

    /// Describes the first node whose peak in the second half of the run exceeds that in the first half by more than
    /// the margin. Skips the first sample as warm-up.
    pub(super) fn growth(&self) -> Option<String> {
        for (number, samples) in self.nodes.iter().enumerate() {
            let samples = samples.get(1..).unwrap_or_default();
            let (first, second) = samples.split_at(samples.len() / 2);
            for (unit, metric, margin) in [
                ("bytes", memory as fn(&Sample) -> u64, MEMORY_MARGIN),
                ("descriptors", files, FILES_MARGIN),
            ] {
                let peak = |samples: &[Sample]| samples.iter().map(metric).max();
                if let (Some(before), Some(after)) = (peak(first), peak(second))
                    && after > before + margin
                {
                    return Some(format!(
                        "node {number} grew from a peak of {before} {unit} to {after}"
                    ));
                }
            }
        }
        None
    }
}

fn memory(sample: &Sample) -> u64 {
    sample.memory
}

fn files(sample: &Sample) -> u64 {
    sample.files
}

/// Returns the least-squares growth per ten minutes.
fn slope(samples: &[Sample], metric: fn(&Sample) -> u64) -> f64 {
    let count = samples.len() as f64;
    let mean = |of: &dyn Fn(&Sample) -> f64| samples.iter().map(of).sum::<f64>() / count;
    let (time, value) = (mean(&|it| it.seconds), mean(&|it| metric(it) as f64));
    let covariance = mean(&|it| (it.seconds - time) * (metric(it) as f64 - value));
    let variance = mean(&|it| (it.seconds - time).powi(2));
    match variance > 0.0 {
        true => covariance / variance * 600.0,
        false => 0.0,
    }
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "memory and descriptors (allowed growth between halves: {} MB and {FILES_MARGIN}):",
            MEMORY_MARGIN >> 20
        )?;
        for (number, samples) in self.nodes.iter().enumerate() {
            let samples = samples.get(1..).unwrap_or_default();
            let (Some(first), Some(last)) = (samples.first(), samples.last()) else {
                continue;
            };
            let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
            let peak = samples.iter().map(memory).max().unwrap_or_default();
            write!(
                f,
                "\n  node {number}: {:.1} MB first, {:.1} MB at most, {:.1} MB last, {:+.1} MB in 10 minutes; descriptors {}, {}, {}",
                megabytes(first.memory),
                megabytes(peak),
                megabytes(last.memory),
                slope(samples, memory) / f64::from(1 << 20),
                first.files,
                samples.iter().map(files).max().unwrap_or_default(),
                last.files,
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(memories: &[u64]) -> ResourceUsage {
        let sample = |(minute, megabytes): (usize, &u64)| Sample {
            seconds: 60.0 * minute as f64,
            memory: megabytes << 20,
            files: 20,
        };
        ResourceUsage {
            nodes: vec![memories.iter().enumerate().map(sample).collect()],
            ..ResourceUsage::default()
        }
    }

    #[test]
    fn distinguishes_growth_from_fluctuation() {
        assert_eq!(of(&[10, 40, 20, 30, 50, 30]).growth(), None);
        assert!(of(&[10, 20, 30, 40, 50, 70]).growth().is_some());
        let grows = of(&[0, 10, 11, 12]);
        let slope = slope(&grows.nodes[0], memory) / f64::from(1 << 20);
        assert!((30.0..50.0).contains(&slope), "{slope}");
    }
}
