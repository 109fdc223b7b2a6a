use std::future::Future;

use actix::System;
use almandine_cluster::version::ClusterVersion;
use almandine_storage::Rng;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::net::TcpSocket;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tokio_util::codec::{Decoder, Encoder};

use super::codec::{BODY_MAX, FrameDecoder, FrameEncoder};
use super::greeting::{GREETING_LEN, Purpose, Side, derive_keys, greeting};
use super::*;
use almandine_cluster::duplicates::ProcessId;

mod golden;
mod passwords;
mod process_exit;
mod requests;

const TIMEOUT: Duration = Duration::from_secs(30);
const A: NodeId = [0xa; 20];
const B: NodeId = [0xb; 20];
const C: NodeId = [0xc; 20];
const CLUSTER: ClusterId = [1; 20];
const SECRET: &[u8] = b"the secret";

/// Forwards bus reports to the test.
struct Collector(UnboundedSender<BusReport>);

impl Actor for Collector {
    type Context = Context<Self>;
}

impl Handler<BusReport> for Collector {
    type Result = ();

    fn handle(&mut self, report: BusReport, _: &mut Context<Self>) {
        // The test may have finished.
        let _ = self.0.send(report);
    }
}

impl Handler<ChildExited> for Collector {
    type Result = ();

    fn handle(&mut self, exited: ChildExited, _: &mut Context<Self>) {
        assert_ne!(exited.exit, Exit::Panicked);
    }
}

/// A running bus and its reports.
struct Node {
    bus: Addr<BusActor>,
    channels: channel::Bus,
    reports: UnboundedReceiver<BusReport>,
    counters: Arc<BusCounters>,
    address: String,
}

fn control_greeting(node: NodeId) -> [u8; GREETING_LEN] {
    let version = ClusterVersion::SUPPORTED;
    greeting(node, ProcessId([1; 8]), version, Purpose::Control, false).unwrap()
}

fn settings(node: NodeId) -> BusSettings {
    BusSettings::new(node, CLUSTER, SECRET.to_vec())
}

impl Node {
    fn start(settings: BusSettings) -> Node {
        let socket = StdListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let (sender, reports) = unbounded_channel();
        let collector = Collector(sender).start();
        let counters = Arc::new(BusCounters::default());
        let bus = BusActor::new(
            settings,
            vec![socket],
            counters.clone(),
            collector.clone().recipient(),
            ExitGuard::new(Child::Bus, collector.recipient()),
        );
        let channels = channel::Bus::start(bus);
        Node {
            bus: channels.actor.clone(),
            channels,
            reports,
            counters,
            address,
        }
    }

    fn keep_link(&self, peer: NodeId, address: &str) {
        let address = address.to_owned();
        self.bus.do_send(KeepLink { peer, address });
    }

    fn post(&self, to: NodeId, kind: Kind, body: &[u8]) {
        let body = Bytes::copy_from_slice(body);
        self.bus.do_send(Post { to, kind, body });
    }

    async fn next(&mut self) -> BusReport {
        let next = timeout(TIMEOUT, self.reports.recv()).await;
        next.expect("timed out waiting for a bus report")
            .expect("the bus has stopped")
    }

    async fn expect_up(&mut self, with: NodeId) {
        let next = self.next().await;
        assert!(
            matches!(next, BusReport::LinkUp { peer, .. } if peer == with),
            "{next:?}"
        );
    }

    async fn expect_lost(&mut self, peer: NodeId) {
        assert_eq!(self.next().await, BusReport::LinkLost { peer });
    }

    async fn expect_frame(&mut self, from: NodeId, expected_kind: Kind, text: &[u8]) {
        let next = self.next().await;
        let BusReport::Received {
            peer, kind, body, ..
        } = next
        else {
            panic!("{next:?}")
        };
        assert_eq!((peer, kind, &body[..]), (from, expected_kind, text));
    }

    async fn wait_for_drops(&self, reason: DropReason, at_least: u64) {
        wait_until(|| self.counters.dropped(reason) >= at_least).await;
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, waiting)
        .await
        .expect("timed out waiting for the condition");
}

/// Runs a future to completion in a new actor system.
fn run(test: impl Future<Output = ()>) {
    System::new().block_on(test);
}

/// A fake peer that sends arbitrary bytes.
struct FakePeer {
    stream: TcpStream,
    encoder: FrameEncoder,
    decoder: FrameDecoder,
}

impl FakePeer {
    async fn dial(to: &Node, node: NodeId) -> FakePeer {
        let stream = TcpStream::connect(&to.address).await.unwrap();
        FakePeer::greet(stream, node, Side::Dialler).await
    }

    /// Completes the handshake with the correct secret.
    async fn greet(mut stream: TcpStream, node: NodeId, side: Side) -> FakePeer {
        let own = control_greeting(node);
        stream.write_all(&own).await.unwrap();
        let mut theirs = [0; GREETING_LEN];
        stream.read_exact(&mut theirs).await.unwrap();
        let (send, receive) = derive_keys(SECRET, side, &own, &theirs);
        let mut fake = FakePeer {
            stream,
            encoder: FrameEncoder::new(send),
            decoder: FrameDecoder::new(vec![receive]),
        };
        let first = fake.encode(Kind::Keepalive, b"");
        fake.write(&first).await;
        fake
    }

    fn encode(&mut self, kind: Kind, body: &[u8]) -> BytesMut {
        let frame = Frame {
            kind,
            cluster: CLUSTER,
            body: Bytes::copy_from_slice(body),
        };
        let mut bytes = BytesMut::new();
        self.encoder.encode(frame, &mut bytes).unwrap();
        bytes
    }

    async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Returns the body of the next frame that is not a keepalive.
    async fn read_body(&mut self) -> Bytes {
        let mut read = BytesMut::new();
        loop {
            match self.decoder.decode(&mut read).unwrap() {
                Some(frame) if frame.kind != Kind::Keepalive => return frame.body,
                Some(_) => {}
                None => assert_ne!(self.stream.read_buf(&mut read).await.unwrap(), 0),
            }
        }
    }
}

/// Shuts down the write half and waits for the bus to close the connection.
async fn finish(mut stream: TcpStream) {
    let mut rest = Vec::new();
    // Either a clean close or a reset is acceptable.
    let _ = stream.shutdown().await;
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut rest))
        .await
        .expect("the bus should close an invalid connection");
}

#[test]
fn delivers_frames_in_order_both_ways() {
    run(async {
        let (mut a, mut b) = (Node::start(settings(A)), Node::start(settings(B)));
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
        b.keep_link(A, &a.address);
        for number in 0..500_u32 {
            a.post(B, Kind::Member, &number.to_be_bytes());
            b.post(A, Kind::Member, &number.to_be_bytes());
        }
        for number in 0..500_u32 {
            b.expect_frame(A, Kind::Member, &number.to_be_bytes()).await;
            a.expect_frame(B, Kind::Member, &number.to_be_bytes()).await;
        }
        let long = vec![5; BODY_MAX];
        a.post(B, Kind::Member, &long);
        b.expect_frame(A, Kind::Member, &long).await;
        a.post(B, Kind::Member, &[long, vec![5]].concat());
        a.wait_for_drops(DropReason::Length, 1).await;
        a.post(C, Kind::Member, b"absent");
        a.wait_for_drops(DropReason::NoLink, 1).await;
        a.bus.do_send(Forget { peer: B });
        a.expect_lost(B).await;
        b.expect_lost(A).await;
        // B still wants a link to A and redials.
        b.expect_up(A).await;
        a.expect_up(B).await;
    });
}

#[test]
fn reconnects_after_node_id_change() {
    run(async {
        let (mut a, mut b) = (Node::start(settings(A)), Node::start(settings(B)));
        a.keep_link(B, &b.address.clone());
        a.expect_up(B).await;
        b.expect_up(A).await;
        a.bus.do_send(SetNodeId(C));
        a.expect_lost(B).await;
        b.expect_lost(A).await;
        // The peers requested with `KeepLink` are still dialled after the ID change.
        a.expect_up(B).await;
        b.expect_up(C).await;
    });
}

#[test]
fn meet_reports_success_and_failure() {
    run(async {
        let (mut a, mut b) = (Node::start(settings(A)), Node::start(settings(B)));
        let address = b.address.clone();
        a.bus.do_send(Meet { address });
        a.expect_up(B).await;
        let met = a.next().await;
        assert!(
            matches!(&met, BusReport::Met { peer: B, address, .. } if *address == b.address),
            "{met:?}"
        );
        b.expect_up(A).await;
        b.post(A, Kind::Join, b"welcome");
        a.expect_frame(B, Kind::Join, b"welcome").await;
        // Bound but not listening, so connections are refused.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        for (address, reason) in [
            (a.address.clone(), Some(DropReason::SelfConnection)),
            (closed.local_addr().unwrap().to_string(), None),
            ("nowhere".to_owned(), None),
        ] {
            a.bus.do_send(Meet {
                address: address.clone(),
            });
            let next = a.next().await;
            let BusReport::Unreachable { address: at, .. } = &next else {
                panic!("{next:?}")
            };
            assert_eq!(*at, address);
            if let Some(reason) = reason {
                a.wait_for_drops(reason, 1).await;
            }
        }
    });
}

#[test]
fn rejects_unexpected_node_of_other_cluster() {
    run(async {
        let (mut a, mut b) = (Node::start(settings(A)), Node::start(settings(B)));
        let c = Node::start(BusSettings {
            cluster: [2; 20],
            ..settings(C)
        });
        a.keep_link(B, &c.address);
        a.wait_for_drops(DropReason::UnexpectedNode, 2).await;
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
    });
}

/// Restarted containers may swap addresses.
#[test]
fn links_once_to_member_at_swapped_address() {
    run(async {
        let (mut a, mut b) = (Node::start(settings(A)), Node::start(settings(B)));
        let mut c = Node::start(settings(C));
        a.keep_link(B, &c.address);
        a.expect_up(C).await;
        c.expect_up(A).await;
        // A keeps dialling for B, without keeping a second link to C.
        let sent = c.counters.sent().0;
        wait_until(|| c.counters.sent().0 >= sent + 3).await;
        a.bus.do_send(DialOnce {
            peer: B,
            address: b.address.clone(),
        });
        a.expect_up(B).await;
        b.expect_up(A).await;
        a.post(C, Kind::Member, b"still there");
        c.expect_frame(A, Kind::Member, b"still there").await;
        // A keepalive with a body is delivered.
        a.post(B, Kind::Keepalive, b"by the way");
        b.expect_frame(A, Kind::Keepalive, b"by the way").await;
    });
}

#[test]
fn accepts_only_join_frames_from_other_clusters() {
    run(async {
        let mut a = Node::start(settings(A));
        let mut b = Node::start(BusSettings {
            cluster: [2; 20],
            ..settings(B)
        });
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
        a.post(B, Kind::Member, b"secret of ours");
        a.post(B, Kind::Join, b"hello");
        b.expect_frame(A, Kind::Join, b"hello").await;
        assert_eq!(b.counters.dropped(DropReason::Cluster), 1);
        b.bus.do_send(JoinCluster(CLUSTER));
        b.post(A, Kind::Member, b"one of you");
        a.expect_frame(B, Kind::Member, b"one of you").await;
        a.post(B, Kind::Member, b"yes");
        b.expect_frame(A, Kind::Member, b"yes").await;
    });
}

#[test]
fn rejects_wrong_secret() {
    run(async {
        let mut a = Node::start(settings(A));
        let mut b = Node::start(BusSettings {
            access: Access {
                secret: b"another".to_vec(),
                ..Access::default()
            },
            ..settings(B)
        });
        a.keep_link(B, &b.address);
        a.wait_for_drops(DropReason::Tag, 2).await;
        b.wait_for_drops(DropReason::Tag, 1).await;
        a.post(B, Kind::Join, b"hello");
        a.wait_for_drops(DropReason::NoLink, 1).await;
        assert!(a.reports.try_recv().is_err());
        assert!(b.reports.try_recv().is_err());
    });
}

#[test]
fn counts_and_survives_garbage() {
    run(async {
        let mut a = Node::start(settings(A));
        let mut b = Node::start(settings(B));
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
        let mut rng = Rng::new(9);
        let count = 300;
        for number in 0..count {
            let mut noise: Vec<u8> = (0..=rng.below(300)).map(|_| rng.bits() as u8).collect();
            if number % 2 == 0 {
                noise = [control_greeting(C).to_vec(), noise].concat();
            }
            let mut stream = TcpStream::connect(&a.address).await.unwrap();
            // The bus may close the connection before the write completes.
            let _ = stream.write_all(&noise).await;
            finish(stream).await;
        }
        let reasons = [
            DropReason::Greeting,
            DropReason::Length,
            DropReason::Version,
            DropReason::Truncated,
            DropReason::Tag,
        ];
        let seen = || -> u64 { reasons.iter().map(|it| a.counters.dropped(*it)).sum() };
        wait_until(|| seen() == count).await;
        assert!(a.counters.dropped(DropReason::Greeting) >= count / 2);
        a.post(B, Kind::Member, b"still here");
        b.expect_frame(A, Kind::Member, b"still here").await;
        assert!(a.reports.try_recv().is_err());
    });
}

/// An invalid frame from an authenticated peer closes its link. Earlier frames are still delivered.
#[test]
fn invalid_frame_closes_only_its_link() {
    type Corrupt = fn(&mut FakePeer) -> BytesMut;
    let cases: [(DropReason, Corrupt); 5] = [
        (DropReason::Length, |fake| {
            let mut bytes = fake.encode(Kind::Member, b"x");
            bytes[0] = 0x7f;
            bytes
        }),
        (DropReason::Version, |fake| {
            let mut bytes = fake.encode(Kind::Member, b"x");
            bytes[4] += 1;
            bytes
        }),
        (DropReason::Tag, |fake| {
            let mut bytes = fake.encode(Kind::Member, b"x");
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
            bytes
        }),
        (DropReason::Truncated, |fake| {
            fake.encode(Kind::Member, &[1; 500]).split_to(300)
        }),
        (DropReason::Replay, |fake| {
            drop(fake.encode(Kind::Member, b"lost on the way"));
            fake.encode(Kind::Member, b"x")
        }),
    ];
    run(async {
        let mut a = Node::start(settings(A));
        for (reason, corrupt) in cases {
            let mut fake = FakePeer::dial(&a, B).await;
            a.expect_up(B).await;
            let good = fake.encode(Kind::Member, b"good");
            fake.write(&good).await;
            a.expect_frame(B, Kind::Member, b"good").await;
            let bad = corrupt(&mut fake);
            fake.write(&bad).await;
            finish(fake.stream).await;
            a.expect_lost(B).await;
            assert_eq!(a.counters.dropped(reason), 1, "{reason:?}");
        }
    });
}

#[test]
fn rejects_replayed_frames() {
    run(async {
        let mut a = Node::start(settings(A));
        let mut fake = FakePeer::dial(&a, B).await;
        a.expect_up(B).await;
        let frame = fake.encode(Kind::Member, b"once");
        fake.write(&frame).await;
        a.expect_frame(B, Kind::Member, b"once").await;
        let mut other = FakePeer::dial(&a, C).await;
        a.expect_up(C).await;
        other.write(&frame).await;
        a.expect_lost(C).await;
        assert_eq!(a.counters.dropped(DropReason::Tag), 1);
        fake.write(&frame).await;
        a.expect_lost(B).await;
        assert_eq!(a.counters.dropped(DropReason::Replay), 1);
    });
}

#[test]
fn redials_disconnected_peer() {
    run(async {
        let mut a = Node::start(settings(A));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        a.keep_link(B, &listener.local_addr().unwrap().to_string());
        for round in [&b"first"[..], b"second", b"third"] {
            let (stream, _) = listener.accept().await.unwrap();
            let mut fake = FakePeer::greet(stream, B, Side::Listener).await;
            a.expect_up(B).await;
            a.post(B, Kind::Member, round);
            assert_eq!(&fake.read_body().await[..], round);
            drop(fake);
            a.expect_lost(B).await;
        }
    });
}

#[test]
fn redials_silent_peer() {
    run(async {
        let mut a = Node::start(BusSettings {
            idle_timeout: Duration::from_millis(200),
            ..settings(A)
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        a.keep_link(B, &listener.local_addr().unwrap().to_string());
        let mut silent = Vec::new();
        for _ in 0..2 {
            let (stream, _) = listener.accept().await.unwrap();
            silent.push(FakePeer::greet(stream, B, Side::Listener).await);
            a.expect_up(B).await;
            a.expect_lost(B).await;
        }
        assert_eq!(a.counters.dropped(DropReason::IdleTimeout), 2);
    });
}

#[test]
fn keepalives_keep_idle_link_open() {
    run(async {
        let short_timeout = |node| BusSettings {
            idle_timeout: Duration::from_secs(2),
            ..settings(node)
        };
        let (mut a, mut b) = (Node::start(short_timeout(A)), Node::start(short_timeout(B)));
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
        // The first frame authenticates. The rest are keepalives, which together span more than the idle timeout.
        wait_until(|| a.counters.received().0 > 6 && b.counters.received().0 > 6).await;
        a.post(B, Kind::Member, b"news");
        b.expect_frame(A, Kind::Member, b"news").await;
        assert!(a.reports.try_recv().is_err());
    });
}

#[test]
fn bounds_queue_of_slow_peer() {
    run(async {
        let mut a = Node::start(BusSettings {
            queue_capacity: 8,
            ..settings(A)
        });
        let fake = FakePeer::dial(&a, B).await;
        a.expect_up(B).await;
        let body = vec![0; 1 << 20];
        for _ in 0..100 {
            a.post(B, Kind::Member, &body);
            tokio::task::yield_now().await;
        }
        a.wait_for_drops(DropReason::Queue, 1).await;
        drop(fake);
        a.expect_lost(B).await;
    });
}

#[test]
fn limits_unauthenticated_connections() {
    run(async {
        let a = Node::start(settings(A));
        let mut connections = Vec::new();
        while a.counters.dropped(DropReason::TooManyConnections) == 0 {
            connections.push(TcpStream::connect(&a.address).await.unwrap());
            assert!(connections.len() < 10_000);
        }
        assert!(connections.len() > UNAUTHENTICATED_MAX);
        drop(connections);
        let (mut a, mut b) = (a, Node::start(settings(B)));
        a.keep_link(B, &b.address);
        a.expect_up(B).await;
        b.expect_up(A).await;
    });
}
