//! `almandine top`, in tmux.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

use almandine_tests::process::{Directory, TestNode, Tool, build, wait_until};
use almandine_tests::resp::{Client, Value};
use almandine_tests::sys;

use crate::fixture::{TIMEOUT, assert_refused, start_group, with_role};

/// Runs its arguments, and then reports whether the terminal's settings are as before.
const SCRIPT: &str = r#"before=$(stty -g)
sh -c 'echo $$ > "$0"; exec "$@"' "$0" "$@"
echo "exit $?"
[ "$before" = "$(stty -g)" ] && echo restored
read line"#;

/// A private tmux server that runs `top`.
struct Terminal {
    tmux: Tool,
    dir: Directory,
}

impl Terminal {
    fn start(port: u16) -> Option<Terminal> {
        // A server that is still exiting would accept the next session.
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let name = format!("almandine-test-{}-{port}-{number}", std::process::id());
        let tmux = Tool::if_installed("tmux")?.args(["-u", "-f", "/dev/null", "-L", &name]);
        let dir = Directory::new();
        tmux.clone()
            .args("new-session -d -x 150 -y 40 sh -c".split(' '))
            .args([SCRIPT])
            .args([dir.path("pid").as_path(), build::almandine()])
            .args(format!("top --interval 0.2 --connect-timeout 20 -n {port}").split(' '))
            .run(b"")
            .success();
        let terminal = Terminal { tmux, dir };
        terminal.wait_for(&["q quit"]);
        Some(terminal)
    }

    fn run(&self, line: &str) -> String {
        self.tmux.clone().args(line.split(' ')).run(b"").success()
    }

    #[track_caller]
    fn wait_for(&self, texts: &[&str]) {
        self.repeat_until(texts, || {});
    }

    #[track_caller]
    fn repeat_until(&self, texts: &[&str], mut action: impl FnMut()) {
        let mut screen = String::new();
        let is_shown = wait_until(TIMEOUT, || {
            action();
            screen = self.run("capture-pane -p");
            texts.iter().all(|text| screen.contains(text))
        });
        assert!(is_shown, "expected {texts:?} in\n{screen}");
    }

    #[track_caller]
    fn assert_restored(&self) {
        self.wait_for(&["exit 0", "restored"]);
        assert_eq!(
            self.run("display -p #{alternate_on},#{cursor_flag}"),
            "0,1\n"
        );
    }

    fn signal(&self, signal: i32) {
        let pid = fs::read_to_string(self.dir.path("pid")).expect("the script wrote it");
        sys::signal(pid.trim().parse().expect("a process ID"), signal).expect("top is running");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux.clone().args(["kill-server"]).run(b"");
    }
}

fn call(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply
}

#[test]
fn shows_requests_slow_commands_and_hot_keys_and_cleans_up() {
    let node = TestNode::start();
    let mut client = node.client();
    for line in [
        "CONFIG SET slowlog-log-slower-than 0",
        "ECHO slow\x1b[2J",
        "CONFIG SET slowlog-log-slower-than -1",
    ] {
        call(&mut client, line);
    }
    for exit in ["key", "signal", "hangup"] {
        let Some(terminal) = Terminal::start(node.address().port()) else {
            return;
        };
        terminal.wait_for(&[
            "HEALTHY",
            r"ECHO slow\u{1b}[2J",
            "No requests",
            "p50 -",
            "Press h",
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
fn leaves_the_hot_keys_session_of_another_client_alone() {
    let node = TestNode::start_with(&["--slowlog-log-slower-than", "-1"]);
    let mut client = node.client();
    call(&mut client, "HOTKEYS START METRICS 1 NET");
    call(&mut client, "SET theirs 1");
    let Some(terminal) = Terminal::start(node.address().port()) else {
        return;
    };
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
fn survives_small_terminals_and_the_loss_of_every_node() {
    let mut group = start_group(3, &[]);
    let seed = with_role(&group, "master")[0];
    let Some(terminal) = Terminal::start(group.port(seed)) else {
        return;
    };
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
