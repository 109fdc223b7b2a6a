//! The connection of one attachment to a Redis or Valkey primary. Its [`Adapter`] makes the decisions.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use almandine_catalog::params::PasswordHash;
use almandine_cluster::id::ShardId;
use almandine_cluster::topology::{ExternalPrimary, SwitchStage};
use almandine_endpoint::foreign::{Adapter, EntryNode, Retirement};
use almandine_engine::node::Node;
use almandine_forwarding::state::Credentials;
use almandine_forwarding::wire::{AttachmentId, Event, Identity, Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::router::{Inbox, Router, SharedRouter};
use super::targets::Peer;
use crate::actors::owner::is_site_unreachable;
use crate::actors::site_link::{Client, DIAL_TIMEOUT};
use crate::actors::stream::Stream;
use crate::actors::task::{self, AbortOnDrop};

/// The least time between two connections of a client to a primary that fails them.
const REDIAL_DELAY: Duration = Duration::from_millis(100);
const READ_SIZE: usize = 8 << 10;
/// How long after the switch a subscriber still gets the messages that reach the source.
const LINGER: Duration = Duration::from_secs(10);

/// Dropping this closes the connection.
pub(super) struct Upstream {
    /// Bounded by the relay, which has one batch in flight.
    requests: mpsc::UnboundedSender<Request>,
    retire: Option<oneshot::Sender<(Duration, Retirement)>>,
    _task: AbortOnDrop,
}

struct Driver {
    router: SharedRouter,
    id: AttachmentId,
    to: Rc<ExternalPrimary>,
    inbox: Weak<Inbox>,
    adapter: Adapter,
    requests: mpsc::UnboundedReceiver<Request>,
    retired: oneshot::Receiver<(Duration, Retirement)>,
}

impl Upstream {
    pub(super) fn open(
        router: &Router,
        id: AttachmentId,
        to: Rc<ExternalPrimary>,
        inbox: &Rc<Inbox>,
    ) -> Upstream {
        let (sender, requests) = mpsc::unbounded_channel();
        let (retire, retired) = oneshot::channel();
        // The same on every entry node.
        let fingerprint =
            BuildHasherDefault::<DefaultHasher>::default().hash_one((&to.host, to.port));
        let adapter = Adapter::new(router.policies.clone(), inbox.password.clone(), fingerprint);
        let driver = Driver {
            router: super::router(),
            id,
            to,
            inbox: Rc::downgrade(inbox),
            adapter,
            requests,
            retired,
        };
        Upstream {
            requests: sender,
            retire: Some(retire),
            _task: AbortOnDrop(task::spawn(driver.run())),
        }
    }

    pub(super) fn send(&self, request: Request) {
        // The task removes this attachment when it ends.
        let _ = self.requests.send(request);
    }

    /// Ends the attachment as soon as no write or message is in flight, or else after `grace`. See [`Adapter::retire`].
    pub(super) fn retire(&mut self, grace: Duration, retirement: Retirement) {
        if let Some(retire) = self.retire.take() {
            // The task may be ending already.
            let _ = retire.send((grace, retirement));
        }
    }
}

impl Driver {
    async fn run(mut self) {
        let started = Instant::now();
        let served = self.serve().await;
        if let Err(error) = &served {
            debug!(%error, primary = %self.to, "A client's connection to the source has closed");
            sleep_until(started + REDIAL_DELAY).await;
        }
        deliver(&self.router, self.id, &self.to, self.adapter.close());
        if let Ok(Some(reader)) = served
            && self.adapter.is_handed_over()
        {
            // The current task ends with its attachment.
            task::spawn(timeout(LINGER, self.linger(reader)));
        }
    }

    /// Passes on late messages, such as those of an entry node that has yet to learn of the switch.
    async fn linger(mut self, mut reader: ReadHalf<Stream>) -> Option<()> {
        let mut input = Vec::with_capacity(READ_SIZE);
        while self.adapter.is_handed_over() && reader.read_buf(&mut input).await.ok()? > 0 {
            self.adapter.receive(&input, &*self.router.borrow());
            input.clear();
            for event in self.adapter.take_events() {
                self.inbox.upgrade()?.push(self.id, event, 0);
            }
        }
        Some(())
    }

    /// Returns the connection if it was established.
    async fn serve(&mut self) -> io::Result<Option<ReadHalf<Stream>>> {
        let node = self.router.borrow().node.clone();
        let handshakes = self.router.borrow().links.handshakes.clone();
        let client = tokio::select! {
            client = timeout(DIAL_TIMEOUT, Client::open(&node, &handshakes, &self.to, &[])) => client??,
            _ = &mut self.retired => return Ok(None),
        };
        let (mut reader, mut writer) = tokio::io::split(client.into_stream());
        let mut input = Vec::with_capacity(READ_SIZE);
        let (mut output, mut written) = (Vec::new(), 0);
        let mut deadline = None;
        while !self.adapter.is_finished() {
            deliver(&self.router, self.id, &self.to, self.adapter.take_events());
            if written == output.len() {
                (output, written) = (self.adapter.take_output(), 0);
            }
            let silence_max = Duration::from_millis(node.params().endpoint_timeout);
            let limit = deadline.map_or(silence_max, |at: Instant| at - Instant::now());
            tokio::select! {
                retired = &mut self.retired, if deadline.is_none() => {
                    let (grace, retirement) = retired.unwrap_or_default();
                    deadline = Some(Instant::now() + grace);
                    self.adapter.retire(retirement);
                }
                count = writer.write(&output[written..]), if written < output.len() => written += count?,
                count = reader.read_buf(&mut input) => {
                    if count? == 0 {
                        return Err(ErrorKind::UnexpectedEof.into());
                    }
                    self.adapter.receive(&input, &*self.router.borrow());
                    input.clear();
                }
                Some(request) = self.requests.recv(), if deadline.is_none() => match request {
                    Request::Attach(_, attach) if is_protected(&node, &attach.identity) => {
                        deliver(&self.router, self.id, &self.to, vec![Event::Closed]);
                        break;
                    }
                    Request::Attach(_, attach) => self.adapter.attach(&attach),
                    Request::Batch(_, batch) => self.adapter.run(batch, &*self.router.borrow()),
                    Request::Interrupt(_) => self.adapter.interrupt(),
                    _ => {}
                },
                () = sleep(limit), if deadline.is_some() || self.adapter.awaits_replies() => {
                    // A slow command may take longer, as long as the source answers polls.
                    if deadline.is_some() || is_site_unreachable(&node) {
                        return Err(ErrorKind::TimedOut.into());
                    }
                }
            }
        }
        Ok(Some(reader))
    }
}

fn deliver(
    router: &SharedRouter,
    id: AttachmentId,
    from: &Rc<ExternalPrimary>,
    events: Vec<Event>,
) {
    let responses = events.into_iter().map(|event| Response::Event(id, event));
    router
        .borrow_mut()
        .dispatch(&Peer::Foreign(from.clone()), responses);
}

/// The source sees only this node's address, so it cannot apply `protected-mode` to the client.
fn is_protected(node: &Node, client: &Identity) -> bool {
    let is_local = client
        .peer
        .parse::<SocketAddr>()
        .is_ok_and(|peer| peer.ip().to_canonical().is_loopback());
    !is_local && node.params().protected_mode && node.accounts.acl().allows_anonymous()
}

impl EntryNode for Router {
    fn shard_at(&self, address: &str) -> Option<ShardId> {
        let (host, port) = address.rsplit_once(':')?;
        self.targets.find(|target| matches!(&target.peer, Peer::Foreign(to) if to.host == host && port.parse() == Ok(to.port)))
    }

    fn next_first_slot(&self, slot: u64) -> Option<u64> {
        let firsts = self
            .targets
            .by_lane
            .values()
            .filter_map(|target| target.slots.iter().next());
        firsts
            .map(|first| first.index() as u64)
            .filter(|&first| first > slot)
            .min()
    }

    fn is_switching(&self) -> bool {
        self.node.cluster.as_ref().is_some_and(|cluster| {
            let view = cluster.cluster_view();
            view.topology
                .standby()
                .is_none_or(|site| site.switch.is_running())
        })
    }

    fn is_draining(&self) -> bool {
        self.node.cluster.as_ref().is_some_and(|cluster| {
            let view = cluster.cluster_view();
            view.topology
                .standby()
                .is_none_or(|site| site.switch.stage == SwitchStage::Draining)
        })
    }

    fn accepts(&self, credentials: &Credentials) -> bool {
        let acl = self.node.accounts.acl();
        let Credentials::Password { user, sha256 } = credentials else {
            return acl.allows_anonymous();
        };
        let both = acl
            .user(user)
            .zip(PasswordHash::from_hex(sha256.as_bytes()));
        both.is_some_and(|(user, hash)| {
            user.is_enabled && (user.is_nopass || user.accepts_password(&hash))
        })
    }
}
