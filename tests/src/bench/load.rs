//! A single-threaded load generator with many connections. Requests are pre-encoded, and replies are counted without
//! decoding.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::Failure;
use crate::process::ServerProcess;
use crate::sys::{self, Interest, Poll};

/// Concatenated requests, and the shapes of their replies.
pub(super) struct Requests {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// If false, there is no warm-up and the run stops when a connection has sent its share.
    may_repeat: bool,
}

struct Entry {
    /// The offset in [`Requests::bytes`] at which the request ends.
    end: usize,
    reply: ReplyShape,
}

/// The shape of a reply, or of all replies to a batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplyShape {
    /// The RESP type byte.
    pub(super) first: u8,
    /// How many lines a reply has.
    pub(super) lines: usize,
}

impl ReplyShape {
    pub(super) const STATUS: ReplyShape = ReplyShape {
        first: b'+',
        lines: 1,
    };
    /// A string without a line break.
    pub(super) const BULK: ReplyShape = ReplyShape {
        first: b'$',
        lines: 2,
    };
}

impl Requests {
    /// Joins `count` requests. `encode` writes each, and returns the shape of its reply.
    pub(super) fn encode(
        count: usize,
        may_repeat: bool,
        mut encode: impl FnMut(&mut Vec<u8>, usize) -> ReplyShape,
    ) -> Requests {
        let (mut bytes, mut entries) = (Vec::new(), Vec::with_capacity(count));
        for number in 0..count {
            let reply = encode(&mut bytes, number);
            let end = bytes.len();
            entries.push(Entry { end, reply });
        }
        Requests {
            bytes,
            entries,
            may_repeat,
        }
    }

    fn count(&self) -> usize {
        self.entries.len()
    }

    fn slice(&self, from: usize, count: usize) -> (usize, usize) {
        let start = self.entries[..from].last().map_or(0, |it| it.end);
        (start, self.entries[from + count - 1].end)
    }

    fn replies(&self, from: usize, count: usize) -> ReplyShape {
        let batch = &self.entries[from..from + count];
        ReplyShape {
            first: batch[0].reply.first,
            lines: batch.iter().map(|it| it.reply.lines).sum(),
        }
    }
}

/// How the load is applied.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Number of connections.
    pub clients: usize,
    /// Requests that a connection sends before it awaits their replies.
    pub pipeline: usize,
    /// Duration of the warm-up.
    pub warm_up: Duration,
    /// Duration of the measurement.
    pub measured: Duration,
}

/// How the server is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// TCP over loopback.
    Tcp,
    /// A Unix socket in the server's directory.
    Unix,
    /// TCP to another port or process, which passes the requests on.
    Via(SocketAddr),
}

/// The socket file name for [`Transport::Unix`].
pub(super) const UNIX_SOCKET: &str = "bench.sock";

impl Transport {
    fn connect(self, server: &ServerProcess) -> io::Result<TcpStream> {
        let stream = match self {
            Transport::Tcp => return Transport::Via(server.address()).connect(server),
            Transport::Via(address) => {
                let stream = TcpStream::connect(address)?;
                stream.set_nodelay(true)?;
                stream
            }
            Transport::Unix => {
                // The real directory path may exceed the length limit of a socket address.
                let path = format!("/proc/{}/cwd/{UNIX_SOCKET}", server.pid());
                // `TcpStream` can read and write any stream socket.
                TcpStream::from(OwnedFd::from(UnixStream::connect(path)?))
            }
        };
        stream.set_nonblocking(true)?;
        Ok(stream)
    }
}

/// The result of one measurement.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) requests: u64,
    pub(super) elapsed: Duration,
    /// CPU time of the server.
    pub(super) server_cpu: Duration,
    /// Time from sending each batch to its last reply, in nanoseconds.
    pub(super) latencies: Histogram<u64>,
}

impl Sample {
    /// Returns requests per second.
    pub(super) fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns the server's CPU time per request, in microseconds.
    pub(super) fn cpu_per_request(&self) -> f64 {
        self.server_cpu.as_secs_f64() * 1e6 / self.requests as f64
    }

    /// Returns a percentile of batch latency, in microseconds.
    pub(super) fn percentile(&self, percent: f64) -> f64 {
        self.latencies.value_at_percentile(percent) as f64 / 1e3
    }
}

/// Applies `load` to `server`.
pub(super) fn apply(
    load: Load,
    requests: &Requests,
    server: &ServerProcess,
    transport: Transport,
) -> Result<Sample, Failure> {
    let mut generator = Generator::connect(load, requests, server, transport)?;
    if requests.may_repeat {
        generator.run_for(load.warm_up)?;
    }
    generator.latencies.clear();
    let checkpoint = |done: u64| -> Result<Checkpoint, Failure> {
        Ok(Checkpoint {
            done,
            at: Instant::now(),
            server_cpu: sys::cpu_time(server.pid())?,
        })
    };
    let start = checkpoint(generator.done)?;
    generator.run_for(load.measured)?;
    let end = checkpoint(generator.done)?;
    let latencies = generator.latencies.clone();
    generator.drain()?;
    Ok(Sample {
        requests: end.done - start.done,
        elapsed: end.at - start.at,
        server_cpu: end.server_cpu - start.server_cpu,
        latencies,
    })
}

struct Checkpoint {
    done: u64,
    at: Instant,
    server_cpu: Duration,
}

/// Time allowed for outstanding replies at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const READ_SIZE: usize = 256 * 1024;

struct Generator<'a> {
    requests: &'a Requests,
    pipeline: usize,
    poll: Poll,
    connections: Vec<Connection>,
    buffer: Vec<u8>,
    ready: Vec<usize>,
    /// Replies received.
    done: u64,
    /// See [`Sample::latencies`].
    latencies: Histogram<u64>,
    draining: bool,
}

struct Connection {
    stream: TcpStream,
    /// Number of the next request.
    next: usize,
    /// The range of request bytes not yet written to the socket.
    unsent: (usize, usize),
    /// The replies to the current batch.
    replies: ReplyShape,
    /// Reply lines still expected for the current batch.
    pending_lines: usize,
    write_blocked: bool,
    batch_start: Instant,
}

impl<'a> Generator<'a> {
    fn connect(
        load: Load,
        requests: &'a Requests,
        server: &ServerProcess,
        transport: Transport,
    ) -> Result<Generator<'a>, Failure> {
        assert!(
            requests.count() >= load.pipeline,
            "too few requests for a batch"
        );
        let poll = Poll::new()?;
        let mut connections = Vec::new();
        for number in 0..load.clients {
            let stream = transport.connect(server)?;
            poll.add(stream.as_fd(), number, Interest::Read)?;
            let share = requests.count() / load.clients;
            connections.push(Connection {
                stream,
                next: (number * share).min(requests.count() - load.pipeline),
                unsent: (0, 0),
                replies: ReplyShape::STATUS,
                pending_lines: 0,
                write_blocked: false,
                batch_start: Instant::now(),
            });
        }
        let mut generator = Generator {
            requests,
            pipeline: load.pipeline,
            poll,
            connections,
            buffer: vec![0; READ_SIZE],
            ready: Vec::new(),
            done: 0,
            latencies: Histogram::new(3)?,
            draining: false,
        };
        for number in 0..load.clients {
            generator.send_batch(number)?;
        }
        Ok(generator)
    }

    fn run_for(&mut self, time: Duration) -> Result<(), Failure> {
        let end = Instant::now() + time;
        while Instant::now() < end && !self.draining {
            self.poll_once()?;
        }
        Ok(())
    }

    fn drain(&mut self) -> Result<(), Failure> {
        self.draining = true;
        let end = Instant::now() + DRAIN_TIMEOUT;
        while self.connections.iter().any(|c| c.pending_lines > 0) {
            if Instant::now() > end {
                return Err("timed out waiting for outstanding replies".into());
            }
            self.poll_once()?;
        }
        Ok(())
    }

    fn poll_once(&mut self) -> Result<(), Failure> {
        let mut ready = std::mem::take(&mut self.ready);
        self.poll.wait(Duration::from_millis(100), &mut ready)?;
        for number in &ready {
            self.receive(*number)?;
            if self.connections[*number].write_blocked {
                self.send(*number)?;
            }
        }
        self.ready = ready;
        Ok(())
    }

    fn receive(&mut self, number: usize) -> Result<(), Failure> {
        loop {
            let connection = &mut self.connections[number];
            let length = match connection.stream.read(&mut self.buffer) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            };
            let received = &self.buffer[..length];
            let expected = connection.replies;
            if connection.pending_lines == expected.lines && received[0] != expected.first {
                let reply = String::from_utf8_lossy(&received[..length.min(200)]);
                return Err(format!("unexpected reply: {reply}").into());
            }
            let lines = memchr::memchr_iter(b'\n', received).count();
            let Some(due) = connection.pending_lines.checked_sub(lines) else {
                return Err("more replies than requests".into());
            };
            connection.pending_lines = due;
            if due == 0 {
                self.done += self.pipeline as u64;
                let waited = connection.batch_start.elapsed().as_nanos();
                self.latencies.record(u64::try_from(waited)?)?;
                if self.draining {
                    return Ok(());
                }
                return self.send_batch(number);
            }
            if length < self.buffer.len() {
                return Ok(());
            }
        }
    }

    fn send_batch(&mut self, number: usize) -> Result<(), Failure> {
        let share_end = self.requests.count() / self.connections.len() * (number + 1);
        let connection = &mut self.connections[number];
        if !self.requests.may_repeat && connection.next + self.pipeline >= share_end {
            self.draining = true;
            return Ok(());
        }
        if connection.next + self.pipeline > self.requests.count() {
            connection.next = 0;
        }
        connection.unsent = self.requests.slice(connection.next, self.pipeline);
        connection.replies = self.requests.replies(connection.next, self.pipeline);
        connection.next += self.pipeline;
        connection.batch_start = Instant::now();
        connection.pending_lines = connection.replies.lines;
        self.send(number)
    }

    fn send(&mut self, number: usize) -> Result<(), Failure> {
        let connection = &mut self.connections[number];
        while connection.unsent.0 < connection.unsent.1 {
            let unsent = &self.requests.bytes[connection.unsent.0..connection.unsent.1];
            match connection.stream.write(unsent) {
                Ok(length) => connection.unsent.0 += length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    connection.write_blocked = true;
                    let socket = connection.stream.as_fd();
                    return Ok(self.poll.change(socket, number, Interest::ReadWrite)?);
                }
                Err(error) => return Err(error.into()),
            }
        }
        if connection.write_blocked {
            connection.write_blocked = false;
            let socket = connection.stream.as_fd();
            self.poll.change(socket, number, Interest::Read)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_may_mix_requests_of_different_lengths_and_replies() {
        let all = [
            ("GET a", ReplyShape::BULK),
            ("SET a 1", ReplyShape::STATUS),
            ("GET b", ReplyShape::BULK),
        ];
        let requests = Requests::encode(all.len(), true, |out, number| {
            out.extend(all[number].0.bytes());
            all[number].1
        });
        assert_eq!(requests.slice(0, 1), (0, 5));
        assert_eq!(requests.slice(1, 2), (5, 17));
        let replies = requests.replies(1, 2);
        assert_eq!((replies.first, replies.lines), (b'+', 3));
    }
}
