//! The clients of two sites: writers that try both at all times, and a reader of the standby.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use almandine_tests::resp::{Client, Value};

use crate::trials::keys::{Key, request};
use crate::trials::trial::Done;

/// The pause between the requests of one client. It is shorter than the delay between the sites.
const PACE: Duration = Duration::from_millis(30);
/// A write outlasts the pause of a switch that succeeds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A thread that repeats a step until it is stopped.
pub(super) struct Repeater<T> {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<T>,
}

impl<T: Default + Send + 'static> Repeater<T> {
    fn start(mut step: impl FnMut(&mut T) + Send + 'static) -> Repeater<T> {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = is_stopped.clone();
        let thread = thread::spawn(move || {
            let mut result = T::default();
            while !stop.load(Ordering::Relaxed) {
                step(&mut result);
                thread::sleep(PACE);
            }
            result
        });
        Repeater { is_stopped, thread }
    }

    pub(super) fn stop(self) -> T {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().expect("a client does not panic")
    }
}

pub(super) struct Write {
    pub(super) site: usize,
    pub(super) key: Key,
    sent: Instant,
    pub(super) acknowledged: Option<Instant>,
}

/// Writes new keys whose names start with that of `first` to the nodes of one site. It repeats only a write that was refused.
pub(super) fn start_writer(
    site: usize,
    nodes: Vec<SocketAddr>,
    first: Key,
) -> Repeater<Vec<Write>> {
    let mut clients = Vec::from_iter(nodes.iter().map(|_| None));
    let mut node = 0;
    Repeater::start(move |writes: &mut Vec<Write>| {
        let Some(mut client) = clients[node]
            .take()
            .or_else(|| connect(nodes[node], first.db))
        else {
            node = (node + 1) % nodes.len();
            return;
        };
        let key = Key {
            db: first.db,
            name: format!("{}:{}", first.name, writes.len()),
        };
        let sent = Instant::now();
        let reply = client.call(&key.write());
        clients[node] = reply.is_ok().then_some(client);
        let is_acknowledged = match reply {
            Ok(Value::Error(text)) if text.starts_with(b"ASK") => {
                request(nodes[node], key.db, &key.write()).is_some()
            }
            Ok(Value::Error(text))
                if text.starts_with(b"MOVED") || text.starts_with(b"READONLY") =>
            {
                let owner = nodes
                    .iter()
                    .position(|it| text.ends_with(it.to_string().as_bytes()));
                node = owner.unwrap_or((node + 1) % nodes.len());
                return;
            }
            reply => reply.is_ok_and(|reply| !reply.is_error()),
        };
        node = (node + usize::from(!is_acknowledged)) % nodes.len();
        writes.push(Write {
            site,
            key,
            sent,
            acknowledged: is_acknowledged.then(Instant::now),
        });
    })
}

/// Collects the writers' keys that a node has served.
pub(super) fn start_reader(node: SocketAddr, db: usize) -> Repeater<BTreeSet<Key>> {
    let mut client = connect(node, db).expect("the standby is running");
    Repeater::start(move |seen: &mut BTreeSet<Key>| {
        let Ok(Value::Array(names)) = client.line("KEYS *live:*") else {
            return;
        };
        for name in names.iter().filter_map(Value::text) {
            let key = Key { db, name };
            if !seen.contains(&key)
                && client
                    .call(&["EXISTS", &key.name])
                    .is_ok_and(|it| it == Value::Integer(1))
            {
                seen.insert(key);
            }
        }
    })
}

fn connect(node: SocketAddr, db: usize) -> Option<Client> {
    let mut client = Client::connect(node).ok()?;
    client.timeout(REPLY_TIMEOUT);
    let reply = client.line(&format!("SELECT {db}")).ok()?;
    (!reply.is_error()).then_some(client)
}

/// Fails if any shard of another site has accepted a write after the first that `active` has acknowledged.
pub(super) fn check_one_writable_site(writes: &[Write], active: usize) -> Done {
    let (own, others): (Vec<_>, Vec<_>) = writes
        .iter()
        .filter(|it| it.acknowledged.is_some())
        .partition(|it| it.site == active);
    let first = own
        .iter()
        .min_by_key(|it| it.acknowledged)
        .ok_or("the active site has accepted no write")?;
    match others.iter().find(|it| Some(it.sent) > first.acknowledged) {
        Some(late) => Err(format!(
            "both sites were writable: {} was accepted after {}",
            late.key.name, first.key.name
        )),
        None => Ok(()),
    }
}
