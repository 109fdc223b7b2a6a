//! Tests for distinguishing a process exit from lost connections.

use super::*;

/// The sockets of a simulated peer process.
struct Process {
    listener: TcpListener,
    link: FakePeer,
}

impl Process {
    /// Connects to `to` and reports the endpoints. A non-zero `port_mask` alters the reported source port, as if there
    /// were a proxy in between.
    async fn start(to: &mut Node, port_mask: u16) -> Process {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut link = FakePeer::dial(to, B).await;
        to.expect_up(B).await;
        let own = link.stream.local_addr().unwrap();
        let (ip, port) = (own.ip(), own.port() ^ port_mask);
        let listen_port = listener.local_addr().unwrap().port();
        let frame = Frame {
            kind: Kind::Keepalive,
            cluster: watch::ENDPOINTS_CLUSTER_ID,
            body: format!("{ip}:{port} {} {listen_port}", to.address).into(),
        };
        let mut bytes = BytesMut::new();
        link.encoder.encode(frame, &mut bytes).unwrap();
        link.write(&bytes).await;
        Process { listener, link }
    }

    /// Accepts the watch connection, an idle connection with which the bus detects a process exit.
    async fn accept_watch(&self) -> TcpStream {
        let (stream, _) = self.listener.accept().await.unwrap();
        let mut peer = FakePeer::greet(stream, B, Side::Listener).await;
        // Closing a socket with unread data would send a reset.
        let mut read = BytesMut::new();
        while peer.decoder.decode(&mut read).unwrap().is_none() {
            assert_ne!(peer.stream.read_buf(&mut read).await.unwrap(), 0);
        }
        peer.stream
    }
}

#[test]
fn detects_process_exit_despite_unread_data() {
    run(async {
        let mut a = Node::start(settings(A));
        for link_closes_last in [false, true] {
            let process = Process::start(&mut a, 0).await;
            let watch_stream = process.accept_watch().await;
            let Process { listener, link } = process;
            // The kernel may close the link after the other sockets.
            let link = link_closes_last.then_some(link);
            drop((watch_stream, listener));
            a.expect_lost(B).await;
            assert_eq!(a.next().await, BusReport::ProcessExited { peer: B });
            drop(link);
        }
    });
}

#[test]
fn lost_connections_are_not_process_exit() {
    run(async {
        let mut a = Node::start(settings(A));
        // Either the process is still listening, or the watch connection is reset instead of closed.
        for is_reset in [false, true] {
            let process = Process::start(&mut a, 0).await;
            let watch_stream = process.accept_watch().await;
            let Process { listener, link } = process;
            if is_reset {
                watch_stream.set_zero_linger().unwrap();
            }
            drop((watch_stream, link));
            let listener = (!is_reset).then_some(listener);
            a.expect_lost(B).await;
            let more = timeout(2 * watch::PROBE_TIMEOUT, a.reports.recv()).await;
            assert!(more.is_err(), "{more:?}");
            drop(listener);
        }
        // The sockets that close belong to a proxy between the nodes.
        drop(Process::start(&mut a, 1).await);
        a.expect_lost(B).await;
        let more = timeout(2 * watch::PROBE_TIMEOUT, a.reports.recv()).await;
        assert!(more.is_err(), "{more:?}");
    });
}

#[test]
fn watches_peer_again_after_host_failure() {
    run(async {
        let mut a = Node::start(settings(A));
        let vanished = Process::start(&mut a, 0).await;
        let _never_closed = vanished.accept_watch().await;
        drop(vanished);
        a.expect_lost(B).await;

        let process = Process::start(&mut a, 0).await;
        drop((process.accept_watch().await, process));
        a.expect_lost(B).await;
        assert_eq!(a.next().await, BusReport::ProcessExited { peer: B });
    });
}
