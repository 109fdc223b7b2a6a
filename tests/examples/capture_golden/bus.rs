//! Records what nodes send on the cluster bus. Each node announces the port of a recording proxy (a tap), which
//! forwards to its real bus port.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use almandine_cluster::frame::{Body, Frame};
use almandine_tests::golden::{GREETING_LEN, Release, is_accepted_peer};
use almandine_tests::scaling::ends_with_final_request;

/// The `cluster-secret` of all nodes.
pub(crate) const SECRET: &str = "golden";
const NODES_MAX: usize = 4;
/// The size of the part of a frame between its length and its body.
const HEADER: usize = 62;
/// Number of frames kept for each direction of a connection.
const FRAMES_KEPT: usize = 8;

/// Whether the taps drop the request that would end the final pause of a slot migration.
static HOLDS_MIGRATIONS: AtomicBool = AtomicBool::new(false);

type Stream = Arc<Mutex<Vec<u8>>>;

/// Records the bytes sent in both directions of each connection.
pub(crate) struct Recorder(Arc<Mutex<Vec<[Stream; 2]>>>);

/// Returns the real bus port of a node.
pub(crate) fn port(number: usize) -> usize {
    17401 + number
}

/// Returns the bus port that a node announces.
pub(crate) fn proxy_port(number: usize) -> usize {
    18401 + number
}

pub(crate) fn hold_migrations(is_held: bool) {
    HOLDS_MIGRATIONS.store(is_held, Ordering::Relaxed);
}

impl Recorder {
    pub(crate) fn start() -> Recorder {
        let connections = Arc::<Mutex<Vec<_>>>::default();
        for number in 0..NODES_MAX {
            let tap = TcpListener::bind(format!("127.0.0.1:{}", proxy_port(number)));
            let (tap, connections) = (tap.expect("a free port"), connections.clone());
            thread::spawn(move || {
                for dialler in tap.incoming().flatten() {
                    if let Ok(listener) = TcpStream::connect(format!("127.0.0.1:{}", port(number)))
                    {
                        let streams = [forward(&dialler, &listener), forward(&listener, &dialler)];
                        connections
                            .lock()
                            .expect("the lock is not poisoned")
                            .push(streams);
                    }
                }
            });
        }
        Recorder(connections)
    }

    /// Stores the start of one connection, and the longest body of each kind of message. The bodies are left out
    /// for a release that this version refuses as a peer.
    pub(crate) fn save(self, release: &mut Release) {
        let connections = self.0.lock().expect("the lock is not poisoned");
        let bytes = |stream: &Stream| stream.lock().expect("the lock is not poisoned").clone();
        let connections: Vec<[Vec<u8>; 2]> = connections
            .iter()
            .map(|streams| streams.each_ref().map(bytes))
            // Skip pub/sub connections, which start with other magic bytes. A unit test covers their format.
            .filter(|streams| streams[0].starts_with(b"ALMB"))
            .collect();
        let mut bodies: BTreeMap<String, &[u8]> = BTreeMap::new();
        let accepted = connections.iter().filter(|it| is_accepted_peer(&it[0]));
        for frame in accepted.flatten().flat_map(|it| frames(it)) {
            // Frames of kind 0 are link control frames and carry no cluster message.
            if frame[5] != 0 {
                let body = &frame[4 + HEADER..];
                let longest = bodies.entry(kind_of(body)).or_default();
                if body.len() > longest.len() {
                    *longest = body;
                }
            }
        }
        for (kind, body) in bodies {
            release.add(Path::new(&format!("bus/{kind}.msgpack")), body.to_vec());
        }
        let is_long =
            |streams: &&[Vec<u8>; 2]| streams.iter().all(|it| frames(it).len() >= FRAMES_KEPT);
        if let Some(streams) = connections.iter().find(is_long) {
            for (side, stream) in ["dialler", "listener"].iter().zip(streams) {
                let start = [
                    &stream[..GREETING_LEN],
                    &frames(stream)[..FRAMES_KEPT].concat(),
                ]
                .concat();
                release.add(Path::new(&format!("bus/{side}.stream")), start);
            }
        }
    }
}

fn forward(from: &TcpStream, to: &TcpStream) -> Stream {
    let [mut from, mut to] = [from, to].map(|socket| socket.try_clone().expect("a descriptor"));
    to.set_nodelay(true).expect("a TCP socket");
    let stream = Stream::default();
    let recorded = stream.clone();
    thread::spawn(move || {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            if HOLDS_MIGRATIONS.load(Ordering::Relaxed) && ends_with_final_request(&bytes[..count])
            {
                continue;
            }
            recorded
                .lock()
                .expect("the lock is not poisoned")
                .extend(&bytes[..count]);
            if to.write_all(&bytes[..count]).is_err() {
                break;
            }
        }
        // It may be closed already.
        let _ = to.shutdown(Shutdown::Both);
    });
    stream
}

/// Returns the complete frames of one direction, each with its length.
fn frames(stream: &[u8]) -> Vec<&[u8]> {
    let (mut rest, mut frames) = (stream.get(GREETING_LEN..).unwrap_or_default(), Vec::new());
    while let Some(length) = rest
        .first_chunk()
        .map(|it| u32::from_be_bytes(*it) as usize)
        && let Some((frame, after)) = rest.split_at_checked(4 + length)
    {
        frames.push(frame);
        rest = after;
    }
    frames
}

/// Returns a file name for a message, such as `meet`, `ping-fence` or `raft-3`. It starts with [`Body::name`].
fn kind_of(body: &[u8]) -> String {
    let frame = Frame::from_bytes(body).expect("this version reads the release's frames");
    let name = frame.body.name();
    let variant = |debug: String| {
        let word = debug.chars().take_while(char::is_ascii_alphabetic);
        format!("{name}-{}", word.collect::<String>().to_lowercase())
    };
    match &frame.body {
        Body::Failover(message) => variant(format!("{message:?}")),
        Body::Propose(request) => variant(format!("{:?}", request.proposal)),
        // The first field of the protobuf is the type of the message.
        Body::Raft(message) => format!("{name}-{}", message[1]),
        _ => name.to_owned(),
    }
}
