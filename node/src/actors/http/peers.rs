//! Exchanges the console's metrics with the other members.
//!
//! While its console is in use, a node keeps one bus connection to each reachable member and requests a summary once
//! a second, however many browsers there are. Both ends run on the HTTP thread: the config thread only accepts the
//! connection. Between summaries, the connection carries the inquiries of `diagnosis.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::report::members::Members;
use almandine_engine::report::{Detail, NodeReport};
use almandine_monitoring::chart_samples::ChartSamples;
use almandine_monitoring::console::diagnosis::{Challenge, Findings};
use almandine_monitoring::console::summary::{Reply, Request, Summary};
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout, timeout_at};
use tracing::debug;

use super::diagnosis::Inquiry;
use super::{HttpActor, HttpContext};
use crate::actors::bus::channel::{Accept, Bus, Channel, Incoming, Service};
use crate::actors::bus::messages::DialOnce;
use crate::actors::config::messages::GetBus;
use crate::actors::task::{self, AbortOnDrop};

/// A connection is closed if a read or write takes longer.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before dialling again after an error.
const RETRY: Duration = Duration::from_secs(2);

/// The tasks that poll peers, by node and bus address.
pub(super) struct Pollers {
    bus: Bus,
    tasks: BTreeMap<(NodeId, SocketAddr), AbortOnDrop>,
}

impl Pollers {
    /// Polls the reachable peers among `members`, and no other nodes.
    pub(super) fn reconcile(&mut self, context: &Rc<HttpContext>, members: Option<&Members>) {
        let wanted = members.map(reachable_peers).unwrap_or_default();
        self.tasks.retain(|peer, _| wanted.contains(peer));
        let is_polled = |id| wanted.iter().any(|(peer, _)| *peer == id);
        context.diagnosis.retain(is_polled);
        for (peer, address) in wanted {
            self.tasks.entry((peer, address)).or_insert_with(|| {
                let poller = Poller {
                    context: context.clone(),
                    bus: self.bus.clone(),
                    peer,
                    address,
                };
                AbortOnDrop(task::spawn(poller.run()))
            });
        }
    }
}

fn reachable_peers(members: &Members) -> BTreeSet<(NodeId, SocketAddr)> {
    let data = members.shards.iter().flat_map(|shard| &shard.members);
    data.chain(&members.witnesses)
        .filter(|it| it.id != members.myself && it.verdict == Verdict::Reachable)
        .filter_map(|it| Some((it.id, SocketAddr::new(it.address.ip?, it.address.bus_port))))
        .collect()
}

struct Poller {
    context: Rc<HttpContext>,
    bus: Bus,
    peer: NodeId,
    address: SocketAddr,
}

impl Poller {
    async fn run(self) {
        loop {
            let Err(error) = self.poll().await;
            debug!(%error, address = %self.address, "Cannot read the metrics of a peer");
            sleep(RETRY).await;
        }
    }

    async fn poll(&self) -> io::Result<Infallible> {
        let (console, peer) = (&self.context.console, self.peer.bytes());
        let address = self.address.to_string();
        let to = DialOnce { peer, address };
        let mut channel = self.bus.dial(Service::Console, to).await?;
        let (sources, mut inquiries) = (&self.context.diagnosis, None);
        loop {
            let request = console.borrow().request(Instant::now(), self.peer);
            let mut reply = Reply::decode(&channel.exchange(request.encode()?, IO_TIMEOUT).await?)?;
            let challenge = reply.challenge.take().ok_or(io::ErrorKind::InvalidData)?;
            console
                .borrow_mut()
                .record_reply(Instant::now(), self.peer, reply);
            let inquiries = inquiries.get_or_insert_with(|| sources.attach(self.peer));
            forward(inquiries, &challenge, &mut channel).await?;
        }
    }
}

/// Forwards inquiries to the peer until the next summary is due.
async fn forward(
    inquiries: &mut Receiver<Inquiry>,
    challenge: &Challenge,
    channel: &mut Channel,
) -> io::Result<()> {
    let due = Instant::now() + ChartSamples::INTERVAL;
    while Instant::now() < due
        && let Ok(inquiry) = timeout_at(due.into(), inquiries.recv()).await
    {
        let Inquiry { viewer, reply } = inquiry.ok_or(io::ErrorKind::ConnectionAborted)?;
        if !reply.is_closed() {
            let request = Request::for_viewer(viewer.credentials(challenge));
            let findings = channel.exchange(request.encode()?, IO_TIMEOUT).await?;
            // The HTTP request may have timed out meanwhile.
            let _ = reply.send(Findings::decode(&findings)?);
        }
    }
    Ok(())
}

/// Replies to the requests of another node's console.
async fn serve(context: &HttpContext, incoming: Incoming) -> io::Result<Infallible> {
    let mut channel = incoming.open()?;
    let (node, challenge) = (&context.node, Challenge::random()?);
    loop {
        let request = Request::decode(&timeout(IO_TIMEOUT, channel.reader.read()).await??)?;
        if let Some(viewer) = &request.viewer {
            let user = viewer.authorize(&challenge, &node.params(), &node.accounts.acl());
            let findings = context.diagnosis.own(user).await;
            timeout(IO_TIMEOUT, channel.writer.write(findings.encode()?)).await??;
            continue;
        }
        let latest = context.reports.latest(Detail::Latencies).await;
        let latest = latest.as_ref().map(|(report, age)| (&**report, *age));
        let summary = Summary::new(context.phase(), &NodeReport::collect(&context.node), latest);
        let mut reply = Reply::new(
            Instant::now(),
            request,
            summary,
            latest.map(|(report, _)| report),
            &context.console.borrow().history,
        );
        reply.challenge = Some(challenge.clone());
        timeout(IO_TIMEOUT, channel.writer.write(reply.encode()?)).await??;
    }
}

impl HttpActor {
    /// Registers this actor with the bus, if the node has one.
    pub(super) fn attach_to_bus(&mut self, ctx: &mut Context<Self>) {
        let (config, me) = (self.config.clone(), ctx.address().recipient());
        // These sends can only fail during shutdown.
        let attach = async move {
            let bus = config.send(GetBus).await.ok()??;
            bus.actor.do_send(Accept(Service::Console, me));
            Some(Pollers {
                bus,
                tasks: BTreeMap::new(),
            })
        };
        ctx.spawn(
            attach
                .into_actor(self)
                .map(|pollers, me, _| me.pollers = pollers),
        );
    }
}

impl Handler<Incoming> for HttpActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, ctx: &mut Context<Self>) {
        let context = self.context.clone();
        let serving = async move {
            let Err(error) = serve(&context, incoming).await;
            debug!(%error, "Console connection closed");
        };
        ctx.spawn(serving.into_actor(self));
    }
}
