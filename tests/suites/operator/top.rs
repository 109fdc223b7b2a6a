//! `almandine top`, in tmux.

use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::fixture::{TIMEOUT, assert_refused, start_group, with_role};
use crate::operator::terminal::Terminal;

fn start(port: u16) -> Terminal {
    let terminal = Terminal::open("top --interval 0.2", port);
    terminal.wait_for(&["q quit"]);
    terminal
}

fn call(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply
}

#[test]
#[ignore = "needs tmux"]
fn shows_requests_slow_commands_and_hot_keys_and_cleans_up() {
    let node = TestNode::start();
    let mut client = node.client();
    for line in [
        // Without DIAGNOSE, `top` runs HOTKEYS sessions.
        "ACL SETUSER default -diagnose",
        "CONFIG SET slowlog-log-slower-than 0",
        "ECHO slow\x1b[2J",
        "CONFIG SET slowlog-log-slower-than -1",
    ] {
        call(&mut client, line);
    }
    for exit in ["key", "signal", "hangup"] {
        let terminal = start(node.address().port());
        terminal.wait_for(&[
            "HEALTHY",
            r"ECHO slow\u{1b}[2J",
            "No requests",
            "p50 -",
            "Press h",
            "no permission on 1 node",
        ]);
        assert!(call(&mut client, "HOTKEYS GET").is_null());
        terminal.run("send-keys h");
        terminal.repeat_until(&["INCR", "popular", "s  p99 ", "█"], || {
            drop(call(&mut client, "INCR popular"))
        });
        match exit {
            "key" => drop(terminal.run("send-keys C-c")),
            "signal" => terminal.signal(libc::SIGTERM),
            _ => drop(terminal.run("kill-pane")),
        }
        if exit != "hangup" {
            terminal.assert_restored();
        }
        assert!(
            wait_until(TIMEOUT, || call(&mut client, "HOTKEYS GET").is_null()),
            "{exit}"
        );
    }
}

#[test]
#[ignore = "needs tmux"]
fn leaves_the_hot_keys_session_of_another_client_alone() {
    let node = TestNode::start_with(&["--slowlog-log-slower-than", "-1"]);
    let mut client = node.client();
    call(&mut client, "ACL SETUSER default -diagnose");
    call(&mut client, "HOTKEYS START METRICS 1 NET");
    call(&mut client, "SET theirs 1");
    let terminal = start(node.address().port());
    terminal.run("send-keys h");
    terminal.wait_for(&["another session on 1 node", "theirs"]);
    assert_eq!(call(&mut client, "HOTKEYS STOP"), Value::ok());
    let results = call(&mut client, "HOTKEYS GET");
    terminal.wait_for(&["HOTKEYS RESET"]);
    terminal.run("send-keys q");
    terminal.assert_restored();
    assert_eq!(call(&mut client, "HOTKEYS GET"), results);
}

#[test]
#[ignore = "needs tmux"]
fn shows_the_causes_of_slowness_on_the_primary_when_given_a_replica() {
    let group = start_group(2, &["--slowlog-log-slower-than", "-1"]);
    let [primary, replica] = ["master", "slave"].map(|role| with_role(&group, role)[0]);
    let (mut client, mut subscriber) = (group.client(primary), group.client(primary));
    call(&mut client, "SETRANGE large\x1b[2J 3000000 x");
    assert!(
        client
            .line("LPOP large\x1b[2J")
            .expect("a reply")
            .is_error()
    );
    call(&mut subscriber, "CLIENT SETNAME stalled");
    call(&mut subscriber, "SSUBSCRIBE news");
    let unlimited = [
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "pubsub 0 0 0",
    ];
    assert_eq!(client.call(&unlimited).expect("a reply"), Value::ok());
    // This exceeds the socket's buffers.
    let message = "x".repeat(24 << 20);
    client
        .call(&["SPUBLISH", "news", &message])
        .expect("a reply");

    let terminal = start(group.port(replica));
    terminal.wait_for(&[r"large\x1b[2J", "stalled", "WRONGTYPE"]);
    terminal.run("send-keys h");
    terminal.repeat_until(&["popular"], || drop(call(&mut client, "GET popular")));
    assert!(call(&mut client, "HOTKEYS GET").is_null());
}

#[test]
#[ignore = "needs tmux"]
fn survives_small_terminals_and_the_loss_of_every_node() {
    let mut group = start_group(3, &[]);
    let seed = with_role(&group, "master")[0];
    let terminal = start(group.port(seed));
    terminal.wait_for(&["HEALTHY", "3 of 3 nodes", "primary", "replica"]);
    for (width, height) in [(1, 1), (3, 40), (200, 2), (20, 16), (44, 6)] {
        terminal.run(&format!("resize-window -x {width} -y {height}"));
    }
    terminal.wait_for(&["HEALTHY", "Nodes 1-2 of 3"]);
    terminal.run("send-keys NPage");
    terminal.wait_for(&["Nodes 2-3 of 3"]);

    terminal.run("resize-window -x 80 -y 24");
    group.kill(seed);
    terminal.wait_for(&["DEGRADED", "● down"]);
    group
        .running()
        .into_iter()
        .for_each(|node| group.kill(node));
    terminal.wait_for(&["UNKNOWN", "no node replies"]);
    group.restart(seed).expect("the node starts");
    terminal.wait_for(&["UNAVAILABLE"]);
}

#[test]
fn needs_a_terminal() {
    let node = TestNode::start();
    assert_refused(node.address().port(), "top", "needs a terminal");
    assert_refused(node.address().port(), "top --interval nan", "from 0.1");
}
