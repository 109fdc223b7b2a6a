//! Tests for distinguishing a process exit from lost connections.

use super::*;

/// The sockets of a simulated peer process.
struct Process {
    listener: TcpListener,
    link: Raw,
}

impl Process {
    /// Connects to `to` and reports the endpoints. A non-zero `port_mask` alters the reported source port, as if there
    /// were a proxy in between.
    async fn start(to: &mut Node, moved: u16) -> Process {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut link = Raw::dial(to, B).await;
        to.up(B).await;
        let own = link.stream.local_addr().unwrap();
        let (ip, port) = (own.ip(), own.port() ^ moved);
        let place = listener.local_addr().unwrap().port();
        let frame = Frame {
            kind: Kind::Idle,
            cluster: watch::NOBODY,
            body: format!("{ip}:{port} {} {place}", to.address).into(),
        };
        let mut bytes = BytesMut::new();
        link.sealer.encode(frame, &mut bytes).unwrap();
        link.say(&bytes).await;
        Process { listener, link }
    }

    /// Accepts the watch connection.
    async fn watched(&self) -> TcpStream {
        let (stream, _) = self.listener.accept().await.unwrap();
        let mut raw = Raw::greet(stream, B, Side::Listener).await;
        // Closing a socket with unread data would send a reset.
        let mut read = BytesMut::new();
        while raw.opener.decode(&mut read).unwrap().is_none() {
            assert_ne!(raw.stream.read_buf(&mut read).await.unwrap(), 0);
        }
        raw.stream
    }
}

#[test]
fn the_end_of_a_process_is_known_whatever_is_unread() {
    play(async {
        let mut a = Node::start(settings(A));
        for is_first in [false, true] {
            let process = Process::start(&mut a, 0).await;
            let watched = process.watched().await;
            let Process { listener, link } = process;
            // The kernel may close the link after the other sockets.
            let link = is_first.then_some(link);
            drop((watched, listener));
            a.lost(B).await;
            assert_eq!(a.next().await, BusReport::ProcessEnded { peer: B });
            drop(link);
        }
    });
}

#[test]
fn the_end_of_connections_is_not_that_of_a_process() {
    play(async {
        let mut a = Node::start(settings(A));
        // Either the process is still listening, or the watch connection is reset instead of closed.
        for is_reset in [false, true] {
            let process = Process::start(&mut a, 0).await;
            let watched = process.watched().await;
            let Process { listener, link } = process;
            if is_reset {
                watched.set_zero_linger().unwrap();
            }
            drop((watched, link));
            let listener = (!is_reset).then_some(listener);
            a.lost(B).await;
            let more = timeout(2 * watch::PATIENCE, a.reports.recv()).await;
            assert!(more.is_err(), "{more:?}");
            drop(listener);
        }
        // The sockets that close belong to a proxy between the nodes.
        drop(Process::start(&mut a, 1).await);
        a.lost(B).await;
        let more = timeout(2 * watch::PATIENCE, a.reports.recv()).await;
        assert!(more.is_err(), "{more:?}");
    });
}

#[test]
fn a_host_that_vanished_and_returned_is_watched_again() {
    play(async {
        let mut a = Node::start(settings(A));
        let vanished = Process::start(&mut a, 0).await;
        let _never_closed = vanished.watched().await;
        drop(vanished);
        a.lost(B).await;

        let process = Process::start(&mut a, 0).await;
        drop((process.watched().await, process));
        a.lost(B).await;
        assert_eq!(a.next().await, BusReport::ProcessEnded { peer: B });
    });
}
