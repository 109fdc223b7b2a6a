//! Clients that write continuously to the current primary and record the gaps between acknowledgements.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::{Options, key, value};
use crate::cluster::Cluster;
use crate::process::{resident_bytes, wait_for};
use crate::resp::Client;

const WRITERS: usize = 4;
/// A writer samples the primary's memory once in this many requests.
const SAMPLE_INTERVAL: u64 = 64;
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
/// How a primary's reply to ROLE starts.
const PRIMARY_ROLE: &[u8] = b"*3\r\n$6\r\nmaster";

pub(super) struct Writers {
    shared: Arc<Mutex<Shared>>,
    threads: Vec<JoinHandle<Vec<u64>>>,
}

#[derive(Default)]
struct Shared {
    nodes: Vec<SocketAddr>,
    is_stopped: bool,
    step: Step,
}

#[derive(Default)]
struct Step {
    primary_pid: u32,
    first_resident: u64,
    peak_resident: u64,
    longest_gap: Duration,
    /// Acknowledged requests of each writer.
    writes: [u64; WRITERS],
}

/// The key in which a writer sets one bit for each request.
pub(super) fn bitmap(writer: usize) -> String {
    format!("written:{writer}")
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no writer has panicked")
}

impl Writers {
    pub(super) fn start(group: &Cluster, options: &Options) -> Writers {
        let mut writers = Writers {
            shared: Arc::default(),
            threads: Vec::new(),
        };
        writers.set_nodes(group);
        for number in 0..WRITERS {
            let (shared, options) = (writers.shared.clone(), options.clone());
            writers
                .threads
                .push(thread::spawn(move || write(number, &shared, &options)));
        }
        writers
    }

    pub(super) fn set_nodes(&self, group: &Cluster) {
        lock(&self.shared).nodes = (0..group.count()).map(|it| group.address(it)).collect();
    }

    pub(super) fn begin_step(&self, primary_pid: u32) {
        let resident = resident_bytes(primary_pid).expect("primary is running");
        lock(&self.shared).step = Step {
            primary_pid,
            first_resident: resident,
            peak_resident: resident,
            ..Step::default()
        };
    }

    /// Waits until every writer gets acknowledgements. Returns the longest gap, the primary's growth in percent, and the
    /// number of writes.
    pub(super) fn end_step(&self) -> (Duration, f64, u64) {
        let before = lock(&self.shared).step.writes;
        let result = wait_for(super::TIMEOUT, || {
            let step = &lock(&self.shared).step;
            let growth = (step.peak_resident as f64 / step.first_resident as f64 - 1.0) * 100.0;
            let all_write = step
                .writes
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before);
            all_write.then(|| (step.longest_gap, growth, step.writes.iter().sum()))
        });
        result.expect("writes continue")
    }

    /// Returns the numbers of each writer's acknowledged requests.
    pub(super) fn stop(&mut self) -> Vec<Vec<u64>> {
        lock(&self.shared).is_stopped = true;
        self.threads
            .drain(..)
            .map(|it| it.join().expect("writer does not panic"))
            .collect()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        lock(&self.shared).is_stopped = true;
    }
}

fn write(writer: usize, shared: &Mutex<Shared>, options: &Options) -> Vec<u64> {
    let mut rng = Rng::new(options.seed + writer as u64);
    let (mut acknowledged, mut last) = (Vec::new(), Instant::now());
    let mut client: Option<Client> = None;
    for request in 0_u64.. {
        let nodes = match &*lock(shared) {
            Shared {
                is_stopped: true, ..
            } => break,
            shared => shared.nodes.clone(),
        };
        let Some(connection) = &mut client else {
            let connect = || {
                nodes
                    .iter()
                    .find_map(|&address| connect_to_primary(address))
            };
            client = wait_for(Duration::from_millis(100), connect);
            continue;
        };
        let keys = (0..options.keys_per_write).map(|_| rng.bits() % options.keys as u64);
        let mut batch: Vec<_> = keys
            .map(|it| vec!["SET".to_owned(), key(it), value(it + request)])
            .collect();
        batch.push(vec![
            "SETBIT".to_owned(),
            bitmap(writer),
            request.to_string(),
            "1".to_owned(),
        ]);
        if !connection
            .pipeline(&batch)
            .is_ok_and(|replies| !replies.iter().any(|it| it.is_error()))
        {
            client = None;
            continue;
        }
        acknowledged.push(request);
        let step = &mut lock(shared).step;
        step.longest_gap = step
            .longest_gap
            .max(std::mem::replace(&mut last, Instant::now()).elapsed());
        step.writes[writer] += 1;
        if request % SAMPLE_INTERVAL == 0 {
            step.peak_resident = step
                .peak_resident
                .max(resident_bytes(step.primary_pid).unwrap_or(0));
        }
    }
    acknowledged
}

/// Connects if the node is a primary. The timeout is short because a closing listener can drop a SYN, which the kernel
/// retransmits only after a second.
fn connect_to_primary(address: SocketAddr) -> Option<Client> {
    let mut probe = TcpStream::connect_timeout(&address, PROBE_TIMEOUT).ok()?;
    probe.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
    probe.write_all(b"ROLE\r\n").ok()?;
    let mut reply = [0; PRIMARY_ROLE.len()];
    probe.read_exact(&mut reply).ok()?;
    (reply == PRIMARY_ROLE).then(|| Client::connect(address).ok())?
}
